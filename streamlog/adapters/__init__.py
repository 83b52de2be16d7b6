"""Connects a node to the real world: the clock, the disk, the network, TLS and the process.

- `clock`, `disk`, `network` and `worker` implement the interfaces of `replication.ports`, which the
  simulator implements too.
- `network` combines `grpc` (native clients), `tcp` (the clients of Kafka and the other protocols),
  `peers` (other nodes) and `tls` (certificates).
- `identity` supplies the OpenID provider and the audit file.
- `http` serves health checks, metrics and web applications.
- `object_stores` stores tiered records and backups in a folder or an S3 bucket.
- `secret_file` reads the certificate, key and password files that the settings name.
- `process` sets up the event loop, the descriptor limits and the signals.
- `garbage_collection` keeps the pauses of Python's garbage collector short.
- `defects` catches the exceptions that escape from background tasks and threads.
"""
