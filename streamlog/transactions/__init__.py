"""Transactions, which make a producer's records and consumer group offsets count together (ADR 58).

Each transactional id has a coordinator, which leads a partition of `__transactions`. It records
which partitions and groups a transaction has touched, and its outcome. It then sends that outcome to
each of them as a *marker*.

- `state` and `machine` are the coordinator's pure state machine.
- `coordinator` runs it, aborts transactions that time out, and has their markers sent.
- `markers` sends markers, and stores those that arrive.
- `transactions` holds a node's coordinators, and admits batches and offsets into transactions.
- `internal` lets a node run its own transactions, and `acknowledgements` lets queues take part in them.
- `inspection` finds the transactions of the whole cluster, and `admin_service` serves operators.
- `pause` delays a coordinator's commits while a backup takes its cut.
- `v1` is the generated code of the stored and internal messages.

`streamlog.partitions.transactions` is the side of a partition, and
`consumer_groups.coordinator.staging` that of a consumer group.
"""
