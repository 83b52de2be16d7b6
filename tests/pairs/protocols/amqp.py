"""Sends and receives with pika, over AMQP 0-9-1."""

from contextlib import contextmanager
from typing import Any

import pika

from tests.pairs.message import KEY, Message
from tests.support.brokers import WAIT_S

LISTENER = "amqp"


@contextmanager
def connect(cluster, client):
    def send(message):
        properties = pika.BasicProperties(
            message.content_type, correlation_id=message.correlation_id, headers=message.headers
        )
        channel.basic_publish("amq.topic", message.key, message.body, properties)

    def receive():
        method, got, body = next(channel.consume("pairs", auto_ack=True, inactivity_timeout=WAIT_S))
        return Message(
            method.routing_key, body, got.content_type, got.correlation_id, got.headers or {}
        )

    with pika.BlockingConnection(pika.URLParameters(cluster.amqp_urls[2])) as connection:
        channel: Any = connection.channel()
        channel.queue_declare("pairs", durable=True)
        channel.queue_bind("pairs", "amq.topic", KEY)
        yield send, receive
