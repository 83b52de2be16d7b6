"""The connections between nodes: one TCP or TLS connection for each call."""
