"""Coordinators: replicated state machines that answer for keys, each on a partition of an internal topic.

Consumer groups are the first of them (`streamlog.groups`): a group is a key of `__consumer_offsets`.

| module | does |
|---|---|
| `internal_topic` | makes the topic when it is first needed, and says which partition has a key |
| `coordinator` | one replica of such a partition; while it leads, the coordinator of the partition's keys |
| `coordinators` | all coordinators of a topic that a node has |

A new kind brings a pure state machine (`replication.runtime.machine.StateMachine`), a subclass of
`Coordinator` with its commands, and one of `Coordinators` that makes them; `streamlog.coordinators.routing`
brings calls to the node that leads.
"""
