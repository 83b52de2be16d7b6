"""The compiled codec against its reference: the same results and the same errors, and no leaks."""

from __future__ import annotations

import asyncio
import gc
import pickle
import random
import sys
import tracemalloc
from array import array
from binascii import crc32
from contextlib import suppress
from datetime import UTC, datetime
from itertools import product
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from jepsen_like.sim.ports.scheduler import Scheduler
from streamlog.client import Producer, compiled
from streamlog.client.connections.backoff import Backoff
from streamlog.client.consume.columns import decode_columns
from streamlog.client.consume.decoding import decode_records
from streamlog.client.errors import DataCorrupt
from streamlog.client.produce.partition_queue import OutgoingRecordBatch, PartitionQueue
from streamlog.client.produce.record_encoder import RECORDS_MAX, TIMESTAMP_MS_MAX
from streamlog.client.records import ConsumerRecord
from streamlog.client.transport import Environment
from streamlog.model.batch import (
    APPEND_TIME,
    CODEC_NONE,
    CODEC_SHIFT,
    FORMAT_VERSION,
    payload_crc32c,
)
from streamlog.model.record_set import new_decompressor
from streamlog.model.varint import varint
from streamlog.v1.batch_pb2 import RecordBatch
from streamlog.v1.record_pb2 import Header, Record, RecordSet
from tests.support.codecs import needs_codec, using
from tests.support.fakes.fake_nodes import TOPIC, Clock, FakeCluster

pytestmark = needs_codec

CODEC: Any = compiled.codec
DECOMPRESSOR = new_decompressor()
BASE = (1_000, 5_000, False)
BYTES = st.none() | st.binary(max_size=8) | st.sampled_from([127, 128, 900, 16_384]).map(bytes)
NAMES = st.text(min_size=1, max_size=4)
TIMES = st.integers(-TIMESTAMP_MS_MAX, TIMESTAMP_MS_MAX)


def same(function, *arguments):
    """Both paths give the same; returns that."""
    outcomes = []
    for codec in (CODEC, None):
        with using(codec):
            try:
                outcomes.append(function(*arguments))
            except DataCorrupt as error:
                outcomes.append(str(error))
    assert outcomes[0] == outcomes[1]
    return outcomes[0]


# Decoding.


def field(number, content):
    if isinstance(content, int):
        return varint(number << 3) + varint(content)
    return varint(number << 3 | 2) + varint(len(content)) + content


RECORD_SETS = st.lists(
    st.builds(
        Record,
        key=BYTES,
        value=BYTES,
        headers=st.lists(st.builds(Header, name=NAMES, value=BYTES), max_size=3),
        offset_delta=st.integers(0, 2**32 - 1),
        timestamp_delta_ms=TIMES,
        record_id=BYTES,
        expires_at_ms=st.none() | TIMES,
    ),
    max_size=20,
).map(lambda records: RecordSet(records=records).SerializeToString())
ANY_FIELD = st.builds(field, st.integers(0, 8), st.integers(0, 2**65) | st.binary(max_size=3))
ANY_HEADER = st.lists(st.builds(field, st.integers(1, 3), st.binary(max_size=2)), max_size=3).map(
    lambda fields: field(3, b"".join(fields))
)
ANY_RECORD = st.lists(ANY_FIELD | ANY_HEADER, max_size=4).map(lambda f: field(1, b"".join(f)))
SAMPLE = RecordSet(
    records=[
        Record(key=b"key", headers=[Header(name="é", value=b"hv"), Header(name="no")]),
        Record(value=b"value", offset_delta=300, timestamp_delta_ms=-(2**63), record_id=b"i"),
    ]
).SerializeToString()
NOT_UTF8 = field(1, field(3, field(1, b"\xff")))


def decode_both_ways(serialized, base_offset=1_000, first_ms=5_000, append_time=False):
    """In a batch whose checksum is right."""
    batch = RecordBatch(
        format_and_flags=FORMAT_VERSION | CODEC_NONE << CODEC_SHIFT | APPEND_TIME * append_time,
        base_offset=base_offset,
        first_timestamp_ms=first_ms,
        max_timestamp_ms=-7,
        uncompressed_bytes=len(serialized),
        payload=serialized,
    )
    batch.payload_crc32c = payload_crc32c(batch, serialized)
    same(decode_columns, batch, TOPIC, DECOMPRESSOR)
    return same(decode_records, batch, TOPIC, 0, DECOMPRESSOR)


@given(RECORD_SETS, st.integers(0, 2**62), TIMES, st.booleans())
def test_valid_batches_are_decoded_alike_and_never_declined(serialized, offset, first_ms, append):
    assert isinstance(decode_both_ways(serialized, offset, first_ms, append), list)
    base = (offset, first_ms, append)
    assert CODEC.decode_records(serialized, base, ConsumerRecord, TOPIC, 0) is not None
    assert CODEC.decode_columns(serialized, base) is not None


@given(RECORD_SETS, st.data())
def test_mutilated_batches_are_decoded_or_refused_alike(serialized, data):
    for _ in range(3):
        start = data.draw(st.integers(0, len(serialized)))
        end = start + data.draw(st.integers(0, 3))
        serialized = serialized[:start] + data.draw(st.binary(max_size=3)) + serialized[end:]
        decode_both_ways(serialized)


@given(st.lists(ANY_RECORD, max_size=3), st.integers(0, 2**64 - 1), TIMES)
@example([field(1, field(3, field(1, half))) for half in (b"\xc3", b"\xa9")], 0, 0)
@example([field(1, field(4, 2**32))], 0, 0)
@example([field(1, field(4, 1))], 2**63 - 1, 0)
@example([field(1, field(5, 2**64 - 1))], 0, -1)
@example([field(1, b"")] * 27 + [field(1, field(3, field(1, b"name")))], 0, 0)
def test_unusual_fields_are_decoded_or_refused_alike(records, offset, first_ms):
    """Unknown, repeated, out of order, of the wrong type, too large."""
    decode_both_ways(b"".join(records), offset, first_ms)


def test_every_cut_and_every_changed_byte():
    for index in range(len(SAMPLE)):
        decode_both_ways(SAMPLE[:index])
        for byte in range(256):
            decode_both_ways(SAMPLE[:index] + bytes([byte]) + SAMPLE[index + 1 :])


def test_records_are_ordinary_named_tuples():
    for record in decode_both_ways(SAMPLE):
        assert type(record) is ConsumerRecord
        assert hash(record) == hash(ConsumerRecord(*record))
        assert pickle.loads(pickle.dumps(record)) == record


# Encoding.

PAIRS = st.lists(st.tuples(NAMES, BYTES), max_size=3)
USUAL = st.one_of(
    BYTES,
    st.tuples(BYTES, BYTES),
    st.tuples(BYTES, BYTES, st.none() | TIMES),
    st.tuples(BYTES, BYTES, st.none() | TIMES, st.none() | PAIRS | PAIRS.map(dict)),
)
ODD_PARTS = [
    *(
        "text",
        1.5,
        True,
        bytearray(b"ab"),
        array("H", [1, 2]),
        (),
        (b"a",),
        [b"k", b"v"],
    ),
    *(TIMESTAMP_MS_MAX + 1, -TIMESTAMP_MS_MAX - 1, 2**64, datetime(2030, 1, 1, tzinfo=UTC)),
    *({name: b""} for name in ("", "n" * 255, "é" * 128, "\ud800", b"name")),
    *([pair] for pair in (("a",), ("a", b"", b""), ["a", None], ("a", "b"), ("a", bytearray(1)))),
    *([("a", None)] * count for count in (255, 256)),
    (None,) * 5,
]
UNUSUAL = ODD_PARTS + [
    tuple(part if index == place else None for index in range(4))
    for part, place in product(ODD_PARTS, range(4))
]


class VirtualClock(Clock):
    def wall_ms(self):
        return 1_800_000_000_000 + int(self.monotonic_ms())


def produced(calls, form, options):
    """What each `send_many` returned or raised, and what the node got; in virtual time. The node
    answers late, so that batches become overdue."""
    cluster = FakeCluster("one:1")
    cluster.partitions = 3
    environment = Environment(cluster, VirtualClock(), random.Random(1))
    outcomes: list[object] = []

    async def work():
        async with Producer(
            "one:1", max_in_flight=1, environment=environment, **options
        ) as producer:
            cluster.nodes["one:1"].answers.clear()
            asyncio.get_running_loop().call_later(1, cluster.nodes["one:1"].answers.set)
            for records in calls:
                try:
                    outcomes.append(await producer.send_many(TOPIC, form(records)))
                except (TypeError, ValueError) as error:
                    outcomes.append(repr(error))
                await asyncio.sleep(0.003)

    scheduler = Scheduler(1)
    loop = scheduler.new_loop("client")
    scheduler.complete(loop.create_task(work()), 60)
    scheduler.dispose([loop])
    return outcomes, cluster.stored, cluster.max_timestamps


@given(
    st.lists(st.lists(USUAL | st.sampled_from(UNUSUAL), max_size=12), max_size=5),
    st.sampled_from([list, tuple, iter]),
    st.sampled_from([{}, {"batch_bytes": 200}, {"buffer_bytes": 32_768}, {"partitioner": len}]),
)
@example([[b""] * (RECORDS_MAX + 2)], list, {})
@example([[(b"%d" % number, bytes(50)) for number in range(1_500)]] * 6, list, {})
def test_producers_send_the_same_bytes(calls, form, options):
    same(produced, calls * 2, form, options)


def test_each_unusual_record_is_sent_or_refused_alike():
    """Behind a record that makes the batch reserve room for it."""
    calls = [[bytes(20_000), b"", record, b"after"] for record in UNUSUAL]
    same(produced, calls, list, {"linger_ms": 60_000})


def open_queue():
    queue = PartitionQueue(TOPIC, 1, 0, True, 1, Backoff(1, 1, random.Random(1)))
    queue.open_batch = OutgoingRecordBatch(queue, 0, 5_000, reserved_bytes=1 << 30)
    return queue


@given(st.lists(USUAL, max_size=10))
def test_usual_records_are_never_declined(records):
    queue = open_queue()
    assert CODEC.append_records(records, 0, 99, queue, (queue,), crc32, 0) == len(records)


# Memory.


def test_nothing_leaks():
    """Neither objects nor references to arguments, whether input is taken or declined."""
    sticky, keyed = open_queue(), open_queue()
    batch, topic, partition = sticky.open_batch, "some topic", 1_234
    record = (b"key", b"value", 6_000, [("name", b"content")])
    watched = [sticky, keyed, batch, batch.content, topic, partition, SAMPLE, ConsumerRecord]
    watched += [record, *record]

    def work():
        for serialized in (SAMPLE, SAMPLE[:-1], SAMPLE + NOT_UTF8):
            CODEC.decode_records(serialized, BASE, ConsumerRecord, topic, partition)
            CODEC.decode_columns(serialized, BASE)
        CODEC.append_record(batch, *record)
        for last in UNUSUAL:
            CODEC.append_records([b"", record, last], 0, 3, sticky, (keyed,), crc32, 0)
        for each in (batch, keyed.open_batch):
            each.content.clear()
            each.count = each.max_timestamp_ms = 1_000

    def after(rounds):
        for _ in range(rounds):
            work()
        gc.collect()
        return tracemalloc.get_traced_memory()[0], list(map(sys.getrefcount, watched))

    tracemalloc.start()
    try:
        (before_bytes, before), (after_bytes, references) = after(1), after(500)
    finally:
        tracemalloc.stop()
    assert references == before
    assert after_bytes - before_bytes < 500 * 16


def test_each_allocation_of_decoding_may_fail():
    """The result is whole, or MemoryError."""
    testcapi = pytest.importorskip("_testcapi")
    for function, arguments in (
        (CODEC.decode_records, (SAMPLE, BASE, ConsumerRecord, TOPIC, 0)),
        (CODEC.decode_columns, (SAMPLE, BASE)),
    ):
        results = []
        for number in range(50):
            with suppress(MemoryError):
                try:
                    testcapi.set_nomemory(number, number + 1)
                    result = function(*arguments)
                finally:
                    testcapi.remove_mem_hooks()
                results.append(result)
        assert 0 < results.count(function(*arguments)) == len(results) < 50
