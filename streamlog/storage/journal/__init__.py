"""The node's journal: one sequential write-ahead log for the writes of all Raft groups.

`frame` defines the format, `journal_file` manages one file of fixed size, and `journal` appends and
flushes. `scan` reads the journal back after a restart, and `purge` removes old frames from
its files.
"""
