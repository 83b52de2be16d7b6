"""Consumers, Subscribe, Kafka's Fetch, look-ups and queues read sparse batches from a whole node."""

import random
from typing import Any

import pytest

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import Client, Security, TopicPartition
from streamlog.client.connections.real_environment import SystemClock
from streamlog.client.consume.last_records import POLL_MS, find_last_records_start
from streamlog.partitions.partition import LocalPartition
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.topic_ids import NO_UUID
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1.log_service_pb2 import OFFSET_SPEC_RECORD
from tests.support.kafka_batches import read_batches
from tests.support.simulated.closed_world import PASSWORD
from tests.support.simulated.kafka_world import KafkaWorld
from tests.support.simulated.queue_world import QueueWorld, values
from tests.support.sparse_batches import sparse_draft

FAR = 2**30


class World(KafkaWorld, QueueWorld):
    topic_accesses: list[TopicAccess]

    @property
    def life(self) -> Any:
        return self.node(1).life

    def partition(self, topic="t"):
        parts = self.parts(1)
        found = parts.cluster.view.topic(topic)
        assert found is not None
        return parts.data.partitions.find(found.topic_id, 0)

    def draft(self, deltas, span, topic="t", **fields):
        topic_id, now_ms = self.partition(topic).topic_id, self.now_ms()
        return sparse_draft(deltas, span, topic_id=topic_id, first_ms=now_ms, **fields)

    def now_ms(self):
        return self.life.clock.wall_ms()

    def store(self, deltas, span, append_time_ms=None, **fields):
        """Append below the producers' validation, and return the values by offset."""
        draft = self.draft(deltas, span, **fields)

        async def appending():
            return self.partition().append(
                draft, expected_end_offset=None, append_time_ms=append_time_ms, may_wait=False
            )

        task = self.life.loop.create_task(appending())
        self.base = self.scheduler.complete(task, 10).base_offset
        self.end = self.base + span
        self.run(0.2)
        return {self.base + each: each for each in deltas}

    def fill(self):
        return self.store([2, 3, 7], 10) | self.store([], FAR) | self.store([0, 4], 9)

    def kafka_fetch(self, offset, version=None, limit=1 << 20):
        wanted = [FetchPartition(0, fetch_offset=offset, partition_max_bytes=limit)]
        request = FetchRequest(topics=[FetchTopic("t", NO_UUID, wanted)], min_bytes=1)
        response = self.kafka(token=self.admin).ask(request, version)
        events = read_batches(response.responses[0].partitions[0].records)
        return {at: int(each.value) for at, each in events.items()}

    def replace_batches(self, monkeypatch, base, deltas, span, topic="t"):
        """From now on, serve one sparse batch in place of the stored ones at these offsets."""
        own, read = self.partition(topic), LocalPartition.read_nowait
        frame = self.draft(deltas, span, topic).frame(base, own.group.term)

        def replaced(partition, offset, *more):
            is_replaced = partition is own and base <= offset < base + span
            return frame if is_replaced else read(partition, offset, *more)

        monkeypatch.setattr(LocalPartition, "read_nowait", replaced)

    def empty_cache(self, topic="t"):
        for each in self.topic_accesses:
            each.evict((self.partition(topic).topic_id, 0))


@pytest.fixture
def world(monkeypatch):
    accesses, build = [], TopicAccess.__init__

    def noted(access, *arguments):
        accesses.append(access)
        build(access, *arguments)

    monkeypatch.setattr(TopicAccess, "__init__", noted)
    with silence():
        made = World()
        made.topic_accesses = accesses
        made.run(2)
        yield made
        monkeypatch.undo()  # Nothing may keep the node alive after `silence` ends.
        accesses.clear()
        made.dispose()


def by_offset(messages):
    return {each.offset: int(each.record.value) for each in messages}


def since(offset, stored):
    return {at: value for at, value in stored.items() if at >= offset}


def client_of(world):
    clock: Any = SystemClock()
    environment = client_environment(world.network, clock, random.Random(1))
    security = Security(user="admin", password=PASSWORD)
    return Client(world.node(1).address, security=security, environment=environment)


def test_a_bounded_reader_does_not_wait_at_the_last_holes(world):
    """The last records are found in about twenty steps, and each would wait for a poll's timeout."""
    stored = world.store([2, 3, 7], 10) | world.store([], FAR)
    client, topic_partition = client_of(world), TopicPartition("t", 0)

    async def reading():
        await client.admin().describe_topic("t")
        began_s = world.loop.time()
        assert [each async for each in client.read("t", start=max(stored) + 1)] == []
        assert world.loop.time() - began_s < POLL_MS / 1_000
        async with client.consumer() as consumer:
            assert await find_last_records_start(
                consumer, {topic_partition: (0, world.end)}, 2
            ) == {topic_partition: list(stored)[1]}
        assert world.loop.time() - began_s < 4 * POLL_MS / 1_000
        await client.close(0)

    world.complete(reading())


def test_the_client_reads_the_records_and_passes_the_last_holes(world):
    stored = world.fill()
    client = client_of(world)

    async def reading():
        assert {each.offset: int(each.value) async for each in client.read("t")} == stored
        async with client.consumer() as consumer:
            consumer.assign([("t", 0)])
            found = []
            while polled := await consumer.getmany(timeout_ms=2_000, max_records=1):
                found += [each.offset for records in polled.values() for each in records]
            assert (found, await consumer.position(("t", 0))) == (list(stored), world.end)
            await consumer.seek(("t", 0), world.end - 2)
            assert await consumer.getmany(timeout_ms=2_000) == {}
            assert await consumer.position(("t", 0)) == world.end
        await client.close(0)

    world.complete(reading())


@pytest.mark.parametrize("padding", [0, 400_000])
def test_subscribe_starts_at_any_offset_and_says_where_to_resume(world, padding):
    stored = world.store([2, 3, 7], 10, padding=padding)
    base = world.base
    stored |= world.store([], 5)
    for start in (base, base + 1, base + 3, base + 4, base + 8, base + 12):
        stream = world.open("Subscribe", world.admin)
        stream.send(topic="t", offsets=[{"partition": 0, "offset": start}], until_end=True)
        world.wait(lambda stream=stream: stream.end is not None)
        left = since(start, stored)
        for each in stream.responses:
            found = {each.base_offset + r.offset_delta: int(r.value) for r in each.records}
            assert found
            assert found | since(each.next_offset, stored) == left
            assert max(found) < each.next_offset
            left = since(each.next_offset, stored)
        assert (left, stream.end) == ({}, "OK")


@pytest.mark.parametrize("version", [0, 3, 12])
def test_kafka_consumers_get_the_stored_offsets(world, version):
    stored = world.fill()
    assert world.kafka_fetch(min(stored), version) == stored


def test_a_reader_of_message_sets_gets_past_holes_that_fill_its_response(world):
    world.store([2], 10)
    hole = world.base + 3
    stored = world.store([], 5) | world.store([4], 9)
    assert world.kafka_fetch(hole, 3, limit=1) == stored
    assert world.kafka_fetch(max(stored) + 1, 3, limit=1) == {}


@pytest.mark.parametrize("is_stamped", [False, True])
def test_a_look_up_never_finds_a_hole(world, is_stamped):
    stamp_ms = world.now_ms() if is_stamped else None
    stored = world.store([2, 7], 10, stamp_ms)
    base = world.base
    stored |= world.store([], 3, stamp_ms) | world.store([1], 2, stamp_ms)
    query = {"topic_id": world.partition().topic_id, "spec": OFFSET_SPEC_RECORD}
    for offset in range(base, world.end):
        queries = [query | {"offset": offset}]
        (answer,) = world.call("ListOffsets", world.admin, queries=queries).answers
        assert answer.offset == min(since(offset, stored))
        assert not is_stamped or answer.timestamp_ms == stamp_ms


@pytest.mark.parametrize("settings", [{}, {"order": "key"}, {"priority_levels": 3}])
@pytest.mark.parametrize("waits", [False, True])
def test_a_queue_delivers_the_records_and_counts_no_hole(world, settings, waits):
    stored = {} if waits else world.fill()
    world.create(**settings)
    world.run(1)
    stored = stored or world.fill()
    world.run(1)
    received = world.receive()
    assert by_offset(received) == stored
    assert world.settle("ACK", received) == "OK"
    status = world.status()
    assert (status.unread, status.totals.deleted, status.totals.filtered) == (0, 0, 0)


def test_a_filter_counts_only_records(world):
    world.create(bindings=[{"topic": "t", "filter": {"key_pattern": "none"}}])
    world.run(1)
    stored = world.fill()
    assert world.receive() == []
    assert world.status().totals.filtered == len(stored)


def test_a_stream_with_reserved_offsets_gets_the_records_between_holes(world):
    world.create()
    stream = world.consume()
    stream.send(credit=100)
    stored = {}
    for _ in range(4):
        stored |= world.store([1, 2, 12], 14)
    runs = [run for each in stream.responses for run in each.messages]
    assert {
        at: int(r.value) for run in runs for at, r in enumerate(run.records, run.offset)
    } == stored


@pytest.mark.parametrize("order", ["none", "key"])
def test_open_messages_that_became_holes_count_as_deleted(world, monkeypatch, order):
    world.store(range(8), 8)
    world.create()
    world.run(1)
    world.replace_batches(monkeypatch, world.base, [1, 2, 5], 8)
    world.empty_cache()
    world.change(order=order)
    left = {world.base + each: each for each in (1, 2, 5)}
    assert by_offset(each.message for each in world.ask("Peek", max_messages=10).messages) == left
    received = world.receive()
    assert by_offset(received) == left
    assert world.settle("ACK", received) == "OK"
    status = world.status()
    assert (status.totals.deleted, status.ready, status.leased) == (5, 0, 0)


def test_a_dead_message_that_became_a_hole_is_no_dead_letter(world, monkeypatch):
    world.store(range(3), 3)
    world.create(max_deliveries=1)
    received = world.receive()
    world.replace_batches(monkeypatch, world.base, [1], 3)
    world.empty_cache()
    world.settle("NACK", received)
    assert values(world.dead_letters()) == [b"1"]
    assert world.status().totals.deleted == 2


def test_a_dead_letter_that_became_a_hole_is_not_redriven(world, monkeypatch):
    world.store([0], 1)
    world.create(max_deliveries=1)
    world.settle("NACK", world.receive())
    (letter,) = world.dead_letters()
    world.replace_batches(monkeypatch, letter.offset, [1], 2, "dlq")
    world.empty_cache("dlq")
    topic = {"topic": "dlq", "topic_id": world.partition("dlq").topic_id}
    letters = [{"offset": letter.offset}]
    response = world.ask("ResolveDeadLetters", **topic, letters=letters, redrive=True)
    assert (response.taken, response.resolved) == (1, 0)


def test_cached_batches_do_not_hide_one_that_replaced_them(world, monkeypatch):
    world.store([0], 1)
    base = world.base
    world.store([0], 1)
    world.create()
    assert world.settle("ACK", world.receive()) == "OK"
    world.replace_batches(monkeypatch, base, [1, 3], 5)
    world.store(range(3), 3)
    assert by_offset(world.receive()) == {base + 3: 3}
