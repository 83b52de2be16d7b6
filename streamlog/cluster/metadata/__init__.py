"""Defines the cluster's metadata (nodes, topics, placement, access) as a pure state machine.

- `machine` is the entry point, and lists the commands. `records` defines them and the log's records.
- `nodes`, `topics`, `moves` and `access` validate commands and turn them into records. They use the
  rules in `checks`, `hosts` and `majorities`.
- `replay` applies the records to the `state`.
- `placement` chooses the nodes of new partitions, and `relocation` plans moves of existing ones. `ring`
  tells both which nodes may share a partition.
- `codec` serializes records and snapshots, with the help of `stored_topics` and `stored_access`.
"""
