"""Implements exchanges, bindings and queues for the protocols of message brokers (ADR 66).

A message is routed on the node of its publisher. It travels over a *link* to the *host* of each of
its queues, and over another link to the node of a consumer.

The modules are grouped by where they run. Each imports only those that are listed below it.

- `messaging` starts and stops the parts of one node.
- `session` is the interface for a protocol adapter.
- `connection` holds what belongs to one client's connection, on that client's node.
- `core` connects the parts that all connections of a node share.
- `hosts` runs each queue on one node, and `hub` keeps MQTT's sessions at the leader of a partition.
- `transport` carries messages from node to node.
- `guard` applies permissions and quotas, and writes the audit log.
- `catalog` replicates the definitions to every node, and routes messages.
- `waiting` has helpers for waiting and retrying.
- `v1` is the generated code of the stored and internal messages.
"""
