"""Copies topics and the offsets of consumer groups from a Kafka cluster, for `streamlog import kafka`."""
