"""RecordService, the gRPC API for clients that have only generated stubs.

Any node accepts single records and pushes records to subscribers. Behind the service runs the
node's internal client, which is the same library that applications use. It batches, compresses,
finds leaders, retries and preserves order, whichever node leads a partition.

- `service` composes the service and the internal client.
- `publish` and `subscribe` serve the calls.
- `responses` turns stored batches into messages, and `record_runs` splits large batches.
- `connector` connects the internal client. Calls to its own node stay in the process.
- `errors` translates the internal client's errors.
"""
