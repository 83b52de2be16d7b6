"""Keyed records over many partitions: batches stay large, and memory stays within its bound."""

from __future__ import annotations

import asyncio
import time
import tracemalloc
from binascii import crc32
from itertools import count

import pytest

from streamlog.client import Producer
from streamlog.client.errors import BufferFull
from streamlog.client.produce.leader_stream import UNANSWERED_BATCHES_MAX
from streamlog.v1.record_pb2 import RecordSet
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster
from tests.unit.streamlog.client.produce.test_batching import PATIENCE_S, until_stored

BUFFER_BYTES = 4 << 20
VALUE = bytes(200)


def producer_of(partitions):
    cluster = FakeCluster("one:1")
    cluster.partitions = partitions
    return cluster, Producer(
        "one:1",
        linger_ms=0,
        buffer_bytes=BUFFER_BYTES,
        max_block_ms=0,
        compression="none",
        environment=cluster.environment(),
    )


async def fill(producer):
    """Send until the buffer is full; keys are 0, 1, 2 ..."""
    for first in count(0, 100):
        records = [(b"%d" % number, VALUE) for number in range(first, first + 100)]
        try:
            await producer.send_many(TOPIC, records)
        except BufferFull:
            return
        assert first * len(VALUE) < BUFFER_BYTES
        await asyncio.sleep(0)


async def test_batches_fill_while_their_leader_is_busy():
    """The buffer holds records, not reservations; each is stored once and in order."""
    cluster, producer = producer_of(1_000)
    async with asyncio.timeout(PATIENCE_S), producer:
        await producer.writer(TOPIC)
        await producer.send(TOPIC, b"opens the stream")
        cluster.stored.clear()
        cluster.nodes["one:1"].answers.clear()
        await fill(producer)
        taken = producer.unacknowledged_records
        assert taken * len(VALUE) > BUFFER_BYTES // 2
        assert len(cluster.stored) == UNANSWERED_BATCHES_MAX
        cluster.nodes["one:1"].answers.set()
        while producer.unacknowledged_records:  # No flush is needed.
            await asyncio.sleep(0.001)
    assert len(cluster.stored) <= 1_000 + UNANSWERED_BATCHES_MAX
    stored = [
        record.key for each in cluster.stored for record in RecordSet.FromString(each).records
    ]
    sent = [b"%d" % number for number in range(taken)]
    for keys in (stored, sent):
        keys.sort(key=lambda key: crc32(key) % 1_000)
    assert stored == sent


@pytest.mark.long
@pytest.mark.parametrize("partitions", [1_000, 10_000])
async def test_memory_stays_within_the_buffer(partitions):
    """As the allocator counts it, with a tenth for the objects around the records."""
    cluster, producer = producer_of(partitions)
    async with asyncio.timeout(PATIENCE_S), producer:
        await producer.writer(TOPIC)
        cluster.nodes["one:1"].answers.clear()
        tracemalloc.start()
        try:
            await fill(producer)
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
            cluster.nodes["one:1"].answers.set()
    assert peak_bytes < 1.1 * BUFFER_BYTES


async def test_a_record_that_joins_an_overdue_batch_has_its_own_time():
    """Who reads from the moment before it was sent must find it."""
    cluster, producer = producer_of(100)
    async with asyncio.timeout(PATIENCE_S), producer:
        await producer.writer(TOPIC)
        await producer.send(TOPIC, b"opens the stream")
        cluster.nodes["one:1"].answers.clear()
        for partition in range(100):
            producer.send_nowait(TOPIC, VALUE, partition=partition)
        await until_stored(cluster, 1 + UNANSWERED_BATCHES_MAX)
        await asyncio.sleep(0.01)
        before_ms = int(time.time() * 1_000)
        key = next(b"%d" % n for n in count() if crc32(b"%d" % n) % 100 == 99)
        await producer.send_many(TOPIC, [(key, VALUE)])
        cluster.nodes["one:1"].answers.set()
    assert len(cluster.stored) == 101
    assert cluster.max_timestamps[-1] >= before_ms
