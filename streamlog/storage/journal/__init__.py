"""The node's journal: one sequential write-ahead log for the writes of all Raft groups.

- `journal` appends frames and flushes them, in the format that `frame` defines.
- `journal_file` creates, recycles and zeroes one file, and `file_supply` keeps the next file ready.
- `scan` reads the journal back after a restart.
- `purge` overwrites old frames, so that deleted records do not stay in the journal's files.
"""
