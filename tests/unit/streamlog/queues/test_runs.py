"""Consecutive records are kept as runs, which behave like single messages."""

import pytest

from jepsen_like.sim.ports.clock import EPOCH_MS
from streamlog.model.dead_letter import TIMESTAMP_HEADER
from tests.support.simulated.queue_world import values

NUMBERS = [b"%d" % n for n in range(300)]


def stored_rows(world):
    (coordinator,) = world.parts(1).queues.coordinators.coordinators()
    return len(coordinator.state["q"].messages)


def restart(world):
    world.cluster.kill(world.node(1), power_cut=True)
    world.cluster.start(world.node(1))
    world.run(5)


def test_only_an_exception_gets_a_row(world):
    world.create(backoff_ms="1h")
    world.send(*NUMBERS)
    leased = world.receive(200)
    assert stored_rows(world) == 2
    world.settle("NACK", leased[50:51])
    world.settle("ACK", leased[:50] + leased[51:150])
    assert stored_rows(world) == 3
    restart(world)
    status = world.status()
    assert (status.delayed, status.leased, status.ready) == (1, 50, 100)
    assert (world.settle("ACK", leased[150:]), values(world.receive())) == ("OK", NUMBERS[200:])


def test_each_message_of_a_run_keeps_its_own_offset_and_timestamp(world):
    world.create()
    world.send(*[{"value": each, "timestamp_ms": EPOCH_MS + int(each)} for each in NUMBERS[:9]])
    world.settle("ACK", world.receive(3))
    peeked = [each.message for each in world.ask("Peek", max_messages=4).messages]
    world.settle("REJECT", got := world.receive(4))
    expected = [(each, int(each), EPOCH_MS + int(each)) for each in NUMBERS[3:7]]
    for messages in (peeked, got):
        assert [(m.record.value, m.offset, m.timestamp_ms) for m in messages] == expected
    letters = [{h.name: h.value for h in m.record.headers} for m in world.dead_letters()]
    assert [int(each["streamlog.dlq.offset"]) for each in letters] == [3, 4, 5, 6]
    assert [int(each[TIMESTAMP_HEADER]) - EPOCH_MS for each in letters] == [3, 4, 5, 6]


def test_a_large_or_expiring_record_interrupts_a_run(world):
    world.create()
    expiring = {"value": b"late", "expires_at_ms": EPOCH_MS + 60_000}
    world.send(*NUMBERS[:150], bytes(500_000), expiring, *NUMBERS[150:])
    world.run(120)
    assert values(world.receive()) == [*NUMBERS[:150], bytes(500_000), *NUMBERS[150:]]


@pytest.mark.parametrize("after_restart", [False, True])
def test_new_settings_apply_to_the_messages_of_runs(world, after_restart):
    world.create(lease_ms="1h")
    urgent = {"value": b"urgent", "headers": [{"name": "priority", "value": b"1"}]}
    world.send(*[{"key": b"k", "value": each} for each in NUMBERS[:3]], b"free", urgent)
    first = world.receive(1)
    if after_restart:
        restart(world)
    world.change(order="key", priority_levels=2)
    assert values(world.receive()) == [b"urgent", b"free"]
    assert (world.settle("ACK", first), values(world.receive())) == ("OK", [b"1"])


def test_a_trim_inside_a_run_drops_only_what_it_deleted(world):
    world.create()
    for each in NUMBERS[:6]:
        world.send(each)
    world.run(1)
    trim = {"topic_id": world.cluster.topic_id("t"), "before_offset": 3}
    world.call("TrimPartitions", world.admin, trims=[trim])
    assert (values(world.receive()), world.status().totals.deleted) == (NUMBERS[3:6], 3)
