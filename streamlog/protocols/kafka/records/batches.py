"""Converts between Kafka's record batch (magic 2) and the stored frame. Only their headers differ.

docs/internals/formats.md has the byte layouts.
`streamlog.partitions.kafka_validation` checks the records.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import google_crc32c

from streamlog.extensions import compiled_frames
from streamlog.model.batch import (
    APPEND_TIME,
    CODEC_GZIP,
    CODEC_LZ4,
    CODEC_MASK,
    CODEC_NONE,
    CODEC_SHIFT,
    CODEC_SNAPPY,
    CODEC_ZSTD,
    CONTROL,
    HAS_PRODUCER,
    KAFKA_FORMAT_VERSION,
    KAFKA_RECORDS_PER_BATCH_MAX,
    PREFIX_BYTES,
    TRANSACTIONAL,
    VERSION_MASK,
    BatchDraft,
    BatchHeader,
    read_header,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.storage.validation import invalid_field_error

CODECS: Final = (CODEC_NONE, CODEC_GZIP, CODEC_SNAPPY, CODEC_LZ4, CODEC_ZSTD)
"""The stored codecs, indexed by Kafka's codec numbers."""
_LOG_APPEND_TIME: Final = 1 << 3
_TRANSACTIONAL: Final = 1 << 4
_CONTROL: Final = 1 << 5
_ABORT_RECORD: Final = bytes.fromhex("20 00 00 00 08 00000000 0c 000000000000 00")
"""The one record of Kafka's abort marker, whose key and value are all zeros."""
_MAGIC: Final = 2
_LOG_OVERHEAD_BYTES: Final = 12
"""The combined size of a Kafka batch's first two fields, its base offset and its length.

The value of the length field does not include these bytes.
"""
_HEADER_OUTSIDE_CRC: Final = struct.Struct(">qiibI")
_HEADER_UNDER_CRC: Final = struct.Struct(">HiqqqhiI")
HEADER_BYTES: Final = _HEADER_OUTSIDE_CRC.size + _HEADER_UNDER_CRC.size


class _FieldsUnderCrc(NamedTuple):
    """The fields of a Kafka record batch's header that follow the CRC and are covered by it."""

    attributes: int
    last_offset_delta: int
    first_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int


class KafkaBatchRun(NamedTuple):
    """The result of `convert_to_kafka_batches`: the Kafka batches, and where the conversion stopped."""

    batches: bytes
    position: int
    """The byte position of the first frame that was not converted."""
    frames: int
    """The number of frames that were consumed, including the skipped control frames."""
    end_offset: int
    """The offset after the consumed frames, or 0 if there are none."""
    records: int
    left_out_bytes: int
    """The size of the next batch if it did not fit, and otherwise 0."""


def convert_to_kafka_batches(
    frames: bytes, byte_position: int, room_bytes: int, *, takes_first: bool, frames_max: int
) -> KafkaBatchRun:
    """Convert stored batches, from byte `byte_position` of `frames`, to Kafka's wire format.

    The caller must have verified their checksums. Control entries are skipped. The conversion stops at a
    batch in the native format, after `frames_max` frames, or before the total would exceed `room_bytes`.
    With `takes_first`, the first batch is included whatever its size.
    """
    if (compiled_codec := compiled_frames.codec) and (
        compiled_result := compiled_codec.kafka_batches(
            frames, byte_position, room_bytes, takes_first, frames_max
        )
    ):
        return KafkaBatchRun(*compiled_result)
    chunks: list[bytes] = []
    frame_count = end_offset = record_count = left_out_bytes = 0
    while byte_position < len(frames) and frame_count < frames_max:
        header = read_header(frames, byte_position)
        if not header.format_and_flags & CONTROL:
            if header.format_and_flags & VERSION_MASK != KAFKA_FORMAT_VERSION:
                break
            size_bytes = HEADER_BYTES + header.payload_bytes
            if (room_bytes := room_bytes - size_bytes) < 0 and (chunks or not takes_first):
                left_out_bytes = size_bytes
                break
            payload_start = byte_position + PREFIX_BYTES
            payload = frames[payload_start : payload_start + header.payload_bytes]
            chunks += build_kafka_batch_header(header, payload), payload
            record_count += header.record_count
        end_offset = header.base_offset + header.last_offset_delta + 1
        byte_position += header.frame_bytes
        frame_count += 1
    return KafkaBatchRun(
        b"".join(chunks), byte_position, frame_count, end_offset, record_count, left_out_bytes
    )


def build_kafka_batch_header(header: BatchHeader, payload: bytes) -> bytes:
    """Build the Kafka record batch header for a stored batch, including the CRC over `payload`."""
    flags = header.format_and_flags
    has_producer = flags & HAS_PRODUCER
    header_under_crc = _HEADER_UNDER_CRC.pack(
        CODECS.index((flags & CODEC_MASK) >> CODEC_SHIFT)
        | (_LOG_APPEND_TIME if flags & APPEND_TIME else 0),
        header.last_offset_delta,
        header.first_timestamp_ms,
        header.max_timestamp_ms,
        header.producer_id if has_producer else -1,
        header.producer_epoch if has_producer else -1,
        header.base_sequence if has_producer else -1,
        header.record_count,
    )
    return _encode_header(header.base_offset, header_under_crc, payload)


def build_batch(
    base_offset: int, timestamps_ms: Sequence[int], records: bytes, *, gzip: bool = False
) -> bytes:
    """Build a Kafka batch from encoded records and their timestamps.

    The records' timestamp deltas count from the first timestamp. With `gzip`, they are compressed here.
    """
    record_count = len(timestamps_ms)
    attributes = CODECS.index(CODEC_GZIP if gzip else CODEC_NONE)
    if gzip:
        records = zlib.compress(records, wbits=16 + zlib.MAX_WBITS)
    header_under_crc = _HEADER_UNDER_CRC.pack(
        attributes, record_count - 1, timestamps_ms[0], max(timestamps_ms), -1, -1, -1, record_count
    )
    return _encode_header(base_offset, header_under_crc, records) + records


class FetchedBatch(NamedTuple):
    """One Kafka record batch from a Fetch response that this node built, with its decoded header.

    It is used to convert the response to message sets for old clients.
    """

    base_offset: int
    end_offset: int
    codec: int
    first_timestamp_ms: int
    append_time_ms: int | None
    payload: bytes


def split_fetched_batches(batches: bytes) -> Iterator[FetchedBatch]:
    """Split concatenated Kafka record batches. They are not validated, because this node built them."""
    byte_position = 0
    while byte_position < len(batches):
        base_offset, length, *_ = _HEADER_OUTSIDE_CRC.unpack_from(batches, byte_position)
        fields = _FieldsUnderCrc._make(
            _HEADER_UNDER_CRC.unpack_from(batches, byte_position + _HEADER_OUTSIDE_CRC.size)
        )
        payload_start = byte_position + HEADER_BYTES
        byte_position = byte_position + _LOG_OVERHEAD_BYTES + length
        append_time_ms = fields.max_timestamp_ms if fields.attributes & _LOG_APPEND_TIME else None
        codec = CODECS[fields.attributes & ~_LOG_APPEND_TIME]
        yield FetchedBatch(
            base_offset,
            base_offset + fields.last_offset_delta + 1,
            codec,
            fields.first_timestamp_ms,
            append_time_ms,
            batches[payload_start:byte_position],
        )


def _encode_header(base_offset: int, header_under_crc: bytes, payload: bytes) -> bytes:
    length = HEADER_BYTES - _LOG_OVERHEAD_BYTES + len(payload)
    return (
        _HEADER_OUTSIDE_CRC.pack(base_offset, length, -1, _MAGIC, _crc(header_under_crc, payload))
        + header_under_crc
    )


def parse_produced_batch(batch: bytes | memoryview, topic_id: int, partition: int) -> BatchDraft:
    """Check the header and CRC of a producer's Kafka batch, and convert it for appending to the log.

    The records are checked later, by `append_kafka`. Raises CORRUPT_BATCH or INVALID_BATCH.
    """
    if len(batch) < HEADER_BYTES:
        raise invalid_field_error("the batch's size", len(batch), f"{HEADER_BYTES} bytes or more")
    _, length, _, magic, crc = _HEADER_OUTSIDE_CRC.unpack_from(batch)
    if magic != _MAGIC:
        raise invalid_field_error("magic", magic, f"{_MAGIC}, as clients send since Kafka 0.11")
    if length != (actual_length := len(batch) - _LOG_OVERHEAD_BYTES):
        raise invalid_field_error(
            "the batch's length", length, f"{actual_length}: one whole batch for a partition"
        )
    header_under_crc = bytes(batch[_HEADER_OUTSIDE_CRC.size : HEADER_BYTES])
    payload = bytes(batch[HEADER_BYTES:])
    if crc != (computed_crc := _crc(header_under_crc, payload)):
        raise StreamlogError(
            Reason.CORRUPT_BATCH,
            f"the batch's CRC is {crc:#010x}, its bytes give {computed_crc:#010x}",
        )
    (
        attributes,
        last_offset_delta,
        first_timestamp_ms,
        _,
        producer_id,
        producer_epoch,
        base_sequence,
        record_count,
    ) = _HEADER_UNDER_CRC.unpack(header_under_crc)
    if (kafka_codec_number := attributes & ~_TRANSACTIONAL) >= len(CODECS):
        allowed_values = (
            "0 to 4, a compression, plus 16 in a transaction: no append time or control batches"
        )
        raise invalid_field_error("attributes", attributes, allowed_values)
    if not 1 <= record_count <= KAFKA_RECORDS_PER_BATCH_MAX:
        raise invalid_field_error(
            "the record count", record_count, f"1 to {KAFKA_RECORDS_PER_BATCH_MAX}"
        )
    if last_offset_delta != record_count - 1:
        raise invalid_field_error("the last offset delta", last_offset_delta, f"{record_count - 1}")
    flags = KAFKA_FORMAT_VERSION | CODECS[kafka_codec_number] << CODEC_SHIFT
    # The zeros are filled in when the records are checked. Keywords would double the cost.
    draft = BatchDraft(
        topic_id,
        partition,
        flags,
        last_offset_delta,
        record_count,
        first_timestamp_ms,
        0,
        0,
        payload,
        0,
    )
    if producer_id >= 0:
        if producer_epoch < 0 or base_sequence < 0:
            raise invalid_field_error(
                "the producer's epoch or sequence", min(producer_epoch, base_sequence), "0 or more"
            )
        draft.format_and_flags |= HAS_PRODUCER
        draft.producer_id = producer_id
        draft.producer_epoch = producer_epoch
        draft.base_sequence = base_sequence
    if attributes & _TRANSACTIONAL:
        if producer_id < 0:
            raise invalid_field_error(
                "a transactional batch's producer id", producer_id, "0 or more"
            )
        draft.format_and_flags |= TRANSACTIONAL
    return draft


def transactional_producer_of(batch: bytes) -> tuple[int, int] | None:
    """Return a batch's producer id and epoch, or None if the batch is not transactional.

    This reads only the header, and does not validate the batch.
    """
    if len(batch) < HEADER_BYTES:
        return None
    fields = _FieldsUnderCrc._make(_HEADER_UNDER_CRC.unpack_from(batch, _HEADER_OUTSIDE_CRC.size))
    producer = fields.producer_id, fields.producer_epoch
    return producer if fields.attributes & _TRANSACTIONAL and min(producer) >= 0 else None


def replace_empty_last_batch(batches: bytes) -> bytes:
    """If the last batch has no records, replace it with a control batch at its last offset.

    librdkafka advances its position past a control batch, but not past an empty batch. Programs such as
    Quix Streams read until their position is the partition's end, and would otherwise never finish.
    """
    if not batches.endswith(bytes(4)):
        return batches
    batch_start = 0
    while (
        batch_end := batch_start
        + _LOG_OVERHEAD_BYTES
        + _HEADER_OUTSIDE_CRC.unpack_from(batches, batch_start)[1]
    ) < len(batches):
        batch_start = batch_end
    fields = _FieldsUnderCrc._make(
        _HEADER_UNDER_CRC.unpack_from(batches, batch_start + _HEADER_OUTSIDE_CRC.size)
    )
    if fields.record_count:
        return batches
    offset = _HEADER_OUTSIDE_CRC.unpack_from(batches, batch_start)[0] + fields.last_offset_delta
    header_under_crc = _HEADER_UNDER_CRC.pack(_TRANSACTIONAL | _CONTROL, 0, -1, -1, 0, 0, -1, 1)
    return b"".join(
        (
            batches[:batch_start],
            _encode_header(offset, header_under_crc, _ABORT_RECORD),
            _ABORT_RECORD,
        )
    )


def _crc(header_under_crc: bytes, payload: bytes) -> int:
    return int(google_crc32c.extend(google_crc32c.value(header_under_crc), payload))
