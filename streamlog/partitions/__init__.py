"""Appending to and reading from the partitions on this node, for every protocol.

`partition` is the only way into a partition's log, and `partitions` finds it for a request.
Retention, reading from followers and calls to a partition's leader are here, too.
"""
