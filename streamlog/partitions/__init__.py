"""The data plane, which appends to and reads from this node's partitions for every protocol.

- `data_plane` composes the modules below, and `counters` counts their traffic.
- `partition` is the only way into a partition's log, and `partitions` finds it for a request.
- `append` is the one append path. It uses `kafka_validation`, `keys`, `schema_rules`, `compression`,
  `timestamps` and `deduplication`, whose index is in `record_ids`. `proposer` gathers small batches.
- `transactions` begins and ends transactions in a partition's log.
- `conversion` converts batches between the native format and Kafka's.
- `fetch_pace` slows readers that are catching up, in favour of appends.
- `offsets` looks up offsets, and `per_partition` runs requests about many partitions.
- `racks` redirects readers to followers, which learn their leader's position from `watermarks`.
- `leaders` finds the leader to report to clients, and `leader_calls` calls it.
- `retention` deletes old segments, and `tiering` moves them to the object store.
- `cleaning_plan` decides what to compact, `orders` appends that decision to the log, and `cleaner`
  carries it out on each replica.
- `cleaning_status` and `transaction_status` describe a replica for operators.
"""
