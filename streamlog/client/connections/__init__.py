"""Everything needed to reach a cluster: transports, logins, metadata and calls to leaders.

- `cluster_metadata` caches nodes, topics and leaders, and makes the calls that any node can answer.
- `leader_calls` sends requests to partition leaders. `offset_lookup` uses it for ListOffsets.
  `backoff` times the retries.
- `connection` keeps one connection per node. `node_watch` ends the calls to a node that is frozen.
- `shared_channels` shares the channels among the objects of one `Client`.
- `login` adds a bearer token to each call. `credentials` obtains the tokens, and `credential_files`
  reads the files with secrets.
- `grpc_transport` makes the gRPC calls. `tls` loads its certificates, and `process` protects it from
  forks.
- `real_environment` combines gRPC with the system's clocks. `threads` runs blocking work.
"""
