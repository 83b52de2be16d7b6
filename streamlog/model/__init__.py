"""Defines the formats, settings, errors and access rules that nodes, clients and tools share.

Nothing in this package does I/O or uses asyncio. Start with `batch` for the stored format, `errors`
for the error reasons, and the packages `settings`, `access` and `messaging`.

- Batches: `batch` has their header, `record_set` their payload, and `sparse` their gaps in offsets.
- Kafka's formats: `kafka_records`, `kafka_compression` and `kafka_ids`.
- Records: `partitioning`, `record_filter`, `dead_letter`, `position_specs` and `time_units`.
- Errors: `errors`, `status_details`, `command_failure` and `json_problems`.
- Topics and their features: `internal_topics`, `purposes`, `subjects`, `schedule` and `erasure`.
- Transactions: `staged_outcome` applies a marker to staged acknowledgements or messages.
- Versions: `version` of the software, and `cluster_version`.
- Network and security: `hosts`, `proxy_header`, `key_types`, `node_security` and `redaction`.
- Limits: `shares` divides a limit among users, and `log_limit` limits log lines.
- `object_store` is the interface of tiered storage and backups.
- Helpers: `text`, `csv_escaping`, `histogram`, `offset_ranges`, `sorted_items` and `varint`.
"""
