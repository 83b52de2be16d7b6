"""Kafka's protocol, served by the same parts as the native one (docs/developers/kafka.md)."""
