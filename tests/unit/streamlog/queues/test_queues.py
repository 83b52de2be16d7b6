"""What a queue promises, on whole nodes in virtual time."""

import pytest

from replication.ports import CallFailed
from streamlog.model.access.entries import Quota
from streamlog.queues import topic_access
from streamlog.queues.core.state import QueueMachine
from streamlog.v1.record_pb2 import RecordSet
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.closed_world import acl
from tests.support.simulated.queue_world import values

pytestmark = pytest.mark.usefixtures("shared_cluster")


def numbers(count):
    return [b"%d" % n for n in range(count)]


def keyed(text):
    return [{"key": word[:1], "value": word} for word in text.split()]


def test_a_message_is_with_one_worker_until_its_lease_ends(world):
    world.send(b"a", b"b")
    world.create(lease_ms="5s")
    first, second = world.receive(1), world.receive(1)
    assert values(first + second) == [b"a", b"b"]
    assert [world.settle("ACK", second) for _ in range(2)] == ["OK", "GONE"]
    assert world.receive(wait_ms=4_500) == []
    assert world.settle("EXTEND", first) == "OK"
    assert world.receive(wait_ms=4_500) == []
    (again,) = world.receive(wait_ms=1_000)
    assert (again.record.value, again.deliveries) == (b"a", 2)
    assert world.settle("ACK", first) == "LEASE_ENDED"
    assert world.settle("RELEASE", [again]) == "OK"
    assert world.receive()[0].deliveries == 2


def test_retries_back_off_and_end_as_one_dead_letter(world):
    world.create(max_deliveries=3)
    world.send({"key": b"k", "value": b"a"})
    held = world.receive()
    for delay_s in (1, 2):
        began = world.scheduler.now
        world.settle("NACK", held)
        held = world.receive(wait_ms=10_000)
        assert delay_s <= world.scheduler.now - began < delay_s + 0.3
    world.settle("NACK", held, error="no stock")
    (letter,) = world.dead_letters()
    told = {each.name.rpartition(".")[2]: each.value for each in letter.record.headers}
    assert (letter.record.key, int(told["timestamp_ms"])) == (b"k", held[0].timestamp_ms)
    assert [told[n] for n in ("topic", "attempts", "error")] == [b"t", b"3", b"no stock"]
    assert world.receive(wait_ms=10_000) == []


def test_dead_letters_wait_for_their_topic(world):
    world.create()
    world.send(b"a")
    world.call("DeleteTopic", world.admin, name="dlq")
    world.settle("REJECT", world.receive())
    assert "'dlq' does not exist" in world.status().problems[0]
    world.call("CreateTopic", world.admin, name="dlq", partition_count=1)
    assert values(world.dead_letters()) == [b"a"]


def test_a_key_waits_for_its_earlier_messages(world):
    world.create(order="key")
    world.send(*keyed(b"a1 a2 b1 a3 b2"))
    a1, b1 = world.receive()
    world.settle("NACK", [a1])
    world.settle("REJECT", [b1])
    assert values(world.receive()) == [b"b2"]
    run = world.receive(wait_ms=2_000, several_per_key=True)
    assert values(run) == [b"a1", b"a2", b"a3"]
    world.settle("RELEASE", run[:2])
    assert world.receive() == []


def test_a_stuck_message_stops_no_other(world):
    world.create(max_open=3)
    world.send(*numbers(21))
    seen = world.receive(1)
    while held := world.receive():
        assert len(held) == 2
        world.settle("ACK", held)
        seen += held
    assert values(seen) == numbers(21)


def test_an_urgent_message_passes_any_backlog_and_comes_once(world):
    world.create(max_open=4)
    world.send(*numbers(20), {"value": b"!", "headers": [{"name": "priority", "value": b"7"}]})
    world.change(priority_levels=2)
    assert values(world.receive(1)) == [b"!"]
    world.change(priority_levels=1, max_open=100)
    assert values(world.receive()) == numbers(20)


def test_the_rate_is_kept(world):
    world.create(deliveries_per_second=10)
    world.send(*numbers(32))
    began, count = world.scheduler.now, 0
    while count < 32:
        count += len(world.receive(wait_ms=1_000))
    assert 3 <= world.scheduler.now - began < 3.5


def test_the_breaker_pauses_a_queue_whose_messages_fail(world):
    world.create(breaker_pause_ms="5s")
    world.send(*numbers(200))
    world.settle("NACK", world.receive(89), duration_ms=60_000)
    assert not world.status().paused
    world.settle("NACK", world.receive(1))
    assert "breaker" in world.status().paused
    assert world.receive(wait_ms=4_000) == []
    assert world.receive(wait_ms=2_000)


@pytest.mark.parametrize("kept", [False, True])
def test_expired_messages_are_not_delivered(world, kept):
    world.create(dead_letter_expired=kept)
    now_ms = world.parts(1).clock.wall_ms()
    for s in (0, 2, 9):
        record = {"value": b"%d" % s, "expires_at_ms": now_ms + 1_000 * s}
        payload = RecordSet(records=[record]).SerializeToString()
        times = {"first_timestamp_ms": now_ms, "max_timestamp_ms": now_ms}
        batch = good_batch(payload=payload, uncompressed_bytes=len(payload), **times)
        entry = {"topic_id": world.cluster.topic_id("t"), "batch": batch}
        world.open("Produce", world.admin).ask(entries=[entry])
    world.run(3)
    assert values(world.receive()) == [b"9"]
    assert values(world.dead_letters()) == [b"0", b"2"] * kept


def test_bindings_filter_and_follow_their_topics(world):
    world.topic("u")
    of_t = [{"topic": "t", "filter": {"key_pattern": each}} for each in ("a", "a.#")]
    world.create(bindings=[*of_t, {"topic": "u"}], from_end=True)
    world.send(*keyed(b"a1 b1"))
    assert values(world.receive()) == [b"a1"]
    world.call("DeleteTopic", world.admin, name="u")
    world.topic("u")
    assert [each.topic for each in world.receive()] == ["u"]


def test_purged_and_deleted_queues_take_no_old_receipt(world):
    world.create(max_open=2)
    world.send(*numbers(5))
    held = world.receive()
    world.ask("PurgeQueue")
    assert (world.receive(), world.settle("ACK", held)) == ([], "GONE")
    world.ask("DeleteQueue")
    assert world.outcome("Receive", world.admin, queue="q") == "UNKNOWN_QUEUE"
    assert [world.create().created for _ in range(2)] == [True, False]
    assert (len(world.receive()), world.settle("ACK", held)) == (5, "GONE")
    assert [each.status.leased for each in world.call("ListQueues", world.admin).queues] == [5]


@pytest.mark.usefixtures("own_cluster")
def test_records_that_left_the_cache_are_read_again(world, monkeypatch):
    monkeypatch.setattr(topic_access, "CACHE_BYTES", 0)
    world.create()
    for value in numbers(5):
        world.send(value)
    assert values(world.receive()) == numbers(5)


@pytest.mark.long
def test_a_failover_keeps_leases_acknowledgements_and_delays(make_world):
    world = make_world(nodes=3, partitions=3)
    world.create(lease_ms="20s")
    world.send(*keyed(b"a b c d"))
    done, kept, left, delayed = world.receive()
    began = world.scheduler.now
    world.settle("ACK", [done])
    world.settle("NACK", [delayed], duration_ms=15_000)
    lost = world.status().coordinator
    world.via = lost % 3 + 1
    world.cluster.kill(world.node(lost), power_cut=True)
    world.run(8)
    assert world.settle("ACK", [kept]) == "OK"
    for message, after_s in ((delayed, 15), (left, 20)):
        assert values(world.receive(wait_ms=30_000)) == values([message])
        assert world.scheduler.now - began >= after_s
    (coordinator,) = world.parts(world.via).queues.coordinators.coordinators()
    assert QueueMachine().restore(QueueMachine().snapshot(coordinator.state)) == coordinator.state


def test_a_worker_must_be_allowed_to_read_the_topics(world):
    world.create()
    world.send(b"a")
    token = world.user("w", "READ group q", "DELETE group q")
    assert world.outcome("Receive", token, queue="q") == "PERMISSION_DENIED"
    assert world.status().leased == 0
    token = world.user("x", "DELETE group q", "READ topic t")
    definition = {"settings": {"dead.letter.topic": "dlq"}}
    assert (
        world.outcome("AlterQueue", token, queue="q", definition=definition) == "PERMISSION_DENIED"
    )


@pytest.mark.parametrize("revoked", ["READ group q", "READ topic t"])
def test_a_long_poll_does_not_outlast_a_right(world, revoked):
    world.create()
    token = world.user("w", "READ group q", "READ topic t")
    poll = world.loop.create_task(world.calling("Receive", token, queue="q", wait_ms=9_000))
    world.run(1)
    world.alter(remove=[acl("w", revoked)])
    world.send(b"a")
    world.wait(poll.done)
    assert "may not receive from this queue; ask for READ" in str(poll.exception())


def test_a_worker_over_its_quota_waits_before_its_next_lease(world):
    world.create()
    world.send(bytes(1_500), b"b")
    token = world.user("w", "READ group q", "READ topic t")
    world.alter(Quota("w", fetch_bytes_per_second=1_000))
    first, second = (world.call("Receive", token, queue="q").messages[0] for _ in range(2))
    assert second.first_delivered_at_ms - first.first_delivered_at_ms > 500


@pytest.mark.parametrize(
    ("wrong", "told"),
    [
        ({"queue": "a b"}, "'a b' is not allowed"),
        ({"bindings": []}, "1 to 64"),
        ({"bindings": [{"topic": "tt"}]}, "no topic is named 'tt'"),
        ({"lease": 1}, "did you mean lease.ms"),
        ({"dead_letter_topic": "t"}, "does not read"),
    ],
)
def test_a_wrong_definition_makes_nothing(world, wrong, told):
    with pytest.raises(CallFailed, match=told):
        world.create(**wrong)
    assert not world.call("ListQueues", world.admin).queues


@pytest.mark.usefixtures("own_cluster")
def test_listing_makes_no_topic(world):
    assert not world.call("ListQueues", world.admin).queues
    assert world.outcome("DescribeTopic", world.admin, name="__queues") == "UNKNOWN_TOPIC"
