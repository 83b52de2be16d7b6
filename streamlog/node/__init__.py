"""Composes one node from its parts, runs it, and reports its health and metrics.

- `node` starts and stops the parts, which `parts` creates and connects.
- `settings` derives the settings of replication and storage from the node's.
- `calls` counts every call and limits its size, and `request_fields` limits its fields.
- `health` and `reflection` implement the standard gRPC services.
- `operations` answers /metrics, /healthz and /readyz, using `metrics` and `readiness`.
- `connection_watch` reports a shortage of connections or file descriptors.
- `identity_keeper` repairs the file `node.identity`.
- `process` runs a node as an operating system process.
"""
