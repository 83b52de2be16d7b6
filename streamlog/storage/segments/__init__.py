"""Stores one Raft group's log in segment files, with their indexes and an in-memory tail."""
