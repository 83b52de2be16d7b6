"""The wire protocols that a node serves, one folder each.

- `native` is streamlog's own gRPC API.
- `kafka` is Kafka's binary protocol.

A protocol decodes requests and encodes responses. It leaves the work to `partitions`, `groups` and
`queues`, which all protocols share.
"""
