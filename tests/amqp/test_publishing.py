"""The contents of messages, publishing without confirms, transactions and direct reply-to."""

import random

import pika
import pytest

from tests.amqp.client import text

REPLY_TO = "amq.rabbitmq.reply-to"
PROPERTIES = {
    "none": {},
    "all": {
        "content_type": "text/plain",
        "content_encoding": "utf-8",
        "headers": {"größe": "groß", "nested": {"list": [1, None, {"deep": True}]}},
        "delivery_mode": 2,
        "priority": 3,
        "correlation_id": "c" * 255,
        "reply_to": "replies",
        "expiration": "600000",
        "message_id": "same",
        "timestamp": 1_700_000_000,
        "type": "order",
        "user_id": "guest",
        "app_id": "shop",
        "cluster_id": "old",
    },
    "empty": {"headers": {}, "content_type": "", "message_id": "", "priority": 0, "timestamp": 0},
    "binary": {"correlation_id": b"\xff\0", "headers": {"bytes": b"\xff\0", "": ""}},
    "many headers": {"headers": {f"h{number}": number for number in range(300)}},
    "large header": {"headers": {"trace": "t" * 100_000}},
    "reserved headers": {
        "headers": dict.fromkeys(
            ["priority", "correlation_id", "streamlog.exchange", "streamlog.expires_at_ms"], "1"
        )
    },
}


@pytest.fixture
def unconfirmed(client, connect):
    return connect(confirms=False)


@pytest.mark.parametrize("case", PROPERTIES)
def test_properties_arrive_as_they_were_sent(client, other, declare, case):
    sent: dict = PROPERTIES[case]  # type: ignore[type-arg,assignment]
    other.publish(queue := declare(), "aa", **sent)
    expected = vars(pika.BasicProperties(**sent))
    assert [vars(each.properties) for each in client.drain(queue)] == [expected] * 2


@pytest.mark.parametrize("size", [0, 2 << 20, pytest.param(16 << 20, marks=pytest.mark.exhaustive)])
def test_bodies_arrive_as_they_were_sent(client, other, declare, size):
    body = random.Random(size).randbytes(size)
    other.publish(queue := declare(), [body, body])
    found = [client.get(queue), *client.receive(client.consume(queue), 1)]
    assert [each.body == body for each in found] == [True, True]


def test_body_above_16_mib_closes_the_channel(client):
    with client.closes_channel(406):
        client.publish("missing", [bytes((16 << 20) + 1)])


@pytest.mark.parametrize(
    "properties",
    [
        {"expiration": "soon"},
        {"expiration": "expired"},
        {"expiration": "-1"},
        {"user_id": "other"},
        {"headers": {"CC": "a"}},
    ],
    ids=str,
)
def test_invalid_property_closes_the_channel(client, properties):
    with client.closes_channel(406):
        client.publish("missing", **properties)


def test_get_and_purge_see_the_earlier_publishes_of_their_channel(unconfirmed):
    queue = unconfirmed.queue()
    unconfirmed.publish(queue, "abc")
    assert unconfirmed.get(queue).method.message_count == 2
    assert unconfirmed.count(queue) == 2
    unconfirmed.publish(queue, "de")
    assert unconfirmed.channel.queue_purge(queue).method.message_count == 4


def test_publishes_are_stored_before_the_connection_has_closed(client, unconfirmed, declare):
    unconfirmed.publish(queue := declare(), "a" * 500)
    unconfirmed.connection.close()
    assert client.get(queue).method.message_count == 499


def test_publishes_before_a_channel_error_are_kept(client, unconfirmed):
    unconfirmed.publish(queue := client.queue(), "ab")
    with unconfirmed.closes_channel(404):
        unconfirmed.get("missing")
    assert text(client.receive(client.consume(queue), 2)) == "ab"


def test_transaction_publishes_only_at_its_commit(client, unconfirmed, declare):
    queue, channel = declare(), unconfirmed.channel
    channel.tx_select()
    unconfirmed.publish(queue, "a")
    channel.tx_rollback()
    unconfirmed.publish(queue, "bc")
    unconfirmed.round_trip()
    assert client.count(queue) == 0
    channel.tx_commit()
    assert text(client.drain(queue)) == "bc"
    unconfirmed.publish(queue, "d")
    channel.close()
    assert client.get(queue) is None


def test_rollback_leaves_messages_unacknowledged(client, unconfirmed):
    client.publish(queue := client.queue(), "abc")
    channel = unconfirmed.channel
    channel.tx_select()
    inbox = unconfirmed.receive(unconfirmed.consume(queue), 3)
    channel.basic_ack(2, multiple=True)
    channel.basic_reject(3)
    channel.tx_rollback()
    unconfirmed.receive(inbox, 3)
    channel.basic_ack(2)
    channel.tx_commit()
    channel.basic_ack(1)
    channel.close()
    assert text(client.receive(client.consume(queue), 2)) == "ac"


def test_transactional_channel_cannot_have_confirms(unconfirmed):
    unconfirmed.channel.tx_select()
    with unconfirmed.closes_channel(406):
        unconfirmed.channel.confirm_delivery()


def test_direct_reply_to(client, other):
    queue, inbox = other.queue("exclusive"), client.consume(REPLY_TO, auto_ack=True)
    client.publish(queue, reply_to=REPLY_TO)
    address = other.get(queue).properties.reply_to
    assert address.startswith(f"{REPLY_TO}.")
    other.publish(address, "bc", mandatory=True, correlation_id="7")
    assert text(client.receive(inbox, 2)) == "bc"
    assert (inbox[0].method.routing_key, inbox[0].properties.correlation_id) == (address, "7")
    client.connection.close()
    other.publish(address, "d")


def test_declaring_a_reply_address_tells_whether_the_caller_is_there(client, other):
    assert client.describe(REPLY_TO).consumer_count == 1
    client.consume(REPLY_TO, auto_ack=True)
    client.publish(queue := other.queue("exclusive"), reply_to=REPLY_TO)
    address = other.get(queue).properties.reply_to
    assert other.describe(address).consumer_count == 1
    client.connection.close()
    other.until(lambda: other.is_missing(address))


def test_direct_reply_to_needs_exactly_one_consumer_without_acknowledgements(client):
    with client.closes_channel(406):
        client.publish("missing", reply_to=REPLY_TO)
    with client.closes_channel(406):
        client.consume(REPLY_TO)
    client.consume(REPLY_TO, auto_ack=True)
    with client.closes_channel(406):
        client.consume(REPLY_TO, auto_ack=True)
