"""Merges the records that survive a cleaning into large batches. It does no I/O.

A large batch that loses nothing keeps its payload and its format. All other records go into native
batches without a producer, which keep each record's offset, timestamp and content. Batches with
an append time or with different schemas are not merged, because those are fields of the batch.

Like `sieve`, this runs on the worker, and is the reference for `streamlog/extensions/_sieve.c`. Both
write the same bytes.

Invariant: the frames that a `Rewriter` returns cover its offsets without a gap or an overlap.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from typing import Final

from replication.types import Offset
from streamlog.extensions import compiled_sieve
from streamlog.model import batch as format_
from streamlog.model.batch import (
    BatchDraft,
    BatchHeader,
    payload_crc32c,
    read_header,
)
from streamlog.model.record_set import (
    compress_serialized_records,
    new_compressor,
)
from streamlog.storage.history import sieve
from streamlog.storage.history.sieve import Rules
from streamlog.storage.segments.segment_file import SegmentIdentity
from streamlog.storage.segments.segment_index import NO_TIMESTAMP
from streamlog.storage.validation import TIMESTAMP_MS_MAX
from streamlog.v1.record_pb2 import Record, RecordSet

MERGED_BYTES: Final = 256 << 10
"""The uncompressed size of a merged batch, unless one record is larger. It is well below the sizes
that consumers fetch by default."""
BATCH_OFFSETS_MAX: Final = 1 << 30
"""The most offsets that one batch covers. Kafka's format allows 2^31."""

_KEPT_FLAGS: Final = format_.APPEND_TIME | format_.HAS_EXPIRY
_DELTA_MS_MAX: Final = 2**63 - 1


@dataclass(slots=True)
class _MergedBatch:
    """The surviving records of several batches, which are being collected into one larger batch."""

    first_header: BatchHeader
    """The header of the first source batch whose surviving records went into this merged batch."""
    flags: int = 0
    was_compressed: bool = False
    parts: list[bytes] = field(default_factory=list)
    """Serialized records. Their concatenation is the batch's RecordSet."""
    count: int = 0
    size_bytes: int = 0
    max_timestamp_ms: int = NO_TIMESTAMP

    def may_merge(self, header: BatchHeader) -> bool:
        first_header = self.first_header
        has_append_time = first_header.has_append_time or header.has_append_time
        return header is first_header or (
            not has_append_time and first_header.schema_id == header.schema_id
        )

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
    """Filters consecutive batches for the log cleaner, and merges the surviving records into new batches.

    The output is the content of one history file.
    """

    def __init__(self, rules: Rules, identity: SegmentIdentity, base: Offset, level: int) -> None:
        """Create a rewriter whose output begins at the offset `base`, and has this zstd level.

        With level 0, records that were not compressed stay uncompressed.
        """
        self._rules = rules
        self._segment_identity = identity
        self._compression_level = level
        self._compressor = new_compressor(max(level, 1))
        self._decompress = sieve.new_decompress_callback()
        self._next_base_offset = base
        """The offset at which the next frame begins."""
        self._term = 0
        self._merged_batch: _MergedBatch | None = None
        self._frames: list[bytes] = []
        self.end = base
        """The offset after the last input batch that the rewriter has processed."""
        self.removed_record_count = 0
        """The number of input records that the log cleaner has dropped so far."""
        self.first_tombstone: Offset | None = None

    def feed(self, frames: bytes) -> bytes:
        """Filter the first batches of `frames`, and return the output frames that are now complete.

        One call handles about BYTES_PER_CALL uncompressed bytes, and advances `self.end` past them. The
        first batch must hold the offset `self.end`. Raises MalformedPayload.
        """
        if self._feed_with_c_extension(frames):
            return self._take_frames()
        for header, payload in sieve.first_batches(frames):
            base_offset = header.base_offset
            keeps_record = self._rules.keeps
            kept_records = [
                record
                for record in sieve.checked_records(header, payload)
                if keeps_record(record, base_offset + record.offset_delta)
            ]
            self.removed_record_count += (
                0 if header.control else header.record_count - len(kept_records)
            )
            if self.first_tombstone is None:
                tombstones = (
                    record
                    for record in kept_records
                    if record.HasField("key") and not record.HasField("value")
                )
                self.first_tombstone = next(
                    (Offset(base_offset + record.offset_delta) for record in tombstones), None
                )
            if (
                len(kept_records) == header.record_count
                and base_offset >= self._next_base_offset
                and _is_too_large_to_merge(header)
            ):
                self._emit_frames_up_to(Offset(base_offset), header.term)
                self._copy_batch(header, payload)
            else:
                for record in kept_records:
                    self._merge_record(header, record)
            self.end, self._term = Offset(header.end_offset), header.term
        return self._take_frames()

    def finish(self) -> bytes:
        """Return the remaining output frames, which cover the offsets up to `self.end`."""
        self._emit_frames_up_to(self.end, self._term)
        return self._take_frames()

    def _take_frames(self) -> bytes:
        frames = self._frames
        self._frames = []
        return b"".join(frames)

    def _feed_with_c_extension(self, frames: bytes) -> bool:
        """Do the work of `feed` in the C extension. Return False if Python must do it instead."""
        if not (c_extension := compiled_sieve.codec):
            return False
        merged_batch_summary = (0, 0, 0, 0, False)
        if merged_batch := self._merged_batch:
            first_header = merged_batch.first_header
            merged_batch_summary = (
                merged_batch.count,
                merged_batch.size_bytes,
                first_header.schema_id,
                first_header.first_timestamp_ms,
                first_header.has_append_time,
            )
        merge_limits_and_state = (
            MERGED_BYTES,
            BATCH_OFFSETS_MAX,
            self._next_base_offset,
            self._term,
        )
        result = c_extension.rewrite(
            frames,
            self._decompress,
            sieve.BYTES_PER_CALL,
            self._rules.compiled,
            merge_limits_and_state,
            merged_batch_summary,
        )
        if result is None:
            return False
        output_steps, removed_count, tombstone_offset, end, last_term = result
        for byte_position, offset, should_emit_frames, term, survivors in output_steps:
            header = read_header(frames, byte_position)
            self._term = term
            if should_emit_frames:
                self._emit_frames_up_to(Offset(offset), header.term)
            if survivors[0]:
                self._merged_batch = self._merged_batch or _MergedBatch(header)
                self._merged_batch.add(*survivors)
            else:
                self._copy_batch(header, header.payload(frames, byte_position))
        self.removed_record_count += removed_count
        if self.first_tombstone is None and tombstone_offset is not None:
            self.first_tombstone = Offset(tombstone_offset)
        self.end = Offset(end)
        self._term = last_term
        return True

    def _copy_batch(self, header: BatchHeader, payload: bytes) -> None:
        self._frames.append(_frame_without_slot(header, payload))
        self._next_base_offset = Offset(header.end_offset)

    def _merge_record(self, header: BatchHeader, record: Record) -> None:
        offset = Offset(header.base_offset + record.offset_delta)
        time_ms = header.first_timestamp_ms + record.timestamp_delta_ms
        record.offset_delta = record.timestamp_delta_ms = 0
        merged_batch = self._merged_batch
        if offset - self._next_base_offset >= BATCH_OFFSETS_MAX or (
            merged_batch is not None
            and (
                not merged_batch.may_merge(header)
                or merged_batch.count == format_.RECORDS_PER_BATCH_MAX
                or merged_batch.size_bytes + record.ByteSize() > MERGED_BYTES
            )
        ):
            self._emit_frames_up_to(offset, header.term)
        merged_batch = self._merged_batch = self._merged_batch or _MergedBatch(header)
        delta_ms = time_ms - merged_batch.first_header.first_timestamp_ms
        record.offset_delta = offset - self._next_base_offset
        record.timestamp_delta_ms = max(-_DELTA_MS_MAX, min(delta_ms, _DELTA_MS_MAX))
        merged_batch.add(
            RecordSet(records=[record]).SerializeToString(),
            1,
            header.format_and_flags,
            header.codec != format_.CODEC_NONE,
            header.max_timestamp_ms if header.has_append_time else time_ms,
        )
        self._term = header.term

    def _emit_frames_up_to(self, end: Offset, term: int) -> None:
        """Output the collected records as one batch, and then empty batches if needed to reach `end`."""
        while self._next_base_offset < end:
            offset_count = min(end - self._next_base_offset, BATCH_OFFSETS_MAX)
            self._frames.append(
                self._draft_merged_batch(offset_count).frame(
                    self._next_base_offset, self._term or term
                )
            )
            self._next_base_offset = Offset(self._next_base_offset + offset_count)
            self._merged_batch = None

    def _draft_merged_batch(self, offset_count: int) -> BatchDraft:
        merged_batch = self._merged_batch
        should_compress = merged_batch is not None and (
            self._compression_level > 0 or merged_batch.was_compressed
        )
        serialized_records = b"".join(merged_batch.parts) if merged_batch else b""
        encoded_payload = compress_serialized_records(
            serialized_records, self._compressor if should_compress else None
        )
        draft = BatchDraft(
            topic_id=self._segment_identity.topic_id,
            partition=self._segment_identity.partition,
            format_and_flags=format_.FORMAT_VERSION | encoded_payload.codec << format_.CODEC_SHIFT,
            last_offset_delta=offset_count - 1,
            record_count=merged_batch.count if merged_batch else 0,
            first_timestamp_ms=0,
            max_timestamp_ms=0,
            uncompressed_bytes=encoded_payload.uncompressed_bytes,
            payload=encoded_payload.payload,
            payload_checksum=0,
        )
        if merged_batch is not None:
            draft.format_and_flags |= merged_batch.flags
            draft.schema_id = merged_batch.first_header.schema_id
            draft.first_timestamp_ms = merged_batch.first_header.first_timestamp_ms
            latest_ms = merged_batch.max_timestamp_ms
            draft.max_timestamp_ms = max(-TIMESTAMP_MS_MAX, min(latest_ms, TIMESTAMP_MS_MAX))
        draft.payload_checksum = payload_crc32c(draft, draft.payload)
        return draft


def _is_too_large_to_merge(header: BatchHeader) -> bool:
    """Return whether the batch is so large that merging it with other batches would gain little."""
    return (
        2 * header.uncompressed_bytes >= MERGED_BYTES
        or 2 * header.record_count >= format_.RECORDS_PER_BATCH_MAX
    )


_COPIED_FIELDS: Final = tuple(
    each.name
    for each in fields(BatchDraft)
    if each.name not in {"payload", "payload_checksum", "delete_horizon_ms"}
)


def _frame_without_slot(header: BatchHeader, payload: bytes) -> bytes:
    """Return the batch's frame without its slot, the part of its Raft position below the offset.

    A history addresses batches by their offsets alone.
    """
    copied_fields = {name: getattr(header, name) for name in _COPIED_FIELDS}
    draft = BatchDraft(payload=payload, payload_checksum=header.payload_crc32c, **copied_fields)
    return draft.frame(header.base_offset, header.term)
