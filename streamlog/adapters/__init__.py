"""Connects a node to the real world: the clock, the disk, the network, TLS and the process.

`clock`, `disk`, `network` and `worker` implement the interfaces of `replication.ports`, which the
simulator implements too. `network` combines `grpc` (clients), `tcp` (Kafka's clients), `peers`
(other nodes) and `tls`. `identity` supplies the OpenID provider and the audit file, and `http`
serves health checks, metrics and web applications.
"""
