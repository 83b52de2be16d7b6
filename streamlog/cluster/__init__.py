"""Manages the cluster's metadata (nodes, topics, placement) and this node's replicas."""
