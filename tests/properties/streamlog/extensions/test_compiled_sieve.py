"""The compiled code for the cleaner writes the same bytes as its Python reference, or declines."""

import gc
import gzip
import hashlib
import sys
import tracemalloc
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import product
from types import SimpleNamespace
from typing import Any

import cramjam
import pytest
import zstandard
from hypothesis import given
from hypothesis import strategies as st

from streamlog.extensions import compiled_sieve
from streamlog.model import batch
from streamlog.model.batch import BatchDraft, iterate_frames
from streamlog.model.kafka_records import KafkaRecord, encode_kafka_record, records_of
from streamlog.model.record_set import MalformedPayload
from streamlog.storage.history import rewriter as rewriting
from streamlog.storage.history import sieve
from streamlog.storage.segments.orders import Erasure
from streamlog.v1.record_pb2 import Record, RecordSet
from tests.support.codecs import needs_codec

pytestmark = needs_codec

CODEC: Any = compiled_sieve.codec
IDENTITY: Any = SimpleNamespace(topic_id=7, partition=3)
SECRET = bytes(range(16))
KEYS = [b"", b"a", b"b", b"12345678", b"k" * 130]


def lz4(plain):
    stream = cramjam.lz4.Compressor(block_linked=False)
    stream.compress(plain)
    return stream.finish()


COMPRESS: dict[int, Any] = {
    batch.CODEC_NONE: bytes,
    batch.CODEC_ZSTD: zstandard.compress,
    batch.CODEC_GZIP: gzip.compress,
    batch.CODEC_SNAPPY: cramjam.snappy.compress_raw,
    batch.CODEC_LZ4: lz4,
}


@dataclass(frozen=True)
class Stored:
    """A batch before it has offsets. Each record's `offset_delta` is the number of holes before it."""

    records: list[Record]
    is_kafka: bool = False
    codec: int = batch.CODEC_NONE
    flags: int = 0
    first_ms: int = 1_000
    schema_id: int = 0
    last_holes: int = 0

    def plain(self):
        parts, delta = [], -1
        for each in self.records:
            delta += each.offset_delta + 1
            record = Record.FromString(each.SerializeToString())
            record.offset_delta = delta
            native = RecordSet(records=[record]).SerializeToString()
            parts.append(encode_kafka_record(in_kafka(record)) if self.is_kafka else native)
        return b"".join(parts)

    def draft(self, plain=None):
        plain = self.plain() if plain is None else plain
        codec = self.codec if self.is_kafka else min(self.codec, batch.CODEC_ZSTD)
        payload = bytes(COMPRESS[codec](plain))
        span = max(1, sum(each.offset_delta + 1 for each in self.records) + self.last_holes)
        flags = 1 + self.is_kafka | codec << batch.CODEC_SHIFT | self.flags
        times = self.first_ms, self.first_ms + 5
        draft = BatchDraft(7, 3, flags, span - 1, len(self.records), *times, len(plain), payload, 0)
        return replace(draft, schema_id=self.schema_id)


def optional(message, name):
    return getattr(message, name) if message.HasField(name) else None


def in_kafka(record):
    headers = [(each.name, optional(each, "value")) for each in record.headers]
    key, value = optional(record, "key"), optional(record, "value")
    return KafkaRecord(record.offset_delta, record.timestamp_delta_ms, key, value, headers)


def frames_of(drafts):
    frames, base = [], 0
    for number, draft in enumerate(drafts):
        frames.append(draft.frame(base, 1 + number // 2))
        base += draft.span
    return frames


def stored_batches(names, times):
    contents = st.sampled_from([None, b"", b"v", b"w" * 150])
    records = st.builds(
        Record,
        key=st.sampled_from([None, *KEYS]),
        value=contents,
        headers=st.lists(st.fixed_dictionaries({"name": names, "value": contents}), max_size=2),
        offset_delta=st.sampled_from([0, 0, 0, 0, 1, 200]),
        timestamp_delta_ms=times,
        record_id=st.sampled_from([None, b"id"]),
        expires_at_ms=st.sampled_from([None, 0, -(2**63)]),
    )
    return st.builds(
        Stored,
        st.lists(records, max_size=5),
        st.booleans(),
        st.sampled_from([batch.CODEC_NONE, *COMPRESS]),
        st.sampled_from([0, 0, 0, 0, batch.APPEND_TIME, batch.HAS_EXPIRY, batch.CONTROL]),
        times.map(lambda time_ms: time_ms // 2),
        st.sampled_from([0, 0, 0, 9]),
        st.sampled_from([0, 0, 0, 3]),
    )


usual_times = st.sampled_from([0, 1, -1, 70, 2**60, -(2**60)])
usual = stored_batches(st.sampled_from(["h", "name"]), usual_times)
unusual = stored_batches(
    st.sampled_from(["h", "", "é"]), usual_times | st.sampled_from([2**62, 2**63 - 1, -(2**63)])
)


@dataclass(frozen=True)
class Pass:
    """The parameters of a pass. Small limits let a few records reach them."""

    start: int = 0
    mapped: tuple[int, int] | None = (0, 10**6)
    tombstones_below: int = 0
    erasures: tuple[tuple[int, Erasure], ...] = ()
    frames_per_call: int = 100
    call_bytes: int = sieve.BYTES_PER_CALL
    merged_bytes: int = rewriting.MERGED_BYTES
    span_max: int = rewriting.BATCH_OFFSETS_MAX
    memory_bytes: int = 1 << 20


offsets = st.integers(0, 12) | st.just(10**6)
erasures = st.builds(
    Erasure.from_keys, st.lists(st.sampled_from(KEYS), max_size=3), st.just(b"salt")
)
passes = st.builds(
    Pass,
    st.sampled_from([0, 0, 1, 2]),
    st.none() | st.tuples(offsets, offsets).map(sorted) | st.just((0, 10**6)),
    offsets,
    st.lists(st.tuples(offsets, erasures), max_size=2).map(tuple),
    st.sampled_from([1, 2, 100]),
    st.sampled_from([100, 1 << 20]),
    st.sampled_from([30, 200, 700, 1 << 18]),
    st.sampled_from([3, 150, 1 << 30]),
)


@contextmanager
def limited(given_pass, codec):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(compiled_sieve, "codec", codec)
        patch.setattr(sieve, "BYTES_PER_CALL", given_pass.call_bytes)
        patch.setattr(rewriting, "MERGED_BYTES", given_pass.merged_bytes)
        patch.setattr(rewriting, "BATCH_OFFSETS_MAX", given_pass.span_max)
        yield patch


def cleaned(frames, given_pass):
    """Run the three steps of a pass, and return everything that they report."""
    ends = [batch.read_header(frame).end_offset for frame in frames]

    def read(offset):
        first = next(index for index, end in enumerate(ends) if end > offset)
        return b"".join(frames[first : first + given_pass.frames_per_call])

    keys: Any = None
    start: Any = min(given_pass.start, ends[-1] - 1)
    if given_pass.mapped:
        offset, end = given_pass.mapped
        keys = sieve.KeyMap(given_pass.memory_bytes, offset, end, SECRET)
        while offset < min(end, ends[-1]) and not keys.is_full:
            offset = keys.add(read(offset), offset)
    rules = sieve.Rules(start, keys, given_pass.tombstones_below, given_pass.erasures)
    survives = [rules.end_if_all_kept(read(offset)) for offset in (0, *ends[:-1])]
    rewriter, written = rewriting.Rewriter(rules, IDENTITY, start, 1), []
    while rewriter.end < ends[-1]:
        written.append(rewriter.feed(read(rewriter.end)))
    written.append(rewriter.finish())
    costs = [sieve.cleaning_cost_bytes(read(offset)) for offset in (0, *ends[:-1])]
    return costs, survives, rewriter.removed_record_count, rewriter.first_tombstone, written


def outcome(frames, given_pass, codec):
    with limited(given_pass, codec):
        try:
            return cleaned(frames, given_pass)
        except (MalformedPayload, ValueError) as error:
            return repr(error)


def only_compiled(frames, given_pass):
    with limited(given_pass, CODEC) as patch:
        patch.setattr(sieve, "first_batches", lambda _: pytest.fail("the compiled code declined"))
        return cleaned(frames, given_pass)


def contents(frames):
    """Each record's offset, timestamp, key, value and headers."""
    return [
        (
            header.base_offset + record.offset_delta,
            header.max_timestamp_ms
            if header.has_append_time
            else header.first_timestamp_ms + record.timestamp_delta_ms,
            *in_kafka(record)[2:],
        )
        for at, header in iterate_frames(frames)
        if header.record_count and not header.control
        for record in records_of(header, header.payload(frames, at))
    ]


@given(st.lists(usual, min_size=1, max_size=6), passes)
def test_usual_batches_are_taken_and_give_the_same_bytes(batches, given_pass):
    frames = frames_of(each.draft() for each in batches)
    result = only_compiled(frames, given_pass)
    assert result == outcome(frames, given_pass, None)
    before, after = contents(b"".join(frames)), contents(b"".join(result[-1]))
    assert after == [each for each in before if each in after]


@given(st.lists(usual | unusual, min_size=1, max_size=5), passes)
def test_calls_in_python_and_in_c_can_alternate(batches, given_pass):
    frames = frames_of(each.draft() for each in batches)
    assert outcome(frames, given_pass, CODEC) == outcome(frames, given_pass, None)


@pytest.mark.parametrize("is_kafka", [False, True])
def test_every_bound_gives_the_same_result_at_every_offset(is_kafka):
    """Random passes rarely put a bound exactly on the record that it decides about."""
    values = [b"1", None, b"2" * 60]
    records = [Record(key=key, value=value) for key, value in zip(KEYS, values, strict=False)]
    records[0].offset_delta = 1  # A start within this hole removes no record of the batch.
    frames = frames_of([Stored(records, is_kafka).draft()] * 3)
    erasure = Erasure.from_keys(KEYS, b"salt")
    for at in range(13):
        bounds: list[dict[str, Any]] = [
            {"start": at},
            {"mapped": (0, at)},
            {"mapped": (at, 12)},
            {"tombstones_below": at},
            {"erasures": ((at, erasure),)},
        ]
        for bound, merged_bytes in product(bounds, (100, 1 << 18)):
            given_pass = replace(Pass(mapped=None, merged_bytes=merged_bytes), **bound)
            assert only_compiled(frames, given_pass) == outcome(frames, given_pass, None), bound


SAMPLE = [
    Record(key=b"a", value=b"1", headers=[{"name": "h", "value": b"x"}, {"name": "i"}]),
    Record(key=b"a", timestamp_delta_ms=-3, record_id=b"id", expires_at_ms=9),
    Record(value=b"2", timestamp_delta_ms=300),
]


@pytest.mark.parametrize("is_kafka", [False, True])
@pytest.mark.parametrize("holes", [0, 2])
def test_every_damaged_byte_gives_the_same_result_or_error(is_kafka, holes):
    stored = Stored(SAMPLE, is_kafka, last_holes=holes)
    plain = stored.plain()
    for at, byte in enumerate(plain):
        changed = [bytes([new]) for new in {0, 1, 0x80, 0xFF, byte ^ 2, byte ^ 8, byte ^ 0x10}]
        for damaged in (plain[:at], *(plain[:at] + new + plain[at + 1 :] for new in changed)):
            frames = frames_of([stored.draft(damaged)])
            assert outcome(frames, Pass(), CODEC) == outcome(frames, Pass(), None), damaged


@given(usual, st.data(), passes)
def test_headers_that_contradict_their_payload_give_the_same_result_or_error(
    stored, data, given_pass
):
    draft = stored.draft()
    changes = {
        "record_count": st.integers(0, 7) | st.just(2**32 - 1),
        "last_offset_delta": st.integers(0, 7),
        "uncompressed_bytes": st.integers(0, 400),
        "format_and_flags": st.integers(0, 7).map(lambda codec: 1 + stored.is_kafka | codec << 8),
        "payload": st.sampled_from([draft.payload[:-1], draft.payload + b"\0", draft.payload * 2]),
    }
    name = data.draw(st.sampled_from(sorted(changes)))
    frames = frames_of([replace(draft, **{name: data.draw(changes[name])})])
    assert outcome(frames, given_pass, CODEC) == outcome(frames, given_pass, None)


def numbered(count, first=0):
    keys = (b"%d" % number for number in range(first, first + count))
    return Stored([Record(key=key, value=b"") for key in keys]).draft()


@pytest.mark.long
def test_a_merged_batch_has_at_most_the_records_that_the_format_allows():
    frames, given_pass = frames_of([numbered(6_000)] * 3), Pass(mapped=None, merged_bytes=1 << 20)
    result = only_compiled(frames, given_pass)
    assert result == outcome(frames, given_pass, None)
    counts = [header.record_count for _, header in iterate_frames(b"".join(result[-1]))]
    assert counts == [batch.RECORDS_PER_BATCH_MAX, 18_000 - batch.RECORDS_PER_BATCH_MAX]


@pytest.mark.parametrize(
    ("sizes", "taken"), [([30, 30, 30, 1], 90), ([500, 1], 500), ([0, 91, 1], 92)]
)
def test_a_table_is_full_at_nine_tenths_but_always_takes_the_first_batch(sizes, taken):
    frames = frames_of(numbered(size, 1_000 * index) for index, size in enumerate(sizes))
    offset: Any = 0
    keys = sieve.KeyMap(100 * CODEC.SLOT_BYTES, offset, offset + 1_000, SECRET)
    for frame in frames:
        offset = keys.add(frame, offset)
    assert (offset, keys.is_full) == (taken, True)
    for at, _, key, _, _ in contents(b"".join(frames)):
        assert keys.table.end_of(key) == (at + 1 if at < taken else 0)


def test_a_table_keeps_one_slot_empty():
    table = CODEC.KeyTable(3, SECRET)
    for offset, key in enumerate([b"a", b"b", b"a"]):
        table.put(key, offset)
    with pytest.raises(OverflowError):
        table.put(b"c", 3)
    assert [table.end_of(key) for key in (b"a", b"b", b"c")] == [3, 2, 0]


def test_touching_a_table_keeps_its_keys_and_stays_within_it():
    table = CODEC.KeyTable(1_000, SECRET)
    for begin in (0, 1, 23_999, 24_000, 2**64 - 1):
        table.touch(begin, 2**64 - 1)
    keys = [b"%d" % number for number in range(900)]
    for offset, key in enumerate(keys):
        table.put(key, offset)
    table.touch(0, 24_000)
    assert [table.end_of(key) for key in keys] == list(range(1, 901))


SIPHASH = {
    0: "a3817f04ba25a8e66df67214c7550293",
    1: "da87c1d86b99af44347659119b22fc45",
    7: "a1f1ebbed8dbc153c0b84aa61ff08239",
    8: "3b62a9ba6258f5610f83e264f31497b4",
    15: "5493e99933b0a8117e08ec0f97cfc3d9",
    63: "5150d1772f50834a503e069a973fbd7c",
    200: "7c5853f4ed12ff9d836a79bc4047022d",
}
"""What `openssl mac -macopt hexkey:000102030405060708090a0b0c0d0e0f SIPHASH` prints for the bytes
0, 1, 2 and so on, by their number."""


def test_digests_are_those_of_siphash():
    table = CODEC.KeyTable(1, SECRET)
    assert {size: table.digest(bytes(range(size))).hex() for size in SIPHASH} == SIPHASH


def test_erasure_finds_keys_of_every_length():
    """The lengths cover each way in which SHA-256 pads its last block."""
    keys = [hashlib.shake_128(b"key").digest(size) for size in range(200)]
    frames = frames_of([Stored([Record(key=key, value=b"") for key in keys]).draft()])
    for erased, kept in ((keys[::2], keys[1::2]), (keys[1::2], keys[::2])):
        given_pass = Pass(erasures=((200, Erasure.from_keys(erased, SECRET)),))
        written = b"".join(only_compiled(frames, given_pass)[-1])
        assert [key for _, _, key, _, _ in contents(written)] == kept


def test_nothing_leaks():
    """Neither memory nor references remain, whether a run is taken, declined or ends in an error."""
    stored = Stored(SAMPLE, codec=batch.CODEC_ZSTD)
    run, plain = b"".join(frames_of([stored.draft()] * 2)), stored.plain()
    erasure = (9, b"salt", bytes(32))
    watched = [run, plain, erasure, *erasure[1:]]

    def fail(_frames, at):
        return {0: plain}[at]

    def after(rounds):
        for _ in range(rounds):
            table = CODEC.KeyTable(100, SECRET)
            rules, state = (0, table, 0, (erasure,)), ((99, 99, 0, 0), (0, 0, 0, 0, False))
            for decompress in (lambda *_: plain, lambda *_: plain[1:], lambda *_: None):
                CODEC.map_keys(run, decompress, 999, table, 90, 0, 9)
                CODEC.count_removed(run, decompress, 999, rules)
                CODEC.rewrite(run, decompress, 999, rules, *state)
            with pytest.raises(KeyError):
                CODEC.rewrite(run, fail, 999, rules, *state)
        gc.collect()
        return [sys.getrefcount(each) for each in watched], tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        (references, size), (references_later, size_later) = after(10), after(500)
    finally:
        tracemalloc.stop()
    assert references_later == references
    assert size_later - size < 8_000
