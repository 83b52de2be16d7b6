"""Runs consumer groups on a node, by applying the rules of `consumer_groups` to real partitions.

- `service` and `membership` implement GroupService, and `codec` converts its messages with the
  generated `group_mapping`.
- `groups` manages the node's coordinators.
- `coordinator` answers for the groups of one partition of `__consumer_offsets`.
- `machine` adapts the rules to the state machine interface of `replication.runtime`.
- `leader_state` holds a leader's timers and streams, which are not replicated.
- `sessions` buffers what is sent to one member, and `held` keeps the records that it reports.
- `waiting_commits` gathers the members' offset commits into one command.
- `classic` and `classic_waits` serve members that use Kafka's classic protocol.
- `catalogs` gives the coordinators the cluster's topics.
- `findings` detects stalled members, unowned partitions and missing topics.
- `watch` periodically combines a `survey` with the `lag`, for the metrics and the `alarms`.
- `counters` counts commits and rebalances.

The coordinators know no wire format. They raise GroupError when the rules refuse a request, and
otherwise errors of replication or StreamlogError.

Updates to members are derived from applied records, not from the responses to commands. The other
members therefore learn of a change in log order, even if its caller has disconnected.
"""
