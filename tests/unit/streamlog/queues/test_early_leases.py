"""Records are delivered before their leases are committed, and stay exclusive through a failover."""

import pytest

from streamlog.cluster import membership_rules
from streamlog.model.cluster_version import VERSION_WITH_RETENTION_HOLDS
from streamlog.v1 import queue_service_pb2 as pb
from tests.support.simulated.queue_world import pushed, receipts, settlement, values

LEASE_S = 20


def keeping_up(world, **start):
    """Return a stream that has had a message, and waits for more."""
    world.create(lease_ms=f"{LEASE_S}s")
    stream = world.consume(**start)
    world.send(b"first")
    first = stream.ask(credit=1)
    stream.ask(settlements=settlement("ACK", first), credit=1)
    return stream


def next_delivery(world, stream, value):
    count = len(stream.responses)
    world.loop.create_task(
        world.calling("Publish", world.admin, topic="t", records=[{"value": value}])
    )
    world.wait(lambda: pushed(*stream.responses[count:]))
    return stream.responses[-1]


def crash(world):
    world.cluster.kill(world.node(1), power_cut=True)
    world.channels.clear()
    world.cluster.start(world.node(1))
    world.wait(
        lambda: world.node(1).is_serving and world.parts(1).queues.coordinators.running_queues()
    )


def lose_an_early_lease(world, **start):
    stream = keeping_up(world, **start)
    held = next_delivery(world, stream, b"held")
    assert held.uncommitted == 1
    crash(world)
    return stream.started.consumer_id, held


def test_an_early_lease_is_honoured_by_the_next_coordinator(world):
    lose_an_early_lease(world)
    began = world.scheduler.now
    world.run(3)
    world.send(b"later")
    assert world.settle("ACK", later := world.receive()) == "OK"
    (again,) = world.receive(wait_ms=60_000)
    assert (values([*later, again]), again.redelivered) == ([b"later", b"held"], True)
    assert world.scheduler.now - began >= LEASE_S


def test_an_early_lease_can_be_settled_before_its_record_is_read_again(world):
    stream = keeping_up(world)
    held = next_delivery(world, stream, b"held")
    crash(world)
    (queue,) = world.parts(1).queues.coordinators.running_queues()
    request = pb.SettleRequest(settlements=settlement("ACK", held))
    assert list(world.complete(queue.workers.settle(request)).results) == [pb.SETTLE_RESULT_OK]
    world.run(2 * LEASE_S)
    status = world.status()
    assert (status.backlog, status.totals.acknowledged, status.totals.deliveries) == (0, 2, 2)


def test_reserved_records_wait_only_until_the_workers_have_reported(world):
    previous, held = lose_an_early_lease(world)
    world.send(b"reserved")
    assert not world.receive()
    stream = world.consume(previous_consumer_id=previous, held_receipts=receipts(held))
    began, got = world.scheduler.now, stream.ask(credit=9)
    assert (pushed(got), got.messages[0].deliveries) == ([b"reserved"], 1)
    assert world.scheduler.now - began < 0.1
    assert (got.messages[0].redelivered, world.status().leased) == (False, 2)


@pytest.mark.parametrize("reports", [True, False])
def test_the_next_messages_of_a_backlog_are_reserved(world, reports):
    world.create(lease_ms=f"{LEASE_S}s")
    world.send(*(numbers := [b"%d" % n for n in range(100)]))
    stream = world.consume()
    committed, early = stream.ask(credit=1), stream.ask(credit=3)
    assert (committed.uncommitted, early.uncommitted, pushed(early)) == (0, 3, numbers[1:4])
    crash(world)
    if reports:
        world.consume(
            previous_consumer_id=stream.started.consumer_id, held_receipts=receipts(early)
        )
    world.run(0.1)
    assert values(world.receive()) == numbers[4 if reports else 19 :]
    assert set(world.ask("Settle", settlements=settlement("ACK", early)).results) == {
        pb.SETTLE_RESULT_OK
    }


def test_a_reserved_message_is_not_delivered_after_its_expiry_or_a_pause(world):
    world.create()
    expires_at_ms = world.parts(1).clock.wall_ms() + 500
    world.send(b"a", {"value": b"expiring", "expires_at_ms": expires_at_ms}, b"b", b"paused")
    stream = world.consume()
    stream.ask(credit=1)
    world.run(0.6)
    assert pushed(stream.ask(credit=1)) == [b"b"]
    world.change(paused="true")
    assert not pushed(stream.ask(credit=1, wait_ms=100))


def test_a_reservation_outlasts_a_second_failover(world):
    lose_an_early_lease(world)
    crash(world)
    assert not world.receive(wait_ms=(LEASE_S - 5) * 1_000)
    assert values(world.receive(wait_ms=10_000)) == [b"held"]


@pytest.mark.parametrize("returns", [True, False])
def test_a_session_lease_waits_thirty_seconds_for_its_worker(world, returns):
    session = {"session_leases": True, "lease_ms": 3_600_000}
    previous, held = lose_an_early_lease(world, **session)
    if returns:
        world.consume(previous_consumer_id=previous, held_receipts=receipts(held), **session)
    assert not world.receive(wait_ms=29_000)
    assert values(world.receive(wait_ms=5_000)) == [b"held"] * (not returns)


def test_an_idle_queue_reserves_nothing(world):
    keeping_up(world)
    world.run(5)
    (queue,) = world.parts(1).queues.coordinators.running_queues()
    before = queue.workers.commits.committed_revision
    world.run(60)
    assert queue.workers.commits.committed_revision == before
    crash(world)
    world.send(b"new")
    assert values(world.receive()) == [b"new"]


def test_an_ordered_queue_commits_its_leases_first(world):
    named = keeping_up(world)
    named.ask(withdraw_credit=True)
    world.change(order="key")
    named.send(credit=1)
    assert next_delivery(world, named, b"ordered").uncommitted == 0


def test_an_older_cluster_stores_neither_runs_nor_reservations(make_world, monkeypatch):
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_RETENTION_HOLDS)
    world = make_world()
    stream = keeping_up(world)
    assert next_delivery(world, stream, b"a").uncommitted == 0
    world.send(b"b", b"c")
    assert world.status().ready == 2
    (coordinator,) = world.parts(1).queues.coordinators.coordinators()
    stored = coordinator.state["q"]
    assert [each.run for each in stored.messages.values()] == [0, 0, 0]
    assert not stored.head.HasField("reservation")
