"""Encodes and decodes a batch's payload, which is a RecordSet, either plain or as one zstd frame.

The client and the node share this module. Decoding treats the payload as untrusted:

- The content size in the zstd frame's header is checked before anything is decompressed. The
  decompressor's `max_output_size` would not help, because it applies only to frames without a size.
- The window size is limited, and the payload must be exactly one frame.
- An empty record takes two bytes, but about a hundred once Protobuf has parsed it. If a payload
  could hold millions of records, they are counted before it is parsed.

Compressors and decompressors are reusable but not thread-safe, so each caller owns its own
(`new_compressor`, `new_decompressor`).

Sources: RFC 8878 (frame header), python-zstandard's documentation of one-shot decompression.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import zstandard
from google.protobuf.message import DecodeError

from streamlog.model.batch import (
    CODEC_NONE,
    CODEC_ZSTD,
    PAYLOAD_BYTES_MAX,
    RECORDS_PER_BATCH_MAX,
    BatchDraft,
    draft_of_payload,
)
from streamlog.v1 import record_pb2

ZSTD_LEVEL: Final = 1
WINDOW_BYTES_MAX: Final = 8 * 1024 * 1024
COMPRESS_FROM_BYTES: Final = 256
"""The size from which a record set is compressed. Below it, zstd would save too little."""
RECORD_TAG: Final = 0x0A
"""The Protobuf tag of the field RecordSet.records."""
HEADERS_MAX: Final = 255
"""The most headers that a record of a native producer may have."""
KAFKA_HEADERS_MAX: Final = 65_536
"""The most headers that a record of a Kafka producer may have. Kafka itself limits only the bytes.
"""

_MESSAGE_TAGS: Final = b"\x0a\x8a\x1a\x9a"
"""The first bytes of the Protobuf tags that introduce a record or a header in a serialized RecordSet.

Counting these bytes gives an upper bound on the records and headers. Each tag is listed twice,
because it may also be written as a padded varint.
"""
_UNCHECKED_MESSAGES_MAX: Final = 1 << 19
"""The most records and headers that are parsed without being counted first. They take about 50 MiB.
"""
_EXTRA_HEADERS_PER_PAYLOAD_MAX: Final = _UNCHECKED_MESSAGES_MAX + KAFKA_HEADERS_MAX
"""How many headers a stored payload's records may have in total, beyond HEADERS_MAX for each record.

This allows for a payload that was converted from Kafka's format, which permits more headers. Such a
payload holds at most 1 MiB of records, and one more record.
"""
_SCAN_RECORD_FROM_BYTES: Final = 256 * 1024
"""The record size from which headers are counted by scanning fields. Smaller records are parsed."""
_BYTES_BY_WIRE_TYPE: Final = {1: 8, 5: 4}
"""The size of a fixed-width Protobuf value, by wire type."""
ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"
_FRAME_HEADER_BYTES_MAX: Final = 18


class MalformedPayload(Exception):
    """A payload is malformed or exceeds a limit. The message says how."""


@dataclass(frozen=True, slots=True)
class EncodedPayload:
    """The payload of a batch and the header fields that describe it."""

    codec: int
    payload: bytes
    uncompressed_bytes: int


def new_compressor(level: int = ZSTD_LEVEL) -> zstandard.ZstdCompressor:
    """Return a zstd compressor for batch payloads, which records the uncompressed size in its output."""
    return zstandard.ZstdCompressor(level=level, write_content_size=True)


def new_decompressor() -> zstandard.ZstdDecompressor:
    """Return a zstd decompressor for batch payloads, with a limited window size."""
    return zstandard.ZstdDecompressor(max_window_size=WINDOW_BYTES_MAX)


def encode_payload(
    record_set: record_pb2.RecordSet, compressor: zstandard.ZstdCompressor | None
) -> EncodedPayload:
    """Serialize the records, and compress them if a compressor is given and that saves space.

    Raises ValueError above 64 MiB.
    """
    return compress_serialized_records(record_set.SerializeToString(), compressor)


def compress_serialized_records(
    serialized_records: bytes, compressor: zstandard.ZstdCompressor | None
) -> EncodedPayload:
    """Compress a serialized RecordSet if a compressor is given and that saves space.

    Raises ValueError above 64 MiB.
    """
    if len(serialized_records) > PAYLOAD_BYTES_MAX:
        raise ValueError(
            f"record set of {len(serialized_records)} bytes, at most {PAYLOAD_BYTES_MAX}"
        )
    if compressor is not None and len(serialized_records) >= COMPRESS_FROM_BYTES:
        compressed_records = compressor.compress(serialized_records)
        if len(compressed_records) < len(serialized_records):
            return EncodedPayload(CODEC_ZSTD, compressed_records, len(serialized_records))
    return EncodedPayload(CODEC_NONE, serialized_records, len(serialized_records))


def decompress_payload(
    payload: bytes,
    codec: int,
    uncompressed_bytes: int,
    decompressor: zstandard.ZstdDecompressor,
) -> bytes:
    """Decompress a payload, and return the serialized RecordSet.

    Raises MalformedPayload if `uncompressed_bytes` is above 64 MiB, or if the codec, the declared
    size, the zstd header and the content disagree.
    """
    if not 0 <= uncompressed_bytes <= PAYLOAD_BYTES_MAX:
        raise MalformedPayload(
            f"uncompressed_bytes is {uncompressed_bytes}, allowed are 0 to {PAYLOAD_BYTES_MAX}"
        )
    if codec == CODEC_NONE:
        serialized_records = payload
    elif codec == CODEC_ZSTD:
        serialized_records = _decompress_zstd(payload, uncompressed_bytes, decompressor)
    else:
        raise MalformedPayload(f"codec is {codec}, allowed are {CODEC_NONE} and {CODEC_ZSTD}")
    if len(serialized_records) != uncompressed_bytes:
        raise MalformedPayload(
            f"the payload holds {len(serialized_records)} bytes, uncompressed_bytes says {uncompressed_bytes}"
        )
    return serialized_records


def _decompress_zstd(
    payload: bytes, uncompressed_bytes: int, decompressor: zstandard.ZstdDecompressor
) -> bytes:
    if payload[:4] != ZSTD_MAGIC:
        raise MalformedPayload("the payload is not a zstd frame")
    try:
        frame_parameters = zstandard.get_frame_parameters(payload[:_FRAME_HEADER_BYTES_MAX])
    except zstandard.ZstdError as error:
        raise MalformedPayload(f"the zstd frame header is malformed: {error}") from None
    if frame_parameters.content_size != uncompressed_bytes:
        # An unknown size reads as 2^64 - 1, so it ends here too.
        raise MalformedPayload(
            f"the zstd frame says a content of {frame_parameters.content_size} bytes, "
            f"uncompressed_bytes says {uncompressed_bytes}"
        )
    if frame_parameters.window_size > WINDOW_BYTES_MAX:
        raise MalformedPayload(
            f"the zstd window is {frame_parameters.window_size} bytes, at most {WINDOW_BYTES_MAX}"
        )
    if frame_parameters.dict_id != 0:
        raise MalformedPayload(
            f"the zstd frame needs dictionary {frame_parameters.dict_id}; none is allowed"
        )
    try:
        return decompressor.decompress(payload, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise MalformedPayload(f"the zstd frame does not decompress: {error}") from None


def decode_payload(
    payload: bytes,
    codec: int,
    uncompressed_bytes: int,
    decompressor: zstandard.ZstdDecompressor,
    *,
    spare_headers: int = _EXTRA_HEADERS_PER_PAYLOAD_MAX,
) -> record_pb2.RecordSet:
    """Decompress and parse a batch's payload into its records. Raises MalformedPayload.

    `spare_headers` is how many headers beyond the limit per record are tolerated in total. Pass 0 for a
    payload that a native producer has just sent.
    """
    serialized_records = decompress_payload(payload, codec, uncompressed_bytes, decompressor)
    try:
        _check_record_and_header_counts(serialized_records, spare_headers)
        return record_pb2.RecordSet.FromString(serialized_records)
    except DecodeError as error:
        raise MalformedPayload(f"the payload is not a RecordSet: {error}") from None


def _check_record_and_header_counts(serialized_records: bytes, extra_header_allowance: int) -> None:
    """Raise MalformedPayload if a payload has so many records or headers that parsing takes gigabytes.

    An ordinary payload passes a quick test, without any work per record.
    """
    if len(serialized_records) <= 2 * _UNCHECKED_MESSAGES_MAX:
        return
    if (
        len(serialized_records) - len(serialized_records.translate(None, _MESSAGE_TAGS))
        <= _UNCHECKED_MESSAGES_MAX
    ):
        return
    for record in _iterate_field_values(serialized_records, RECORDS_PER_BATCH_MAX, "records"):
        if len(record) >= _SCAN_RECORD_FROM_BYTES:
            fields = _iterate_field_values(
                record, 2 * HEADERS_MAX + extra_header_allowance, "fields in a record"
            )
            extra_header_allowance -= max(0, sum(1 for _ in fields) - 2 * HEADERS_MAX)
            continue
        header_count = len(record_pb2.Record.FromString(record).headers)
        header_count_max = HEADERS_MAX + extra_header_allowance
        if header_count > header_count_max:
            raise MalformedPayload(
                f"a record has {header_count} headers, at most {header_count_max}"
            )
        extra_header_allowance -= max(0, header_count - HEADERS_MAX)


def _iterate_field_values(
    message: bytes, count_max: int, field_description: str
) -> Iterator[bytes]:
    end = 0
    for _ in range(count_max):
        _, start, end = read_field(message, end)
        yield message[start:end]
        if end >= len(message):
            return
    raise MalformedPayload(f"the payload has more than {count_max} {field_description}")


def read_field(content: bytes, byte_position: int) -> tuple[int, int, int]:
    """Return the tag of the Protobuf field at `byte_position`, and the start and end of its value.

    If the field is truncated, the end lies beyond the content. Raises MalformedPayload.
    """
    tag, start = _read_varint(content, byte_position)
    if (wire_type := tag & 7) == 2:
        length, start = _read_varint(content, start)
        return tag, start, start + length
    if wire_type == 0:
        return tag, start, _read_varint(content, start)[1]
    return tag, start, start + _BYTES_BY_WIRE_TYPE.get(wire_type, 0)


def _read_varint(content: bytes, byte_position: int) -> tuple[int, int]:
    value = shift = 0
    while byte_position < len(content):
        byte = content[byte_position]
        value |= (byte & 0x7F) << shift
        byte_position += 1
        if byte < 0x80:
            return value, byte_position
        if (shift := shift + 7) > 63:
            raise MalformedPayload("the payload has a varint of more than 10 bytes")
    return value, len(content) + 1


def batch_draft_from_values(
    values: Sequence[bytes],
    *,
    topic_id: int,
    partition: int,
    timestamp_ms: int,
    compressor: zstandard.ZstdCompressor | None,
) -> BatchDraft:
    """Return a batch with one record per value. The records have no key and share the timestamp.

    Raises ValueError unless there are 1 to 16,384 values.
    """
    if not 1 <= len(values) <= RECORDS_PER_BATCH_MAX:
        raise ValueError(f"{len(values)} records, allowed are 1 to {RECORDS_PER_BATCH_MAX}")
    record_set = record_pb2.RecordSet(
        records=[
            record_pb2.Record(value=value, offset_delta=delta) for delta, value in enumerate(values)
        ]
    )
    encoded_payload = encode_payload(record_set, compressor)
    return draft_of_payload(
        encoded_payload.payload,
        topic_id=topic_id,
        partition=partition,
        record_count=len(values),
        timestamp_ms=timestamp_ms,
        codec=encoded_payload.codec,
        uncompressed_bytes=encoded_payload.uncompressed_bytes,
    )
