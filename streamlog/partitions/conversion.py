"""Converts stored batches to the reader's format, off the event loop, and caches the results.

A Kafka batch becomes as many native batches as their limits require. They are compressed with zstd
if the original was compressed. A native batch becomes one uncompressed Kafka batch, because not
every client supports zstd. Offsets, timestamps and content are kept, but the producer id is not.
The converted batches cover the same offsets as the original, including the holes of a sparse batch.

Invariant: only one conversion runs at a time. That bounds memory, and a batch that several readers
want at once is converted only once.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from typing import Final

from replication.ports import ComputeWorker
from streamlog.client import compiled
from streamlog.model.batch import (
    APPEND_TIME,
    CODEC_NONE,
    CODEC_SHIFT,
    CODEC_ZSTD,
    FORMAT_VERSION,
    KAFKA_FORMAT_VERSION,
    BatchDraft,
    BatchHeader,
    iterate_frames,
    payload_crc32c,
    read_size_and_offsets,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.kafka_compression import decompress
from streamlog.model.kafka_records import kafka_to_native, native_to_kafka, read_kafka_records
from streamlog.model.record_set import (
    MalformedPayload,
    decompress_payload,
    new_compressor,
    new_decompressor,
)
from streamlog.model.sparse import is_sparse, offset_deltas
from streamlog.v1.record_pb2 import RecordSet

CACHE_BYTES: Final = 32 * 1024 * 1024
"""The size limit of the cache of converted batches. The newest is kept even if it is larger."""
ENTRY_OVERHEAD_BYTES: Final = 700
BATCHES_MAX: Final = 512
"""The maximum number of stored batches that one call handles."""
NO_TIMESTAMP: Final = -1
"""The first timestamp of a Kafka batch without records."""


class BatchConverter:
    """Converts stored batches between the native format and Kafka's, with an LRU cache of results."""

    def __init__(self, worker: ComputeWorker) -> None:
        self._worker = worker
        self._conversion_lock = asyncio.Lock()
        self._cache: OrderedDict[BatchHeader, list[bytes]] = OrderedDict()
        """The converted frames, least recently used first. A header has the log, offset and term.
        """
        self.cached_bytes = 0

    async def frames_in_format(
        self, version: int, stored: bytes, offset: int, max_bytes: int
    ) -> list[bytes]:
        """Convert stored batches to the format `version`, and return those from `offset` on.

        Their total size is at most `max_bytes`, unless the first batch alone is larger. Control batches
        are returned unchanged. Raises CORRUPT_LOG.
        """
        found: dict[BatchHeader, list[bytes]] = {}
        missing: dict[BatchHeader, bytes] = {}
        room = max_bytes
        for position, header in iterate_frames(stored):
            if header.version == version or header.control:
                found[header] = [stored[position : position + header.frame_bytes]]
            else:
                found[header] = self._cached_frames(header)
                if not found[header]:
                    missing[header] = header.payload(stored, position)
                room -= header.uncompressed_bytes
            if room <= 0 or len(found) == BATCHES_MAX:
                break
        if missing:
            async with self._conversion_lock:
                found |= await self._convert_and_cache(missing)
        frames: list[bytes] = []
        for pieces in found.values():
            for frame in pieces:
                if frames and len(frame) > max_bytes:
                    return frames
                if frames or read_size_and_offsets(frame, 0)[2] > offset:
                    frames.append(frame)
                    max_bytes -= len(frame)
        return frames

    def evict_topic(self, topic_id: int) -> None:
        """Drop a topic's converted batches from the cache, so that erased records leave memory too.

        Readers would not get those batches anyway, because a rewritten batch has a different cache key.
        """
        for header in [each for each in self._cache if each.topic_id == topic_id]:
            self.cached_bytes -= _cache_size_bytes(self._cache.pop(header))

    async def _convert_and_cache(
        self, payloads: dict[BatchHeader, bytes]
    ) -> dict[BatchHeader, list[bytes]]:
        found = {header: self._cached_frames(header) for header in payloads}
        if missing := [header for header, frames in found.items() if not frames]:
            found |= await self._worker.run(
                lambda: {header: convert(header, payloads[header]) for header in missing}
            )
        for header in missing:
            self._cache[header] = found[header]
            self.cached_bytes += _cache_size_bytes(found[header])
        while self.cached_bytes > CACHE_BYTES and len(self._cache) > 1:
            self.cached_bytes -= _cache_size_bytes(self._cache.popitem(last=False)[1])
        return found

    def _cached_frames(self, header: BatchHeader) -> list[bytes]:
        if header not in self._cache:
            return []
        self._cache.move_to_end(header)
        return self._cache[header]


def _cache_size_bytes(frames: list[bytes]) -> int:
    return ENTRY_OVERHEAD_BYTES + sum(map(len, frames))


def convert(header: BatchHeader, payload: bytes) -> list[bytes]:
    """Convert a batch from the native format to Kafka's or the reverse, and return its new frames.

    Raises CORRUPT_LOG.
    """
    frames = []
    base = header.base_offset
    other = _to_native if header.version == KAFKA_FORMAT_VERSION else _to_kafka
    try:
        for draft in other(header, payload):
            if header.has_append_time:
                draft.format_and_flags |= APPEND_TIME
                draft.max_timestamp_ms = header.max_timestamp_ms
            draft.payload_checksum = payload_crc32c(draft, draft.payload)
            frames.append(draft.frame(base, header.term))
            base += draft.span
    except MalformedPayload as error:
        raise StreamlogError(Reason.CORRUPT_LOG, f"the batch at offset {base}: {error}") from None
    return frames


def _to_native(header: BatchHeader, payload: bytes) -> Iterator[BatchDraft]:
    plain = decompress(payload, header.codec)
    at = 0
    deltas = offset_deltas(header, (record for record, _ in read_kafka_records(plain)))
    if not deltas:
        yield _draft_from_header(header, FORMAT_VERSION, b"", 0, header.span)
    done = start = 0  # The records and the offsets that the earlier pieces cover.
    while at < len(plain):
        piece = compiled.codec.kafka_to_native(plain, at) if compiled.codec else None
        records, count, greatest_delta_ms, at = piece or kafka_to_native(plain, at)
        span = count
        if is_sparse(header):
            own = [each - start for each in deltas[done : done + count]]
            records = _renumber_records(records, own)
            span = own[-1] + 1 if at < len(plain) else header.span - start
        done = done + count
        start = start + span
        draft = _draft_from_header(header, FORMAT_VERSION, records, count, span)
        draft.max_timestamp_ms = header.first_timestamp_ms + greatest_delta_ms
        if header.codec != CODEC_NONE:
            draft.format_and_flags = FORMAT_VERSION | CODEC_ZSTD << CODEC_SHIFT
            draft.payload = new_compressor().compress(records)
        yield draft


def _renumber_records(serialized: bytes, deltas: Sequence[int]) -> bytes:
    record_set = RecordSet.FromString(serialized)
    for record, offset_delta in zip(record_set.records, deltas, strict=True):
        record.offset_delta = offset_delta
    return record_set.SerializeToString()


def _to_kafka(header: BatchHeader, payload: bytes) -> Iterator[BatchDraft]:
    if header.codec != CODEC_NONE:
        payload = decompress_payload(
            payload, header.codec, header.uncompressed_bytes, new_decompressor()
        )
    codec = compiled.codec
    records = codec.native_to_kafka(payload, header.record_count, header.span) if codec else None
    records = records or native_to_kafka(payload, header)
    draft = _draft_from_header(
        header, KAFKA_FORMAT_VERSION, records, header.record_count, header.span
    )
    if not records:
        draft.first_timestamp_ms = NO_TIMESTAMP
    yield draft


def _draft_from_header(
    header: BatchHeader, version: int, records: bytes, count: int, span: int
) -> BatchDraft:
    return BatchDraft(
        topic_id=header.topic_id,
        partition=header.partition,
        format_and_flags=version | CODEC_NONE << CODEC_SHIFT,
        last_offset_delta=span - 1,
        record_count=count,
        first_timestamp_ms=header.first_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        uncompressed_bytes=len(records),
        payload=records,
        payload_checksum=0,
    )
