"""The administration of topics, consumer groups, access and nodes, with its result types.

`admin` has the class `Admin`, with its methods for topics, offsets, replicas and recovery. It inherits
the other methods from one module per subject:

- `access`: users, API keys, roles, ACLs and quotas.
- `group_admin`: consumer groups. Its results are in `group_views`.
- `operations`: maintenance of nodes, and moves of partitions.
- `schemas`, `transactions` and `metric_history`: the schema registry, transactions and recent metrics.
- `erasure`: the erasure of keys, with `erasure_receipt` and `erasure_report`.
- `messaging` and `mqtt`: virtual hosts and MQTT. Their results are in `messaging_views` and `mqtt_views`.

The methods for queues are in the package `queues`. The remaining modules are helpers:

- `views` converts protobuf messages to result types.
- `places` resolves positions to offsets, and plans offset resets.
- `survivors` compares replicas before a forced recovery.
- `propagation` waits until a change of a topic has reached all nodes.
"""
