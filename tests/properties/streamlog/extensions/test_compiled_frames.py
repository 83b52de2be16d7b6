"""The compiled code for frames gives the results of its Python reference, or declines."""

import gc
import random
import struct
import sys
import tracemalloc
from contextlib import suppress
from dataclasses import astuple, replace
from types import SimpleNamespace
from typing import Any

import google_crc32c
import pytest
from hypothesis import given
from hypothesis import strategies as st

from replication.errors import LogCorrupt
from replication.raft.effects import LeaderNoOp
from replication.types import EntryMeta, GroupCreation, GroupId, Membership, ReplicaId
from streamlog.extensions import compiled_frames
from streamlog.model import batch
from streamlog.model.batch import BatchDraft, BatchHeader, CorruptFrame
from streamlog.protocols.kafka.records.batches import convert_to_kafka_batches
from streamlog.storage.entry_codec import BatchEntryCodec
from tests.support.codecs import using

CODEC: Any = compiled_frames.codec
pytestmark = pytest.mark.skipif(
    CODEC is None or CODEC.checksum(b"", 0, 0) is None,
    reason=compiled_frames.why_not or "the processor has no CRC32C instruction",
)


GROUP: Any = SimpleNamespace(
    kind="partition", group_id=9, topic_id=2**63 + 7, partition=3, slot_bits=0
)
NOISE = random.Random(1).randbytes(1 << 20)
SAMPLE = BatchDraft(GROUP.topic_id, GROUP.partition, 0x102, 1, 2, -5, 6, 7, b"payload", 8)
ENTRIES = BatchEntryCodec()


def numbers(low, high):
    return st.integers(low, high) | st.sampled_from([low, high, high // 2, high // 2 + 1])


u32, u64, i64 = numbers(0, 2**32 - 1), numbers(0, 2**64 - 1), numbers(-(2**63), 2**63 - 1)
payloads = st.binary(max_size=20) | st.integers(8_000, 8_300).map(lambda size: NOISE[:size])
any_drafts = st.builds(
    BatchDraft, u64, u32, u32, u32, u32, i64, i64, u32, payloads, u32, u64, *[u32] * 5, i64
)
stored_flags = st.builds(
    lambda version, codec, others: version | codec << batch.CODEC_SHIFT | sum(others),
    st.sampled_from([1, 2, 2, 2]),
    st.integers(batch.CODEC_NONE, batch.CODEC_LZ4),
    st.sets(st.sampled_from([batch.APPEND_TIME, batch.HAS_PRODUCER])),
)
stored_drafts = st.builds(
    replace,
    any_drafts,
    topic_id=st.just(GROUP.topic_id),
    partition=st.just(GROUP.partition),
    format_and_flags=stored_flags,
    last_offset_delta=numbers(0, 2**31 - 1),
    delete_horizon_ms=st.just(0),
    producer_id=numbers(0, 2**63 - 1),
    producer_epoch=numbers(0, 2**15 - 1),
    base_sequence=numbers(0, 2**31 - 1),
)


def run_of(drafts, base=5, term=2):
    frames = []
    for number, draft in enumerate(drafts):
        frames.append(draft.frame(base, term + number // 2))
        base += draft.span
    return frames


def resealed(frame):
    """Return the frame with the checksum that its bytes have."""
    return frame[:6] + struct.pack("<I", google_crc32c.value(frame[10:])) + frame[10:]


def damaged(frame):
    """Yield the frame with each byte of its header changed, and cut short at each of them."""
    for at in range(min(len(frame), batch.PREFIX_BYTES + 1)):
        yield frame[:at]
        for bit in (1, 2, 0x20, 0x80):
            yield frame[:at] + bytes([frame[at] ^ bit]) + frame[at + 1 :]


def extended(frame):
    """Return the frame with a field that a later version might add."""
    length = struct.pack("<I", batch.padded_varint(len(frame) + 3 - batch.FRAME_LENGTH_END))
    return resealed(frame[:1] + length + frame[5:] + b"\xf8\x01\x01")


def agreed(function, *arguments, **keywords):
    """Return the outcome of the call, which must not depend on the compiled code."""

    def outcome():
        try:
            return function(*arguments, **keywords)
        except (CorruptFrame, LogCorrupt, struct.error, ValueError) as error:
            return repr(error)

    found = outcome()
    with using(None):
        assert found == outcome()
    return found


def split(frames):
    """Split the frames. Entries become tuples, because their equality ignores the header."""
    entries, parts = ENTRIES.split(GROUP, frames)
    return [(type(each), type(each.parsed), astuple(each)) for each in entries], parts


def compiled_split(frames):
    return CODEC.split_frames(
        frames, GROUP.topic_id, GROUP.partition, GROUP.slot_bits, BatchHeader, EntryMeta
    )


def served(frames, position=0, room_bytes=1 << 20, takes_first=False, frames_max=9):
    return convert_to_kafka_batches(
        frames, position, room_bytes, takes_first=takes_first, frames_max=frames_max
    )


@given(st.integers(0, 9), st.integers(0, 64) | st.integers(0, len(NOISE) - 9))
def test_checksums_are_crc32c(start, size):
    expected = google_crc32c.value(NOISE[start : start + size])
    assert CODEC.checksum(NOISE, start, start + size) == expected


@given(u32, st.integers(0, 9_000) | st.integers(0, len(NOISE)))
def test_a_checksum_is_extended_by_a_frame_of_any_size(before, size):
    frame = replace(SAMPLE, payload=NOISE[:size]).frame(0, 1)
    for each in frame, extended(frame):
        assert CODEC.extend_checksum(before, each) == google_crc32c.extend(before, each)


@given(any_drafts, u64, u64)
def test_any_draft_gives_the_same_frame_and_header(draft, base, term):
    frame = agreed(draft.frame, base, term)
    assert CODEC.build_frame(draft, base, term, draft.delete_horizon_ms) == frame
    header = CODEC.read_header(b"abc" + frame, 3, BatchHeader)
    assert header == agreed(batch.read_header, frame)
    assert (type(header), hash(header)) == (BatchHeader, hash(tuple(header)))


@pytest.mark.parametrize("value", [-1, 2**32, 2**63, 2**64, -(2**63) - 1, None, True])
def test_values_out_of_range_give_the_same_error(value):
    for name in set(BatchDraft.__slots__) - {"payload"}:
        agreed(replace(SAMPLE, **{name: value}).frame, 0, 1)
    if value is not None:
        agreed(SAMPLE.frame, value, 1)
        agreed(SAMPLE.frame, 0, value)


@given(st.lists(stored_drafts, max_size=4), st.integers(0, 2**62))
def test_a_valid_run_is_split_in_c(drafts, base):
    frames = run_of(drafts, base)
    assert compiled_split(b"".join(frames)) is not None
    assert agreed(split, b"".join(frames))[1] == tuple(frames)


@given(st.lists(stored_drafts, max_size=4), st.data())
def test_a_valid_run_is_served_in_c(drafts, data):
    is_control = st.sampled_from([0, 0, batch.CONTROL])
    for draft in drafts:
        draft.format_and_flags |= data.draw(is_control)
    frames = run_of(drafts)
    position = sum(map(len, frames[: data.draw(st.integers(0, 1))]))
    exact = len(agreed(served, b"".join(frames), position).batches)
    room_bytes = data.draw(st.integers(-1, 20_000) | st.sampled_from([exact, exact - 1]))
    limits = position, room_bytes, data.draw(st.booleans()), data.draw(st.integers(1, 5))
    assert CODEC.kafka_batches(b"".join(frames), *limits) == agreed(
        served, b"".join(frames), *limits
    )


@given(st.lists(stored_drafts, min_size=1, max_size=3), st.randoms(use_true_random=True))
def test_both_agree_on_damaged_runs(drafts, rng):
    frames = run_of(drafts)
    index = rng.randrange(len(frames))
    for frame in rng.sample(list(damaged(frames[index])), 8):
        compare_damaged(b"".join(frames[:index]), frame, b"".join(frames[index + 1 :]))


@pytest.mark.parametrize("flags", [0x102, 0x102 | batch.HAS_PRODUCER])
def test_both_agree_on_damage_to_each_byte_of_a_header(flags):
    first, second = run_of([replace(SAMPLE, format_and_flags=flags)] * 2, term=1)
    for frame in (*damaged(first), extended(first), SAMPLE.frame(2**64 - 1, 1)):
        compare_damaged(b"", frame, b"")
    for frame in damaged(second):
        compare_damaged(first, frame, b"")
    compare_damaged(SAMPLE.frame(5, 2), second, b"")
    compare_damaged(b"", extended(replace(SAMPLE, payload=NOISE[:9_000]).frame(5, 1)), b"")


@given(
    st.lists(st.tuples(stored_drafts, st.booleans()), max_size=6),
    st.sampled_from([1, 2, 12]),
    st.integers(0, 2**60),
)
def test_frames_with_slots_have_their_positions_and_offsets(entries, slot_bits, start):
    """The expected values follow from counting: a batch ends at the first slot of an offset."""
    group = GroupCreation(
        GroupId(9),
        Membership(()),
        ReplicaId(1),
        "partition",
        GROUP.topic_id,
        3,
        slot_bits=slot_bits,
    )
    offset, slot = divmod(start, 2**slot_bits)
    frames, visible, expected = [], [], []
    for draft, is_control in entries:
        base, before = offset * 2**slot_bits + slot, offset
        if is_control:
            offset, slot = divmod(base + 1, 2**slot_bits)
        else:
            offset, slot = offset + draft.span, 0
        stored = ENTRIES.control(group, LeaderNoOp(), 0) if is_control else draft
        frames.append(agreed(stored.frame, base, 1, slot_bits=slot_bits))
        visible += frames[-1:] if offset > before else []
        expected.append((base, offset * 2**slot_bits + slot))
        assert batch.read_header(frames[-1]).base_offset == before
        assert batch.read_size_and_positions(frames[-1], 0)[1:] == expected[-1]
    run = b"".join(frames)
    assert [(each.base, each.end) for each in agreed(ENTRIES.split, group, run)[0]] == expected
    assert agreed(batch.drop_frames_without_offsets, run, slot_bits) == b"".join(visible)
    if frames:
        assert "slot bits, not 0" in agreed(ENTRIES.split, GROUP, run)


def test_both_agree_on_damage_to_a_frame_with_a_slot(monkeypatch):
    monkeypatch.setattr(GROUP, "slot_bits", 12)
    first, second = (SAMPLE.frame(base, 1, slot_bits=12) for base in (5, 2 << 12))
    assert compiled_split(first + second) is not None
    for frame in damaged(first):
        compare_damaged(b"", frame, second)
    for frame in damaged(second):
        compare_damaged(first, frame, b"")


def compare_damaged(before, frame, after):
    """A right checksum over a wrong header reaches the checks that follow the checksum's."""
    for data in before + frame + after, before + resealed(frame) + after:
        agreed(batch.read_header, data, len(before))
        agreed(split, data)
    agreed(served, data)
    agreed(batch.extend_checksum, 7, resealed(frame))


def test_positions_outside_the_buffer_are_declined():
    frame = SAMPLE.frame(0, 1)
    for position in (-1, len(frame) + 1, 2**63, 2**64 - 1, 2**64):
        assert CODEC.read_header(frame, position, BatchHeader) is None
        assert CODEC.checksum(frame, position, len(frame)) is None
        assert CODEC.checksum(frame, 0, position) is None
    assert CODEC.read_header(bytearray(frame), 0, BatchHeader) is None


def test_nothing_leaks():
    """Neither objects nor references to arguments remain, whether input is taken or declined."""
    frames = run_of([SAMPLE] * 2, base=2**40)
    run = b"".join(frames)
    watched = [SAMPLE, SAMPLE.payload, SAMPLE.topic_id, *frames, run, BatchHeader, EntryMeta]

    def after(rounds):
        for _ in range(rounds):
            for data in (frames[0], run, run[:-1]):
                compiled_split(data)
                CODEC.read_header(data, 0, BatchHeader)
                CODEC.extend_checksum(1, data)
                CODEC.has_only_data(data)
                CODEC.kafka_batches(data, 0, 1_000, True, 9)
                with suppress(AttributeError):
                    CODEC.split_frames(data, GROUP.topic_id, 3, 0, BatchHeader, BatchDraft)
            CODEC.build_frame(SAMPLE, 0, 1, 0)
            CODEC.build_frame(SAMPLE, -1, 1, 0)
        gc.collect()
        return [sys.getrefcount(each) for each in watched], tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        (references, size), (references_later, size_later) = after(10), after(1_000)
    finally:
        tracemalloc.stop()
    assert references_later == references
    assert size_later - size < 8_000
