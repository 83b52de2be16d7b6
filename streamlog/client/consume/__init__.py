"""The consumer, which fetches batches from leaders and returns their records in order.

- `consumer` has the public `Consumer`. `position_calls` has its methods that assign and seek.
- `placement` finds the start offset of each partition, by the policies in `starting`.
- `fetcher` routes partitions to their leaders, and queues the responses. `fetch_stream` is its stream
  to one node.
- `record_source` turns fetched batches into the application's records. `schema_wait` fetches the
  schemas that their deserializers need.
- `decoding` decodes a batch into records, and `columns` decodes it into Arrow's memory layout.
- `last_records` finds where the last N records of a partition begin.
- `held_watch` warns when an open transaction blocks a read.
"""
