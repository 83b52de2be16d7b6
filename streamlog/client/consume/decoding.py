"""Decodes stored batches into records.

This is the consumer's hot path. The compiled codec does the work where it can, and `parse_records`
is the reference implementation. It builds records with `tuple.__new__`, because a NamedTuple's own
constructor would double the cost.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import zstandard
from google.protobuf.message import DecodeError

from streamlog.client import compiled
from streamlog.client.errors import DataCorrupt
from streamlog.client.records import ConsumerRecord, Headers
from streamlog.model.batch import (
    APPEND_TIME,
    CODEC_MASK,
    CODEC_SHIFT,
    CONTROL,
    ENCRYPTED,
    FORMAT_VERSION,
    VERSION_MASK,
    payload_crc32c,
)
from streamlog.model.errors import DATA_LOSS, UNIMPLEMENTED, Reason
from streamlog.model.record_set import MalformedPayload, decompress_payload
from streamlog.v1.batch_pb2 import RecordBatch
from streamlog.v1.record_pb2 import Record, RecordSet

_NO_HEADERS: Final[Headers] = ()


def checked_payload(batch: RecordBatch, topic: str) -> bytes:
    """Verify a data batch's end-to-end checksum, and return its payload.

    Raises DataCorrupt, which is retriable if the bytes may have been damaged in transit.
    """
    flags = batch.format_and_flags
    if flags & VERSION_MASK > FORMAT_VERSION or flags & ENCRYPTED:
        message = f"{_describe_batch_location(batch, topic)}: format {flags:#x} is newer than this client; update it"
        raise DataCorrupt(message, reason=Reason.UNSUPPORTED_VERSION.name, code=UNIMPLEMENTED)
    payload = batch.payload
    if payload_crc32c(batch, payload) != batch.payload_crc32c:
        raise DataCorrupt(
            f"{_describe_batch_location(batch, topic)}: the payload fails its checksum",
            reason=Reason.CORRUPT_BATCH.name,
            code=DATA_LOSS,
            retriable=True,
        )
    return payload


def decompress_records(
    batch: RecordBatch, topic: str, decompressor: zstandard.ZstdDecompressor
) -> bytes:
    """Return the uncompressed, serialized RecordSet of a data batch. Raises DataCorrupt."""
    payload = checked_payload(batch, topic)
    try:
        return decompress_payload(
            payload, compression_codec_of(batch), batch.uncompressed_bytes, decompressor
        )
    except MalformedPayload as error:
        raise corrupt_batch_error(batch, topic, error) from None


def compression_codec_of(batch: RecordBatch) -> int:
    """Return the batch's compression, CODEC_NONE or CODEC_ZSTD."""
    return (batch.format_and_flags & CODEC_MASK) >> CODEC_SHIFT


def base_offset_and_timestamp(batch: RecordBatch) -> compiled.DeltaBase:
    """Return the base offset and timestamp to which a batch's records add their deltas.

    The third value says whether all records have that same timestamp. The C codec takes this tuple.
    """
    if batch.format_and_flags & APPEND_TIME:
        return batch.base_offset, batch.max_timestamp_ms, True
    return batch.base_offset, batch.first_timestamp_ms, False


def corrupt_batch_error(batch: RecordBatch, topic: str, error: MalformedPayload) -> DataCorrupt:
    """Return the error for a payload that its producer built incorrectly."""
    message = f"{_describe_batch_location(batch, topic)}: {error}"
    return DataCorrupt(message, reason=Reason.CORRUPT_BATCH.name, code=DATA_LOSS)


def _describe_batch_location(batch: RecordBatch, topic: str) -> str:
    return f"{topic}/{batch.partition} at offset {batch.base_offset}"


def decode_records(
    batch: RecordBatch,
    topic: str,
    from_offset: int,
    decompressor: zstandard.ZstdDecompressor,
) -> list[ConsumerRecord]:
    """Verify the checksum, and decode the records from `from_offset` on.

    A control batch has no records. Raises DataCorrupt.
    """
    if batch.format_and_flags & CONTROL:
        return []
    serialized_records = decompress_records(batch, topic, decompressor)
    records = None
    if compiled.codec is not None:
        records = compiled.codec.decode_records(
            serialized_records,
            base_offset_and_timestamp(batch),
            ConsumerRecord,
            topic,
            batch.partition,
        )
    if records is None:
        records = parse_records(batch, topic, serialized_records)
    if batch.base_offset < from_offset:
        records = [record for record in records if record.offset >= from_offset]
    return records


def parse_records(batch: RecordBatch, topic: str, serialized: bytes) -> list[ConsumerRecord]:
    """Decode a RecordSet with the protobuf library. Raises DataCorrupt."""
    try:
        proto_records = RecordSet.FromString(serialized).records
    except DecodeError as error:
        message = (
            f"{_describe_batch_location(batch, topic)}: the payload is not a RecordSet: {error}"
        )
        raise DataCorrupt(message, reason=Reason.CORRUPT_BATCH.name, code=DATA_LOSS) from None
    partition = batch.partition
    base_offset = batch.base_offset
    new_tuple = tuple.__new__
    record_class = ConsumerRecord
    if batch.format_and_flags & APPEND_TIME:
        append_time_ms = batch.max_timestamp_ms
        records = [
            new_tuple(
                record_class,
                (
                    topic,
                    partition,
                    base_offset + record.offset_delta,
                    append_time_ms,
                    record.key or (b"" if record.HasField("key") else None),
                    record.value or (b"" if record.HasField("value") else None),
                    _headers_from_proto(record) if record.headers else _NO_HEADERS,
                ),
            )
            for record in proto_records
        ]
    elif _has_no_headers(serialized, proto_records):
        first_timestamp_ms = batch.first_timestamp_ms
        records = [
            new_tuple(
                record_class,
                (
                    topic,
                    partition,
                    base_offset + record.offset_delta,
                    first_timestamp_ms + record.timestamp_delta_ms,
                    record.key or (b"" if record.HasField("key") else None),
                    record.value or (b"" if record.HasField("value") else None),
                    _NO_HEADERS,
                ),
            )
            for record in proto_records
        ]
    else:
        first_timestamp_ms = batch.first_timestamp_ms
        records = [
            new_tuple(
                record_class,
                (
                    topic,
                    partition,
                    base_offset + record.offset_delta,
                    first_timestamp_ms + record.timestamp_delta_ms,
                    record.key or (b"" if record.HasField("key") else None),
                    record.value or (b"" if record.HasField("value") else None),
                    _headers_from_proto(record) if record.headers else _NO_HEADERS,
                ),
            )
            for record in proto_records
        ]
    return records


def _has_no_headers(serialized_records: bytes, records: Sequence[Record]) -> bool:
    """Return True if a quick scan of the serialized RecordSet proves that no record has a header.

    Checking each record instead would take a fifth of the decoding time. A header begins with the byte
    0x1A. That byte also encodes the offset delta 26, and occurs in two-byte deltas from 3,328 on. So a
    smaller batch has no headers if the byte occurs only as that one delta.
    """
    if len(records) > 26 * 128:
        return False
    has_offset_delta_26 = len(records) > 26 and records[26].offset_delta == 26
    return serialized_records.count(b"\x1a") == (1 if has_offset_delta_26 else 0)


def _headers_from_proto(record: Record) -> Headers:
    return tuple(
        (header.name, header.value if header.HasField("value") else None)
        for header in record.headers
    )
