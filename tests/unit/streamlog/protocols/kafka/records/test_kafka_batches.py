"""What is taken of Kafka's producers, how it is stored, and what readers of both protocols get."""

import asyncio
import random
import re
from pathlib import Path

import cramjam
import pytest
import zstandard

from replication.ports import ComputeWorker
from streamlog.client import compiled
from streamlog.client.consume.decoding import decode_records
from streamlog.model import batch as layout
from streamlog.model import kafka_compression
from streamlog.model.errors import StreamlogError
from streamlog.model.record_set import new_decompressor
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions import conversion
from streamlog.partitions.conversion import BatchConverter, convert
from streamlog.partitions.kafka_validation import validate_kafka_batch
from streamlog.protocols.kafka.records.batches import build_kafka_batch_header, parse_produced_batch
from streamlog.storage.validation import BatchValidator
from streamlog.v1.batch_pb2 import BatchSet
from streamlog.v1.record_pb2 import Record, RecordSet
from tests.support.codecs import each_codec  # noqa: F401
from tests.support.kafka_batches import (
    BASE_MS,
    COMPRESSIONS,
    KINDS,
    Event,
    batch,
    native_events,
    read_batches,
    record,
    sized,
    varint,
)

BIG = 1 << 30
ONE = record(Event())
PACKERS = [
    *list(COMPRESSIONS.items())[1:],
    ("snappy", lambda plain: bytes(cramjam.snappy.compress_raw(plain))),
    ("zstd", zstandard.compress),
    ("zstd", zstandard.ZstdCompressor(write_content_size=False, write_checksum=True).compress),
]


class CountingWorker(ComputeWorker):
    runs = 0

    async def run(self, work):
        self.runs += 1
        await asyncio.sleep(0)
        return work()


async def stored(sent, base=0, stamp=None, worker=None, **config):
    draft = await validate_kafka_batch(
        parse_produced_batch(sent, 7, 2), TopicConfig(**config), worker or ComputeWorker()
    )
    return draft.frame(base, 3, stamp)


def parts_of(frame):
    header = layout.read_header(frame)
    assert layout.is_payload_intact(header, header.payload(frame, 0))
    return header, header.payload(frame, 0)


def served(frame):
    return build_kafka_batch_header(*parts_of(frame)) + parts_of(frame)[1]


def read_natively(frames):
    batches = BatchSet.FromString(b"".join(frames)).batches
    return native_events(r for b in batches for r in decode_records(b, "t", 0, new_decompressor()))


async def test_the_vectors_of_the_document():
    page = (Path(__file__).parents[6] / "docs/internals/formats.md").read_text()
    fetched, frame = map(bytes.fromhex, re.findall(r"```vector\n(.*?)```", page, re.DOTALL)[1:])
    assert read_batches(fetched) == {41: Event(b"hello", b"k", (("h", None),))}
    assert await stored(fetched, 41) == frame
    assert served(frame) == fetched


@pytest.mark.parametrize("compression", COMPRESSIONS)
@pytest.mark.parametrize("producer", [{}, {"producer": 0, "epoch": 32767, "sequence": 2**31 - 1}])
async def test_a_batch_is_served_as_it_came(compression, producer):
    sent = batch(KINDS, compression, **producer)
    assert served(await stored(sent)) == sent


@pytest.mark.parametrize("compression", COMPRESSIONS)
@pytest.mark.parametrize("stamp", [None, 77])
async def test_conversions_keep_the_records(compression, stamp):
    frame = await stored(batch(KINDS, compression), 41, stamp)
    events = {n: e._replace(timestamp_ms=stamp or e.timestamp_ms) for n, e in enumerate(KINDS, 41)}
    (native,) = convert(*parts_of(frame))
    (back,) = convert(*parts_of(native))
    assert read_batches(served(frame)) == read_natively([native]) == events
    assert read_batches(served(back)) == events


@pytest.mark.parametrize(("size", "counts"), [(1, [16_384, 3]), (600_000, [2, 2, 1])])
async def test_large_batches_become_several_that_a_native_producer_might_have_sent(size, counts):
    events = [Event(b"v" * size, timestamp_ms=BASE_MS + n) for n in range(sum(counts))]
    frame, conversions = await stored(batch(events, "lz4")), BatchConverter(ComputeWorker())
    pieces = await conversions.frames_in_format(1, frame, 0, BIG)
    assert read_natively(pieces) == dict(enumerate(events))
    for piece, count in zip(BatchSet.FromString(b"".join(pieces)).batches, counts, strict=True):
        assert BatchValidator().validate(piece, topic_id=7, max_batch_bytes=BIG).span == count
        assert piece.max_timestamp_ms == BASE_MS + piece.base_offset + count - 1
    assert await conversions.frames_in_format(1, frame, counts[0] - 1, 1) == pieces[:1]
    assert await conversions.frames_in_format(1, frame, counts[0], BIG) == pieces[1:]


def test_what_a_native_producer_got_past_the_leader_misleads_no_kafka_reader():
    odd = Record(offset_delta=9_999, headers=[{"name": ""}] * 300, record_id=b"id")
    payload = RecordSet(records=[Record(), odd, Record(offset_delta=2)]).SerializeToString()
    draft = layout.draft_of_payload(
        payload, topic_id=7, partition=2, record_count=3, timestamp_ms=1
    )
    (frame,) = convert(*parts_of(draft.frame(5, 1)))
    assert list(read_batches(served(frame))) == [5, 6, 7]


async def test_the_largest_timestamp_is_that_of_the_records():
    assert served(await stored(batch(KINDS, max_ms=-1))) == batch(KINDS)


@pytest.mark.parametrize(
    ("sent", "setting", "codec"),
    [("none", "zstd", layout.CODEC_ZSTD), ("gzip", "none", layout.CODEC_NONE)],
)
async def test_the_topic_chooses_the_compression(sent, setting, codec):
    frame = await stored(batch(KINDS[:3], sent), compression_type=setting)
    assert parts_of(frame)[0].codec == codec
    events = dict(enumerate(KINDS[:3]))
    assert read_batches(served(frame)) == read_natively(convert(*parts_of(frame))) == events


def named(*names):
    return batch([Event(headers=tuple((name, None) for name in names))])


WRONG = {
    "size is 60": batch()[:60],
    "magic is 1": batch(magic=1),
    "one whole batch": batch() * 2,
    "CRC is": batch()[:-2] + b"w\0",
    **{f"attributes is {n}": batch(attributes=n) for n in (5, 8, 21, 32, 64)},
    "transactional batch's producer id is -1": batch(attributes=16),
    "count is 0": batch(count=0, last_offset_delta=-1, payload=b""),
    "count is 1048577": batch(count=2**20 + 1, last_offset_delta=2**20),
    "last offset delta is 1": batch(last_offset_delta=1),
    "sequence is -1": batch(producer=1),
    "sequence is -2": batch(producer=1, epoch=-2, sequence=0),
    "max.batch.bytes": batch([Event(bytes(2**20))]),
    "says 2 records, and has 1": batch(count=2, last_offset_delta=1),
    "and has more": batch(payload=ONE + record(Event(), 1)),
    "record 1 has the offset delta 0": batch([Event()] * 3, payload=ONE * 2 + record(Event(), 2)),
    "timestamp is 4611686018427387904": batch([Event(), Event(timestamp_ms=2**62)]),
    "timestamp is -4611686018427387904": batch([Event(), Event(timestamp_ms=-(2**62))]),
    "timestamp is 4611686018427387905": batch(first_ms=2**62 + 1),
    "name is null": named(None),
    "65537 headers": named(*"n" * 65_537),
    "-1 headers": batch(payload=ONE[:-1] + varint(-1)),
    "attributes 0x2": batch(payload=sized(b"\2" + ONE[2:])),
    "says that it has 8": batch(payload=sized(ONE[1:] + b"\0")),
    "says -2 bytes": batch(payload=sized(b"\0\0\0\3\1\0")),
    "says 9 bytes": batch(payload=sized(b"\0\0\0\x12\1\0")),
    "padded": batch(payload=sized(b"\0\x80" + ONE[2:])),
    "too long": batch(payload=sized(b"\0" + varint(2**63) + ONE[3:])),
    "must be independent": batch(compression="lz4", payload=bytes(cramjam.lz4.compress(ONE))),
}


@pytest.mark.parametrize("why", WRONG)
async def test_what_could_stop_a_reader_is_refused(why):
    with pytest.raises(StreamlogError, match=why):
        await stored(WRONG[why])


@pytest.mark.parametrize(("compression", "pack"), PACKERS)
async def test_one_whole_frame_is_taken(compression, pack):
    whole = bytes(pack(ONE))
    await stored(batch(compression=compression, payload=whole))
    cut = [whole[:size] for size in range(len(whole))]
    for payload in (*cut, whole + b"\0", bytes(pack(ONE[:3])) + bytes(pack(ONE[3:]))):
        with pytest.raises(StreamlogError):
            await stored(batch(compression=compression, payload=payload))


@pytest.mark.parametrize(("compression", "pack"), PACKERS)
async def test_decompression_is_bounded(compression, pack, monkeypatch):
    plain = record(Event(bytes(500_000)))
    sent = batch(compression=compression, payload=pack(plain))
    monkeypatch.setattr(kafka_compression.decompress, "__defaults__", (len(plain),))
    await stored(sent)
    monkeypatch.setattr(kafka_compression.decompress, "__defaults__", (len(plain) - 1,))
    with pytest.raises(StreamlogError, match=f"{len(plain) - 1} bytes"):
        await stored(sent)


async def test_blocks_are_bounded():
    payload = COMPRESSIONS["snappy"](record(Event(bytes(16_384))), xerial_blocksize=1)
    with pytest.raises(StreamlogError, match="more than 16384 blocks"):
        await stored(batch(compression="snappy", payload=payload))


@pytest.mark.parametrize(("compression", "pack"), PACKERS)
async def test_only_short_calls_of_c_run_on_the_loop(compression, pack):
    def packed(value):
        return batch(compression=compression, payload=pack(record(Event(value))))

    many_blocks = COMPRESSIONS["snappy"](record(Event(bytes(20))), xerial_blocksize=1)
    short = [batch(), batch(KINDS), packed(bytes(60_000))]
    long = [
        named(""),
        batch([Event(bytes(2**20))]),
        batch(compression="snappy", payload=many_blocks),
    ]
    for sent in (*short, *long, packed(bytes(2**16)), packed(random.Random(1).randbytes(2**13))):
        worker = CountingWorker()
        await stored(sent, worker=worker, max_batch_bytes=2**21)
        assert worker.runs == (0 if sent in short and compiled.codec else 1)


async def test_a_batch_is_converted_once_and_remembered_within_a_bound(monkeypatch):
    monkeypatch.setattr(conversion, "CACHE_BYTES", 25_000)
    worker = CountingWorker()
    conversions = BatchConverter(worker)
    frames = [await stored(batch([Event(bytes(10_000))]), n) for n in range(3)]
    await asyncio.gather(*(conversions.frames_in_format(1, frames[0], 0, BIG) for _ in range(5)))
    for offset, runs in ((0, 1), (1, 2), (0, 2), (2, 3), (0, 3), (1, 4)):
        found = await conversions.frames_in_format(1, b"".join(frames[offset:]), offset, 1)
        assert (list(read_natively(found)), worker.runs) == ([offset], runs)
        assert conversions.cached_bytes <= 25_000
