"""Stores a node's logs on disk: the journal, segment files, indexes, checkpoints and recovery.

The storage engine counts the positions of Raft, which have the type `Position`. Its names and file
formats call them offsets, and use "position" for a byte in a file. Only the table of producers,
`data_end` and the results of `time_lookup` are offsets as clients see them (ADR 56).

- `store` holds the logs of all Raft groups of a node, with the limits in `store_settings`.
- `group` implements one Raft group's log, and `segments` stores that log in segment files.
- `journal` is the write-ahead log that all Raft groups share.
- `checkpointer` takes checkpoints, and `checkpoint` reads and writes their files.
- `recovery` rebuilds the logs at startup, from the newest checkpoint and the journal.
- `history` keeps a partition's cleaned records, and `tier` keeps its oldest records in an object store.
- `validation` checks a producer's batch, and `entry_codec` encodes Raft entries as batches.
- `damage` tracks unreadable data until its repair, and `disk_space` tracks and reserves free space.
- `identity` stores the cluster id and the node id of the data directory.
- `sealed_file` replaces small checksummed files atomically. `log_file` adds a log's identity to such
  a file, and `snapshot_file` stores a state machine's snapshot in one.
- `v1` is the generated code of the stored messages, and `storage_codec` converts to and from them.
"""
