"""Every message is in exactly one count, and a queue that cannot deliver says why."""

import random
from unittest.mock import patch

import pytest

from jepsen_like.sim.numbering import new_topics_with
from streamlog.cluster import membership_rules
from streamlog.cluster.metadata.topics import SLOT_BITS
from streamlog.model.cluster_version import VERSION_WITH_QUEUES
from streamlog.queues.intake import TopicIntake
from streamlog.v1.record_pb2 import RecordSet
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.queue_world import values
from tests.support.tiers import tiered

pytestmark = pytest.mark.usefixtures("shared_cluster")

ENDS = "acknowledged", "dead_letters", "expired", "deleted", "purged", "filtered"


def counted(world):
    status = world.status()
    ended = sum(getattr(status.totals, name) for name in ENDS)
    assert status.backlog == status.ready + status.leased + status.delayed + status.unread
    return status.backlog + status.dead + ended - status.totals.redriven


def produce(world, records, partition=0, age_ms=0):
    at_ms = world.parts(1).clock.wall_ms() - age_ms
    records = [{**each, "offset_delta": number} for number, each in enumerate(records)]
    payload = RecordSet(records=records).SerializeToString()
    batch = good_batch(
        payload=payload,
        uncompressed_bytes=len(payload),
        record_count=len(records),
        last_offset_delta=len(records) - 1,
        partition=partition,
        first_timestamp_ms=at_ms,
        max_timestamp_ms=at_ms,
    )
    entry = {"topic_id": world.cluster.topic_id("t"), "batch": batch}
    stream = world.open("Produce", world.admin)
    (result,) = stream.ask(entries=[entry]).results
    stream.cancel()
    assert not result.error.reason
    return result.base_offset


def trim(world, offset, partition=0):
    topic_id = world.cluster.topic_id("t")
    trims = [{"topic_id": topic_id, "partition": partition, "before_offset": offset}]
    world.call("TrimPartitions", world.admin, trims=trims)


def configure(world, **settings):
    changed = {key.replace("_", "."): value for key, value in settings.items()}
    world.call("AlterTopic", world.admin, name="t", set=changed)


def drain(world):
    received = []
    while messages := world.receive(wait_ms=500):
        received += messages
        world.settle("ACK", messages)
    return received


def test_a_trim_is_counted_in_partitions_that_had_no_turn(make_world):
    world = make_world(partitions=4)
    for partition in range(4):
        for _ in range(3):
            produce(world, [{"value": b"a"}] * 10, partition)
    world.create(max_open=5)
    assert (world.status().backlog, counted(world)) == (120, 120)
    for partition in range(4):
        trim(world, 20, partition)
    assert world.status().totals.deleted == 80
    assert len(drain(world)) + world.status().totals.deleted == counted(world) == 120


@pytest.mark.parametrize("slot_bits", [0, SLOT_BITS])
def test_messages_that_were_read_ahead_do_not_outlive_a_trim(make_world, slot_bits):
    """Two queues share the node's cache, so only one of them reads the trim from the leader."""
    with new_topics_with(slot_bits):
        world = make_world()
    for name in ("q", "other"):
        world.create(name)
    *_, last = (produce(world, [{"value": b"%d" % number}]) for number in range(4))
    leased = world.receive(1)
    trim(world, last)
    world.run(3)
    assert values(world.receive(wait_ms=100)) == [b"3"]
    assert values(world.receive(queue="other", wait_ms=100)) == [b"3"]
    assert world.settle("ACK", leased) == "OK"
    assert (world.status().totals.deleted, counted(world)) == (2, 4)


def test_a_trim_is_counted_after_a_restart_of_a_queue_that_has_read_nothing(make_world):
    """Its cursor is still 0 in the second partition, because the first has filled the queue."""
    world = make_world(partitions=2)
    produce(world, [{"value": b"a"}] * 10)
    world.create(max_open=5)
    world.run(3)
    *_, last = (produce(world, [{"value": b"b"}], partition=1) for _ in range(3))
    world.cluster.kill(world.node(1), power_cut=True)
    world.channels.clear()
    with patch.object(
        TopicIntake, "_apply_log_bounds"
    ):  # The queue is slower to look than the trim.
        world.cluster.start(world.node(1))
        world.wait(lambda: world.node(1).is_serving)
        world.run(2)
        trim(world, last, partition=1)
    world.run(5)
    assert (world.status().totals.deleted, counted(world)) == (2, 13)


def test_what_was_trimmed_before_the_queue_existed_is_in_no_count(world):
    trim(world, [produce(world, [{"value": b"a"}]) for _ in range(3)][-1])
    world.create()
    assert (counted(world), world.status().totals.deleted) == (1, 0)


@pytest.mark.long
@pytest.mark.parametrize("seed", tiered(range(12), quick=2))
def test_the_counts_add_up_whatever_happens(make_world, seed):
    """Every third topic is an old one. There a trim takes an offset, which may be counted too."""
    is_old = seed % 3 == 2
    with new_topics_with(0 if is_old else SLOT_BITS):
        world = make_world()
    chance, sent, trims, bases = random.Random(seed), 0, 0, []
    world.create(
        bindings=[{"topic": "t", "filter": {"key_pattern": "a"}}],
        priority_levels=chance.choice([1, 3]),
        max_open=6,
        max_deliveries=2,
        dead_letter_expired=seed % 2 == 0,
    )
    assert counted(world) == 0

    def record():
        header = {"name": "priority", "value": b"%d" % chance.randrange(4)}
        expiry = {"expires_at_ms": 1} if chance.random() < 0.1 else {}
        return {"key": chance.choice([b"a", b"a", b"b"]), "headers": [header], **expiry}

    for _ in range(40):
        step = chance.random()
        if step < 0.4:
            records = [record() for _ in range(chance.randint(1, 12))]
            bases.append(produce(world, records))
            sent += len(records)
        elif step < 0.85 and (messages := world.receive(chance.randint(1, 4))):
            world.settle(chance.choice(["ACK", "ACK", "NACK", "REJECT", "RELEASE"]), messages)
        elif step < 0.9:
            world.change(priority_levels=chance.randint(1, 4))
        elif step < 0.93:
            world.ask("PurgeQueue")
        elif bases and seed >= 4:
            trim(world, bases[len(bases) // 2])
            trims += is_old
        assert sent <= counted(world) <= sent + trims
    world.run(5)
    drain(world)
    assert world.status().backlog == 0
    assert sent <= counted(world) <= sent + trims


@pytest.mark.usefixtures("own_cluster")
def test_the_counts_of_priorities_survive_a_restart(world):
    world.create(priority_levels=2, max_open=2)
    urgent = {"headers": [{"name": "priority", "value": b"1"}]}
    produce(world, [{}, {}, {}, urgent, urgent, urgent])
    for _ in range(3):
        world.settle("ACK", world.receive(1))
    world.cluster.kill(world.node(1), power_cut=True)
    world.cluster.start(world.node(1))
    world.run(10)
    assert len(drain(world)) == 3
    assert (counted(world), world.status().totals.deleted) == (6, 0)


@pytest.mark.parametrize("count", ["purged", "deleted"])
def test_the_messages_of_a_topic_that_goes_away_are_counted(world, count):
    world.call("CreateTopic", world.admin, name="u", partition_count=1)
    world.create(bindings=[{"topic": "t"}, {"topic": "u"}], max_open=2)
    world.send(*[b"a"] * 5)
    assert counted(world) == 5
    if count == "purged":
        world.ask("AlterQueue", definition={"bindings": [{"topic": "u"}]})
    else:
        world.call("DeleteTopic", world.admin, name="t")
    assert getattr(world.status().totals, count) == counted(world) == 5


def test_a_queue_that_is_full_of_stuck_keys_says_so(world):
    world.create(order="key", max_open=3)
    world.send(*[{"key": b"big"}] * 4, {"key": b"second"}, {"key": b"other"})
    assert not world.status().problems
    while messages := world.receive():
        world.settle("NACK", messages, duration_ms=3_600_000)
    (problem,) = world.status().problems
    assert "max.open (3)" in problem
    assert "1 are behind an earlier message of their key" in problem
    world.change(max_open=10)
    assert len(world.receive(wait_ms=1_000)) == 1
    assert not world.status().problems


def test_dead_messages_return_in_order_when_the_dead_letter_topic_is_unset(world):
    world.create(order="key")
    world.call("DeleteTopic", world.admin, name="dlq")
    world.send({"key": b"k", "value": b"1"}, {"key": b"k", "value": b"2"})
    world.settle("REJECT", world.receive())
    world.run(1)
    assert "'dlq' does not exist" in world.status().problems[0]
    world.ask("AlterQueue", reset_settings=["dead.letter.topic"])
    world.run(1)
    assert values(drain(world)) == [b"1", b"2"]
    assert not world.status().problems


@pytest.mark.parametrize("max_open", [1, 100])
def test_the_used_share_of_retention_is_reported_by_age(make_world, max_open):
    """The oldest message is in the second partition, which has no turn when max.open is 1."""
    world = make_world(partitions=2)
    configure(world, retention_ms="100s")
    world.create(max_open=max_open)
    produce(world, [{}], 0)
    produce(world, [{}], 1, age_ms=60_000)
    assert 60 <= world.status().retention_used_percent <= 65
    drain(world)
    assert world.status().retention_used_percent == 0


def test_the_used_share_of_retention_is_reported_by_size(world):
    configure(world, retention_bytes="100000", retention_ms="-1")
    world.create()
    for _ in range(8):
        produce(world, [{"value": bytes(10_000)}])
    world.run(5)
    (listed,) = world.call("ListQueues", world.admin).queues
    assert 70 <= listed.status.retention_used_percent <= 85


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_queue_holds_retention_back_until_it_is_done(make_world, nodes):
    world = make_world(nodes=nodes, retention_check_ms=500)
    world.create(hold_retention="true", max_open=2, lease_ms="1h")
    configure(world, retention_ms="1s", segment_bytes="16384")
    for number in range(10):
        world.send(b"%d" % number + random.Random(number).randbytes(9_000))
    slow = world.receive(1)
    world.settle("ACK", world.receive(1))
    for number in range(1, nodes + 1):
        world.cluster.kill(world.node(number), power_cut=True)
        world.cluster.start(world.node(number))
        world.run(10)
    assert world.status().holds_retention
    world.settle("RELEASE", slow)
    assert sorted(each[:1] for each in values(drain(world))) == [
        b"%d" % n for n in range(10) if n != 1
    ]
    assert world.status().totals.deleted == 0
    world.run(10)
    assert (
        sum(each.data.retention.removed_offsets for each in map(world.parts, range(1, nodes + 1)))
        >= 10
    )


def test_holding_retention_waits_for_the_cluster_version(make_world, monkeypatch):
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_QUEUES)
    world = make_world()
    definition = {"bindings": [{"topic": "t"}], "settings": {"hold.retention": "true"}}
    outcome = world.outcome("CreateQueue", world.admin, queue="q", definition=definition)
    assert outcome == "UNSUPPORTED_VERSION"
