"""`streamlog log`: a node's files, read without the node.

| module | what |
|---|---|
| `verification` | what to check below the paths that were given |
| `data_directory` | all of one node's directory, and what the node would find at its next start |
| `node_files` | who the node is, and its checkpoints |
| `journal_files` | the journal |
| `log_files` | one log: segments, indexes, states |
| `segment_batches` | the batches of a segment file, checked |
| `overlay_disk` | a directory whose changes stay in memory |
| `finding` | a file and the verdict on it |

Invariant: nothing here writes to what it reads.
"""
