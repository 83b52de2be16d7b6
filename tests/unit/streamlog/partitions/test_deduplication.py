"""Record ids and expiry, from the producer to the log, on whole nodes in virtual time."""

import asyncio
from random import Random

import pytest

from jepsen_like.sim.clients.client_adapter import SimConnector
from jepsen_like.sim.ports.scheduler import silence
from replication.errors import LogCorrupt
from replication.types import GroupId
from streamlog.client import ClientError, Producer
from streamlog.client.transport import Environment
from streamlog.model import batch as format_
from streamlog.model.record_set import decode_payload, new_decompressor
from streamlog.partitions import record_ids
from streamlog.v1.record_pb2 import RecordSet
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.closed_world import ClosedWorld
from tests.support.simulated.node_world import NodeWorld

WINDOW = "deduplication.window.ms"


class World(ClosedWorld):
    """Open, with the topic "t"."""

    def __init__(self, nodes=1, partitions=1, window="1m", **config):
        NodeWorld.__init__(self, nodes=nodes)
        self.producer = self.client()
        config = {key.replace("_", "."): value for key, value in config.items()} | {WINDOW: window}
        self.call("CreateTopic", None, name="t", partition_count=partitions, config=config)
        self.run(2)

    def client(self):
        environment = Environment(SimConnector(self.network, None), self.parts(1).clock, Random(1))
        return Producer([each.address for each in self.cluster.members()], environment=environment)

    async def sending(self, words, producer=None):
        """Each word is a value, and its id unless it begins with "-"."""
        send = (producer or self.producer).send
        sent = [send("t", w.encode(), record_id=None if w[0] == "-" else w) for w in words]
        return await asyncio.gather(*sent)

    def send(self, words):
        return [each.offset for each in self.complete(self.sending(words))]

    def raw(self, ids, flags=format_.DEDUPLICATE | format_.HAS_PRODUCER, expected=None, **fields):
        """The entry of a batch."""
        records = [{"record_id": w.encode(), "offset_delta": n} for n, w in enumerate(ids)]
        payload = RecordSet(records=records).SerializeToString()
        batch = good_batch(
            payload=payload, uncompressed_bytes=len(payload), producer_id=77, **fields
        )
        batch.record_count, batch.last_offset_delta = len(ids), len(ids) - 1
        batch.format_and_flags |= flags
        batch.payload_crc32c = format_.payload_crc32c(batch, payload)
        return {"topic_id": 1, "batch": batch, "expected_end_offset": expected}

    def produce(self, ids, **fields):
        return self.open("Produce", None).ask(entries=[self.raw(ids, **fields)]).results[0]

    def partition(self, node=1):
        return self.parts(node).data.partitions.find(1, 0)

    def leader(self):
        nodes = [each.node_id for each in self.cluster.members() if each.is_serving]
        leaders = [each for each in nodes if self.partition(each).is_leader]
        return max(leaders, key=lambda each: self.partition(each).group.term, default=None)

    def restart(self, *nodes):
        for each in nodes:
            self.cluster.kill(self.node(each), power_cut=True)
        self.run(1)
        for each in nodes:
            self.cluster.start(self.node(each))
        self.wait(lambda: all(self.node(each).is_serving for each in nodes))
        self.wait(lambda: bool(self.leader()))

    def stored(self):
        """Records by offset."""
        partition, found = self.partition(self.leader()), {}
        at, life = partition.start, self.node(self.leader()).life
        assert life is not None
        while at < partition.readable_end:
            frames = self.scheduler.complete(life.loop.create_task(partition.read(at, 1 << 20)), 60)
            for position, header in format_.iterate_frames(frames):
                at, payload = header.end_offset, header.payload(frames, position)
                assert format_.is_payload_intact(header, payload)
                assert not header.format_and_flags & ~format_.KNOWN_FLAGS
                if not header.control:
                    held = decode_payload(
                        payload, header.codec, header.uncompressed_bytes, new_decompressor()
                    )
                    found.update({header.base_offset + r.offset_delta: r for r in held.records})
        return found


@pytest.fixture
def make():
    worlds = []

    def making(**options):
        worlds.append(World(**options))
        return worlds[-1]

    with silence():
        yield making
        for each in worlds:
            each.dispose()


def test_a_repeat_gets_the_first_offset_until_the_window_ends(make):
    world = make()
    assert world.send("-aba-cb--") == [0, 1, 2, 1, 3, 4, 2, 5, 6]
    world.run(59)
    assert world.send("ad") == [1, 7]
    world.run(1.01)
    assert world.send("ad") == [8, 7]
    world.run(5)
    assert world.send("da") == [7, 8]
    assert b"".join(each.value for each in world.stored().values()) == b"-ab-c--da"


@pytest.mark.long
def test_many_ids_share_batches_and_outlast_a_restart_and_retention(make):
    world, words = make(window="1d", retention_ms="1s", segment_ms="1s"), [*map(str, range(2_500))]
    world.complete(world.producer.send("t", b"old", timestamp_ms=-5))
    offsets = world.send(words)
    world.run(3 * world.node(1).config.retention_check_ms / 1_000 + 5)
    world.restart(1)
    assert world.send(words[::-1]) == offsets[::-1]
    assert world.complete(world.producer.writer("t")).queues[0].identity.producer_epoch < 20


def test_a_longer_window_brings_ids_back(make):
    world = make(window="1s")
    first = world.send("a")
    world.run(5)
    world.call("AlterTopic", None, name="t", set={WINDOW: "1m"})
    assert world.send("a") == first


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_ids_are_stored_once_whatever_fails(make, seed):
    world, rng, told = make(nodes=3, window="1h"), Random(seed), []

    async def work(name, producer):
        for turn in range(40):
            words = [
                f"-{name} {turn:02} {n}" if rng.random() < 0.2 else f"{rng.randrange(500):040}"
                for n in range(9)
            ]
            told.extend(zip(words, await world.sending(words, producer), strict=True))

    tasks = [world.loop.create_task(work(name, world.client())) for name in "xyz"]
    for count in range(150, 1_000, 150):
        world.wait(lambda count=count: len(told) >= count and bool(world.leader()))
        world.run(rng.random() / 100)
        world.restart(*rng.choice([[world.leader()], [1, 2, 3]]))
    for task in tasks:
        world.scheduler.complete(task, 120)
    stored = [(each.value.decode(), offset) for offset, each in world.stored().items()]
    assert len(dict(stored)) == len(stored)
    assert set(stored) == {(word, place.offset) for word, place in told}
    of_one = [word for word, _ in stored if word.startswith("-x")]
    assert of_one == sorted(of_one)


@pytest.mark.long
def test_a_repeat_is_not_told_before_its_original_is_committed(make):
    world = make(nodes=3)
    world.send("a")
    leader = world.leader()
    for other in {1, 2, 3} - {leader}:
        world.cluster.kill(world.node(other), power_cut=True)
    streams = [world.open("Produce", None, leader) for _ in range(2)]
    for stream in streams:
        stream.send(entries=[world.raw("ab", format_.DEDUPLICATE)])
    world.wait(lambda: all(each.responses for each in streams))
    assert {each.responses[0].results[0].error.reason for each in streams} == {"LEADERSHIP_LOST"}


@pytest.mark.long
def test_a_leader_that_comes_back_knows_what_others_stored(make, monkeypatch):
    monkeypatch.setattr(record_ids, "EXPIRY_INTERVAL_MS", 1_000_000)
    world = make(nodes=3, window="1h")
    world.send("a")
    first, offsets = world.leader(), []
    while not offsets or world.leader() != first:
        world.cluster.pause(paused := world.node(world.leader()))
        world.run(5)
        world.cluster.resume(paused)
        offsets += world.send("b")
    assert len(set(offsets)) == 1


def test_a_retry_of_a_batch_that_shrank_is_known_after_the_window(make):
    world = make(window="2s")
    world.send("a")
    assert [world.produce("bab").offsets for _ in range(2)] == [[1, 0, 1]] * 2
    world.run(5)
    world.send("b")
    assert world.produce("bab").error.reason == "DUPLICATE_SEQUENCE"
    assert len(world.stored()) == 3


def test_a_broken_sequence_does_not_lead_back_to_the_first_epoch(make):
    world = make()
    world.complete(world.sending("a", world.client()))
    assert world.send("-a") == [1, 0]
    queue = world.complete(world.producer.writer("t")).queues[0]
    queue.last_batch_had_ids = False  # As if the next epoch's first batch had been lost.
    assert world.send("-") == [2]


def test_a_producer_goes_on_after_its_last_epoch(make):
    world = make()
    world.send("a")
    queue = world.complete(world.producer.writer("t")).queues[0]
    queue.identity = queue.identity._replace(producer_epoch=2**31 - 2)
    assert world.send("b-c-") == [1, 2, 3, 4]


@pytest.mark.parametrize("limit", ["PARTITION_IDS_MAX", "NODE_IDS_MAX"])
def test_a_full_index_pushes_back(make, monkeypatch, limit):
    monkeypatch.setattr(record_ids, limit, 2)
    world = make(window="20s")
    world.send("ab")
    assert "no room for 1 more" in world.produce("c").error.message
    assert world.send("b-") == [1, 2]
    assert world.send("cd") == [3, 4]


def test_a_log_that_can_not_be_read_takes_no_ids(make, monkeypatch):
    async def damaged(*_):
        raise LogCorrupt(GroupId(1), "offset 1", "damaged")

    world = make()
    with monkeypatch.context() as patch:
        patch.setattr(type(world.partition().log.records), "find_first_record", damaged)
        assert [world.produce("a").error.reason for _ in range(2)] == ["OVERLOADED", "CORRUPT_LOG"]
    world.run(2)
    assert world.send("a") == [0]


def test_bad_batches_leave_nothing_behind(make):
    world = make()
    world.send("a")
    for ids in (["b", ""], ["b" * 65], "b" * 1_001):
        assert "each with a record_id" in world.produce(ids).error.message
    assert world.produce("b", base_sequence=1).error.reason == "INVALID_BATCH"
    assert world.produce("b", expected=9).error.reason == "CONDITION_FAILED"
    assert world.send("b") == [1]


def test_a_topic_without_a_window_refuses_ids_of_new_clients_only(make):
    world = make(window="0")
    with pytest.raises(ClientError, match=WINDOW):
        world.send("-a-")
    assert world.send("-") == [2]
    assert [world.produce("aa", flags=0).base_offset for _ in range(2)] == [3, 5]


def test_publish_routes_by_id_as_the_producer_does(make):
    world = make(partitions=4)
    places = [each[1:3] for each in world.complete(world.sending("abcdefgh"))]
    assert len(dict(places)) == 4
    records = [{"record_id": each.encode()} for each in [*"abcdefgh", ""]]
    records.append({"partition": 0, "expires_at_ms": 5})
    *repeats, bad, last = world.call("Publish", None, topic="t", records=records).results
    assert [(each.partition, each.offset) for each in repeats] == places
    assert "allowed are 1 to 64" in bad.error.message
    assert world.stored()[last.offset].expires_at_ms == 5
    keyed = [world.producer.send("t", b"", key=b"k", record_id=each) for each in (None, *"wxyz")]
    assert len({world.complete(each).partition for each in keyed}) == 1


def test_bad_arguments_are_named(make):
    world = make()
    for bad in (
        {"record_id": 7},
        {"record_id": "é" * 33},
        {"expires_at_ms": 1.5},
        {"record_id": "a", "timestamp_ms": 1},
    ):
        with pytest.raises((TypeError, ValueError), match=next(iter(bad))):
            world.complete(world.producer.send("t", b"", **bad))
    assert world.send("a") == [0]
    world.complete(world.producer.close())
    with pytest.raises(ClientError, match="closed"):
        world.send("b")
