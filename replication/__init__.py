"""Raft replication for many groups per node. In this package, "group" always means a Raft group.

- `raft` is the core algorithm, and does no I/O. `multiraft` drives it for all Raft groups of a node.
- `transport` carries messages between nodes, and `v1` is the generated code of those messages.
- `runtime` runs a replicated state machine on a group.
- `group` defines the interfaces that replication offers, and `log` those that it needs from storage.
- `ports` defines a node's interfaces to the clock, the disk, the network and randomness.
- `types` and `errors` define the basic types and the exceptions.
- `cluster_clock` tells the time according to a majority of the nodes.
- `background`, `tasks`, `intervals`, `streams` and `wakeup` are helpers for asyncio.
- `pacer` limits work to a number of bytes per second.
- `interning` lets many groups share one copy of a value.
"""
