"""The exchanges, bindings and waiting AMQP messages of an archive."""

from contextlib import contextmanager
from datetime import UTC, datetime
from decimal import Decimal

import pika
import pytest
from pika.exceptions import ChannelClosedByBroker

from tests.support.processes.node_processes import until

QUEUE = "orders für@all"
ARGUMENTS = {"x-max-priority": 3, "x-dead-letter-exchange": "amq.fanout"}
HEADERS = {
    "text": "ü",
    "bytes": b"\x00\xff",
    "flag": True,
    "small": -7,
    "large": 1 << 40,
    "price": Decimal("12.34"),
    "time": datetime(2026, 1, 2, tzinfo=UTC),
    "nothing": None,
    "priority": "of the application",
    "nested": {"list": [1, "two", {"three": False}]},
}
PROPERTIES = pika.BasicProperties(
    content_type="text/plain",
    delivery_mode=2,
    priority=2,
    correlation_id="c",
    timestamp=1_700_000_000,
    headers=HEADERS,
)


@contextmanager
def _channel(cluster):
    parameters = pika.URLParameters(f"{cluster.amqp_urls[1]}/?heartbeat=0&stack_timeout=120")
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


def fill_messaging(cluster):
    """Leave two waiting messages and a dead letter, beside a deleted queue and a removed binding."""
    with _channel(cluster) as channel:
        channel.exchange_declare("shop", "topic", durable=True)
        channel.exchange_declare(
            "later", "x-delayed-message", durable=True, arguments={"x-delayed-type": "fanout"}
        )
        channel.exchange_bind("shop", "later")
        channel.queue_declare(QUEUE, durable=True, arguments=ARGUMENTS)
        for name in ("deleted", "dead"):
            channel.queue_declare(name, durable=True)
            channel.queue_bind(name, "amq.fanout")
        channel.queue_delete("deleted")
        for key in ("eu.*", "us.*"):
            channel.queue_bind(QUEUE, "shop", key)
        channel.queue_unbind(QUEUE, "shop", "us.*")
        for body in (b"acknowledged", b"rejected", b"plain"):
            channel.basic_publish("shop", "eu.paid", body)
        channel.basic_ack(channel.basic_get(QUEUE)[0].delivery_tag)
        channel.basic_reject(channel.basic_get(QUEUE)[0].delivery_tag, requeue=False)
        channel.basic_publish("shop", "eu.paid", b"typed", PROPERTIES)


def check_messaging(cluster):
    """Consume what `fill_messaging` has left, and use its bindings."""
    with _channel(cluster) as channel:

        def take(queue):
            until(
                lambda: channel.queue_declare(queue, passive=True).method.message_count,
                "a message waits",
            )
            return channel.basic_get(queue, auto_ack=True)

        assert (
            channel.queue_declare(QUEUE, durable=True, arguments=ARGUMENTS).method.message_count
            == 2
        )
        method, properties, body = take(QUEUE)
        assert (method.exchange, method.routing_key, body) == ("shop", "eu.paid", b"typed")
        assert vars(properties) == vars(PROPERTIES)
        assert take(QUEUE)[2] == b"plain"
        _, properties, body = take("dead")
        assert (body, properties.headers["x-death"][0]["queue"]) == (b"rejected", QUEUE)
        channel.basic_publish("shop", "us.paid", b"unbound")
        channel.basic_publish(
            "later", "eu.paid", b"new", pika.BasicProperties(headers={"x-delay": 1})
        )
        assert take(QUEUE)[2] == b"new"
        with pytest.raises(ChannelClosedByBroker, match="404"):
            channel.queue_declare("deleted", passive=True)
