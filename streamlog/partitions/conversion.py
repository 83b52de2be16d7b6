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
"""The maximum number of stored batches that one call of `frames_in_format` handles."""
NO_TIMESTAMP: Final = -1
"""The first timestamp of a Kafka batch without records."""


class BatchConverter:
    """Converts stored batches between the native format and Kafka's, with an LRU cache of results."""

    def __init__(self, worker: ComputeWorker) -> None:
        self._worker = worker
        self._conversion_lock = asyncio.Lock()
        self._cache: OrderedDict[BatchHeader, list[bytes]] = OrderedDict()
        """The converted frames by the header of the original batch, least recently used first.

        The header is a unique key because it includes the batch's partition, offset and term.
        """
        self.cached_bytes = 0

    async def frames_in_format(
        self, format_version: int, stored_frames: bytes, offset: int, max_bytes: int
    ) -> list[bytes]:
        """Convert stored batches to the format `format_version`, and return those from `offset` on.

        Their total size is at most `max_bytes`, unless the first batch alone is larger. Control batches
        are returned unchanged. Raises CORRUPT_LOG.
        """
        frames_by_header: dict[BatchHeader, list[bytes]] = {}
        payloads_to_convert: dict[BatchHeader, bytes] = {}
        remaining_bytes = max_bytes
        for byte_position, header in iterate_frames(stored_frames):
            if header.version == format_version or header.control:
                frames_by_header[header] = [
                    stored_frames[byte_position : byte_position + header.frame_bytes]
                ]
            else:
                frames_by_header[header] = self._cached_frames(header)
                if not frames_by_header[header]:
                    payloads_to_convert[header] = header.payload(stored_frames, byte_position)
                remaining_bytes -= header.uncompressed_bytes
            if remaining_bytes <= 0 or len(frames_by_header) == BATCHES_MAX:
                break
        if payloads_to_convert:
            async with self._conversion_lock:
                frames_by_header |= await self._convert_and_cache(payloads_to_convert)
        frames: list[bytes] = []
        for batch_frames in frames_by_header.values():
            for frame in batch_frames:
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
        for header in [
            cached_header for cached_header in self._cache if cached_header.topic_id == topic_id
        ]:
            self.cached_bytes -= _cache_size_bytes(self._cache.pop(header))

    async def _convert_and_cache(
        self, payloads: dict[BatchHeader, bytes]
    ) -> dict[BatchHeader, list[bytes]]:
        frames_by_header = {header: self._cached_frames(header) for header in payloads}
        if uncached_headers := [
            header for header, frames in frames_by_header.items() if not frames
        ]:
            frames_by_header |= await self._worker.run(
                lambda: {header: convert(header, payloads[header]) for header in uncached_headers}
            )
        for header in uncached_headers:
            self._cache[header] = frames_by_header[header]
            self.cached_bytes += _cache_size_bytes(frames_by_header[header])
        while self.cached_bytes > CACHE_BYTES and len(self._cache) > 1:
            self.cached_bytes -= _cache_size_bytes(self._cache.popitem(last=False)[1])
        return frames_by_header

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
    base_offset = header.base_offset
    to_other_format = _to_native if header.version == KAFKA_FORMAT_VERSION else _to_kafka
    try:
        for draft in to_other_format(header, payload):
            if header.has_append_time:
                draft.format_and_flags |= APPEND_TIME
                draft.max_timestamp_ms = header.max_timestamp_ms
            draft.payload_checksum = payload_crc32c(draft, draft.payload)
            frames.append(draft.frame(base_offset, header.term))
            base_offset += draft.span
    except MalformedPayload as error:
        raise StreamlogError(
            Reason.CORRUPT_LOG, f"the batch at offset {base_offset}: {error}"
        ) from None
    return frames


def _to_native(header: BatchHeader, payload: bytes) -> Iterator[BatchDraft]:
    kafka_records = decompress(payload, header.codec)
    byte_position = 0
    record_offset_deltas = offset_deltas(
        header, (record for record, _ in read_kafka_records(kafka_records))
    )
    if not record_offset_deltas:
        yield _draft_from_header(header, FORMAT_VERSION, b"", 0, header.span)
    converted_count = output_batch_start_delta = (
        0  # The records and the offsets that the earlier pieces cover.
    )
    while byte_position < len(kafka_records):
        compiled_result = (
            compiled.codec.kafka_to_native(kafka_records, byte_position) if compiled.codec else None
        )
        native_records, record_count, greatest_delta_ms, byte_position = (
            compiled_result or kafka_to_native(kafka_records, byte_position)
        )
        offset_count = record_count
        if is_sparse(header):
            output_batch_deltas = [
                delta - output_batch_start_delta
                for delta in record_offset_deltas[converted_count : converted_count + record_count]
            ]
            native_records = _renumber_records(native_records, output_batch_deltas)
            offset_count = (
                output_batch_deltas[-1] + 1
                if byte_position < len(kafka_records)
                else header.span - output_batch_start_delta
            )
        converted_count = converted_count + record_count
        output_batch_start_delta = output_batch_start_delta + offset_count
        draft = _draft_from_header(
            header, FORMAT_VERSION, native_records, record_count, offset_count
        )
        draft.max_timestamp_ms = header.first_timestamp_ms + greatest_delta_ms
        if header.codec != CODEC_NONE:
            draft.format_and_flags = FORMAT_VERSION | CODEC_ZSTD << CODEC_SHIFT
            draft.payload = new_compressor().compress(native_records)
        yield draft


def _renumber_records(serialized_records: bytes, new_offset_deltas: Sequence[int]) -> bytes:
    record_set = RecordSet.FromString(serialized_records)
    for record, offset_delta in zip(record_set.records, new_offset_deltas, strict=True):
        record.offset_delta = offset_delta
    return record_set.SerializeToString()


def _to_kafka(header: BatchHeader, payload: bytes) -> Iterator[BatchDraft]:
    if header.codec != CODEC_NONE:
        payload = decompress_payload(
            payload, header.codec, header.uncompressed_bytes, new_decompressor()
        )
    compiled_codec = compiled.codec
    kafka_records = (
        compiled_codec.native_to_kafka(payload, header.record_count, header.span)
        if compiled_codec
        else None
    )
    kafka_records = kafka_records or native_to_kafka(payload, header)
    draft = _draft_from_header(
        header, KAFKA_FORMAT_VERSION, kafka_records, header.record_count, header.span
    )
    if not kafka_records:
        draft.first_timestamp_ms = NO_TIMESTAMP
    yield draft


def _draft_from_header(
    header: BatchHeader, format_version: int, records: bytes, record_count: int, offset_count: int
) -> BatchDraft:
    return BatchDraft(
        topic_id=header.topic_id,
        partition=header.partition,
        format_and_flags=format_version | CODEC_NONE << CODEC_SHIFT,
        last_offset_delta=offset_count - 1,
        record_count=record_count,
        first_timestamp_ms=header.first_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        uncompressed_bytes=len(records),
        payload=records,
        payload_checksum=0,
    )
