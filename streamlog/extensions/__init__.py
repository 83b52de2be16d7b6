"""Loads the optional parts that are written in C, and holds those that only nodes use.

`loading` decides whether a build may be used. `compiled_frames` describes the functions of
`_frames.c` for stored batches, `compiled_sieve` those of `_sieve.c` for the cleaner, and
`compiled_wire` those of `_wire.c` for the brokers' protocols. The part for records belongs to the
client (`streamlog.client.compiled`).
"""
