"""Queues after forced recoveries, with wrong clocks, and with topics that can not be read."""

import pytest

from jepsen_like.sim.ports.clock import EPOCH_MS
from jepsen_like.sim.ports.network import SimNetwork
from tests.support.simulated.queue_world import values


def holders(world, topic):
    (partition,) = world.parts(world.via).cluster.view.topic(topic).partitions
    return [each.node_id for each in partition.replicas]


def kill(world, *nodes):
    for number in nodes:
        world.cluster.kill(world.node(number), power_cut=False)
    world.via = world.cluster.running()[0].node_id
    world.run(5)


def start(world, *nodes):
    for number in nodes:
        world.cluster.start(world.node(number))
    world.run(5)


def fail_over(world):
    kill(world, lost := world.status().coordinator)
    start(world, lost)


def move(world, topic, nodes):
    world.call("MovePartitions", world.admin, assignments=[{"topic": topic, "node_ids": nodes}])
    world.wait(lambda: holders(world, topic) == nodes)
    world.run(1)


def fall_behind(world, topic):
    """Node 4 misses what comes now, and only nodes 5 and 6 have it."""
    for each in ("t", "dlq", "__queues"):
        move(world, each, [4, 5, 6] if each == topic else [1, 2, 3])
    kill(world, 4)


def recover(world, topic):
    kill(world, 5, 6)
    start(world, 4)
    with_node_certificate = SimNetwork(world.fabric, "operator", world.loop, node_id=4)
    world.channels[4] = with_node_certificate.connect(world.node(4).address)
    loss = f"{topic}/0"
    world.call("ForceRecoverPartition", "", 4, topic=topic, node_id=4, accept_data_loss=loss)


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 30])
def test_offsets_that_a_recovery_gives_anew_are_read_anew(make_world, count):
    world = make_world(nodes=6)
    world.create(lease_ms="1h")
    world.send(b"done", b"kept")
    world.settle("ACK", world.receive(1))
    fall_behind(world, "t")
    world.send(*[b"lost"] * 20)
    kept, lost = world.receive(2)
    recover(world, "t")
    world.send(*[b"new"] * count)
    world.run(2)
    assert values(world.receive(wait_ms=1)) == [b"new"] * count
    assert (world.settle("ACK", [kept]), world.settle("REJECT", [lost])) == ("OK", "GONE")
    world.create("late", from_end=True)
    world.create("bound-late", [{"topic": "dlq"}], dead_letter_topic="")
    world.ask("AlterQueue", "bound-late", definition={"bindings": [{"topic": "t"}]}, from_end=True)
    fail_over(world)
    assert not any(world.receive(queue=each) for each in ("q", "late", "bound-late"))
    assert world.status().totals.deleted == 20


@pytest.mark.long
def test_a_recovered_coordinator_repeats_neither_batch_nor_receipt(make_world):
    world = make_world(nodes=6)
    world.create()
    fall_behind(world, "__queues")
    world.send(b"a")
    world.settle("REJECT", old := world.receive())
    world.run(1)
    recover(world, "__queues")
    world.send(b"b")
    again = world.receive()
    assert world.settle("ACK", old) == "GONE"
    world.settle("REJECT", again)
    assert values(world.dead_letters()) == [b"a", b"a", b"b"]


@pytest.mark.long
def test_a_clock_that_is_ahead_ends_no_delay_early(make_world):
    world = make_world(nodes=3)
    world.create()
    world.send(b"a")
    began, lost = world.scheduler.now, world.status().coordinator
    world.settle("NACK", world.receive(), duration_ms=12_000)
    for node in world.cluster.running():
        world.cluster.jump_clock(node, 8_000)
    kill(world, lost)
    assert world.receive(wait_ms=30_000)
    assert world.scheduler.now - began >= 12


@pytest.mark.long
def test_a_partition_that_is_down_holds_up_no_other(make_world):
    world = make_world(nodes=3)
    world.create(bindings=[{"topic": "t"}, {"topic": "dlq"}], dead_letter_topic="")
    move(world, "dlq", [lost := world.status().coordinator])
    world.send(b"away", topic="dlq")
    world.send(b"here")
    assert world.status().ready == 2
    kill(world, lost)
    assert values(world.receive(wait_ms=5_000)) == [b"here"]
    start(world, lost)
    assert [(each.record.value, each.deliveries) for each in world.receive()] == [(b"away", 1)]


def test_deleted_records_count_once_whatever_the_levels(world):
    world.create(priority_levels=2, max_open=2)
    world.send(*[b"low"] * 10)
    (first,) = world.receive()
    topic_id = world.cluster.topic_id("t")
    trim = {"topic_id": topic_id, "before_offset": first.offset + 10}
    world.call("TrimPartitions", world.admin, trims=[trim])
    for _ in range(3):
        world.send(b"more")
    assert world.status().totals.deleted == 9


def test_a_problem_ends_with_the_dead_letters_that_had_it(world):
    world.create()
    world.call("DeleteTopic", world.admin, name="dlq")
    world.send(b"a")
    world.settle("REJECT", world.receive())
    assert world.status().problems
    world.ask("PurgeQueue")
    world.run(1)
    assert not world.status().problems


@pytest.mark.long
def test_one_worker_that_dies_trips_no_breaker(world):
    world.create(lease_ms="1s")
    world.send(*[b"a"] * 100)
    world.receive()
    world.run(2)
    assert not world.status().paused
    for _ in range(90):
        world.receive(1)
    world.run(2)
    assert world.status().paused


@pytest.mark.long
def test_a_disputed_time_expires_neither_messages_nor_record_ids(make_world):
    world = make_world(nodes=3)
    world.call(
        "CreateTopic",
        world.admin,
        name="ids",
        partition_count=1,
        config={"deduplication.window.ms": "1h"},
    )
    world.create(bindings=[{"topic": "ids"}])
    record = {"value": b"a", "record_id": b"1", "expires_at_ms": EPOCH_MS + 3_600_000}
    world.send(record, topic="ids")
    for node in world.cluster.running():
        world.cluster.kill(node, power_cut=False)
    world.cluster.jump_clock(world.node(2), 86_400_000)
    start(world, 1, 2)
    repeat = world.calling("Publish", world.admin, topic="ids", records=[record | {"value": b"b"}])
    repeating = world.loop.create_task(repeat)
    world.run(1)
    start(world, 3)
    assert values(world.receive()) == [b"a"]
    assert not repeating.result().results[0].error.reason
