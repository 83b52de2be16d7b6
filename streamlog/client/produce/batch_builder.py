"""Turns encoded records into the bytes that are sent.

There are two steps, because they happen at different times. The payload can be compressed as soon
as the batch is full, optionally in another thread. The header needs the producer id and the
sequence number, which are known only when the batch is sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from typing import Final, Protocol, runtime_checkable

import zstandard

from streamlog.client.callbacks import log_callback_failure
from streamlog.client.produce.partition_queue import OutgoingRecordBatch
from streamlog.client.produce.record_encoder import (
    OFFSET_FIELDS,
    check_timestamp,
    encode_headers,
    encode_record,
    encode_varint_cached,
    header_pairs,
    timestamp_field,
    wrong_type_error,
)
from streamlog.client.produce.record_forms import RecordParts
from streamlog.model.batch import (
    CODEC_NONE,
    CODEC_SHIFT,
    CODEC_ZSTD,
    FORMAT_VERSION,
    HAS_PRODUCER,
    payload_crc32c,
)
from streamlog.model.record_set import COMPRESS_FROM_BYTES
from streamlog.v1.batch_pb2 import RecordBatch

_PAYLOAD_TAG: Final = b"\xa2\x01"
_ENTRY_TAG: Final = b"\x0a"


def add_record(
    batch: OutgoingRecordBatch, record: RecordParts, headers: Sequence[tuple[str, bytes | None]]
) -> None:
    """Encode a record into the batch that `Producer.append_batch` builds.

    The shared `headers` come before the record's own. Raises TypeError or ValueError.
    """
    record_index = batch.count
    timestamp_ms = batch.default_timestamp_ms
    if record.timestamp_ms is not None:
        timestamp_ms = check_timestamp(record.timestamp_ms)
    if record_index == 0:
        batch.first_timestamp_ms = batch.max_timestamp_ms = timestamp_ms
    batch.max_timestamp_ms = max(batch.max_timestamp_ms, timestamp_ms)
    timestamp_delta_field = timestamp_field(timestamp_ms - batch.first_timestamp_ms)
    if record.headers is not None:
        headers = [*headers, *header_pairs(record.headers)]
    headers_and_offset_fields = (encode_headers(headers) if headers else b"") + OFFSET_FIELDS[
        record_index
    ]
    try:
        batch.content += encode_record(
            record.key, record.value, timestamp_delta_field, headers_and_offset_fields
        )
    except TypeError:
        raise wrong_type_error(record.key, record.value) from None
    batch.count += 1


@runtime_checkable
class Compressor(Protocol):
    """Compresses a serialized RecordSet into a zstd frame, directly or in another thread."""

    @property
    def offloads(self) -> bool:
        """Whether compression runs in another thread, and so should start as soon as a batch is full.

        Otherwise, a batch is compressed when it is sent.
        """
        ...

    def compress(self, content: bytes) -> bytes | Awaitable[bytes]:
        """Return the compressed bytes, or an awaitable for them."""
        ...


class ZstdCompressor:
    """Compresses batches with zstd in the event loop's thread, at 0.6 to 0.8 GB/s on level 1."""

    offloads: Final = False

    def __init__(self, level: int = 1) -> None:
        if not 1 <= level <= 19:
            raise ValueError(f"compression level is {level}; allowed are 1 to 19")
        # Levels above 19 use windows beyond what the format allows.
        self._context = zstandard.ZstdCompressor(level=level, write_content_size=True)

    def compress(self, content: bytes) -> bytes:
        """Return a zstd frame that has the content size in its header."""
        return self._context.compress(content)


class BatchPayloadBuilder:
    """Compresses the records of a producer's batches into their payloads.

    If the compressor fails, the payload is sent uncompressed.
    """

    def __init__(self, compressor: Compressor | None) -> None:
        self._compressor = compressor

    def prepare(self, batch: OutgoingRecordBatch) -> Awaitable[bytes] | None:
        """Compress a batch's records into its payload, and return None.

        If the compressor is asynchronous, return its awaitable, which the caller must pass to `finish`.
        """
        content = bytes(batch.content)
        batch.content.clear()
        batch.content_bytes = len(content)
        compressed_content: bytes | Awaitable[bytes] = content
        if self._compressor is not None and len(content) >= COMPRESS_FROM_BYTES:
            try:
                compressor_result = self._compressor.compress(content)
                compressed_content = (
                    compressor_result
                    if isinstance(compressor_result, bytes | Awaitable)
                    else b"%b" % compressor_result
                )
            except Exception:
                log_callback_failure(self._compressor.compress)
        if isinstance(compressed_content, bytes):
            self._set_smaller_payload(batch, content, compressed_content)
            return None
        batch.payload = content
        batch.codec = CODEC_NONE
        batch.is_compressing = True
        return compressed_content

    async def finish(self, batch: OutgoingRecordBatch, compressing: Awaitable[bytes]) -> None:
        """Wait for an asynchronous compression that `prepare` started, and set the batch's payload."""
        content = batch.payload
        assert content is not None
        assert self._compressor is not None
        compressed_content = content
        try:
            compressed_content = b"%b" % await compressing
        except (Exception, asyncio.CancelledError):
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            log_callback_failure(self._compressor.compress)
        self._set_smaller_payload(batch, content, compressed_content)

    def _set_smaller_payload(
        self, batch: OutgoingRecordBatch, content: bytes, compressed_content: bytes
    ) -> None:
        """Set a batch's payload to the compressed bytes if they are smaller, or else to `content`."""
        is_smaller = len(compressed_content) < len(content)
        batch.payload = compressed_content if is_smaller else content
        batch.codec = CODEC_ZSTD if is_smaller else CODEC_NONE
        batch.is_compressing = False


def encode_batch_header(batch: OutgoingRecordBatch, routing_epoch: int) -> bytes:
    """Serialize a batch as a protobuf `RecordBatch`, up to but without the bytes of its payload."""
    payload = batch.payload
    assert payload is not None
    partition_queue = batch.queue
    flags = FORMAT_VERSION | batch.codec << CODEC_SHIFT | batch.flags | partition_queue.flags
    header = RecordBatch(
        partition=partition_queue.partition,
        last_offset_delta=batch.count - 1,
        record_count=batch.count,
        first_timestamp_ms=batch.first_timestamp_ms,
        max_timestamp_ms=batch.max_timestamp_ms,
        routing_epoch=routing_epoch,
        uncompressed_bytes=batch.content_bytes,
    )
    if partition_queue.identity is not None:
        flags |= HAS_PRODUCER
        header.producer_id, header.producer_epoch = partition_queue.identity
        header.base_sequence = batch.base_sequence
    header.format_and_flags = flags
    header.payload_crc32c = payload_crc32c(header, payload)
    return header.SerializeToString() + _PAYLOAD_TAG + encode_varint_cached(len(payload))


def encode_produce_entry(batch: OutgoingRecordBatch, request_id: int) -> tuple[bytes, bytes]:
    """Serialize a batch as a protobuf `ProduceEntry`, and return it in two parts.

    The first part is everything before the batch's payload, and the second is the payload itself.
    """
    header = batch.frame_header
    payload = batch.payload
    assert header is not None
    assert payload is not None
    encoded_fields = (
        b"\x08"
        + encode_varint_cached(request_id)
        + b"\x10"
        + encode_varint_cached(batch.queue.topic_id)
    )
    if batch.expected_end_offset is not None:
        encoded_fields += b"\x18" + encode_varint_cached(batch.expected_end_offset)
    encoded_fields += b"\x22" + encode_varint_cached(len(header) + len(payload)) + header
    return _ENTRY_TAG + encode_varint_cached(
        len(encoded_fields) + len(payload)
    ) + encoded_fields, payload
