"""Writes and reads frames, which are the stored form of batches. A frame is also valid protobuf.

A frame is one element of `streamlog.v1.BatchSet.batches`, so any run of whole frames is a
serialized BatchSet, and a slice of a segment file can be sent as it is. All integers are
little-endian. Every field has a fixed position:

    at  size  what
     0   1    0x0A, BatchSet.batches
     1   4    bytes that follow, a varint padded to four bytes (at most 2^28 - 1)
     5   5    0x0D, frame_crc32c: CRC32C over everything after it
    10   5    0x15, format_and_flags
    15   9    0x19, topic_id
    24   5    0x25, partition
    29   9    0x29, base_offset
    38   9    0x31, term
    47   5    0x3D, last_offset_delta
    52   5    0x45, record_count
    57   9    0x49, first_timestamp_ms
    66   9    0x51, max_timestamp_ms
    75   9    0x59, producer_id
    84   5    0x65, producer_epoch
    89   5    0x6D, base_sequence
    94   5    0x75, schema_id
    99   5    0x7D, routing_epoch
   104   6    0x85 0x01, encryption_key_id
   110  10    0x89 0x01, delete_horizon_ms, or the slot if HAS_DELETE_HORIZON is clear
   120   6    0x95 0x01, payload_crc32c
   126   6    0x9D 0x01, uncompressed_bytes
   132   2    0xA2 0x01, payload
   134   4    its length, a varint padded to four bytes
   138   n    payload
 138+n   m    extensions: fields this version does not know; kept, covered by the frame's CRC

A frame also names its position in the Raft log, which is `base_offset << slot_bits | slot`. The field
`delete_horizon_ms` holds `slot_bits << 32 | slot`. That is 0 in a log whose positions are its offsets,
and clients ignore it. `replication.types.GroupCreation` explains the slots.

A frame has two checksums. The frame's checksum covers the stored bytes, and nodes verify it. The
payload's checksum covers the payload and the producer's header fields (`payload_crc32c`), and
clients verify it end to end. A leader that stamps the append time first verifies the producer's
checksum, and then recomputes it.

After a crash a frame may be torn or missing, so no field is trusted until the CRC is verified.

Invariant: `read_header(draft.frame(base, term), 0)` returns the draft's fields.

Headers are read with `struct`, because parsing them with protobuf would copy the payload. The code
here is the reference for `streamlog/extensions/_frames.c`, which is used where it was built.
`record_set` encodes the payload, and `streamlog/storage/validation` validates producers' batches.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, Protocol

import google_crc32c

from streamlog.extensions import compiled_frames

FORMAT_VERSION: Final = 1
"""The version number of the native batch format, whose payload is a protobuf RecordSet.

Native clients send and receive only this format.
"""
KAFKA_FORMAT_VERSION: Final = 2
"""The format whose payload is a Kafka batch's records, as its producer sent them (`kafka_records`).
"""
NEWEST_FORMAT_VERSION: Final = KAFKA_FORMAT_VERSION

CODEC_NONE: Final = 1
CODEC_ZSTD: Final = 2
# In Kafka's format only:
CODEC_GZIP: Final = 3
CODEC_SNAPPY: Final = 4
CODEC_LZ4: Final = 5

VERSION_MASK: Final = 0xFF
CODEC_SHIFT: Final = 8
CODEC_MASK: Final = 0xF00
APPEND_TIME: Final = 1 << 12
CONTROL: Final = 1 << 13
TRANSACTIONAL: Final = 1 << 14
HAS_PRODUCER: Final = 1 << 15
HAS_EXPIRY: Final = 1 << 16
HAS_DELETE_HORIZON: Final = 1 << 17
ENCRYPTED: Final = 1 << 18
KNOWN_FLAGS: Final = 0x7FFFF
"""The bits that a stored batch may have: the version, the codec and the flags above."""
DEDUPLICATE: Final = 1 << 19
"""The batch flag by which a producer asks to drop records whose ids the partition already has.

The flag is never stored.
"""
BROKER_FLAGS: Final = APPEND_TIME | HAS_DELETE_HORIZON
"""The flags that a node may set later. The payload's checksum does not cover them."""

RECORDS_PER_BATCH_MAX: Final = 16_384
IDS_PER_BATCH_MAX: Final = 1_000
ID_BYTES_MAX: Final = 64
KAFKA_RECORDS_PER_BATCH_MAX: Final = 1 << 20
PAYLOAD_BYTES_MAX: Final = 64 * 1024 * 1024
"""The size limit of a payload, both before and after decompression."""

SLOT_BITS_SHIFT: Final = 32
SLOT_BITS_MASK: Final = 0xF

FRAME_TAG: Final = 0x0A
FRAME_LENGTH_END: Final = 5
"""The byte offset within a frame at which its length field ends.

The length counts the bytes from there on.
"""
CRC_COVERAGE_START: Final = 10
"""The byte offset within a frame from which the frame's CRC covers it."""
VERSION_POSITION: Final = 11
"""The byte offset of the format version within a frame."""
PREFIX_BYTES: Final = 138
"""The size of a frame's fixed header, which is also the byte offset at which its payload begins."""

_CRC_TAG: Final = 0x0D
_PAYLOAD_TAG: Final = 0x01A2
_HEADER_STRUCT = struct.Struct("<BIBIxIxQxIxQxQxIxIxqxqxQxIxIxIxI2xI2xq2xI2xIHI")
_LENGTH_AND_CRC_STRUCT = struct.Struct("<BIBI")
_FIELDS_AFTER_CRC_STRUCT = struct.Struct("<BIBQBIBQBQBIBIBqBqBQBIBIBIBIHIHqHIHIHI")
_SIZE_AND_OFFSETS_STRUCT = struct.Struct("<BI25xQ10xI")
_FLAGS_AND_SLOT_STRUCT = struct.Struct("<11xI97xq")
_FLAGS_AND_COUNT_STRUCT = struct.Struct("<11xI38xI")
_PRODUCER_FIELDS = struct.Struct("<IIIIqqQIIIIII")
_VARINT_PADDING: Final = 0x00808080
_CONTINUATION_BITS: Final = 0x80808080


class CorruptFrame(Exception):
    """The bytes are not a complete, valid frame, which is the stored form of a record batch."""

    def __init__(self, position: int, detail: str) -> None:
        self.position = position
        self.detail = detail
        super().__init__(f"no valid frame at byte {position}: {detail}")


class BatchHeader(NamedTuple):
    """The header fields of a stored record batch. Invariant: its positions and lengths are consistent."""

    frame_bytes: int
    """The size of the whole frame, including its tag and length."""
    frame_crc32c: int
    format_and_flags: int
    topic_id: int
    partition: int
    base_offset: int
    term: int
    last_offset_delta: int
    record_count: int
    first_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    schema_id: int
    routing_epoch: int
    encryption_key_id: int
    delete_horizon_ms: int
    payload_crc32c: int
    uncompressed_bytes: int
    payload_bytes: int

    @property
    def end_offset(self) -> int:
        """The offset after the batch's last record."""
        return self.base_offset + self.last_offset_delta + 1

    @property
    def slot_bits(self) -> int:
        """The number of low bits that a Raft position has besides the offset, in this batch's log.

        These bits number the control entries that take no offset. It is 0 if positions equal offsets.
        """
        if self.format_and_flags & HAS_DELETE_HORIZON:
            return 0
        return self.delete_horizon_ms >> SLOT_BITS_SHIFT & SLOT_BITS_MASK

    def raft_positions(self) -> tuple[int, int]:
        """Return the positions at which the frame begins and ends in its Raft log."""
        base_offset = self.base_offset
        end_offset = base_offset + self.last_offset_delta + 1
        slot_field = self.delete_horizon_ms
        if self.format_and_flags & (CONTROL | HAS_DELETE_HORIZON):
            return _raft_positions(base_offset, end_offset, self.format_and_flags, slot_field)
        slot_bits = (
            slot_field >> SLOT_BITS_SHIFT & SLOT_BITS_MASK
        )  # Every append comes here, so it saves a call.
        return base_offset << slot_bits | slot_field & (1 << slot_bits) - 1, end_offset << slot_bits

    @property
    def span(self) -> int:
        """The number of offsets from the batch's first to its last, inclusive."""
        return self.last_offset_delta + 1

    @property
    def version(self) -> int:
        """The version of the batch's format, which also tells native records from Kafka's."""
        return self.format_and_flags & VERSION_MASK

    @property
    def codec(self) -> int:
        """The compression codec, such as CODEC_NONE or CODEC_ZSTD."""
        return (self.format_and_flags & CODEC_MASK) >> CODEC_SHIFT

    @property
    def control(self) -> bool:
        """Whether the payload is a ControlRecord. Consumers skip such a batch."""
        return bool(self.format_and_flags & CONTROL)

    @property
    def has_producer(self) -> bool:
        """Whether the batch has the producer id, epoch and sequence number of an idempotent producer."""
        return bool(self.format_and_flags & HAS_PRODUCER)

    @property
    def has_append_time(self) -> bool:
        """Whether every record's timestamp is the time of the append, which is in max_timestamp_ms."""
        return bool(self.format_and_flags & APPEND_TIME)

    @property
    def is_encrypted(self) -> bool:
        """Whether the payload is encrypted, so that nodes cannot read it."""
        return bool(self.format_and_flags & ENCRYPTED)

    def payload(self, buffer: bytes, position: int) -> bytes:
        """Return the payload of the frame at byte `position` of the buffer, from which this header was read."""
        payload_start = position + PREFIX_BYTES
        return buffer[payload_start : payload_start + self.payload_bytes]


class ProducerFields(Protocol):
    """The batch header fields that a producer sets. RecordBatch, BatchHeader and BatchDraft have them."""

    @property
    def format_and_flags(self) -> int: ...
    @property
    def partition(self) -> int: ...
    @property
    def last_offset_delta(self) -> int: ...
    @property
    def record_count(self) -> int: ...
    @property
    def first_timestamp_ms(self) -> int: ...
    @property
    def max_timestamp_ms(self) -> int: ...
    @property
    def producer_id(self) -> int: ...
    @property
    def producer_epoch(self) -> int: ...
    @property
    def base_sequence(self) -> int: ...
    @property
    def schema_id(self) -> int: ...
    @property
    def routing_epoch(self) -> int: ...
    @property
    def encryption_key_id(self) -> int: ...
    @property
    def uncompressed_bytes(self) -> int: ...


def _raft_positions(
    base_offset: int, end_offset: int, flags: int, slot_field: int
) -> tuple[int, int]:
    slot_bits = slot_field >> SLOT_BITS_SHIFT & SLOT_BITS_MASK
    if flags & HAS_DELETE_HORIZON or not slot_bits:
        return base_offset, end_offset
    base_position = base_offset << slot_bits | slot_field & (1 << slot_bits) - 1
    return base_position, base_position + 1 if flags & CONTROL else end_offset << slot_bits


def padded_varint(value: int) -> int:
    """Encode `value`, from 0 to 2^28 - 1, as a four-byte varint in a little-endian integer."""
    return (
        _VARINT_PADDING
        | (value & 0x7F)
        | (value & 0x3F80) << 1
        | (value & 0x1FC000) << 2
        | (value & 0xFE00000) << 3
    )


def read_padded_varint(encoded_varint: int) -> int:
    """Decode the result of `padded_varint`. Return -1 if the four bytes are not a padded varint."""
    if encoded_varint & _CONTINUATION_BITS != _VARINT_PADDING:
        return -1
    return (
        (encoded_varint & 0x7F)
        | (encoded_varint & 0x7F00) >> 1
        | (encoded_varint & 0x7F0000) >> 2
        | (encoded_varint >> 24) << 21
    )


def payload_crc32c(fields: ProducerFields, payload: bytes) -> int:
    """Return the end-to-end checksum: the CRC32C of the producer's fields followed by the payload.

    The fields are packed little-endian without gaps, in this order:
    u32 format_and_flags without BROKER_FLAGS, u32 partition,
    u32 last_offset_delta, u32 record_count, i64 first_timestamp_ms, i64 max_timestamp_ms (0 when
    APPEND_TIME is set), u64 producer_id, u32 producer_epoch, u32 base_sequence, u32 schema_id,
    u32 routing_epoch, u32 encryption_key_id, u32 uncompressed_bytes.
    """
    flags = fields.format_and_flags
    packed_fields = _PRODUCER_FIELDS.pack(
        flags & ~BROKER_FLAGS & 0xFFFFFFFF,
        fields.partition,
        fields.last_offset_delta,
        fields.record_count,
        fields.first_timestamp_ms,
        0 if flags & APPEND_TIME else fields.max_timestamp_ms,
        fields.producer_id,
        fields.producer_epoch,
        fields.base_sequence,
        fields.schema_id,
        fields.routing_epoch,
        fields.encryption_key_id,
        fields.uncompressed_bytes,
    )
    checksum: int = google_crc32c.extend(google_crc32c.value(packed_fields), payload)
    return checksum


@dataclass(slots=True, unsafe_hash=True)
class BatchDraft:
    """A batch that is complete except for its offset and term.

    Invariant: `payload_checksum` matches the other fields. Never change a draft after passing it
    on. The class is not frozen only because that would triple the cost of creating one.
    """

    topic_id: int
    partition: int
    format_and_flags: int
    last_offset_delta: int
    record_count: int
    first_timestamp_ms: int
    max_timestamp_ms: int
    uncompressed_bytes: int
    payload: bytes
    payload_checksum: int
    producer_id: int = 0
    producer_epoch: int = 0
    base_sequence: int = 0
    schema_id: int = 0
    routing_epoch: int = 0
    encryption_key_id: int = 0
    delete_horizon_ms: int = 0

    @property
    def span(self) -> int:
        """The number of offsets that the batch takes, which is at least one."""
        return self.last_offset_delta + 1

    @property
    def size_bytes(self) -> int:
        """The size that the batch will have in the log, including its header."""
        return PREFIX_BYTES + len(self.payload)

    @property
    def codec(self) -> int:
        """The compression codec, such as CODEC_NONE or CODEC_ZSTD."""
        return (self.format_and_flags & CODEC_MASK) >> CODEC_SHIFT

    @property
    def has_producer(self) -> bool:
        """Whether the batch has the producer id, epoch and sequence number of an idempotent producer."""
        return bool(self.format_and_flags & HAS_PRODUCER)

    def with_append_time(self, append_time_ms: int) -> BatchDraft:
        """Return a copy whose records have the append time, in Unix milliseconds, as timestamp."""
        timestamped_draft = replace(
            self,
            format_and_flags=self.format_and_flags | APPEND_TIME,
            max_timestamp_ms=append_time_ms,
        )
        timestamped_draft.payload_checksum = payload_crc32c(timestamped_draft, self.payload)
        return timestamped_draft

    def frame(
        self, base: int, term: int, append_time_ms: int | None = None, *, slot_bits: int = 0
    ) -> bytes:
        """Serialize the batch for the log, at the Raft position `base` and in the Raft `term`.

        If `append_time_ms` is given, it becomes the timestamp of all records.
        """
        if append_time_ms is not None:
            return self.with_append_time(append_time_ms).frame(base, term, slot_bits=slot_bits)
        slot_field = self.delete_horizon_ms
        if slot_bits:
            base, slot_field = (
                base >> slot_bits,
                slot_bits << SLOT_BITS_SHIFT | base & (1 << slot_bits) - 1,
            )
        compiled_codec = compiled_frames.codec
        if compiled_codec and (frame := compiled_codec.build_frame(self, base, term, slot_field)):
            return frame
        payload = self.payload
        payload_size = len(payload)
        fields_after_crc = _FIELDS_AFTER_CRC_STRUCT.pack(
            0x15, self.format_and_flags,
            0x19, self.topic_id,
            0x25, self.partition,
            0x29, base,
            0x31, term,
            0x3D, self.last_offset_delta,
            0x45, self.record_count,
            0x49, self.first_timestamp_ms,
            0x51, self.max_timestamp_ms,
            0x59, self.producer_id,
            0x65, self.producer_epoch,
            0x6D, self.base_sequence,
            0x75, self.schema_id,
            0x7D, self.routing_epoch,
            0x0185, self.encryption_key_id,
            0x0189, slot_field,
            0x0195, self.payload_checksum,
            0x019D, self.uncompressed_bytes,
            _PAYLOAD_TAG, padded_varint(payload_size),
        )  # fmt: skip
        checksum = google_crc32c.extend(google_crc32c.value(fields_after_crc), payload)
        encoded_length = padded_varint(PREFIX_BYTES - FRAME_LENGTH_END + payload_size)
        return b"".join(
            (
                _LENGTH_AND_CRC_STRUCT.pack(FRAME_TAG, encoded_length, _CRC_TAG, checksum),
                fields_after_crc,
                payload,
            )
        )


class ProducerBatchMessage(ProducerFields, Protocol):
    """The interface of a parsed protobuf `streamlog.v1.RecordBatch`, as a producer sends it."""

    @property
    def payload_crc32c(self) -> int: ...


def draft_from_message(message: ProducerBatchMessage, payload: bytes, topic_id: int) -> BatchDraft:
    """Return a draft of the batch that a producer sent, without validating it.

    `payload` is `message.payload`. The caller passes it so that it is copied out of the message
    only once.
    """
    return BatchDraft(
        topic_id=topic_id,
        partition=message.partition,
        format_and_flags=message.format_and_flags,
        last_offset_delta=message.last_offset_delta,
        record_count=message.record_count,
        first_timestamp_ms=message.first_timestamp_ms,
        max_timestamp_ms=message.max_timestamp_ms,
        uncompressed_bytes=message.uncompressed_bytes,
        payload=payload,
        payload_checksum=message.payload_crc32c,
        producer_id=message.producer_id,
        producer_epoch=message.producer_epoch,
        base_sequence=message.base_sequence,
        schema_id=message.schema_id,
        routing_epoch=message.routing_epoch,
        encryption_key_id=message.encryption_key_id,
    )


def draft_of_payload(
    payload: bytes,
    *,
    topic_id: int,
    partition: int,
    record_count: int,
    timestamp_ms: int,
    codec: int = CODEC_NONE,
    uncompressed_bytes: int | None = None,
    flags: int = 0,
) -> BatchDraft:
    """Return a draft of a batch that the node builds itself, such as a control batch.

    `flags` holds flags such as CONTROL, without the version and the codec. `timestamp_ms` becomes
    both the first and the largest timestamp. `uncompressed_bytes` defaults to the payload's size.
    """
    draft = BatchDraft(
        topic_id=topic_id,
        partition=partition,
        format_and_flags=FORMAT_VERSION | codec << CODEC_SHIFT | flags,
        last_offset_delta=record_count - 1,
        record_count=record_count,
        first_timestamp_ms=timestamp_ms,
        max_timestamp_ms=timestamp_ms,
        uncompressed_bytes=len(payload) if uncompressed_bytes is None else uncompressed_bytes,
        payload=payload,
        payload_checksum=0,
    )
    draft.payload_checksum = payload_crc32c(draft, payload)
    return draft


def frame_length(buffer: bytes, byte_position: int) -> int | None:
    """Return the size of the frame at byte `byte_position` of the buffer, or None if under five bytes are left.

    Raises CorruptFrame if no frame begins there.
    """
    if len(buffer) - byte_position < FRAME_LENGTH_END:
        return None
    if buffer[byte_position] != FRAME_TAG:
        raise CorruptFrame(
            byte_position, f"tag {buffer[byte_position]:#04x} instead of {FRAME_TAG:#04x}"
        )
    length_field = int.from_bytes(
        buffer[byte_position + 1 : byte_position + FRAME_LENGTH_END], "little"
    )
    length = read_padded_varint(length_field)
    if length < PREFIX_BYTES - FRAME_LENGTH_END:
        raise CorruptFrame(
            byte_position, f"length field {length_field:#010x} is not one of a frame"
        )
    return FRAME_LENGTH_END + length


def read_size_and_offsets(buffer: bytes, byte_position: int) -> tuple[int, int, int]:
    """Return the size, base offset and exclusive end offset of the frame at `byte_position`.

    This is the cheapest way to step over frames. Raises CorruptFrame.
    """
    try:
        tag, length_field, base_offset, last_offset_delta = _SIZE_AND_OFFSETS_STRUCT.unpack_from(
            buffer, byte_position
        )
    except struct.error:
        raise CorruptFrame(byte_position, "cut short within the header") from None
    if tag != FRAME_TAG or length_field & _CONTINUATION_BITS != _VARINT_PADDING:
        raise CorruptFrame(byte_position, "no frame begins here")
    length = (
        (length_field & 0x7F)
        | (length_field & 0x7F00) >> 1
        | (length_field & 0x7F0000) >> 2
        | (length_field >> 24) << 21
    )
    if length < PREFIX_BYTES - FRAME_LENGTH_END:
        raise CorruptFrame(byte_position, f"length {length} is too small for a frame")
    return FRAME_LENGTH_END + length, base_offset, base_offset + last_offset_delta + 1


def read_size_and_positions(buffer: bytes, byte_position: int) -> tuple[int, int, int]:
    """Return the size of the frame at byte `byte_position` of the buffer, and its start and end Raft positions."""
    frame_bytes, base_offset, end_offset = read_size_and_offsets(buffer, byte_position)
    try:
        flags, slot_field = _FLAGS_AND_SLOT_STRUCT.unpack_from(buffer, byte_position)
    except struct.error:
        raise CorruptFrame(byte_position, "cut short within the header") from None
    return (
        (frame_bytes, *_raft_positions(base_offset, end_offset, flags, slot_field))
        if slot_field
        else (frame_bytes, base_offset, end_offset)
    )


def drop_frames_without_offsets(frames: bytes, slot_bits: int) -> bytes:
    """Return concatenated stored batches without the Raft control entries that take no offset.

    The bytes are copied only if there is such an entry, which is rare.
    """
    if not slot_bits or (
        (compiled_codec := compiled_frames.codec) and compiled_codec.has_only_data(frames)
    ):
        return frames
    kept_slices: list[bytes] = []
    slice_start = byte_position = 0
    while byte_position < len(frames):
        frame_bytes, base_position, end_position = read_size_and_positions(frames, byte_position)
        if base_position >> slot_bits == end_position >> slot_bits:
            kept_slices.append(frames[slice_start:byte_position])
            slice_start = byte_position + frame_bytes
        byte_position += frame_bytes
    return b"".join((*kept_slices, frames[slice_start:])) if kept_slices else frames


def count_user_records(buffer: bytes, byte_position: int) -> int:
    """Return the number of records in the frame at `byte_position`, or 0 for a control batch.

    The caller must already have checked the frame with `read_size_and_offsets`.
    """
    flags, record_count = _FLAGS_AND_COUNT_STRUCT.unpack_from(buffer, byte_position)
    return 0 if flags & CONTROL else int(record_count)


def read_header(buffer: bytes, byte_position: int = 0) -> BatchHeader:
    """Return the header of the frame at `byte_position`. The payload need not be in the buffer.

    Raises CorruptFrame if the tags or lengths are invalid. The CRC is not checked.
    """
    compiled_codec = compiled_frames.codec
    if compiled_codec and (
        header := compiled_codec.read_header(buffer, byte_position, BatchHeader)
    ):
        return header
    try:
        fields = _HEADER_STRUCT.unpack_from(buffer, byte_position)
    except struct.error:
        raise CorruptFrame(byte_position, "cut short within the header") from None
    length_field = fields[1]
    payload_length_field = fields[-1]
    if (
        fields[0] != FRAME_TAG
        or fields[2] != _CRC_TAG
        or fields[-2] != _PAYLOAD_TAG
        or length_field & _CONTINUATION_BITS != _VARINT_PADDING
        or payload_length_field & _CONTINUATION_BITS != _VARINT_PADDING
    ):
        raise CorruptFrame(byte_position, "the fixed tags are not there")
    frame_bytes = FRAME_LENGTH_END + (
        (length_field & 0x7F)
        | (length_field & 0x7F00) >> 1
        | (length_field & 0x7F0000) >> 2
        | (length_field >> 24) << 21
    )
    payload_bytes = (
        (payload_length_field & 0x7F)
        | (payload_length_field & 0x7F00) >> 1
        | (payload_length_field & 0x7F0000) >> 2
        | (payload_length_field >> 24) << 21
    )
    if PREFIX_BYTES + payload_bytes > frame_bytes:
        raise CorruptFrame(
            byte_position, f"payload of {payload_bytes} bytes in a frame of {frame_bytes}"
        )
    return tuple.__new__(
        BatchHeader, (frame_bytes, *fields[3:-2], payload_bytes)
    )  # `_make` is a call more.


def check_frame(buffer: bytes, byte_position: int, header: BatchHeader) -> None:
    """Raise CorruptFrame unless the whole frame is in the buffer and its CRC is right."""
    frame_end = byte_position + header.frame_bytes
    if frame_end > len(buffer):
        raise CorruptFrame(byte_position, f"{header.frame_bytes} bytes, but the buffer ends before")
    checksum = checksum_of(buffer, byte_position + CRC_COVERAGE_START, frame_end)
    if checksum != header.frame_crc32c:
        raise CorruptFrame(
            byte_position, f"CRC32C is {checksum:#010x}, the frame says {header.frame_crc32c:#010x}"
        )


def checksum_of(buffer: bytes, start: int, end: int) -> int:
    """Return the CRC32C of buffer[start:end]. The optional C extension computes it without a copy."""
    compiled_codec = compiled_frames.codec
    checksum: int | None = compiled_codec.checksum(buffer, start, end) if compiled_codec else None
    return google_crc32c.value(buffer[start:end]) if checksum is None else checksum


def extend_checksum(checksum: int, frame: bytes) -> int:
    """Continue the running CRC32C `checksum` over one whole stored batch, and return the new value.

    The CRC in the batch's header must be correct. The optional C extension derives the result from that
    CRC, and so does not read a large batch again.
    """
    compiled_codec = compiled_frames.codec
    extended_checksum: int | None = (
        compiled_codec.extend_checksum(checksum, frame) if compiled_codec else None
    )
    return google_crc32c.extend(checksum, frame) if extended_checksum is None else extended_checksum


def is_payload_intact(header: BatchHeader, payload: bytes) -> bool:
    """Return whether the payload matches the producer's end-to-end checksum."""
    return payload_crc32c(header, payload) == header.payload_crc32c


def iterate_frames(
    buffer: bytes, byte_position: int = 0, end: int | None = None
) -> Iterator[tuple[int, BatchHeader]]:
    """Yield the byte offset and the header of each frame in `buffer`, from byte `byte_position` up to `end`.

    Raises CorruptFrame unless that range holds only whole frames. CRCs are not checked.
    """
    stop = len(buffer) if end is None else end
    while byte_position < stop:
        header = read_header(buffer, byte_position)
        if byte_position + header.frame_bytes > stop:
            raise CorruptFrame(byte_position, "the buffer ends within the frame")
        yield byte_position, header
        byte_position += header.frame_bytes
