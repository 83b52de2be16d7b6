"""Consumers, prefetch, acknowledgements and redelivery."""

import pytest

from tests.amqp.client import text


def test_get_counts_what_is_left_and_shares_delivery_tags_with_consumers(client, other, declare):
    queue = declare()
    assert client.get(queue) is None
    other.publish(queue, "abc")
    found = [client.get(queue), client.get(queue, auto_ack=False)]
    assert [(each.tag, each.method.message_count) for each in found] == [(1, 2), (2, 1)]
    [last] = client.receive(client.consume(queue), 1)
    assert (last.tag, last.method.exchange, last.method.routing_key) == (3, "", queue)


@pytest.mark.parametrize("how", ["nack", "reject", "recover", "close"])
def test_returned_messages_are_first_again_and_marked(client, declare, how):
    client.publish(queue := declare(), "abc")
    for _ in "ab":
        client.get(queue, auto_ack=False)
    match how:
        case "nack":
            client.channel.basic_nack(0, multiple=True)
        case "reject":
            client.channel.basic_reject(2)
            client.channel.basic_reject(1)
        case "recover":
            client.channel.basic_recover(requeue=True)
        case "close":
            client.channel.close()
            client.open_channel()
    client.until(lambda: client.count(queue) == 3)
    found = [(each.body, each.method.redelivered) for each in client.drain(queue)]
    assert found == [(b"a", True), (b"b", True), (b"c", False)]


def test_get_sees_the_nack_before_it(client, declare):
    client.publish(queue := declare(), "ab")
    client.channel.basic_nack(client.get(queue, auto_ack=False).tag)
    assert text(client.drain(queue)) == "ab"


def test_settled_messages_do_not_return(client, other):
    client.publish(queue := client.queue(), "abcdef")
    other.receive(other.consume(queue), 6)
    other.channel.basic_ack(2)
    other.channel.basic_ack(3, multiple=True)
    other.channel.basic_reject(5, requeue=False)
    other.connection.close()
    assert text(client.receive(client.consume(queue), 2)) == "df"


def test_second_acknowledgement_closes_the_channel(client):
    client.publish(queue := client.queue("exclusive"))
    client.channel.basic_ack(client.get(queue, auto_ack=False).tag)
    with client.closes_channel(406, "unknown delivery tag 1"):
        client.channel.basic_ack(1)


def test_many_nacks_do_not_pause_a_queue(client, declare):
    client.publish(queue := declare())
    inbox = client.consume(queue)
    for _ in range(160):
        client.channel.basic_nack(client.until(lambda: inbox).pop().tag)
    client.receive(inbox, 1)


def test_prefetch_limits_each_consumer_but_not_get_or_no_ack(client, declare):
    client.publish(queue := declare(), "abcdefghi")
    client.channel.basic_qos(prefetch_count=2)
    first = client.receive(client.consume(queue), 2)
    assert text(client.receive(client.consume(queue), 2)) == "cd"
    client.channel.basic_ack(1)
    assert text(client.receive(first, 3)) == "abe"
    assert client.get(queue, auto_ack=False).body == b"f"
    assert text(client.receive(client.consume(queue, auto_ack=True), 3)) == "ghi"


def test_global_prefetch_is_shared_and_can_be_raised(client, declare):
    idle, *queues = declare(), declare(), declare()
    inbox = []
    client.channel.basic_qos(prefetch_count=3, global_qos=True)
    client.consume(idle)
    for queue in queues:
        client.publish(queue, "abc")
        client.channel.basic_consume(queue, lambda *got: inbox.append(got))
    client.receive(inbox, 3)
    client.channel.basic_ack(1)
    client.receive(inbox, 4)
    client.channel.basic_qos(prefetch_count=4, global_qos=True)
    client.receive(inbox, 5)


def test_prefetch_zero_is_unlimited_and_order_is_kept(client, connect, declare):
    queue, bodies = declare(), [b"%d" % number for number in range(2_000)]
    client.channel.basic_qos(prefetch_count=0)
    inbox = client.consume(queue)
    connect(confirms=False).publish(queue, bodies)
    assert [each.body for each in client.receive(inbox, len(bodies))] == bodies


def test_consumers_take_turns(client, other, declare):
    queue = declare()
    inboxes = [client.consume(queue), client.consume(queue)]
    other.publish(queue, "abcdef")
    assert sorted(text(client.receive(each, 3)) for each in inboxes) == ["ace", "bdf"]


def test_consumer_with_higher_priority_is_served_until_it_is_full(client, other):
    queue = client.queue()
    low = client.consume(queue)
    other.channel.basic_qos(prefetch_count=2)
    high = other.consume(queue, arguments={"x-priority": 5})
    client.publish(queue, "abc")
    assert (text(other.receive(high, 2)), text(client.receive(low, 1))) == ("ab", "c")


@pytest.mark.parametrize("first_is_exclusive", [True, False])
def test_exclusive_consumer_is_alone(client, other, first_is_exclusive):
    client.consume(queue := client.queue(), exclusive=first_is_exclusive, consumer_tag="first")
    with other.closes_channel(403, "in exclusive use"):  # Spring AMQP looks for these words.
        other.consume(queue, exclusive=not first_is_exclusive)
    client.channel.basic_cancel("first")
    other.consume(queue, exclusive=True)


@pytest.mark.parametrize("flags", ["durable", "auto_delete"])
def test_single_active_consumer(client, other, flags):
    queue = client.queue(flags, single_active_consumer=True)
    other.channel.basic_qos(prefetch_count=2)
    active, waiting = other.consume(queue), client.consume(queue)
    client.publish(queue, "abc")
    other.receive(active, 2)
    client.receive(waiting, 0)
    assert client.describe(queue).consumer_count == 2
    with other.closes_channel(404):  # A regular close would cancel the consumer first.
        other.get("missing")
    assert text(client.receive(waiting, 3)) == "abc"


def test_cancelled_consumer_keeps_its_unacknowledged_messages(client, declare):
    client.publish(queue := declare(), "ab")
    client.receive(client.consume(queue, consumer_tag="mine"), 2)
    client.channel.basic_cancel("mine")
    client.publish(queue, "c")
    assert client.describe(queue).consumer_count == 0
    assert text(client.drain(queue)) == "c"
    client.channel.basic_ack(1)
    client.channel.basic_nack(2)
    assert text(client.receive(client.consume(queue), 1)) == "b"


@pytest.mark.parametrize("flags", ["durable", "auto_delete"])
def test_consumer_is_told_when_its_queue_is_deleted(client, other, flags):
    queue, cancelled = client.queue(flags), []
    client.publish(queue)
    other.channel.add_on_cancel_callback(lambda frame: cancelled.append(frame.method.consumer_tag))
    other.receive(other.consume(queue, consumer_tag="mine"), 1)
    client.channel.queue_delete(queue)
    assert other.until(lambda: cancelled) == ["mine"]
    other.channel.basic_ack(1)
    other.round_trip()


def test_purge_leaves_unacknowledged_messages(client, declare):
    client.publish(queue := declare(), "abc")
    client.get(queue, auto_ack=False)
    assert client.channel.queue_purge(queue).method.message_count == 2
    client.channel.basic_nack(1)
    assert text(client.receive(client.consume(queue), 1)) == "a"


def test_priorities_are_capped_at_the_maximum_of_the_queue(client, other, declare):
    queue = declare(max_priority=5)
    for body, priority in zip("abcdef", (None, 1, 5, 200, 0, 3), strict=True):
        other.publish(queue, body, priority=priority)
    found = client.drain(queue)
    assert text(found) == "cdfbae"
    assert [each.properties.priority for each in found] == [5, 200, 3, 1, None, 0]


def test_priority_overtakes_a_backlog(connect):
    client = connect(confirms=False)
    client.publish(queue := client.queue(max_priority=5), "a" * 3_000)
    client.publish(queue, "b", priority=1)
    client.until(lambda: client.count(queue) == 3_001)
    assert client.get(queue).body == b"b"


def test_priority_needs_both_the_argument_and_the_property(client, declare):
    for queue, priority in (declare(), 5), (declare(max_priority=9), None):
        client.publish(queue, "a")
        client.publish(queue, "b", priority=priority, headers={"priority": "9"})
        assert text(client.drain(queue)) == "ab"


def test_a_higher_priority_becomes_the_single_active_consumer_of_a_quorum_queue(client, other):
    queue = client.queue(queue_type="quorum", single_active_consumer=True)
    low = client.consume(queue)
    client.publish(queue, "a")
    client.receive(low, 1)
    high = other.consume(queue, arguments={"x-priority": 1})
    other.publish(queue, "b")
    other.receive(high, 0)
    client.channel.basic_ack(low[0].tag)
    client.round_trip()
    assert (text(other.receive(high, 1)), text(client.receive(low, 1))) == ("b", "a")


def test_a_queue_refuses_the_arguments_of_streams(client):
    with client.closes_channel(406, "x-max-age"):
        client.queue(max_age="1D")
    with client.closes_channel(406, "x-stream-offset"):
        client.consume(client.queue(), arguments={"x-stream-offset": "first"})
