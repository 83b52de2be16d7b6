"""Rebuilds usable logs from the files left by a shutdown or crash, and reports any damage.

`recovery` does that for a whole node, and `replay` replays one Raft group's journal frames in memory.
"""
