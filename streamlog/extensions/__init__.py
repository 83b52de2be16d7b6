"""Loads the optional parts that are written in C, and holds the one for frames.

`loading` decides whether a build may be used. `compiled_frames` describes the functions of
`_frames.c`. The part for records belongs to the client (`streamlog.client.compiled`).
"""
