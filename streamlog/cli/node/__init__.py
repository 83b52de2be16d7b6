"""The commands that start a node or a local cluster, and that show a node's settings."""
