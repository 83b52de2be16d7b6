"""Sends and receives with redis-py, over a channel."""

from contextlib import contextmanager

from tests.pairs.message import KEY, Message
from tests.redis.client import redis_client
from tests.support.brokers import WAIT_S

LISTENER = "redis"
SENDS_PROPERTIES = RECEIVES_PROPERTIES = False


@contextmanager
def connect(cluster, client):
    def send(message):
        redis.publish(message.key, message.body)

    def receive():
        got = subscriber.get_message(timeout=WAIT_S)
        return Message(got["channel"].decode(), got["data"], None, None, {})

    with redis_client(cluster.listeners["redis"][1]) as redis, redis.pubsub() as subscriber:
        subscriber.subscribe(KEY)
        assert subscriber.get_message(timeout=WAIT_S)["type"] == "subscribe"
        yield send, receive
