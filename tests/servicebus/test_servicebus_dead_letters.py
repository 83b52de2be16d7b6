"""Dead letters follow Microsoft's documentation.

The page is "Overview of Service Bus dead-letter queues" (service-bus-dead-letter-queues).
"""

import time
from datetime import timedelta

import pytest
from azure.servicebus.exceptions import ServiceBusError

from tests.servicebus.client import messages, remaining, send, take, text
from tests.servicebus.entities import create, entity, topic
from tests.support.patience import wait_until


def dead_letters(bus, queue):
    return bus.get_queue_receiver(queue, sub_queue="deadletter")


def test_a_dead_letter_has_its_reason_and_stays_in_its_subscription(cluster, bus, other, name):
    create(cluster, topic(name, entity("one"), entity("two")))
    send(bus, name, messages("a", subject="order", application_properties={"n": 1}))
    receiver = bus.get_subscription_receiver(name, "one")
    receiver.dead_letter_message(*take(receiver), reason="Invalid", error_description="No price")
    [got] = take(dead := other.get_subscription_receiver(name, "one", sub_queue="deadletter"))
    assert (got.dead_letter_reason, got.dead_letter_error_description) == ("Invalid", "No price")
    assert (str(got), got.subject, got.application_properties[b"n"]) == ("a", "order", 1)
    dead.complete_message(got)
    wait_until(lambda: remaining(receiver) == "")
    assert remaining(bus.get_subscription_receiver(name, "two")) == "a"


@pytest.mark.exhaustive
@pytest.mark.parametrize("end", ["abandon", "expire"])
def test_a_message_is_dead_lettered_after_its_last_delivery(cluster, bus, name, end):
    duration = "PT1S" if end == "expire" else "PT5M"
    create(cluster, entity(name, MaxDeliveryCount=3, LockDuration=duration))
    send(bus, name, messages("a"))
    receiver = bus.get_queue_receiver(name)
    for count in range(3):
        [message] = take(receiver)
        assert message.delivery_count == count
        if end == "abandon":
            receiver.abandon_message(message)
    [got] = take(dead_letters(bus, name))
    assert (str(got), got.dead_letter_reason) == ("a", "MaxDeliveryCountExceeded")


@pytest.mark.exhaustive
@pytest.mark.parametrize("kept", [True, False])
def test_an_expired_message_is_dead_lettered_only_on_request(cluster, bus, name, kept):
    create(cluster, entity(name, DeadLetteringOnMessageExpiration=kept))
    send(bus, name, messages("a", time_to_live=timedelta(seconds=1)) + messages("b"))
    time.sleep(1.1)
    receiver = bus.get_queue_receiver(name)
    receiver.dead_letter_message(*take(receiver), reason="Last")
    got = {str(each): each.dead_letter_reason for each in take(dead_letters(bus, name), 1 + kept)}
    assert got == {"b": "Last"} | ({"a": "TTLExpiredException"} if kept else {})


@pytest.mark.exhaustive
def test_a_dead_letter_leaves_only_when_it_is_completed(bus, queue):
    send(bus, queue, messages("a"))
    receiver, dead = bus.get_queue_receiver(queue), dead_letters(bus, queue)
    receiver.dead_letter_message(*take(receiver))
    for _ in range(25):
        dead.abandon_message(*take(dead))
    [message] = take(dead)
    with pytest.raises(ServiceBusError, match=r"(?i)dead.letter"):
        dead.dead_letter_message(message)
    assert remaining(dead_letters(bus, queue)) == "a"


@pytest.mark.exhaustive
def test_a_dead_letter_of_a_session_needs_no_session_and_can_be_sent_again(bus, session_queue):
    send(bus, session_queue, messages("a", session_id="ann"))
    receiver = bus.get_queue_receiver(session_queue, session_id="ann")
    dead = dead_letters(bus, session_queue)
    for number, reason in enumerate(["First", "Second"], start=1):
        [message] = take(receiver)
        assert (message.sequence_number, message.delivery_count) == (number, 0)
        receiver.dead_letter_message(message, reason=reason)
        [got] = take(dead)
        assert got.dead_letter_reason == reason
        send(bus, session_queue, got)
    assert text(take(receiver)) == "a"
