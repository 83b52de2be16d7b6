"""Implements one Raft group's log for replication: write ordering, file work and installs.

- `group_log` is the log as the replication layer sees it, and combines the other modules.
- `write_queue` passes the group's writes to the journal in order.
- `group_files` runs the work on the segment files, one step at a time.
- `group_capture` fsyncs the files and collects the group's state for a checkpoint.
- `log_start` moves the log's start and removes the segments below it.
- `group_snapshot` stores a state machine's snapshot, and `install` receives a copy of the leader's log.
- `records` reads a partition's records from its tier, its history and its Raft log.
- `cleaning` rewrites old records into the history, as a cleaning order demands.
"""
