"""Stores a node's logs on disk: the journal, segment files, indexes, checkpoints and recovery.

The storage engine counts the positions of Raft, which have the type `Position`. Its names and file
formats call them offsets, and use "position" for a byte in a file. Only the table of producers,
`data_end` and the results of `time_lookup` are offsets as clients see them (ADR 56).
"""
