"""Raft replication for many groups per node.

`raft` is the core algorithm and does no I/O. `multiraft` drives the core for all Raft groups of a
node. `transport` carries messages between nodes, and `runtime` runs replicated state machines on a
group. In this package, "group" always means a Raft group.
"""
