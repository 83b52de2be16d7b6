"""Sending, locks and settlement follow Microsoft's documentation.

The pages are "Message transfers, locks, and settlement" (message-transfers-locks-settlement),
"Message sequencing and timestamps" (message-sequencing) and "Message browsing" (message-browsing).
"""

import time
from datetime import timedelta
from typing import Any
from uuid import uuid4

import pytest
from azure.servicebus import AutoLockRenewer, ServiceBusMessage, aio
from azure.servicebus.amqp import AmqpAnnotatedMessage
from azure.servicebus.exceptions import MessageLockLostError, MessageSizeExceededError

from tests.servicebus.client import in_seconds, messages, remaining, send, service_bus, take, text
from tests.servicebus.entities import create, entity, topic
from tests.support.brokers import WAIT_S
from tests.support.patience import wait_until

PROPERTIES: dict[str, Any] = {
    "message_id": "id-1",
    "correlation_id": "request-7",
    "content_type": "text/plain",
    "subject": "Größe",
    "to": "warehouse",
    "reply_to": "Answers",
    "reply_to_session_id": "ann",
    "session_id": "order-1",
    "partition_key": "order-1",
    "time_to_live": timedelta(hours=1),
}


def test_messages_keep_their_contents_and_get_numbers_and_times(bus, other, queue):
    own: Any = {b"text": b"a", b"count": -7, b"share": 0.5, b"flag": True, b"id": uuid4()}
    body, before = bytes(range(256)) * 800, in_seconds(-1)
    with bus.get_queue_sender(queue.upper()) as sender:
        sender.send_messages(
            ServiceBusMessage(body, application_properties=dict(own), **PROPERTIES)
        )
        sender.send_messages(AmqpAnnotatedMessage(value_body={"a": 1}))
        sender.send_messages(AmqpAnnotatedMessage(sequence_body=[1, 2]))
    after = in_seconds(1)
    first, value, sequence = received = take(other.get_queue_receiver(queue), 3)
    assert b"".join(first.body) == body
    assert (value.body, list(sequence.body)) == ({b"a": 1}, [[1, 2]])
    assert {each: getattr(first, each) for each in PROPERTIES} == PROPERTIES
    assert first.application_properties == own
    assert [each.sequence_number for each in received] == [1, 2, 3]
    assert before < first.enqueued_time_utc < after
    assert before < first.locked_until_utc - timedelta(minutes=5) < in_seconds(1)


def test_a_locked_message_is_hidden_until_it_is_abandoned(bus, other, queue):
    send(bus, queue, messages("abc"))
    one, two = bus.get_queue_receiver(queue), other.get_queue_receiver(queue)
    [a], [b] = take(one), take(two)
    assert (text([a, b]), a.delivery_count) == ("ab", 0)
    pages = two.peek_messages(2, sequence_number=1), two.peek_messages(2), two.peek_messages(2)
    assert list(map(text, pages)) == ["ab", "c", ""]
    two.complete_message(b)
    assert remaining(two) == "ac"
    one.abandon_message(a)
    again, c = sorted(take(two, 2), key=str)
    assert (again.sequence_number, again.delivery_count, c.delivery_count) == (1, 1, 0)
    assert again.lock_token != a.lock_token
    first_end = again.locked_until_utc
    two.complete_message(c)
    assert two.renew_message_lock(again) > first_end
    two.complete_message(again)
    assert remaining(two) == ""


def test_an_expired_lock_frees_the_message_and_cannot_be_renewed(cluster, bus, other, name):
    create(cluster, entity(name, LockDuration="PT1S"))
    send(bus, name, messages("a"))
    [first] = take(slow := bus.get_queue_receiver(name))
    [again] = take(other.get_queue_receiver(name))
    assert in_seconds(0.1) > first.locked_until_utc
    assert (str(again), again.delivery_count) == ("a", 1)
    with pytest.raises(MessageLockLostError):
        slow.renew_message_lock(first)


@pytest.mark.exhaustive
@pytest.mark.parametrize("session", [None, "ann"])
def test_a_renewed_lock_outlasts_its_duration(cluster, bus, name, session):
    create(cluster, entity(name, LockDuration="PT12S", RequiresSession=bool(session)))
    send(bus, name, messages("a", session_id=session))
    with AutoLockRenewer() as renewer:
        receiver = bus.get_queue_receiver(name, session_id=session, auto_lock_renewer=renewer)
        [message] = take(receiver)
        time.sleep(14)
        receiver.complete_message(message)
        assert remaining(receiver) == ""


def test_receive_and_delete_removes_only_the_received_messages(bus, other, queue):
    send(bus, queue, messages("abc"))
    with bus.get_queue_receiver(queue, receive_mode="receiveanddelete") as receiver:
        assert text(take(receiver, 2)) == "ab"
    receiver = other.get_queue_receiver(queue)
    assert text(take(receiver)) == "c"
    wait_until(lambda: remaining(receiver) == "c")


@pytest.mark.exhaustive
def test_prefetched_messages_return_uncounted_when_the_receiver_closes(bus, other, queue):
    send(bus, queue, messages("abc"))
    with bus.get_queue_receiver(queue, prefetch_count=10) as receiver:
        receiver.complete_message(*take(receiver))
    rest = take(other.get_queue_receiver(queue), 2)
    assert {str(each): each.delivery_count for each in rest} == {"b": 0, "c": 0}


def test_a_full_batch_arrives_as_single_messages_in_order(bus, queue):
    def fill():
        for number in range(10_000):
            batch.add_message(ServiceBusMessage("x" * 4_000, message_id=str(number)))

    with bus.get_queue_sender(queue) as sender:
        batch = sender.create_message_batch()
        with pytest.raises(MessageSizeExceededError):
            fill()
        sender.send_messages(batch)
    received = take(bus.get_queue_receiver(queue), len(batch))
    assert [int(each.message_id) for each in received] == list(range(len(batch)))


@pytest.mark.parametrize("kind", ["queue", pytest.param("topic", marks=pytest.mark.exhaustive)])
def test_scheduled_messages_join_the_queue_when_they_are_due(cluster, bus, name, kind):
    create(cluster, entity(name) if kind == "queue" else topic(name, entity("all")))
    path = name if kind == "queue" else f"{name}/Subscriptions/all"
    with bus.get_queue_sender(name) as sender, bus.get_queue_receiver(path) as receiver:
        later = sender.schedule_messages(messages("xy"), in_seconds(3_600))
        assert len(set(later)) == 2
        sender.cancel_scheduled_messages(later[0])
        sender.schedule_messages(messages("a"), in_seconds(-60))
        assert text(take(receiver)) == "a"
        due = in_seconds(2).replace(microsecond=0)
        sender.schedule_messages(messages("b"), due)
        sender.send_messages(messages("c", scheduled_enqueue_time_utc=due))
        received = take(receiver, 2)
    assert sorted(text(received)) == ["b", "c"]
    for each in received:
        assert each.scheduled_enqueue_time_utc == due
        assert each.enqueued_time_utc > due - timedelta(milliseconds=50)


@pytest.mark.exhaustive
def test_a_message_that_is_cancelled_at_another_node_never_arrives(bus, other, queue):
    with bus.get_queue_sender(queue) as one, other.get_queue_sender(queue) as two:
        numbers = one.schedule_messages(messages("abc"), in_seconds(10))
        two.cancel_scheduled_messages(numbers[1])
        one.schedule_messages(messages("d"), in_seconds(11))
    assert sorted(text(take(bus.get_queue_receiver(queue), 3))) == ["a", "c", "d"]


@pytest.mark.exhaustive
async def test_the_asynchronous_client_iterates_over_a_queue(cluster, queue):
    async with service_bus(cluster, 3, aio.ServiceBusClient) as bus:
        await bus.get_queue_sender(queue).send_messages(messages("ab"))
        receiver = bus.get_queue_receiver(queue, max_wait_time=WAIT_S)
        for expected in "ab":
            message = await anext(receiver)
            assert str(message) == expected
            await receiver.complete_message(message)
