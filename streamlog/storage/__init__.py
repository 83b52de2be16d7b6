"""Stores a node's logs on disk: the journal, segment files, indexes, checkpoints and recovery."""
