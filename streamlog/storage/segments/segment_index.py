"""Implements a segment's two sparse indexes: offset to byte position, and time to offset.

A segment is divided into ranges of whole frames. A range has at most `interval` bytes, unless it is
a single longer frame. An offset entry marks the beginning of each range and carries the CRC32C of
the range *before* it, so that a read of many small frames is checked range by range. Entry 0 marks
the first frame, and the range before it is the SegmentInfo. A sealed index ends with an entry at
the end of the data.

    range k = [positions[k], positions[k + 1]),   its CRC32C is crcs[k + 1]

A time entry (t, o) means that the largest timestamp of the segment's data batches rises to t within
the range that begins at offset o. These timestamps ascend strictly, so the first batch at or after
a given time is in the range of the first entry whose t is at or above that time. Control batches and
batches without records do not count.

On disk both indexes are sealed files (docs/internals/formats.md). Each has a header, with its own
CRC32C so that it can be read alone, followed by columns. A missing or damaged index is rebuilt from
the segment.

Each range and each time entry takes 16 bytes of memory. With ranges of 16 KiB, that is 1 to 2 MiB
per GiB of data.

Invariant: offsets and positions ascend strictly, except for the end entry of an empty segment.
"""

from __future__ import annotations

import struct
import sys
from array import array
from bisect import bisect_left, bisect_right
from dataclasses import dataclass, replace
from typing import Final

import google_crc32c

from replication.errors import invariant
from replication.ports import Disk
from streamlog.model.batch import extend_checksum
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion, read_sealed, write_sealed

INDEX_VERSION: Final = 1
NO_TIMESTAMP: Final = -(1 << 63)
"""The value that stands for the largest timestamp of a segment without data batches."""

INDEX_HEAD_BYTES: Final = 40
OFFSET_INDEX_MAGIC: Final = b"SLOFFIDX"
TIME_INDEX_MAGIC: Final = b"SLTIMIDX"
_HEAD = struct.Struct("<IQQQq")
_HEAD_CRC = struct.Struct("<I")


@dataclass(frozen=True, slots=True)
class IndexHeader:
    """The header of an index file, which summarizes its segment."""

    entry_count: int
    base: int
    end: int
    data_bytes: int
    """The byte position in the segment file at which the last frame ends."""
    max_timestamp_ms: int


class SegmentIndex:
    """The sparse offset index and the time index of one segment.

    They are either built as the segment grows, or loaded from their files.
    """

    __slots__ = (
        "_interval_bytes",
        "crcs",
        "last_range_crc",
        "max_timestamp_ms",
        "offsets",
        "positions",
        "sealed",
        "time_offsets",
        "timestamps",
    )

    def __init__(self, base: int, first_position: int, info_crc: int, interval: int) -> None:
        self._interval_bytes = interval
        self.offsets = array("Q", (base,))
        self.positions = array("I", (first_position,))
        self.crcs = array("I", (info_crc,))
        self.timestamps = array("q")
        self.time_offsets = array("Q")
        self.last_range_crc = 0
        """The running CRC32C of the frames that were appended since the index's last offset entry."""
        self.max_timestamp_ms = NO_TIMESTAMP
        self.sealed = False

    @property
    def size_bytes(self) -> int:
        """The approximate memory that the indexes take."""
        return 16 * (len(self.offsets) + len(self.timestamps)) + 512

    def append(self, base: int, position: int, frame: bytes, timestamp_ms: int | None) -> None:
        """Add an appended frame to the indexes.

        `timestamp_ms` is the largest timestamp in the frame, or None if the frame has no records.
        """
        range_start_position = self.positions[-1]
        if (
            position != range_start_position
            and position - range_start_position + len(frame) > self._interval_bytes
        ):
            self._close_range(base, position)
        if len(frame) > self._interval_bytes:
            self.last_range_crc = extend_checksum(self.last_range_crc, frame)
        else:  # Reading a small frame costs less than another call.
            self.last_range_crc = google_crc32c.extend(self.last_range_crc, frame)
        if timestamp_ms is not None and timestamp_ms > self.max_timestamp_ms:
            self.max_timestamp_ms = timestamp_ms
            if self.time_offsets and self.time_offsets[-1] == self.offsets[-1]:
                self.timestamps[-1] = timestamp_ms
            else:
                self.timestamps.append(timestamp_ms)
                self.time_offsets.append(self.offsets[-1])

    def undo(self, position: int, previous_range_crc: int, max_timestamp_ms: int) -> None:
        """Revert the indexes to their state before the frame at the byte `position` was appended.

        `previous_range_crc` and `max_timestamp_ms` are the values that `last_range_crc` and the largest timestamp had
        before that append.
        """
        self.sealed = False
        kept_entry_count = max(1, bisect_left(self.positions, position))
        del (
            self.offsets[kept_entry_count:],
            self.positions[kept_entry_count:],
            self.crcs[kept_entry_count:],
        )
        self.last_range_crc = previous_range_crc
        removed_time_entry_offset = None
        while self.timestamps and self.timestamps[-1] > max_timestamp_ms:
            self.timestamps.pop()
            removed_time_entry_offset = self.time_offsets.pop()
        if (
            removed_time_entry_offset is not None
            and max_timestamp_ms != NO_TIMESTAMP
            and (not self.timestamps or self.timestamps[-1] < max_timestamp_ms)
        ):
            # The entry was raised in place within its range: put back what it was.
            self.timestamps.append(max_timestamp_ms)
            self.time_offsets.append(removed_time_entry_offset)
        self.max_timestamp_ms = max_timestamp_ms

    def seal(self, end: int, position: int) -> None:
        """Complete the index of a segment that ends at the offset `end` and at the byte `position`."""
        invariant(not self.sealed, "an index is sealed once")
        if position != self.positions[-1]:
            self._close_range(end, position)
        self.sealed = True

    def find_range(self, offset: int) -> int:
        """Return the number of the last index entry at or below `offset`, where a read must begin."""
        return max(0, bisect_right(self.offsets, offset) - 1)

    def find_offset_by_time(self, timestamp_ms: int) -> int | None:
        """Return the indexed offset from which to search for the first record at or after `timestamp_ms`.

        Return None if all records of the segment are older.
        """
        index = bisect_left(self.timestamps, timestamp_ms)
        return self.time_offsets[index] if index < len(self.time_offsets) else None

    def encode_offset_index(self) -> bytes:
        """Return the content of a sealed segment's `.index` file."""
        header = self._encode_header(len(self.offsets))
        return (
            header
            + _encode_column(self.offsets)
            + _encode_column(self.positions)
            + _encode_column(self.crcs)
        )

    def encode_time_index(self) -> bytes:
        """Return the content of a sealed segment's `.timeindex` file."""
        header = self._encode_header(len(self.timestamps))
        return header + _encode_column(self.timestamps) + _encode_column(self.time_offsets)

    def _encode_header(self, entry_count: int) -> bytes:
        invariant(self.sealed, "only a sealed index is saved")
        header_fields = _HEAD.pack(
            entry_count,
            self.offsets[0],
            self.offsets[-1],
            self.positions[-1],
            self.max_timestamp_ms,
        )
        return header_fields + _HEAD_CRC.pack(google_crc32c.value(header_fields))

    def _close_range(self, offset: int, position: int) -> None:
        self.offsets.append(offset)
        self.positions.append(position)
        self.crcs.append(self.last_range_crc)
        self.last_range_crc = 0


def decode_index_header(path: str, content: bytes) -> IndexHeader:
    """Decode the header from the first 40 bytes of the content. Raises DamagedFile."""
    if len(content) < INDEX_HEAD_BYTES:
        raise DamagedFile(path, f"{len(content)} bytes, too few for an index")
    header_fields = content[: _HEAD.size]
    if _HEAD_CRC.unpack_from(content, _HEAD.size) != (google_crc32c.value(header_fields),):
        raise DamagedFile(path, "the CRC32C of the index's head is wrong")
    return IndexHeader(*_HEAD.unpack(header_fields))


def decode_index(
    path: str, offset_index_content: bytes, time_index_content: bytes, interval: int
) -> SegmentIndex:
    """Decode a complete segment's index from the contents of its `.index` and `.timeindex` files.

    Raises DamagedFile, which names `path`.
    """
    header = decode_index_header(path, offset_index_content)
    time_header = decode_index_header(path, time_index_content)
    offset_count = header.entry_count
    timestamp_count = time_header.entry_count
    header_bytes = INDEX_HEAD_BYTES
    if (
        len(offset_index_content) != header_bytes + 16 * offset_count
        or len(time_index_content) != header_bytes + 16 * timestamp_count
        or offset_count == 0
    ):
        raise DamagedFile(
            path,
            f"{len(offset_index_content)} and {len(time_index_content)} bytes for {offset_count} and {timestamp_count} entries",
        )
    if replace(header, entry_count=0) != replace(time_header, entry_count=0):
        raise DamagedFile(
            path, f"the two indexes are of different moments: {header}, {time_header}"
        )
    index = SegmentIndex(header.base, 0, 0, interval)
    index.offsets = _decode_column(
        "Q", offset_index_content[header_bytes : header_bytes + 8 * offset_count]
    )
    index.positions = _decode_column(
        "I",
        offset_index_content[header_bytes + 8 * offset_count : header_bytes + 12 * offset_count],
    )
    index.crcs = _decode_column("I", offset_index_content[header_bytes + 12 * offset_count :])
    index.timestamps = _decode_column(
        "q", time_index_content[header_bytes : header_bytes + 8 * timestamp_count]
    )
    index.time_offsets = _decode_column(
        "Q", time_index_content[header_bytes + 8 * timestamp_count :]
    )
    index.max_timestamp_ms = header.max_timestamp_ms
    index.sealed = True
    return index


async def save_index(disk: Disk, path: str, time_path: str, index: SegmentIndex) -> None:
    """Durably write a complete segment's `.index` and `.timeindex` files. Raises OSError."""
    offset_index_content = index.encode_offset_index()
    time_index_content = index.encode_time_index()
    await write_sealed(disk, path, OFFSET_INDEX_MAGIC, INDEX_VERSION, offset_index_content)
    await write_sealed(disk, time_path, TIME_INDEX_MAGIC, INDEX_VERSION, time_index_content)


async def load_index(
    disk: Disk, path: str, time_path: str, interval_bytes: int
) -> SegmentIndex | None:
    """Load a segment's `.index` and `.timeindex` files. Return None if either is missing or damaged.

    Raises UnknownVersion or OSError.
    """
    try:
        offset_index_file = await read_sealed(disk, path, OFFSET_INDEX_MAGIC, INDEX_VERSION)
        time_index_file = await read_sealed(disk, time_path, TIME_INDEX_MAGIC, INDEX_VERSION)
        if offset_index_file is None or time_index_file is None:
            return None
        return decode_index(
            path, offset_index_file.content, time_index_file.content, interval_bytes
        )
    except UnknownVersion:
        raise
    except DamagedFile:
        return None


def _encode_column(values: array[int]) -> bytes:
    if sys.byteorder == "big":
        values = values[:]
        values.byteswap()
    return values.tobytes()


def _decode_column(array_typecode: str, data: bytes) -> array[int]:
    values: array[int] = array(array_typecode, data)
    if sys.byteorder == "big":
        values.byteswap()
    return values
