"""Plain TCP and TLS listeners, for Kafka's clients and for other nodes."""
