"""Records in Kafka's encoding (docs/internals/formats.md), and their conversion from and to a RecordSet.

This is work per record: for Kafka's batches it never runs on a node's event loop. It is the reference:
the compiled codec has a fast path for the three functions that it names alike.

Invariant: native readers can read whatever `read_kafka_records` takes. As in Kafka, a header's name may
be any bytes; where those are not UTF-8, native readers get U+FFFD, as Java's consumer does.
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
from streamlog.model.varint import zigzag_varint
from streamlog.v1.record_pb2 import Record, RecordSet

PIECE_BYTES: Final = 1024 * 1024
"""A RecordSet that is made of Kafka's records ends with the one that reaches so many of their bytes."""


class KafkaRecord(NamedTuple):
    """One record of a batch."""

    offset_delta: int
    timestamp_delta_ms: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def records_of(header: BatchHeader, payload: bytes) -> Iterator[Record]:
    """The records of a stored batch of either format. Raises MalformedPayload."""
    if header.version == KAFKA_FORMAT_VERSION:
        found = read_kafka_records(decompress(payload, header.codec))
        return (_native(record, record.offset_delta) for record, _ in found)
    size_bytes = header.uncompressed_bytes
    return iter(decode_payload(payload, header.codec, size_bytes, new_decompressor()).records)


def deltas_of(header: BatchHeader, payload: bytes) -> Iterator[tuple[int, int]]:
    """Only their offset deltas and timestamp deltas, for less work. Raises MalformedPayload."""
    if header.version != KAFKA_FORMAT_VERSION:
        for record in records_of(header, payload):
            yield record.offset_delta, record.timestamp_delta_ms
        return
    plain, at = decompress(payload, header.codec), 0
    for number in range(header.record_count):
        size, start = _read_varint(plain, at)
        yield number, _read_varint(plain, start + 1)[0]
        at = start + size


def read_kafka_records(plain: bytes, at: int = 0) -> Iterator[tuple[KafkaRecord, int]]:
    """Each record from a position on, with the position behind it. Raises MalformedPayload."""
    while at < len(plain):
        size, start = _read_varint(plain, at)
        attributes, at = _read_varint(plain, start)
        if attributes:
            raise MalformedPayload(f"a record has the attributes {plain[start]:#x}, allowed is 0")
        timestamp_delta_ms, at = _read_varint(plain, at)
        offset_delta, at = _read_varint(plain, at)
        key, at = _read_bytes(plain, at)
        value, at = _read_bytes(plain, at)
        count, at = _read_varint(plain, at)
        if not 0 <= count <= KAFKA_HEADERS_MAX:
            raise MalformedPayload(
                f"a record has {count} headers, allowed are 0 to {KAFKA_HEADERS_MAX}"
            )
        headers = []
        for _ in range(count):
            name, at = _read_bytes(plain, at)
            content, at = _read_bytes(plain, at)
            if name is None:
                raise MalformedPayload("a header's name is null; it may be empty, but not null")
            headers.append((name.decode(errors="replace"), content))
        if at - start != size:
            raise MalformedPayload(f"a record of {at - start} bytes says that it has {size}")
        yield KafkaRecord(offset_delta, timestamp_delta_ms, key, value, headers), at


def check_kafka_records(plain: bytes, count: int) -> tuple[int, int]:
    """The least and the greatest timestamp delta. Raises MalformedPayload unless these are `count`
    records, one at least, numbered from 0."""
    found, least, greatest = 0, 2**63, -(2**63)
    for record, _ in read_kafka_records(plain):
        if found == count:
            raise MalformedPayload(f"the batch says {count} records, and has more")
        if record.offset_delta != found:
            raise MalformedPayload(
                f"record {found} has the offset delta {record.offset_delta}, it must be {found}"
            )
        found += 1
        least = min(least, record.timestamp_delta_ms)
        greatest = max(greatest, record.timestamp_delta_ms)
    if found != count:
        raise MalformedPayload(f"the batch says {count} records, and has {found}")
    return least, greatest


def kafka_to_native(plain: bytes, start: int) -> tuple[bytes, int, int, int]:
    """As many checked records from a position on as one native batch takes, numbered from 0: their
    RecordSet, their count, their greatest timestamp delta, and the position behind them."""
    records: list[Record] = []
    for record, end in read_kafka_records(plain, start):
        records.append(_native(record, len(records)))
        if len(records) == RECORDS_PER_BATCH_MAX or end - start >= PIECE_BYTES:
            break
    greatest = max(each.timestamp_delta_ms for each in records)
    return RecordSet(records=records).SerializeToString(), len(records), greatest, end


def native_to_kafka(serialized: bytes) -> bytes:
    """The records of a RecordSet, numbered by their places: of a native producer's own numbers only
    the first and the last were checked, and a wrong one would mislead Kafka's consumers."""
    parts: list[bytes] = []
    record_set = decode_payload(serialized, CODEC_NONE, len(serialized), new_decompressor())
    for number, record in enumerate(record_set.records):
        key = record.key if record.HasField("key") else None
        value = record.value if record.HasField("value") else None
        headers = [(h.name, h.value if h.HasField("value") else None) for h in record.headers]
        converted = KafkaRecord(number, record.timestamp_delta_ms, key, value, headers)
        parts.append(kafka_record_bytes(converted))
    return b"".join(parts)


def kafka_record_bytes(record: KafkaRecord) -> bytes:
    """Return the record as it stands in a batch, with its length before it."""
    fields = [
        b"\0",
        zigzag_varint(record.timestamp_delta_ms),
        zigzag_varint(record.offset_delta),
        _sized(record.key),
        _sized(record.value),
        zigzag_varint(len(record.headers)),
    ]
    for name, value in record.headers:
        fields += _sized(name.encode()), _sized(value)
    return _sized(b"".join(fields))


def _native(record: KafkaRecord, offset_delta: int) -> Record:
    return Record(
        key=record.key,
        value=record.value,
        headers=[{"name": name, "value": value} for name, value in record.headers],
        offset_delta=offset_delta,
        timestamp_delta_ms=record.timestamp_delta_ms,
    )


def _read_varint(plain: bytes, at: int) -> tuple[int, int]:
    number = shift = 0
    for byte in plain[at : at + 10]:
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            if shift and (not byte or number >> 64):
                break
            return number >> 1 ^ -(number & 1), at + 1 + shift // 7
        shift += 7
    raise MalformedPayload(
        f"the varint at byte {at} of the records is cut short, padded or too long"
    )


def _read_bytes(plain: bytes, at: int) -> tuple[bytes | None, int]:
    size, at = _read_varint(plain, at)
    if size == -1:
        return None, at
    if not 0 <= size <= len(plain) - at:
        raise MalformedPayload(f"a field says {size} bytes, and {len(plain) - at} are left")
    return plain[at : at + size], at + size


def _sized(content: bytes | None) -> bytes:
    return zigzag_varint(-1) if content is None else zigzag_varint(len(content)) + content
