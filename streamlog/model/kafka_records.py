"""Reads and writes records in Kafka's encoding, and converts them from and to a RecordSet.

docs/internals/formats.md specifies the encoding. These functions work per record, so a node never
runs them on its event loop for Kafka's batches. They are the reference implementation for the three
functions with the same names in the compiled codec.

Invariant: native readers can read everything that `read_kafka_records` accepts. As in Kafka, a
header's name may be any bytes. Native readers get U+FFFD for bytes that are not UTF-8, as Java's
consumer does.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from streamlog.model.batch import (
    CODEC_NONE,
    KAFKA_FORMAT_VERSION,
    RECORDS_PER_BATCH_MAX,
    BatchHeader,
)
from streamlog.model.kafka_compression import decompress
from streamlog.model.record_set import (
    KAFKA_HEADERS_MAX,
    MalformedPayload,
    decode_payload,
    new_decompressor,
)
from streamlog.model.sparse import is_sparse, offset_deltas
from streamlog.model.varint import zigzag_varint
from streamlog.v1.record_pb2 import Record, RecordSet

CONVERSION_CHUNK_BYTES: Final = 1024 * 1024
"""The amount of input after which `kafka_to_native` ends a RecordSet, at the end of a record."""


class KafkaRecord(NamedTuple):
    """One record of a batch in Kafka's format."""

    offset_delta: int
    timestamp_delta_ms: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def records_of(header: BatchHeader, payload: bytes) -> Iterator[Record]:
    """Return the records of a stored batch, native or Kafka, each with its `offset_delta` filled in.

    Raises MalformedPayload.
    """
    if header.version == KAFKA_FORMAT_VERSION:
        kafka_records = read_kafka_records(decompress(payload, header.codec))
        return (_to_native_record(record, record.offset_delta) for record, _ in kafka_records)
    size_bytes = header.uncompressed_bytes
    records = decode_payload(payload, header.codec, size_bytes, new_decompressor()).records
    for record, offset_delta in zip(records, offset_deltas(header, records), strict=False):
        record.offset_delta = offset_delta
    return iter(records)


def deltas_of(header: BatchHeader, payload: bytes) -> Iterator[tuple[int, int]]:
    """Yield each record's offset delta and timestamp delta, which is cheaper than `records_of`.

    Raises MalformedPayload.
    """
    if header.version != KAFKA_FORMAT_VERSION or is_sparse(header):
        for record in records_of(header, payload):
            yield record.offset_delta, record.timestamp_delta_ms
        return
    encoded_records = decompress(payload, header.codec)
    byte_position = 0
    for offset_delta in range(header.record_count):
        record_size_bytes, record_start = _read_varint(encoded_records, byte_position)
        yield offset_delta, _read_varint(encoded_records, record_start + 1)[0]
        byte_position = record_start + record_size_bytes


def read_kafka_records(
    encoded_records: bytes, byte_position: int = 0
) -> Iterator[tuple[KafkaRecord, int]]:
    """Yield each record from `byte_position` on, with the position after it. Raises MalformedPayload."""
    while byte_position < len(encoded_records):
        record_size_bytes, record_start = _read_varint(encoded_records, byte_position)
        attributes, byte_position = _read_varint(encoded_records, record_start)
        if attributes:
            raise MalformedPayload(
                f"a record has the attributes {encoded_records[record_start]:#x}, allowed is 0"
            )
        timestamp_delta_ms, byte_position = _read_varint(encoded_records, byte_position)
        offset_delta, byte_position = _read_varint(encoded_records, byte_position)
        key, byte_position = _read_bytes(encoded_records, byte_position)
        value, byte_position = _read_bytes(encoded_records, byte_position)
        header_count, byte_position = _read_varint(encoded_records, byte_position)
        if not 0 <= header_count <= KAFKA_HEADERS_MAX:
            raise MalformedPayload(
                f"a record has {header_count} headers, allowed are 0 to {KAFKA_HEADERS_MAX}"
            )
        headers = []
        for _ in range(header_count):
            name, byte_position = _read_bytes(encoded_records, byte_position)
            header_value, byte_position = _read_bytes(encoded_records, byte_position)
            if name is None:
                raise MalformedPayload("a header's name is null; it may be empty, but not null")
            headers.append((name.decode(errors="replace"), header_value))
        if byte_position - record_start != record_size_bytes:
            raise MalformedPayload(
                f"a record of {byte_position - record_start} bytes says that it has {record_size_bytes}"
            )
        yield KafkaRecord(offset_delta, timestamp_delta_ms, key, value, headers), byte_position


def check_kafka_records(encoded_records: bytes, expected_count: int) -> tuple[int, int]:
    """Validate the records, and return their smallest and largest timestamp delta.

    Raises MalformedPayload unless there are exactly `expected_count` records, numbered from 0. `expected_count` must
    be at least 1.
    """
    parsed_count = 0
    min_delta_ms = 2**63
    max_delta_ms = -(2**63)
    for record, _ in read_kafka_records(encoded_records):
        if parsed_count == expected_count:
            raise MalformedPayload(f"the batch says {expected_count} records, and has more")
        if record.offset_delta != parsed_count:
            raise MalformedPayload(
                f"record {parsed_count} has the offset delta {record.offset_delta}, it must be {parsed_count}"
            )
        parsed_count += 1
        min_delta_ms = min(min_delta_ms, record.timestamp_delta_ms)
        max_delta_ms = max(max_delta_ms, record.timestamp_delta_ms)
    if parsed_count != expected_count:
        raise MalformedPayload(f"the batch says {expected_count} records, and has {parsed_count}")
    return min_delta_ms, max_delta_ms


def kafka_to_native(encoded_records: bytes, start: int) -> tuple[bytes, int, int, int]:
    """Convert validated Kafka records, from byte `start` on, until one native batch is full.

    Return the serialized RecordSet, the number of records, their largest timestamp delta, and the byte
    position after them. The offset deltas are renumbered from 0.
    """
    records: list[Record] = []
    for record, end in read_kafka_records(encoded_records, start):
        records.append(_to_native_record(record, len(records)))
        if len(records) == RECORDS_PER_BATCH_MAX or end - start >= CONVERSION_CHUNK_BYTES:
            break
    max_delta_ms = max(native_record.timestamp_delta_ms for native_record in records)
    return RecordSet(records=records).SerializeToString(), len(records), max_delta_ms, end


def native_to_kafka(serialized_records: bytes, header: BatchHeader | None = None) -> bytes:
    """Convert a serialized native RecordSet to Kafka's record encoding. Raises MalformedPayload.

    The offset deltas are 0, 1, 2 and so on, unless `header` says that the batch has gaps between offsets.
    """
    encoded_records: list[bytes] = []
    records = decode_payload(
        serialized_records, CODEC_NONE, len(serialized_records), new_decompressor()
    ).records
    deltas = offset_deltas(header, records) if header else range(len(records))
    for offset_delta, record in zip(deltas, records, strict=False):
        key = record.key if record.HasField("key") else None
        value = record.value if record.HasField("value") else None
        headers = [
            (record_header.name, record_header.value if record_header.HasField("value") else None)
            for record_header in record.headers
        ]
        kafka_record = KafkaRecord(offset_delta, record.timestamp_delta_ms, key, value, headers)
        encoded_records.append(encode_kafka_record(kafka_record))
    return b"".join(encoded_records)


def encode_kafka_record(record: KafkaRecord) -> bytes:
    """Encode a record as it is stored in a Kafka batch, with its length before it."""
    fields = [
        b"\0",
        zigzag_varint(record.timestamp_delta_ms),
        zigzag_varint(record.offset_delta),
        _with_length_prefix(record.key),
        _with_length_prefix(record.value),
        zigzag_varint(len(record.headers)),
    ]
    for name, value in record.headers:
        fields += _with_length_prefix(name.encode()), _with_length_prefix(value)
    return _with_length_prefix(b"".join(fields))


def _to_native_record(record: KafkaRecord, offset_delta: int) -> Record:
    return Record(
        key=record.key,
        value=record.value,
        headers=[{"name": name, "value": value} for name, value in record.headers],
        offset_delta=offset_delta,
        timestamp_delta_ms=record.timestamp_delta_ms,
    )


def _read_varint(encoded_records: bytes, byte_position: int) -> tuple[int, int]:
    number = shift = 0
    for byte in encoded_records[byte_position : byte_position + 10]:
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            if shift and (not byte or number >> 64):
                break
            return number >> 1 ^ -(number & 1), byte_position + 1 + shift // 7
        shift += 7
    raise MalformedPayload(
        f"the varint at byte {byte_position} of the records is cut short, padded or too long"
    )


def _read_bytes(encoded_records: bytes, byte_position: int) -> tuple[bytes | None, int]:
    size, byte_position = _read_varint(encoded_records, byte_position)
    if size == -1:
        return None, byte_position
    if not 0 <= size <= len(encoded_records) - byte_position:
        raise MalformedPayload(
            f"a field says {size} bytes, and {len(encoded_records) - byte_position} are left"
        )
    return encoded_records[byte_position : byte_position + size], byte_position + size


def _with_length_prefix(content: bytes | None) -> bytes:
    return zigzag_varint(-1) if content is None else zigzag_varint(len(content)) + content
