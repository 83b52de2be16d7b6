"""kafka-python as its quick start uses it. ../test_client_libraries.py describes the commands."""

import os
import select
import sys

from kafka import KafkaConsumer, KafkaProducer


def connection(bootstrap):
    settings = {"bootstrap_servers": bootstrap.split(",")}
    if password := os.environ.get("PASSWORD"):
        settings |= {"security_protocol": "SASL_SSL", "sasl_mechanism": "PLAIN"}
        settings |= {"sasl_plain_username": "admin", "sasl_plain_password": password}
    return settings


def produce(bootstrap, topic, *values):
    producer = KafkaProducer(**connection(bootstrap))
    for sent in [producer.send(topic, value.encode()) for value in values]:
        sent.get()
    producer.close()


def consume(bootstrap, topic, group):
    consumer = KafkaConsumer(
        topic, group_id=group, auto_offset_reset="earliest", **connection(bootstrap)
    )
    while not select.select([sys.stdin], [], [], 0)[0]:
        for records in consumer.poll(timeout_ms=200).values():
            for record in records:
                print(record.value.decode(), flush=True)
    consumer.close()


if __name__ == "__main__":
    {"produce": produce, "consume": consume}[sys.argv[1]](*sys.argv[2:])
