"""The commands that serve the protocols of other brokers."""
