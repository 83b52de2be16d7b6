"""Keeps a partition's cleaned records, which replace the beginning of its Raft log (ADR 57).

The Raft log is never changed in place. A replica copies the records that survive into its
*history*, and then moves the start of its Raft log past them, as it would after a snapshot.

| module | what it does |
|---|---|
| `history` | Holds the manifest and the files of one replica, and replaces files atomically. |
| `history_file` | Writes and reads one file. |
| `history_copy` | Sends and receives a whole history in a snapshot install. |
| `sieve` | Decides which records survive. It does no I/O. |
| `rewriter` | Merges the survivors into large batches. It does no I/O either. |

`streamlog/storage/group/cleaning` uses these to carry out a cleaning order.
"""
