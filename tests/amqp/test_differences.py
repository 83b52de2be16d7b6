"""The scenarios in which RabbitMQ and streamlog differ, with the behaviour of both.

No other scenario may expect different results from the two brokers.
"""

import time

import pytest

from tests.amqp.client import text
from tests.support.brokers import STREAMLOG


@pytest.fixture
def ours(broker):
    return broker.name == STREAMLOG


def test_stored_queues_treat_priorities_above_9_as_9(client, ours):
    queue = client.queue(max_priority=20)
    for body, priority in {"a": 8, "b": 9, "c": 20}.items():
        client.publish(queue, body, priority=priority)
    assert text(client.drain(queue)) == ("bca" if ours else "cba")


def test_there_are_no_streams(client, ours):
    if ours:
        with client.closes_channel(406, "stream"):
            client.queue(queue_type="stream")
    else:
        client.queue(queue_type="stream")


def test_delayed_retries_follow_rabbitmq_4_3(client, ours):
    queue = client.queue(queue_type="quorum", delayed_retry_type="all", delayed_retry_min=500)
    client.publish(queue, "a")
    client.take(queue, auto_ack=False)
    begin = time.monotonic()
    client.channel.basic_nack(multiple=True)
    assert text([client.take(queue)]) == "a"
    if ours:  # The RabbitMQ of these tests is older, and ignores the arguments.
        assert time.monotonic() - begin >= 0.49


def test_delayed_exchange_needs_no_plugin(client, other, ours):
    arguments = {"x-delayed-type": "direct"}
    if not ours:
        with client.closes_channel(406):
            client.exchange("x-delayed-message", arguments=arguments)
        return
    exchange, queues = (
        client.exchange("x-delayed-message", arguments=arguments),
        [client.queue(), client.queue("exclusive")],
    )
    for queue in queues:
        client.channel.queue_bind(queue, exchange, "key")
    other.publish("key", "a", exchange, headers={"x-delay": 3_600_000})
    other.publish("key", "b", exchange)
    begin = time.monotonic()
    other.publish("key", "c", exchange, headers={"x-delay": 500})
    for queue in queues:
        assert text([client.take(queue), client.take(queue)]) == "bc"
        assert time.monotonic() - begin >= 0.49


def test_later_qos_reaches_running_consumers(client, declare, ours):
    client.publish(queue := declare(), "abc")
    client.channel.basic_qos(prefetch_count=1)
    inbox = client.receive(client.consume(queue), 1)
    client.channel.basic_qos(prefetch_count=2)
    client.receive(inbox, 2 if ours else 1)
