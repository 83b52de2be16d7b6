"""Metadata and administration in Kafka's protocol."""
