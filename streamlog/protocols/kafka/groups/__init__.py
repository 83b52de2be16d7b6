"""Consumer groups in Kafka's protocol."""
