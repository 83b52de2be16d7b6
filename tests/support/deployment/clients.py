"""Clients that check a deployment from inside a container."""

import json

_KAFKA = """
import json, sys, confluent_kafka
producer, errors = confluent_kafka.Producer(json.load(sys.stdin)), []
for partition in range(3):
    producer.produce("t", "kafka", partition=partition, on_delivery=lambda e, _: errors.append(e))
producer.flush(100)
assert errors == [None] * 3, errors
"""


def produce_with_kafka(container, bootstrap: str, ca_file="", password="") -> None:
    """Write the value "kafka" to each of the three partitions of the topic t."""
    settings = {"bootstrap.servers": bootstrap}
    if ca_file:
        settings |= {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": ca_file,
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "admin",
            "sasl.password": password,
        }
    container.run("python", "-c", _KAFKA, text=json.dumps(settings))
