"""The `streamlog gateway` commands, which serve the protocols of other brokers."""
