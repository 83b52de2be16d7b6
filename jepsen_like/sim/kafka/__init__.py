"""These models of Kafka clients react to responses as the Java client and librdkafka do."""
