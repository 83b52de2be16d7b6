"""Sessions follow the page "Message sessions" (message-sessions) of Microsoft's documentation."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from azure.servicebus import NEXT_AVAILABLE_SESSION
from azure.servicebus.exceptions import (
    OperationTimeoutError,
    SessionCannotBeLockedError,
    SessionLockLostError,
)

from tests.servicebus.client import messages, remaining, send, take, text
from tests.servicebus.entities import create, entity, topic
from tests.support.brokers import WAIT_S


def accept(bus, queue, session=NEXT_AVAILABLE_SESSION, wait_s=WAIT_S, **options):
    """Return a receiver that holds a session's lock. It closes with its client at the latest."""
    receiver = bus.get_queue_receiver(queue, session_id=session, max_wait_time=wait_s, **options)
    return receiver.__enter__()


def test_interleaved_sessions_go_to_one_receiver_each_in_order(bus, other, session_queue):
    sender = bus.get_queue_sender(session_queue)
    for body in "a1b2c3":
        sender.send_messages(messages(body, session_id="digits" if body.isdigit() else "letters"))
    held = {e.session.session_id: e for e in (accept(c, session_queue) for c in (bus, other))}
    with pytest.raises(SessionCannotBeLockedError):
        accept(other, session_queue, "letters")
    sender.send_messages(messages("d", session_id="letters"))
    assert text(take(held["letters"], 4)) == "abcd"
    digits = held["digits"]
    assert remaining(digits) == "123"
    digits.abandon_message(*take(digits))
    assert [(str(e), e.delivery_count) for e in take(digits, 3)] == [("1", 1), ("2", 0), ("3", 0)]


def test_the_next_holder_gets_the_state_and_the_unsettled_messages(bus, other, session_queue):
    send(bus, session_queue, messages("abc", session_id="ann"))
    with accept(bus, session_queue, "ann") as first:
        first_end = first.session.locked_until_utc
        assert first.session.get_state() is None
        first.session.set_state(b"\x00\xff")
        first.complete_message(take(first, 2)[0])
        assert first.session.renew_lock() > first_end
    second = accept(other, session_queue, "ann")
    assert second.session.get_state() == b"\x00\xff"
    assert [(str(each), each.delivery_count) for each in take(second, 2)] == [("b", 0), ("c", 0)]
    second.session.set_state(None)
    assert second.session.get_state() is None


@pytest.mark.exhaustive
def test_an_expired_session_passes_on_and_counts_a_delivery(cluster, bus, other, name):
    create(cluster, entity(name, RequiresSession=True, LockDuration="PT5S"))
    send(bus, name, messages("ab", session_id="ann"))
    [message] = take(slow := accept(bus, name, "ann"))
    again = take(accept(other, name), 2)
    assert [(str(each), each.delivery_count) for each in again] == [("a", 1), ("b", 0)]
    with pytest.raises(SessionLockLostError):
        slow.complete_message(message)


@pytest.mark.exhaustive
def test_a_deleting_receiver_gets_nothing_after_its_lock_has_ended(cluster, bus, other, name):
    create(cluster, entity(name, RequiresSession=True, LockDuration="PT5S"))
    late = accept(bus, name, "ann", receive_mode="receiveanddelete")
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(late.receive_messages, max_wait_time=WAIT_S)
        time.sleep(5.5)
        send(other, name, messages("a", session_id="ann"))
        with pytest.raises(SessionLockLostError):
            waiting.result()
    assert text(take(accept(other, name))) == "a"


@pytest.mark.exhaustive
def test_a_receiver_waits_for_the_next_available_session(bus, other, session_queue):
    with pytest.raises(OperationTimeoutError):
        accept(bus, session_queue, wait_s=2)
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(accept, other, session_queue)
        send(bus, session_queue, messages("a", session_id="ann"))
        assert text(take(waiting.result())) == "a"


@pytest.mark.exhaustive
def test_an_empty_session_keeps_its_state_and_can_await_a_reply(bus, other, session_queue):
    with accept(bus, session_queue, "ann", receive_mode="receiveanddelete") as receiver:
        receiver.session.set_state(state := b"s" * 250_000)
        send(other, session_queue, messages("a", session_id="ann"))
        assert text(take(receiver)) == "a"
    assert accept(other, session_queue, "ann").session.get_state() == state
    assert accept(other, session_queue, "bob").session.get_state() is None


@pytest.mark.exhaustive
def test_a_session_is_not_held_up_by_the_backlog_of_another(bus, session_queue):
    with bus.get_queue_sender(session_queue) as sender:
        for _ in range(12):
            sender.send_messages(messages("x" * 500, session_id="unread"))
        sender.send_messages(messages("a", session_id="ann"))
    assert text(take(accept(bus, session_queue, "ann"))) == "a"


@pytest.mark.exhaustive
def test_each_subscription_has_its_own_sessions(cluster, bus, name):
    create(cluster, topic(name, *(entity(each, RequiresSession=True) for each in ("one", "two"))))
    send(bus, name, messages("x"))
    send(bus, name, messages("ab", session_id="ann"))
    for subscription in "one", "two":
        receiver = bus.get_subscription_receiver(name, subscription, session_id="ann")
        assert text(take(receiver, 2)) == "ab"
        assert receiver.session.get_state() is None
        receiver.session.set_state(subscription)
    assert text(take(bus.get_subscription_receiver(name, "one", sub_queue="deadletter"))) == "x"
