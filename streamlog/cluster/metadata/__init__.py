"""Defines the cluster's metadata (nodes, topics, placement, access) as a pure state machine."""
