"""Accepts plain TCP and TLS connections from Kafka's clients and from other nodes."""
