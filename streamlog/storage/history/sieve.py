"""Decides which records survive a cleaning, and merges them into large batches. It does no I/O.

Everything here works per record, so a node runs it on its worker. Each call handles a bounded
amount of uncompressed data, and returns the offset at which the next call continues.

A large batch that loses nothing keeps its payload and its format. All other records go into native
batches without a producer, which keep each record's offset, timestamp and content. Batches with
an append time or with different schemas are not merged, because those are fields of the batch.

The Python code here is the reference for `streamlog/extensions/_sieve.c`, which does the work per
record where it was built. Both write the same bytes. A call that the compiled code declines is done
in Python.

Invariant: the frames that a `Rewriter` returns cover its offsets without a gap or an overlap.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, field, fields
from functools import cached_property
from itertools import pairwise
from typing import Final

from replication.types import Offset
from streamlog.extensions import compiled_sieve
from streamlog.extensions.compiled_sieve import CompiledRules, Decompress, KeyTable
from streamlog.model import batch as format_
from streamlog.model.batch import (
    BatchDraft,
    BatchHeader,
    iterate_frames,
    payload_crc32c,
    read_header,
)
from streamlog.model.kafka_compression import decompress
from streamlog.model.kafka_records import records_of
from streamlog.model.record_set import (
    MalformedPayload,
    encode_serialized,
    inflate,
    new_compressor,
    new_decompressor,
)
from streamlog.storage.segments.orders import Erasure
from streamlog.storage.segments.segment_file import SegmentIdentity
from streamlog.storage.segments.segment_index import NO_TIMESTAMP
from streamlog.storage.validation import TIMESTAMP_MS_MAX
from streamlog.v1.record_pb2 import Record, RecordSet

CALL_BYTES: Final = 1 << 20
"""One call stops after the batch with which it has handled this many uncompressed bytes."""
MERGED_BYTES: Final = 256 << 10
"""The uncompressed size of a merged batch, unless one record is larger. It is well below the sizes
that consumers fetch by default."""
SPAN_MAX: Final = 1 << 30
"""The most offsets that one batch covers. Kafka's format allows 2^31."""
KEY_BYTES: Final = 130
"""The memory that a key takes in a KeyMap without the compiled code."""
LOAD_MAX: Final = 0.9
"""The share of the compiled table's slots that keys may take. Lookups get slow near 1."""

_KEPT_FLAGS: Final = format_.APPEND_TIME | format_.HAS_EXPIRY
_DELTA_MS_MAX: Final = 2**63 - 1


def _batches(frames: bytes) -> Iterator[tuple[BatchHeader, bytes]]:
    """Yield the header and payload of the first frames, up to CALL_BYTES."""
    size_bytes = 0
    for at, header in iterate_frames(frames):
        yield header, header.payload(frames, at)
        if (size_bytes := size_bytes + header.uncompressed_bytes) >= CALL_BYTES:
            return


def cost_bytes(frames: bytes) -> int:
    """Return what one call with these frames counts against the cleaner's rate.

    That is the uncompressed size of the frames that it handles, because the CPU time follows it.
    It is at least the stored size of all frames, which had to be read.
    """
    codec = compiled_sieve.codec
    size_bytes = codec.uncompressed_bytes(frames, CALL_BYTES) if codec else None
    if size_bytes is None:
        size_bytes = sum(header.uncompressed_bytes for header, _ in _batches(frames))
    return max(size_bytes, len(frames))


def _records(header: BatchHeader, payload: bytes) -> list[Record]:
    """Return the batch's records. Raises MalformedPayload, also if they contradict the header."""
    if header.control or not header.record_count:
        return []
    records = list(records_of(header, payload))
    deltas = [-1, *(record.offset_delta for record in records), header.span]
    if len(records) != header.record_count or any(a >= b for a, b in pairwise(deltas)):
        raise MalformedPayload(
            f"the batch at offset {header.base_offset} does not have the {header.record_count}"
            " records with ascending offsets that its header says"
        )
    return records


def _new_decompress() -> Decompress:
    """Return the function with which the compiled code decompresses, for one thread at a time."""
    decompressor = new_decompressor()

    def plain_of(frames: bytes, at: int) -> bytes | None:
        header = read_header(frames, at)
        payload = header.payload(frames, at)
        try:
            if header.version == format_.KAFKA_FORMAT_VERSION:
                return decompress(payload, header.codec)
            return inflate(payload, header.codec, header.uncompressed_bytes, decompressor)
        except MalformedPayload:
            return None

    return plain_of


class _DigestTable(dict[bytes, int]):
    """The `KeyTable` that is used without the compiled code."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret

    def put(self, key: bytes, offset: int) -> None:
        self[self._digest(key)] = offset + 1

    def end_of(self, key: bytes) -> int:
        return self.get(self._digest(key), 0)

    def _digest(self, key: bytes) -> bytes:
        return hashlib.blake2b(key, digest_size=16, key=self._secret).digest()


class KeyMap:
    """The offset of each key's latest record within a range of the log, in bounded memory."""

    def __init__(self, memory_bytes: int, start: Offset, end: Offset, secret: bytes) -> None:
        """The range is [start, end). `secret` is 16 random bytes that key the digests."""
        self._start, self._end = start, end
        self._secret = secret
        self._codec, self._decompress = compiled_sieve.codec, _new_decompress()
        self._capacity = memory_bytes // KEY_BYTES
        if self._codec:
            self._capacity = int(memory_bytes // self._codec.SLOT_BYTES * LOAD_MAX)
        self.table = self._new_table(self._capacity)
        self.is_full = False
        """Whether a batch was left out for lack of room. The first batch is always taken."""

    def add(self, frames: bytes, offset: Offset) -> Offset:
        """Add the keys of the first frames, of which the first holds `offset`.

        Return the offset after the last frame that was added. Raises MalformedPayload.
        """
        if self._codec and (
            end := self._codec.map_keys(
                frames,
                self._decompress,
                CALL_BYTES,
                self.table,
                self._capacity,
                self._start,
                self._end,
            )
        ):
            return Offset(end)
        for header, payload in _batches(frames):
            if len(self.table) + header.record_count > self._capacity and self.table:
                self.is_full = True
                break
            records = _records(header, payload)
            if len(records) > self._capacity:
                self.table = self._new_table(len(records))
            for record in records:
                at = header.base_offset + record.offset_delta
                if self._start <= at < self._end and record.HasField("key"):
                    self.table.put(record.key, at)
            offset = Offset(header.end_offset)
        return offset

    def supersedes(self, key: bytes, offset: int) -> bool:
        """Return whether the key has a record above this offset."""
        return self.table.end_of(key) > offset + 1

    def _new_table(self, keys: int) -> KeyTable:
        if self._codec is None:
            return _DigestTable(self._secret)
        # The range has at most one key per offset. A half-empty table is the fastest.
        slots = min(int(keys / LOAD_MAX), 2 * (self._end - self._start))
        return self._codec.KeyTable(slots + 1, self._secret)


@dataclass(frozen=True)
class Rules:
    """Says which records a cleaning removes. A record without a key goes only by the start."""

    start: Offset
    keys: KeyMap | None = None
    tombstones_below: Offset = Offset(0)
    erasures: tuple[tuple[Offset, Erasure], ...] = ()
    """Each erasure with the offset below which it applies."""

    @cached_property
    def compiled(self) -> CompiledRules:
        """The rules as the compiled code takes them."""
        erasures = tuple(
            (below, each.salt, b"".join(sorted(each.digests))) for below, each in self.erasures
        )
        table = self.keys.table if self.keys else None
        return self.start, table, self.tombstones_below, erasures

    def keeps(self, record: Record, offset: int) -> bool:
        """Return whether the record at this offset survives."""
        if offset < self.start:
            return False
        if not record.HasField("key"):
            return True
        if offset < self.tombstones_below and not record.HasField("value"):
            return False
        key = record.key
        if self.keys is not None and self.keys.supersedes(key, offset):
            return False
        return not any(offset < below and erasure.covers(key) for below, erasure in self.erasures)

    def survives_to(self, frames: bytes) -> Offset | None:
        """Return the end of the first frames if they lose no record, and otherwise None.

        Raises MalformedPayload.
        """
        if (codec := compiled_sieve.codec) and (
            counted := codec.count_removed(frames, _new_decompress(), CALL_BYTES, self.compiled)
        ):
            return None if counted[0] else Offset(counted[1])
        end = None
        for header, payload in _batches(frames):
            base, end = header.base_offset, Offset(header.end_offset)
            if not all(self.keeps(r, base + r.offset_delta) for r in _records(header, payload)):
                return None
        return end


@dataclass(slots=True)
class _Merged:
    """The records of the batch that is being built."""

    like: BatchHeader
    """The header of the first batch that contributed a record."""
    flags: int = 0
    was_compressed: bool = False
    parts: list[bytes] = field(default_factory=list)
    """Together they are the serialized RecordSet."""
    count: int = 0
    size_bytes: int = 0
    max_timestamp_ms: int = NO_TIMESTAMP

    def takes(self, header: BatchHeader) -> bool:
        like = self.like
        has_append_time = like.append_time or header.append_time
        return header is like or (not has_append_time and like.schema_id == header.schema_id)

    def add(
        self, serialized: bytes, count: int, flags: int, was_compressed: bool, latest_ms: int
    ) -> None:
        self.parts.append(serialized)
        self.count += count
        self.size_bytes += len(serialized)
        self.flags |= flags & _KEPT_FLAGS
        self.was_compressed |= was_compressed
        self.max_timestamp_ms = max(self.max_timestamp_ms, latest_ms)


class Rewriter:
    """Turns consecutive stored frames into the frames of one history file."""

    def __init__(self, rules: Rules, identity: SegmentIdentity, base: Offset, level: int) -> None:
        """`level` is the zstd level. With 0, records that were not compressed stay uncompressed."""
        self._rules, self._identity, self._level = rules, identity, level
        self._compressor = new_compressor(max(level, 1))
        self._decompress = _new_decompress()
        self._base = base
        """The offset at which the next frame begins."""
        self._term = 0
        self._merged: _Merged | None = None
        self._frames: list[bytes] = []
        self.end = base
        """The offset after the last frame that was fed."""
        self.removed = 0
        """The number of records that did not survive."""
        self.first_tombstone: Offset | None = None

    def feed(self, frames: bytes) -> bytes:
        """Sieve the first frames, of which the first holds `end`, and return the completed frames.

        Raises MalformedPayload.
        """
        if self._feed_compiled(frames):
            return self._taken()
        for header, payload in _batches(frames):
            base, keeps = header.base_offset, self._rules.keeps
            kept = [r for r in _records(header, payload) if keeps(r, base + r.offset_delta)]
            self.removed += 0 if header.control else header.record_count - len(kept)
            if self.first_tombstone is None:
                deletes = (r for r in kept if r.HasField("key") and not r.HasField("value"))
                self.first_tombstone = next((Offset(base + r.offset_delta) for r in deletes), None)
            if len(kept) == header.record_count and base >= self._base and _is_large(header):
                self._close(Offset(base), header.term)
                self._copy(header, payload)
            else:
                for record in kept:
                    self._merge(header, record)
            self.end, self._term = Offset(header.end_offset), header.term
        return self._taken()

    def finish(self) -> bytes:
        """Return the remaining frames, which reach to `end`."""
        self._close(self.end, self._term)
        return self._taken()

    def _taken(self) -> bytes:
        frames, self._frames = self._frames, []
        return b"".join(frames)

    def _feed_compiled(self, frames: bytes) -> bool:
        """Do the work of `feed` with the compiled code. Return False if it declines."""
        if not (codec := compiled_sieve.codec):
            return False
        building = (0, 0, 0, 0, False)
        if merged := self._merged:
            like = merged.like
            building = (
                merged.count,
                merged.size_bytes,
                like.schema_id,
                like.first_timestamp_ms,
                like.append_time,
            )
        bounds = (MERGED_BYTES, SPAN_MAX, self._base, self._term)
        result = codec.rewrite(
            frames, self._decompress, CALL_BYTES, self._rules.compiled, bounds, building
        )
        if result is None:
            return False
        pieces, removed, tombstone, end, last_term = result
        for at, offset, closes, term, survivors in pieces:
            header, self._term = read_header(frames, at), term
            if closes:
                self._close(Offset(offset), header.term)
            if survivors[0]:
                self._merged = self._merged or _Merged(header)
                self._merged.add(*survivors)
            else:
                self._copy(header, header.payload(frames, at))
        self.removed += removed
        if self.first_tombstone is None and tombstone is not None:
            self.first_tombstone = Offset(tombstone)
        self.end, self._term = Offset(end), last_term
        return True

    def _copy(self, header: BatchHeader, payload: bytes) -> None:
        self._frames.append(_copy_of(header, payload))
        self._base = Offset(header.end_offset)

    def _merge(self, header: BatchHeader, record: Record) -> None:
        offset = Offset(header.base_offset + record.offset_delta)
        time_ms = header.first_timestamp_ms + record.timestamp_delta_ms
        record.offset_delta = record.timestamp_delta_ms = 0
        merged = self._merged
        if offset - self._base >= SPAN_MAX or (
            merged is not None
            and (
                not merged.takes(header)
                or merged.count == format_.RECORDS_PER_BATCH_MAX
                or merged.size_bytes + record.ByteSize() > MERGED_BYTES
            )
        ):
            self._close(offset, header.term)
        merged = self._merged = self._merged or _Merged(header)
        delta_ms = time_ms - merged.like.first_timestamp_ms
        record.offset_delta = offset - self._base
        record.timestamp_delta_ms = max(-_DELTA_MS_MAX, min(delta_ms, _DELTA_MS_MAX))
        merged.add(
            RecordSet(records=[record]).SerializeToString(),
            1,
            header.format_and_flags,
            header.codec != format_.CODEC_NONE,
            header.max_timestamp_ms if header.append_time else time_ms,
        )
        self._term = header.term

    def _close(self, end: Offset, term: int) -> None:
        """Complete the frames up to `end`. Batches without records cover what the merged one cannot."""
        while self._base < end:
            span = min(end - self._base, SPAN_MAX)
            self._frames.append(self._draft(span).frame(self._base, self._term or term))
            self._base, self._merged = Offset(self._base + span), None

    def _draft(self, span: int) -> BatchDraft:
        merged = self._merged
        compresses = merged is not None and (self._level > 0 or merged.was_compressed)
        plain = b"".join(merged.parts) if merged else b""
        encoded = encode_serialized(plain, self._compressor if compresses else None)
        draft = BatchDraft(
            topic_id=self._identity.topic_id,
            partition=self._identity.partition,
            format_and_flags=format_.FORMAT_VERSION | encoded.codec << format_.CODEC_SHIFT,
            last_offset_delta=span - 1,
            record_count=merged.count if merged else 0,
            first_timestamp_ms=0,
            max_timestamp_ms=0,
            uncompressed_bytes=encoded.uncompressed_bytes,
            payload=encoded.payload,
            payload_checksum=0,
        )
        if merged is not None:
            draft.format_and_flags |= merged.flags
            draft.schema_id = merged.like.schema_id
            draft.first_timestamp_ms = merged.like.first_timestamp_ms
            latest_ms = merged.max_timestamp_ms
            draft.max_timestamp_ms = max(-TIMESTAMP_MS_MAX, min(latest_ms, TIMESTAMP_MS_MAX))
        draft.payload_checksum = payload_crc32c(draft, draft.payload)
        return draft


def _is_large(header: BatchHeader) -> bool:
    """Return whether merging the batch with others would gain little."""
    return (
        2 * header.uncompressed_bytes >= MERGED_BYTES
        or 2 * header.record_count >= format_.RECORDS_PER_BATCH_MAX
    )


_COPIED: Final = tuple(
    each.name
    for each in fields(BatchDraft)
    if each.name not in {"payload", "payload_checksum", "delete_horizon_ms"}
)


def _copy_of(header: BatchHeader, payload: bytes) -> bytes:
    """Return the frame without its slot, because the positions of a history are offsets."""
    copied = {name: getattr(header, name) for name in _COPIED}
    draft = BatchDraft(payload=payload, payload_checksum=header.payload_crc32c, **copied)
    return draft.frame(header.base_offset, header.term)
