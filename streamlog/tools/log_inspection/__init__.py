"""Checks the files of a stopped node, for `streamlog log`.

| module | what it does |
|---|---|
| `verification` | Chooses the checks for each given path. |
| `data_directory` | Checks a node's whole directory, and simulates its next start. |
| `node_files` | Checks the node's identity, local state and checkpoints. |
| `journal_files` | Checks the journal. |
| `log_files` | Checks the segments, indexes and state files of one log. |
| `history_files` | Checks a replica's cleaned records against their manifest and the Raft log. |
| `segment_batches` | Reads and validates the batches of a segment file. |
| `current_files` | Finds the files and the records of a directory that readers get. |
| `dump` | Describes those batches and their records, without secrets. |
| `overlay_disk` | Presents a directory whose changes stay in memory. |
| `finding` | Defines the verdicts and the advice. |

Invariant: nothing here writes to the files that it reads.
"""
