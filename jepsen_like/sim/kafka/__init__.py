"""Clients of the Kafka listener, which act on its answers as the Java client and librdkafka do."""
