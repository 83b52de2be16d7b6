"""Manages the cluster's metadata (nodes, topics, placement) and this node's replicas.

- `cluster` composes the other modules and starts them.
- `metadata` is the pure state machine, and `view` holds the state that this node has applied.
  `topic_changes` remembers which topics changed recently.
- `operations` offers the changes that clients, operators and coordinators request. `forwarding` sends
  them to the metadata leader, where `executor` runs them. `applied_metadata` asks all nodes whether a
  change is in force.
- `membership_rules` decides which cluster a node belongs to, and whether it may keep running.
  `discovery` asks other nodes for the facts that those rules need.
- `registration` registers each start of the node, and `local_state` stores what the node must remember
  across a restart. `remembered_nodes` supplies node addresses until the committed metadata is known.
- `metadata_replica` and `local_replicas` create, replace and remove this node's replicas.
  `committed_members` asks leaders whether a lost replica has been replaced.
- `drain` empties drained nodes and balances leaders and replicas, on the metadata leader.
- `group_members` changes the members of the Raft groups that this node leads, by the steps of
  `membership_steps`.
- `leadership` elects preferred leaders, and moves leadership off a stopping node.
- `scrub` finds damaged logs, and `repair` repairs them from other replicas.
- `problems` collects what is wrong with this node, and `calls` has helpers for calls between nodes.
- `v1` is the generated code of the stored and internal messages.
"""
