"""AdminService, the gRPC API for topics, nodes and the placement of partitions.

- `service` binds each method to one of the modules below.
- `topics` creates, alters, lists and deletes topics.
- `operations` changes nodes and controllers, and moves partitions.
- `replicas` describes what this node stores.
- `recovery` forces a Raft group to continue without its majority.
- `metric_history` keeps the last hour of metrics, including those from `queue_samples`.
"""
