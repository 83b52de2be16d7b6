"""Loads the optional parts that are written in C, and holds those for frames and for the cleaner.

`loading` decides whether a build may be used. `compiled_frames` describes the functions of
`_frames.c`, and `compiled_sieve` those of `_sieve.c`. The part for records belongs to the client
(`streamlog.client.compiled`).
"""
