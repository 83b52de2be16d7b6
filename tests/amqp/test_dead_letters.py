"""Time to live, length limits, the delivery limit, and the dead letters that they cause."""

import time
from datetime import datetime

import kombu
import pytest
from kombu.transport import native_delayed_delivery as delays
from pika.exceptions import NackError

from tests.amqp.client import text, unique


@pytest.fixture
def dead(client):
    """The name of a dead-letter exchange, and of the queue that gets its messages."""
    name = client.exchange("fanout")
    client.channel.queue_bind(client.queue("exclusive", name), name)
    return name


def deaths(message):
    return [(d["queue"], d["reason"], d["count"]) for d in message.properties.headers["x-death"]]


def reject(client, queue):
    client.channel.basic_reject(client.take(queue, auto_ack=False).tag, requeue=False)


def test_headers_of_a_rejected_message(client, other, declare, dead):
    queue = declare(dead_letter_exchange=dead, dead_letter_routing_key="new")
    client.channel.queue_bind(queue, exchange := client.exchange(), "old")
    other.publish("old", "a", exchange, expiration="600000", message_id="7", headers={"own": 1})
    reject(client, queue)
    method, properties, _ = client.take(dead)
    assert (method.exchange, method.routing_key, method.redelivered) == (dead, "new", False)
    assert (properties.expiration, properties.message_id) == (None, "7")
    assert isinstance(properties.headers["x-death"][0].pop("time"), datetime)
    cause = {"queue": queue, "reason": "rejected", "exchange": exchange}
    assert properties.headers == {
        "own": 1,
        "x-death": [cause | {"count": 1, "routing-keys": ["old"], "original-expiration": "600000"}],
        **{f"x-{end}-death-{key}": cause[key] for end in ("first", "last") for key in cause},
    }


@pytest.mark.parametrize(("ttl", "expiration"), [(100, None), (100, "600000"), (600_000, "100")])
def test_shorter_ttl_expires_messages_without_a_consumer(client, declare, dead, ttl, expiration):
    queue, begin = declare(message_ttl=ttl, dead_letter_exchange=dead), time.monotonic()
    client.publish(queue, "ab", expiration=expiration)
    found = [client.take(dead), client.take(dead)]
    assert time.monotonic() - begin >= 0.09
    assert (text(found), deaths(found[0])) == ("ab", [(queue, "expired", 1)])
    assert found[0].method.routing_key == queue
    assert client.count(queue) == 0


def test_expired_messages_are_neither_counted_nor_delivered(client, declare):
    client.publish(queue := declare(), "a", expiration="50")
    client.publish(queue, "b")
    client.until(lambda: client.count(queue) == 1)
    client.publish(queue, "c", expiration="50")
    client.connection.sleep(0.15)
    assert text(client.drain(queue)) == "b"


def test_ttl_zero_delivers_only_to_a_waiting_consumer(client, other, declare, dead):
    other.publish(queue := declare(message_ttl=0, dead_letter_exchange=dead), "a")
    assert client.take(dead).body == b"a"
    client.channel.basic_qos(prefetch_count=1)
    inbox = client.consume(queue)
    other.publish(queue, "bc")
    assert client.take(dead).body == b"c"
    assert text(client.receive(inbox, 1)) == "b"


@pytest.mark.exhaustive
def test_unacknowledged_message_expires_when_it_is_returned(client, declare, dead):
    inbox = client.consume(queue := declare(message_ttl=2_000, dead_letter_exchange=dead))
    client.publish(queue)
    client.receive(inbox, 1)
    client.connection.sleep(2.2)
    assert client.count(dead) == 0
    client.channel.basic_nack(1)
    assert deaths(client.take(dead)) == [(queue, "expired", 1)]
    client.receive(inbox, 1)


@pytest.mark.parametrize("limit", ["max_length", "max_length_bytes"])
def test_full_queue_drops_its_head(client, other, declare, dead, limit):
    other.publish(queue := declare(dead_letter_exchange=dead, **{limit: 2}), "abcd")
    assert client.count(queue) == 2
    assert text(client.drain(queue)) == "cd"
    found = client.receive(client.consume(dead), 2)
    assert (text(found), deaths(found[0])) == ("ab", [(queue, "maxlen", 1)])


@pytest.mark.parametrize(
    ("overflow", "letters"), [("reject-publish", ""), ("reject-publish-dlx", "c")]
)
def test_full_queue_refuses_publishes(client, other, declare, dead, overflow, letters):
    queue = declare(max_length=2, overflow=overflow, dead_letter_exchange=dead)
    other.publish(queue, "ab")
    with pytest.raises(NackError):
        other.publish(queue, "c")
    client.get(queue, auto_ack=False)  # An unacknowledged message does not count.
    other.publish(queue, "d")
    assert text(client.drain(queue)) == "bd"
    assert text(client.receive(client.consume(dead), len(letters))) == letters


def test_refusal_by_one_queue_leaves_the_copy_in_another(client, declare):
    exchange, full = client.exchange("fanout"), declare(max_length=1, overflow="reject-publish")
    client.channel.queue_bind(full, exchange)
    roomy = client.bound(exchange)
    with pytest.raises(NackError):
        client.publish("", "ab", exchange)
    assert text(client.receive(client.consume(roomy), 2)) == "ab"


def test_length_limit_spares_a_burst_that_a_consumer_can_take(client, connect, declare):
    inbox = client.consume(queue := declare(max_length=1))
    connect(confirms=False).publish(queue, "abcdef")
    assert text(client.receive(inbox, 6)) == "abcdef"


def test_delivery_limit_counts_redeliveries(client, dead):
    queue = client.queue(queue_type="quorum", delivery_limit=2, dead_letter_exchange=dead)
    client.publish(queue)
    counts = []
    for _ in range(3):
        found = client.take(queue, auto_ack=False)
        counts.append((found.properties.headers or {}).get("x-delivery-count", 0))
        client.channel.close()
        client.open_channel()
    assert deaths(client.take(dead)) == [(queue, "delivery_limit", 1)]
    assert counts == [0, 1, 2]


@pytest.mark.parametrize(
    ("arguments", "deliveries"), [({"delivery_limit": 0}, 1), ({}, 21)], ids=str
)
def test_nacks_reach_the_delivery_limit_of_a_quorum_queue(client, dead, arguments, deliveries):
    client.publish(
        queue := client.queue(queue_type="quorum", dead_letter_exchange=dead, **arguments)
    )
    for _ in range(deliveries):
        client.channel.basic_nack(client.take(queue, auto_ack=False).tag)
    assert deaths(client.take(dead)) == [(queue, "delivery_limit", 1)]


def test_retry_loop_counts_deaths_with_the_latest_first(client, declare):
    work, wait = unique("work"), unique("wait")
    declare(name=work, dead_letter_exchange="", dead_letter_routing_key=wait)
    declare(name=wait, dead_letter_exchange="", dead_letter_routing_key=work, message_ttl=10)
    client.publish(work)
    for _ in range(3):
        reject(client, work)
    found = client.take(work)
    assert deaths(found) == [(wait, "expired", 3), (work, "rejected", 3)]
    headers = found.properties.headers
    assert (headers["x-first-death-queue"], headers["x-last-death-queue"]) == (work, wait)


def test_cycle_without_a_rejection_is_cut_only_for_the_queue_in_it(client, declare, dead):
    queue = declare(message_ttl=10, dead_letter_exchange=dead)
    client.channel.queue_bind(queue, dead)
    client.publish(queue)
    assert deaths(client.take(dead)) == [(queue, "expired", 1)]
    client.connection.sleep(0.3)
    assert (client.count(queue), client.count(dead)) == (0, 0)


def test_republished_dead_letter_is_no_cycle(client):
    """Retry libraries copy a message's headers when they publish it to a delay queue again."""
    work = client.queue("exclusive")
    wait = client.queue(message_ttl=10, dead_letter_exchange="", dead_letter_routing_key=work)
    client.publish(wait)
    client.publish(wait, headers=client.take(work).properties.headers)
    assert deaths(client.take(work)) == [(wait, "expired", 1)]


def test_missing_dead_letter_exchange_drops_the_message(client, declare):
    client.publish(queue := declare(dead_letter_exchange="missing"), "ab")
    reject(client, queue)
    assert text(client.drain(queue)) == "b"


def test_purging_and_deleting_make_no_dead_letters(client, declare, dead):
    queue = declare(dead_letter_exchange=dead)
    for remove in client.channel.queue_purge, client.channel.queue_delete:
        client.publish(queue)
        remove(queue)
    client.receive(client.consume(dead), 0)


@pytest.mark.exhaustive
def test_kombu_delays_messages_through_28_chained_queues(broker, client):
    name = client.queue(queue_type="quorum")
    with kombu.Connection(broker.urls[1]) as connection:
        delays.declare_native_delayed_delivery_exchanges_and_queues(connection, "quorum")
        exchange = kombu.Exchange(client.exchange("topic"), "topic")
        queue = kombu.Queue(name, exchange, routing_key=name)
        delays.bind_queue_to_native_delayed_delivery_exchange(connection, queue)
    begin = time.monotonic()
    client.publish(delays.calculate_routing_key(5, name), "a", delays.level_name(27))
    found = client.take(name)
    assert time.monotonic() - begin >= 4.9
    assert deaths(found) == [(delays.level_name(level), "expired", 1) for level in (0, 2)]
