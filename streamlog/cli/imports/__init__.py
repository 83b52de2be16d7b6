"""`streamlog import`: topics and committed offsets of a Kafka cluster, copied here (ADR 35)."""
