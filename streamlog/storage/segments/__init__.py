"""Stores one Raft group's log in segment files, with their indexes and an in-memory tail.

- `segment_log` is one log, and `log_tail` keeps its newest frames in memory.
- `segment_logs` creates and opens the logs of a node, and `log_recovery` opens one at a checkpoint.
- `segment` is one segment, `segment_file` defines its name and header, and `segment_index` its indexes.
- `segment_read` reads a range of a segment file, and `segment_scan` checks a whole file.
- `segment_directory` holds what the segments of one log share, and `segment_resources` what all logs
  share, such as the `file_cache` of open files.
- `log_state` tracks a log's terms, producers, `transactions` and cleaning `orders`. `saved_states`
  stores that state in files.
- `retention` decides which segments may be deleted, and `time_lookup` finds a record by time or offset.
"""
