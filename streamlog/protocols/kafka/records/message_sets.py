"""Converts between record batches and the message sets of clients older than Kafka 0.11.

Kafka 3.x converts them too. This is work per record, so it never runs on the event loop.

| bytes | field of a message (big-endian) |
|---|---|
| 8, 4 | offset, and the length of the rest |
| 4 | CRC-32 of everything after it |
| 1, 1 | magic (0 or 1) and attributes: the compression in bits 0 to 2, append time in bit 3 |
| 8 | timestamp, only with magic 1 |
| 4 + n, 4 + n | key and value, each after its length; -1 stands for null |

The value of a compressed message is a message set of uncompressed messages.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from typing import Final, NamedTuple

from streamlog.model.batch import CODEC_NONE, KAFKA_RECORDS_PER_BATCH_MAX
from streamlog.model.kafka_compression import RECORDS_BYTES_MAX, decompress
from streamlog.model.kafka_records import KafkaRecord, encode_kafka_record, read_kafka_records
from streamlog.model.record_set import MalformedPayload
from streamlog.protocols.kafka.records.batches import CODECS, FetchedBatch, build_batch
from streamlog.storage.validation import TIMESTAMP_MS_MAX

_NO_TIMESTAMP: Final = -1
_APPEND_TIME: Final = 1 << 3
_MESSAGE_HEADER: Final = struct.Struct(">qiI")
_LOG_OVERHEAD_BYTES: Final = 12


class _LegacyMessage(NamedTuple):
    codec: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None


def message_set_to_batch(message_set: bytes) -> bytes:
    """Convert a message set to one record batch. Raises MalformedPayload.

    If any message was compressed, the batch uses gzip, which every client can read.
    """
    timestamps_ms: list[int] = []
    records = bytearray()
    remaining_bytes = RECORDS_BYTES_MAX
    for outer_message in _parse_messages(message_set):
        messages = iter([outer_message])
        if outer_message.codec != CODEC_NONE:
            decompressed_set = decompress(
                outer_message.value or b"", outer_message.codec, remaining_bytes
            )
            messages = _parse_messages(decompressed_set)
            remaining_bytes = max(remaining_bytes - len(decompressed_set), 1)
        for codec, timestamp_ms, key, value in messages:
            if codec != CODEC_NONE or len(timestamps_ms) == KAFKA_RECORDS_PER_BATCH_MAX:
                raise MalformedPayload("the messages are compressed twice, or are too many")
            timestamps_ms.append(timestamp_ms)
            record = KafkaRecord(
                len(timestamps_ms) - 1, timestamp_ms - timestamps_ms[0], key, value, []
            )
            records += encode_kafka_record(record)
    if not timestamps_ms:
        raise MalformedPayload("the message set is empty")
    return build_batch(0, timestamps_ms, bytes(records), gzip=remaining_bytes < RECORDS_BYTES_MAX)


def batch_to_messages(
    batch: FetchedBatch, decompressed_payload: bytes, magic: int, offset: int
) -> Iterator[bytes]:
    """Yield a batch's records from `offset` on in the message format of Kafka before 0.11.

    The messages are uncompressed, and lose their headers. `decompressed_payload` is the batch's decompressed payload.
    """
    for record, _ in read_kafka_records(decompressed_payload):
        if (record_offset := batch.base_offset + record.offset_delta) < offset:
            continue
        body = bytes(2)
        if magic and batch.append_time_ms is not None:
            body = struct.pack(">bbq", 1, _APPEND_TIME, batch.append_time_ms)
        elif magic:
            body = struct.pack(">bbq", 1, 0, batch.first_timestamp_ms + record.timestamp_delta_ms)
        body += _with_size_prefix(record.key) + _with_size_prefix(record.value)
        yield _MESSAGE_HEADER.pack(record_offset, len(body) + 4, zlib.crc32(body)) + body


def _parse_messages(message_set: bytes) -> Iterator[_LegacyMessage]:
    byte_position = 0
    while byte_position < len(message_set):
        try:
            _, length, crc = _MESSAGE_HEADER.unpack_from(message_set, byte_position)
            body_start = byte_position + _MESSAGE_HEADER.size
            byte_position = byte_position + _LOG_OVERHEAD_BYTES + max(length, 0)
            body = message_set[body_start:byte_position]
            magic, attributes = struct.unpack_from(">BB", body)
            (timestamp_ms,) = struct.unpack_from(">q", body, 2) if magic else (_NO_TIMESTAMP,)
            key, end = _read_size_prefixed(body, 10 if magic else 2)
            value, end = _read_size_prefixed(body, end)
            codec = CODECS[attributes & 7]
        except (struct.error, IndexError):
            raise MalformedPayload("a message is cut short, or has an unknown codec") from None
        is_whole = (
            end == len(body) and byte_position <= len(message_set) and zlib.crc32(body) == crc
        )
        if magic > 1 or not is_whole or abs(timestamp_ms) > TIMESTAMP_MS_MAX:
            raise MalformedPayload("a message has a wrong magic, length, CRC or timestamp")
        yield _LegacyMessage(codec, timestamp_ms, key, value)


def _read_size_prefixed(body: bytes, byte_position: int) -> tuple[bytes | None, int]:
    (size,) = struct.unpack_from(">i", body, byte_position)
    return (
        (None, byte_position + 4)
        if size < 0
        else (body[byte_position + 4 : byte_position + 4 + size], byte_position + 4 + size)
    )


def _with_size_prefix(content: bytes | None) -> bytes:
    return b"\xff" * 4 if content is None else len(content).to_bytes(4) + content
