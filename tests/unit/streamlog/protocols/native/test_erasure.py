"""Erasure on whole nodes in virtual time, judged by searching their disks for the erased bytes."""

import asyncio
import json
import logging
import random
from typing import Any

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import (
    ClientError,
    Operation,
    PartitionAssignment,
    PermissionDenied,
    TopicUnknown,
)
from streamlog.client.operate.erasure_receipt import ErasureReceipt
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION
from streamlog.model.erasure import KEY_BYTES_MAX, KEYS_MAX
from streamlog.queues.topic_access import CACHE_LIFETIME_S
from streamlog.v1 import log_service_pb2 as pb
from tests.support.byte_search import contains
from tests.support.cluster_versions import release_with
from tests.support.simulated.client_world import ClientWorld, on_topic
from tests.support.tiers import tiered

KEY, VALUE = b"customer-4711-customer-4711", b"Baker Street 221b, " * 3
TOPIC = "people"


class World(ClientWorld):
    """Has the topic `people`, in whose partitions the records of KEY lie between others."""

    def __init__(self, nodes, assignments):
        super().__init__(nodes, checkpoint_interval_ms=1_000, groups_partitions=1)
        self.partitions = len(assignments)
        self.complete(self._fill(assignments))

    async def _fill(self, assignments):
        await self.admin.create_topic(
            TOPIC,
            partitions=len(assignments),
            replication_factor=len(assignments[0]),
            config={"retention.ms": -1},
        )
        await self.move(*assignments)
        for compression in ("zstd", "none"):
            async with self.root.producer(compression=compression) as producer:
                for partition in range(self.partitions):
                    for key, value in [
                        (b"a", b"kept" * 99),
                        (KEY, VALUE),
                        (None, b"2"),
                        (KEY, None),
                    ]:
                        await producer.send(TOPIC, value, key=key, partition=partition)

    async def move(self, *assignments):
        wanted = [PartitionAssignment(TOPIC, n, tuple(a)) for n, a in enumerate(assignments)]
        await self.admin.move_partitions(wanted)
        while any(each.moving for each in (await self.admin.describe_topic(TOPIC)).partitions):
            await asyncio.sleep(0.2)

    def records(self):
        async def read():
            return sorted(
                [(r.partition, r.offset, r.key, r.value) async for r in self.root.read(TOPIC)]
            )

        return self.complete(read())

    def holders(self):
        """Return the files of all nodes that hold the key or the value."""
        return [
            (int(number), path)
            for number, node in self.cluster.nodes.items()
            for path in node.disk.files()
            if path != "reserve" and contains(node.disk.content(path), KEY, VALUE)
        ]

    def erase(self, *keys):
        return self.complete(self.admin.erase_keys(TOPIC, keys or [KEY]))

    def check(self, receipt):
        """Return a report, and make sure that it is true if it claims completion."""
        report = self.complete(self.admin.check_erasure(TOPIC, receipt))
        if report.complete:
            assert self.holders() == []
        return report

    def until(self, receipt, condition=lambda report: report.complete):
        for attempt in range(120):
            if condition(report := self.check(receipt)):
                return report
            self.run(min(0.002 * 1.5**attempt, 1))
        raise AssertionError(report)

    def kill(self, number, *, power_cut=True):
        self.cluster.kill(self.node(number), power_cut=power_cut)

    def start(self, number):
        self.cluster.start(self.node(number))


@pytest.fixture
def make(monkeypatch):
    worlds = []

    def world(nodes=1, assignments=((1,),), version=VERSION_WITH_COMPACTION):
        release_with(monkeypatch, version)
        worlds.append(World(nodes, assignments))
        return worlds[-1]

    with silence():
        yield world
        for each in worlds:
            each.dispose()


def states(report):
    return {(each.node_id, each.state) for each in (*report.replicas, *report.nodes)}


def done_except(node_id):
    return lambda report: all(
        state in {"erased", "clean"} for number, state in states(report) if number != node_id
    )


def test_the_keys_leave_every_file_and_everything_else_stays(make):
    world = make(1, [(1,), (1,)])
    before = world.records()
    assert {path.partition("/")[0] for _, path in world.holders()} >= {"journal"}
    receipt = world.erase(KEY, "a key without records")
    assert not world.check(receipt).complete
    report = world.until(receipt)
    assert world.records() == [each for each in before if each[2] != KEY]
    assert (report.key_count, report.receipt) == (2, receipt)
    assert [(each.partition, each.state) for each in report.replicas] == [
        (0, "erased"),
        (1, "erased"),
    ]
    assert all(report.replicas[number].before_offset > offset for number, offset, _, _ in before)

    async def produce_again():
        async with world.root.producer() as producer:
            await producer.send(TOPIC, b"later", key=KEY, partition=0)

    world.complete(produce_again())
    world.run(60)
    assert [each[3] for each in world.records() if each[2] == KEY] == [b"later"]


def test_an_erasure_needs_no_further_call(make):
    world = make()
    world.erase()
    world.run(60)
    assert world.holders() == []


@pytest.mark.long
@pytest.mark.parametrize("is_long", [False, True], ids=["catches up", "gets a copy"])
def test_a_replica_that_was_away_is_reported_and_erases_by_itself(make, is_long):
    world = make(3, [(1, 2, 3), (2, 3, 1)])
    world.kill(3)
    receipt = world.erase()
    if is_long:
        report = world.until(receipt, done_except(3))
        assert not report.complete
        assert {state for number, state in states(report) if number == 3} == {"away"}
        assert {number for number, _ in world.holders()} == {3}
    world.start(3)
    world.run(75)  # Nobody checks, so the purge waits for its interval of 60 checkpoints.
    assert world.holders() == []
    assert world.check(receipt).complete


@pytest.mark.parametrize("seed", tiered(range(40), ci=3))
def test_no_crash_makes_the_report_claim_too_much(make, seed):
    """`check` searches the disks whenever a report is complete. Last, all nodes lose power."""
    rng, world = random.Random(seed), make(3, [(1, 2, 3)])
    kept = [each for each in world.records() if each[2] != KEY]
    receipt = world.erase()
    for _ in range(3):
        world.run(rng.choice([0.01, 0.3, 3]) * rng.random())
        world.kill(number := rng.randint(1, 3), power_cut=rng.random() < 0.7)
        world.run(rng.choice([0, 0, 8]))
        world.start(number)
        world.wait(lambda: world.node(number).is_serving)
        world.check(receipt)
    world.until(receipt)
    for number in (1, 2, 3):
        world.kill(number)
    assert world.holders() == []
    for number in (1, 2, 3):
        world.start(number)
    assert world.records() == kept


@pytest.mark.long
def test_a_node_that_was_away_during_a_move_keeps_the_erasure_incomplete(make):
    """It has no replica any more, but its disk does until it returns."""
    world = make(4, [(1, 2, 4)])
    world.kill(4)
    world.complete(world.move((1, 2, 3)))
    receipt = world.erase()
    report = world.until(receipt, done_except(4))
    assert [each.node_id for each in report.replicas] == [1, 2, 3]
    assert not report.complete
    world.start(4)
    world.until(receipt)


@pytest.mark.parametrize("after_s", tiered([0, 0.02, 0.1, 0.3, 1], ci=1))
def test_replicas_that_are_being_moved_are_erased(make, after_s):
    world = make(4, [(1, 2, 3)])
    world.complete(world.admin.move_partitions([PartitionAssignment(TOPIC, 0, (4, 2, 3))]))
    world.run(after_s)
    world.until(receipt := world.erase())
    world.run(10)
    assert world.check(receipt).complete


def test_a_slow_purge_keeps_the_erasure_incomplete(make):
    world = make()
    world.erase("another key")
    world.wait(
        lambda: world.parts(1).store.purger.purge_count == 1
    )  # The next must wait for its turn.
    receipt = world.erase()
    world.run(2)
    world.node(1).disk.faults.extra_ms = 300
    report = world.complete(world.admin.check_erasure(TOPIC, receipt))
    assert (report.complete, states(report)) == (False, {(1, "erased"), (1, "purging")})


def test_a_staged_copy_keeps_the_erasure_incomplete(make):
    world = make()
    world.until(receipt := world.erase())
    (log,) = world.parts(1).store.logs_of(world.cluster.topic_id(TOPIC))
    staging = f"groups/{log.creation.group_id:016x}/{log.generation + 1:08x}.installing"
    world.complete(world.node(1).disk.make_directory(staging))
    assert states(world.check(receipt)) == {(1, "copying"), (1, "clean")}


@pytest.mark.long
def test_a_forced_recovery_that_lost_the_order_is_reported(make):
    world = make(4, [(1, 4)])
    world.kill(4)
    world.run(10)
    request = {"accept_data_loss": f"{TOPIC}/0"}
    cluster = world.complete(world.admin.describe_cluster())
    order = pb.ErasureOrdered(position=1)
    receipt = ErasureReceipt.of(
        cluster.cluster_id, world.cluster.topic_id(TOPIC), 1, 1, [order]
    ).encode()
    world.complete(world.admin.force_recover(world.node(1).address, TOPIC, 0, **request))
    assert (1, "recovered") in states(world.check(receipt))


@pytest.mark.parametrize("is_checked", [True, False], ids=["checked", "never checked"])
def test_no_queue_delivers_an_erased_record_from_its_cache(make, is_checked):
    world = make()

    async def values():
        messages = await world.root.queue("q").receive(100, timeout_ms=2_000)
        for message in messages:
            await message.release()
        return [message.value for message in messages]

    world.complete(world.admin.create_queue("q", topic=TOPIC))
    before = world.complete(values())
    assert VALUE in before
    receipt = world.erase()
    if is_checked:
        world.until(receipt)
    else:
        world.run(CACHE_LIFETIME_S + 10)
    assert sorted(world.complete(values())) == sorted(v for v in before if v not in {VALUE, None})


def test_the_key_is_in_no_audit_line_and_no_log_event(make, caplog):
    world = make()
    world.complete(world.grant(on_topic(Operation.DESCRIBE, TOPIC)))
    alice = world.client().admin()
    with pytest.raises(PermissionDenied):
        world.complete(alice.erase_keys(TOPIC, [KEY]))
    world.complete(world.grant(on_topic(Operation.DELETE, TOPIC)))
    logging.disable(logging.NOTSET)
    with caplog.at_level(logging.DEBUG):
        receipt = world.complete(alice.erase_keys(TOPIC, [KEY], reference="Löschung 12"))
        world.until(receipt)
    report = world.check(receipt)
    assert (report.ordered_by, report.reference) == ("User:alice", "Löschung 12")
    assert KEY.decode() not in repr((report, ErasureReceipt.decode(receipt)))
    for reference in (f"for {KEY.decode()}", "x" * 201, "12\nChecked: never"):
        with pytest.raises(ValueError, match="the reference"):
            world.complete(alice.erase_keys(TOPIC, [KEY], reference=reference))
    assert world.complete(alice.check_erasure(TOPIC, receipt)).complete
    (change,) = (
        each
        for each in world.audit
        if each["event"] == "change" and each["method"].endswith("/EraseKeys")
    )
    assert (change["principal"], change["request"]["topic"]) == ("User:alice", TOPIC)
    assert set(change["request"]) == {"topic", "topic_id", "partitions"}
    assert "erasure_ordered" in caplog.messages
    everything = json.dumps([world.audit, [vars(each) for each in caplog.records]], default=repr)
    assert KEY.decode() not in everything


def test_an_older_cluster_version_refuses_erasures(make):
    world = make(version=VERSION_WITH_COMPACTION - 1)
    with pytest.raises(ClientError, match="erasures need cluster version 9"):
        world.erase()


@pytest.mark.long
def test_bad_requests_are_refused_and_erase_nothing(make):
    world = make()
    before, erase_keys = world.records(), world.admin.erase_keys
    world.complete(world.admin.create_queue("q", topic=TOPIC))
    for topic, keys, error, text in [
        ("peple", [KEY], TopicUnknown, "peple"),
        ("__queues", [KEY], ClientError, "INTERNAL_TOPIC"),
        (TOPIC, [], ValueError, "0 keys"),
        (TOPIC, KEY, TypeError, "a single key"),
        (TOPIC, [None], TypeError, "NoneType"),
        (TOPIC, map(str, range(KEYS_MAX + 1)), ValueError, "1,001 keys"),
        (TOPIC, [KEY, bytes(KEY_BYTES_MAX)], ValueError, "bytes in total"),
    ]:
        with pytest.raises(error, match=text) as refusal:
            world.complete(erase_keys(topic, keys))
        assert KEY.decode() not in str(refusal.value)

    good = {
        "topic": TOPIC,
        "topic_id": world.cluster.topic_id(TOPIC),
        "partitions": [0],
        "keys": [KEY],
    }
    wrongs: list[tuple[dict[str, Any], str]] = [
        ({"topic": "orders"}, "has the id"),  # The permission is checked for the name.
        ({"keys": []}, "0 keys"),
        ({"partitions": []}, "0 partitions"),
        ({"partitions": [0, 0]}, "twice"),
    ]
    for wrong, text in wrongs:
        request = pb.EraseKeysRequest(**good | wrong)
        call = world.admin._metadata.call_any_node(request, pb.EraseKeysResponse, idempotent=True)
        with pytest.raises(ClientError, match=text):
            world.complete(call)
    world.run(10)
    assert world.records() == before


def test_a_receipt_is_valid_only_unchanged_and_for_its_topic():
    orders = [pb.ErasureOrdered(partition=n, position=40_961 * n) for n in range(3)]
    receipt = ErasureReceipt.of("cluster", 7, 1_800_000_000_000, 2, orders)
    text = receipt.encode()
    assert ErasureReceipt.decode(f" {text}\n").orders() == orders
    receipt.check("cluster", "t", 7)
    for cluster_id, topic_id in [("other", 7), ("cluster", 8)]:
        with pytest.raises(ValueError, match="the receipt belongs to"):
            receipt.check(cluster_id, "t", topic_id)
    positions: list[Any] = [[], [-1] * 3, [1], 5, "abc"]
    damaged = [text[:at] for at in range(len(text) - 1)]
    damaged += [text[:at] + "!" + text[at + 1 :] for at in range(3, len(text) - 1)]
    damaged += [receipt._replace(positions=bad).encode() for bad in positions]
    fields: list[dict[str, Any]] = [{"reference": 5}, {"ordered_by": []}, {"records_found": 1}]
    damaged += [receipt._replace(**bad).encode() for bad in fields]
    for each in damaged:
        with pytest.raises(ValueError, match="not the receipt"):
            ErasureReceipt.decode(each)


def test_trimmed_records_are_erased_from_a_segment_that_no_trim_has_closed(monkeypatch):
    monkeypatch.setattr("streamlog.storage.segments.segment_log.TRIM_SEGMENTS_MAX", 0)
    with silence():
        world = World(1, [[1]])
        world.complete(world.admin.trim({(TOPIC, 0): 8}))
        world.run(3)
        assert world.records() == []
        assert any("journal" not in path for _, path in world.holders())
        world.until(world.erase())
        world.dispose()
