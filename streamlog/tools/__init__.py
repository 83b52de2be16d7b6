"""Programs for operators and developers. `streamlog.cli` parses their options and prints their results.

- `records` produces and consumes, and `record_formats` parses the input of `produce`.
- `analytics` exports and queries topics, `outbox` moves PostgreSQL rows into topics, and `queue_worker`
  runs a handler on a queue.
- `kafka_import`, `rabbitmq_import` and `servicebus` take over data or definitions from other brokers.
  The last two share `declarations`.
- `backup` saves and restores a cluster, `cluster_file` keeps its configuration in a file, `certs`
  manages its certificates, and `operations` changes its nodes.
- `doctor`, `debug_bundle` and `log_inspection` find faults, and `console` is the web console.
- `local_cluster` runs nodes on this machine, for `dev_cluster` and for the pytest fixtures in `testing`.
- `bench` generates load, and measures latency.
- `reporting`, `client_events`, `concurrency` and `pacing` are helpers that the tools share.
"""
