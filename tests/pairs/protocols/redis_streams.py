"""Sends and receives with redis-py, over streams."""

from contextlib import contextmanager

from tests.pairs.message import Message, bind_topics
from tests.redis.client import entries_of, redis_client

LISTENER = "redis"
SENDS_PROPERTIES = False


@contextmanager
def connect(cluster, client):
    source, destination = bind_topics(client, "redis")
    position = {destination: 0}

    def send(message):
        redis.xadd(source, {"key": message.key, "value": message.body})

    def receive():
        [(position[destination], fields)] = entries_of(redis.xread(position, count=1, block=0))
        key, body = fields.pop(b"key"), fields.pop(b"value")
        return Message.of_record(key, body, [(k.decode(), v) for k, v in fields.items()])

    with redis_client(cluster.listeners["redis"][2]) as redis:
        yield send, receive
