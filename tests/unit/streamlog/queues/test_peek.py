"""Peeking shows a queue's oldest messages, and workers do not notice it."""

import pytest

from tests.support.simulated.queue_world import values

pytestmark = pytest.mark.usefixtures("shared_cluster")


def peek(world, count=10):
    messages = world.ask("Peek", max_messages=count).messages
    assert not any(each.message.receipt for each in messages)
    return [(each.message.record.value, each.state, each.message.deliveries) for each in messages]


def test_peeking_counts_no_delivery_and_leaves_every_message_in_its_order(world):
    world.create(max_deliveries=1, order="key")
    world.send(b"a", b"b", b"c")
    for _ in range(3):
        assert peek(world, 2) == [(b"a", "ready", 0), (b"b", "ready", 0)]
    assert world.status().totals.deliveries == 0
    received = world.receive()
    assert values(received) == [b"a", b"b", b"c"]
    assert {each.deliveries for each in received} == {1}


def test_messages_of_workers_are_shown_and_keep_their_leases_also_while_paused(world):
    world.create(backoff_ms="60s")
    world.send(b"done", b"leased", b"failed", b"new")
    done, leased, failed = world.receive(3)
    world.settle("ACK", [done])
    world.settle("NACK", [failed])
    world.change(paused="true")
    assert peek(world) == [
        (b"leased", "leased", 1),
        (b"failed", "delayed", 1),
        (b"new", "ready", 0),
    ]
    assert world.settle("ACK", [leased]) == "OK"


def test_an_answer_is_bounded_in_size(world):
    world.create()
    for _ in range(4):
        world.send(bytes(400_000))
    assert len(peek(world)) == 2
