"""Sends and receives with the Python client."""

from contextlib import contextmanager
from itertools import count

from tests.pairs.message import Message, bind_topics, first


@contextmanager
def connect(cluster, client):
    (source, destination), offsets = bind_topics(client, "native"), count()

    def send(message):
        headers = [(name, value.encode()) for name, value in message.record_headers.items()]
        client.producer().send(source, message.body, key=message.key.encode(), headers=headers)

    def receive():
        offset = next(offsets)
        record = first(lambda: list(client.read(destination))[offset:])
        return Message.of_record(record.key, record.value, record.headers)

    yield send, receive
