"""Produce, Fetch and offsets in Kafka's protocol."""
