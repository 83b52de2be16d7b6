"""Runs a feature's replicated state machine on each partition of an internal topic.

Each key, such as the name of a consumer group or a queue, belongs to one partition. The leader of
that partition is the key's coordinator.

- `internal_topic` creates the topic on first use, and maps keys to partitions.
- `coordinator` replays one partition, and coordinates its keys while it leads.
- `coordinators` starts and stops all coordinators of a topic on one node.
- `routing` finds a key's coordinator on this node, or redirects the client.
- `forwarding` sends a client's call to the coordinator, on whichever node it runs.

A new feature supplies a pure `replication.runtime.machine.StateMachine`, a subclass of
`PartitionCoordinator` with its commands, and a subclass of `CoordinatorSet` that creates those.
"""
