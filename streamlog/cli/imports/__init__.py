"""The `streamlog import` command, which copies topics and offsets from Kafka (ADR 35)."""
