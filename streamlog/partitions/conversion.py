"""Stored batches in the format that a reader knows: converted off the event loop, and remembered.

A Kafka batch becomes as many native ones as their limits ask for, compressed with zstd if it was
compressed. A native batch becomes one Kafka batch, uncompressed: not every client has zstd. Offsets,
timestamps and content stay; the producer's identity is left out.

Invariant: one conversion runs at a time. That bounds their memory, and readers who want the same
batch at the same moment have it converted once.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Iterator
from typing import Final

from replication.ports import Worker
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
    read_place,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.kafka_compression import decompress
from streamlog.model.kafka_records import kafka_to_native, native_to_kafka
from streamlog.model.record_set import MalformedPayload, inflate, new_compressor, new_decompressor

CACHE_BYTES: Final = 32 * 1024 * 1024
"""The newest conversion is kept even when it is larger."""
ENTRY_OVERHEAD_BYTES: Final = 700
BATCHES_MAX: Final = 512
"""Of one call."""


class Conversions:
    """Of one node."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._turn = asyncio.Lock()
        self._cache: OrderedDict[BatchHeader, list[bytes]] = OrderedDict()
        """Least recently used first. A header names its log, offset and term."""
        self.cached_bytes = 0

    async def frames_in(
        self, version: int, stored: bytes, offset: int, max_bytes: int
    ) -> list[bytes]:
        """The first frames of a run, in a format; control batches stay as they are.

        They begin with the one that holds `offset`, and have at most `max_bytes`, unless that one has
        more. Raises CORRUPT_LOG.
        """
        found: dict[BatchHeader, list[bytes]] = {}
        missing: dict[BatchHeader, bytes] = {}
        room = max_bytes
        for position, header in iterate_frames(stored):
            if header.version == version or header.control:
                found[header] = [stored[position : position + header.frame_bytes]]
            else:
                found[header] = self._cached(header)
                if not found[header]:
                    missing[header] = header.payload(stored, position)
                room -= header.uncompressed_bytes
            if room <= 0 or len(found) == BATCHES_MAX:
                break
        if missing:
            async with self._turn:
                found |= await self._convert(missing)
        frames: list[bytes] = []
        for pieces in found.values():
            for frame in pieces:
                if frames and len(frame) > max_bytes:
                    return frames
                if frames or read_place(frame, 0)[2] > offset:
                    frames.append(frame)
                    max_bytes -= len(frame)
        return frames

    async def _convert(self, payloads: dict[BatchHeader, bytes]) -> dict[BatchHeader, list[bytes]]:
        found = {header: self._cached(header) for header in payloads}
        if missing := [header for header, frames in found.items() if not frames]:
            found |= await self._worker.run(
                lambda: {header: convert(header, payloads[header]) for header in missing}
            )
        for header in missing:
            self._cache[header] = found[header]
            self.cached_bytes += _cost(found[header])
        while self.cached_bytes > CACHE_BYTES and len(self._cache) > 1:
            self.cached_bytes -= _cost(self._cache.popitem(last=False)[1])
        return found

    def _cached(self, header: BatchHeader) -> list[bytes]:
        if header not in self._cache:
            return []
        self._cache.move_to_end(header)
        return self._cache[header]


def _cost(frames: list[bytes]) -> int:
    return ENTRY_OVERHEAD_BYTES + sum(map(len, frames))


def convert(header: BatchHeader, payload: bytes) -> list[bytes]:
    """The frames of a data batch in the other format. Raises CORRUPT_LOG."""
    frames, base = [], header.base_offset
    other = _to_native if header.version == KAFKA_FORMAT_VERSION else _to_kafka
    try:
        for draft in other(header, payload):
            if header.append_time:
                draft.format_and_flags |= APPEND_TIME
                draft.max_timestamp_ms = header.max_timestamp_ms
            draft.payload_checksum = payload_crc32c(draft, draft.payload)
            frames.append(draft.frame(base, header.term))
            base += draft.span
    except MalformedPayload as error:
        raise StreamlogError(Reason.CORRUPT_LOG, f"the batch at offset {base}: {error}") from None
    return frames


def _to_native(header: BatchHeader, payload: bytes) -> Iterator[BatchDraft]:
    plain, at = decompress(payload, header.codec), 0
    while at < len(plain):
        piece = compiled.codec.kafka_to_native(plain, at) if compiled.codec else None
        records, count, greatest_delta_ms, at = piece or kafka_to_native(plain, at)
        draft = _draft(header, FORMAT_VERSION, records, count)
        draft.max_timestamp_ms = header.first_timestamp_ms + greatest_delta_ms
        if header.codec != CODEC_NONE:
            draft.format_and_flags = FORMAT_VERSION | CODEC_ZSTD << CODEC_SHIFT
            draft.payload = new_compressor().compress(records)
        yield draft


def _to_kafka(header: BatchHeader, payload: bytes) -> Iterator[BatchDraft]:
    if header.codec != CODEC_NONE:
        payload = inflate(payload, header.codec, header.uncompressed_bytes, new_decompressor())
    records = compiled.codec.native_to_kafka(payload) if compiled.codec else None
    yield _draft(header, KAFKA_FORMAT_VERSION, records or native_to_kafka(payload), header.span)


def _draft(header: BatchHeader, version: int, records: bytes, count: int) -> BatchDraft:
    return BatchDraft(
        topic_id=header.topic_id,
        partition=header.partition,
        format_and_flags=version | CODEC_NONE << CODEC_SHIFT,
        last_offset_delta=count - 1,
        record_count=count,
        first_timestamp_ms=header.first_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        uncompressed_bytes=len(records),
        payload=records,
        payload_checksum=0,
    )
