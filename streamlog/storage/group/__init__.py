"""Implements one Raft group's log for replication: write ordering, file work and installs."""
