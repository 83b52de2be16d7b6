"""Defines the names of a log's files, and the header that identifies every segment file.

A segment file is a serialized `streamlog.v1.BatchSet`. It begins with `SegmentInfo segment = 2`,
followed by the frames of `batches = 1` (see `streamlog/model/batch`). A sealed file may end with
`SegmentFooter footer = 3`. SegmentInfo has one fixed encoding (docs/internals/formats.md).

A segment file is named after its first offset, in 20 digits, and is stored in the directory of its
Raft group. The `.index` and `.timeindex` files with the same number belong to that segment. A
`.state` file holds the log state of the prefix that ends at its number.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Final

import google_crc32c

from replication.types import (
    GroupId,
    LogPosition,
    Position,
    join_128_bits,
    split_128_bits,
    value_object,
)
from streamlog.model.batch import BatchHeader, CorruptFrame
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion

SEGMENT_FORMAT_VERSION: Final = 1
SEGMENT_INFO_BYTES: Final = 71
SEGMENT_FILE_BYTES_MAX: Final = (1 << 31) - 1
FOOTER_TAG: Final = 0x1A

SEGMENT_SUFFIX: Final = "segment"
INDEX_SUFFIX: Final = "index"
TIME_INDEX_SUFFIX: Final = "timeindex"
STATE_SUFFIX: Final = "state"
TEMPORARY_SUFFIX: Final = "tmp"

_SUFFIXES: Final = (SEGMENT_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX, STATE_SUFFIX)
_HEADER_CHECKSUMMED_FROM_BYTE: Final = 7
_HEAD = struct.Struct("<HBI")
_HEADER_FIELDS_LAYOUT = struct.Struct("<BIBQBQBQBIBQBQBq")
_HEADER_PREFIX_TAGS: Final = (0x4512, 0x0D)
_HEADER_FIELD_TAGS: Final = (0x15, 0x19, 0x21, 0x29, 0x35, 0x39, 0x41, 0x49)


@dataclass(frozen=True, slots=True)
class SegmentIdentity:
    """Identifies the log that a segment file belongs to."""

    cluster_id: int
    """The cluster's 128-bit id."""
    topic_id: int
    """The topic's id, or the Raft group's id for logs outside topics."""
    partition: int
    group_id: GroupId


@dataclass(frozen=True, slots=True)
class SegmentInfo:
    """The header of a segment file."""

    identity: SegmentIdentity
    base_offset: int
    created_at_ms: int
    """When the segment was created, in Unix milliseconds on the node's wall clock."""

    def encode(self) -> bytes:
        """Return the serialized header, which is the first 71 bytes of a segment file."""
        identity = self.identity
        values = (
            SEGMENT_FORMAT_VERSION,
            *split_128_bits(identity.cluster_id),
            identity.topic_id,
            identity.partition,
            identity.group_id,
            self.base_offset,
            self.created_at_ms,
        )
        fields = [
            part
            for tag_and_value in zip(_HEADER_FIELD_TAGS, values, strict=True)
            for part in tag_and_value
        ]
        packed_fields = _HEADER_FIELDS_LAYOUT.pack(*fields)
        return _HEAD.pack(*_HEADER_PREFIX_TAGS, google_crc32c.value(packed_fields)) + packed_fields


@value_object
class SegmentLocation:
    """The location of consecutive frames: their segment, their byte position and their length."""

    segment_base: Position
    """Base offset of the segment, which names its file."""
    position: int
    """Byte position of the first frame."""
    length: int
    """The length in bytes."""


@dataclass(frozen=True, slots=True)
class SegmentCheckpoint:
    """A position up to which a log's segment files are fsynced, with its segment and byte position."""

    end: LogPosition
    segment_base: Position
    position: int
    """The byte position of `end` in the last segment."""


def decode_segment_info(path: str, data: bytes) -> SegmentInfo:
    """Decode the header from the first bytes of a file. Raises DamagedFile or UnknownVersion."""
    if len(data) < SEGMENT_INFO_BYTES:
        raise DamagedFile(path, f"{len(data)} bytes, too few for a segment's head")
    message_tag_and_length, crc_tag, checksum = _HEAD.unpack_from(data)
    if (message_tag_and_length, crc_tag) != _HEADER_PREFIX_TAGS:
        raise DamagedFile(path, "does not begin as a segment")
    if google_crc32c.value(data[_HEADER_CHECKSUMMED_FROM_BYTE:SEGMENT_INFO_BYTES]) != checksum:
        raise DamagedFile(path, "the CRC32C of the segment's head is wrong")
    fields = _HEADER_FIELDS_LAYOUT.unpack_from(data, _HEADER_CHECKSUMMED_FROM_BYTE)
    if fields[::2] != _HEADER_FIELD_TAGS:
        raise DamagedFile(path, "the segment's head has other tags")
    (
        version,
        cluster_id_high,
        cluster_id_low,
        topic_id,
        partition,
        group_id,
        base_offset,
        created_at_ms,
    ) = fields[1::2]
    if version > SEGMENT_FORMAT_VERSION:
        raise UnknownVersion(path, version, SEGMENT_FORMAT_VERSION)
    identity = SegmentIdentity(
        join_128_bits(cluster_id_high, cluster_id_low), topic_id, partition, GroupId(group_id)
    )
    return SegmentInfo(identity, base_offset, created_at_ms)


def check_identity(path: str, info: SegmentInfo, identity: SegmentIdentity, base: int) -> None:
    """Raise DamagedFile unless the file's header matches the expected log and base offset."""
    if info.identity != identity:
        raise DamagedFile(path, f"belongs to {info.identity}, not to {identity}")
    if info.base_offset != base:
        raise DamagedFile(path, f"begins at log position {info.base_offset}, its name says {base}")


def check_frame_belongs_to_log(
    header: BatchHeader, identity: SegmentIdentity, base: int, error_byte_position: int
) -> None:
    """Raise CorruptFrame, at `error_byte_position`, unless the frame belongs to this log and begins at `base`.

    A frame with a valid checksum may still have been meant for another location.
    """
    if (header.topic_id, header.partition) != (identity.topic_id, identity.partition):
        raise CorruptFrame(
            error_byte_position, f"is of topic {header.topic_id}, partition {header.partition}"
        )
    if (actual_base := header.raft_positions()[0]) != base:
        raise CorruptFrame(
            error_byte_position, f"the batch begins at log position {actual_base}, not {base}"
        )


def file_name(offset: int, suffix: str) -> str:
    """Return the name of a segment, index or `.state` file, from its offset and suffix."""
    return f"{offset:020d}.{suffix}"


def parse_file_name(name: str) -> tuple[int, str] | None:
    """Return the offset and suffix in the name of a segment, index or `.state` file, or else None."""
    offset_digits, _, suffix = name.partition(".")
    if suffix in _SUFFIXES and len(offset_digits) == 20 and offset_digits.isdecimal():
        return int(offset_digits), suffix
    return None
