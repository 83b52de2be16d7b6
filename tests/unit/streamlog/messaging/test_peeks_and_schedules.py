"""Clients look at messages and cancel scheduled ones by number."""

import pytest

from streamlog.model.access.entries import Quota
from streamlog.queues.schedule import decisions
from tests.support.simulated.locking_client import LockingClient
from tests.support.simulated.messaging_world import numbered, reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")

Q = "topic mq.default.q"


def values(messages):
    return [each.record.value for each in messages]


@pytest.mark.parametrize("arguments", [{}, {"max_priority": 3}, {"transient": True}], ids=str)
def test_a_peek_pages_through_a_backlog_and_changes_nothing(world, arguments):
    client = LockingClient(world).entity(**arguments)
    client.do(client.channel.consume, "q", "keeps a transient queue")
    client.publish(*numbered(0, 2_500), group_id="many")
    client.publish(b"expired", expiration="1"), client.publish(b"last", group_id="one")
    _, done, abandoned = client.receive(3)
    client.finish(done), client.finish(abandoned, "requeued")
    seen = client.peek(count=3)
    assert [(each.is_taken, each.failures) for each in seen] == [(True, 0), (False, 1), (False, 0)]
    while page := client.peek(seen[-1].sequence_number + 1, 1 << 40):
        assert len(page) <= 250
        seen += page
    assert values(seen) == [b"0", *numbered(2, 2_500), b"last"]
    assert values(client.peek(group_id="one")) == [b"last"]
    assert client.peek(1 << 70) == client.peek(-1, group_id="none") == []
    assert reason_of(client.peek, count=0) == "INVALID_REQUEST"
    assert [each[:2] for each in client.receive(2)] == [(b"2", 1), (b"3", 0)]


def test_a_peek_is_limited_in_size_and_by_permissions_and_quotas(world):
    LockingClient(world).entity().publish(*[bytes(600_000)] * 4)
    world.user("alice", f"READ {Q}"), world.user("bob", f"WRITE {Q}")
    assert reason_of(LockingClient(world, user="bob").peek) == "PERMISSION_DENIED"
    world.alter(Quota("alice", fetch_bytes_per_second=400_000))
    alice, began = LockingClient(world, user="alice"), world.scheduler.now
    assert len(alice.peek()) == len(alice.peek()) == 2
    assert world.scheduler.now - began > 1.5


@pytest.mark.usefixtures("own_cluster")
def test_numbers_stay_valid_on_every_node_after_a_failover(three):
    LockingClient(three).entity().publish(b"a")
    first = LockingClient(three, host := three.host_of("q"))
    before, (kept, cancelled) = first.peek(), first.schedule(b"kept", b"cancelled", delay_ms=6_000)
    other = LockingClient(three, host % 3 + 1)
    three.kill(host)
    assert other.cancel(cancelled, 7) == other.cancel(cancelled, -1) == [True, False]
    assert other.peek() == before
    three.run(8)
    assert (values(other.peek()), other.cancel(kept)) == ([b"a", b"kept"], [False])


@pytest.mark.usefixtures("own_cluster")
def test_whoever_may_send_to_a_queue_may_cancel_its_scheduled_messages(world):
    admin = LockingClient(world).entity()
    admin.queue("other")
    (
        world.user("alice", f"WRITE {Q}"),
        world.user("bob", f"READ {Q}", "WRITE topic mq.default.other"),
    )
    alice, bob = LockingClient(world, user="alice"), LockingClient(world, user="bob")
    (number,) = admin.schedule(b"m")
    assert reason_of(bob.schedule, b"m") == reason_of(bob.cancel, number) == "PERMISSION_DENIED"
    assert (bob.cancel(number, key="other"), alice.cancel(number)) == ([False], [True])
    world.alter(Quota("alice", produce_bytes_per_second=10_000))
    alice.schedule(bytes(40_000), delay_ms=0)
    began = world.scheduler.now
    alice.schedule(b"m")
    assert (world.scheduler.now - began > 2, admin.drain()) == (True, [bytes(40_000)])


@pytest.mark.usefixtures("own_cluster")
def test_a_refused_request_leaves_nothing_scheduled(world, monkeypatch):
    monkeypatch.setattr(decisions, "PENDING_MAX", 4)
    client = LockingClient(world).entity()
    assert reason_of(client.schedule, *numbered(0, 5), delay_ms=2_000) == "SCHEDULE_FULL"
    client.schedule(b"a", b"b", delay_ms=2_000)
    world.run(4)
    assert client.drain() == [b"a", b"b"]
