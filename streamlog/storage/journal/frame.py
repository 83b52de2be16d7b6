"""Encodes and decodes journal frames and the header block of a journal file.

A journal file is a sequence of 4 KiB blocks. Block 0 is the header. Every flush starts on a fresh
block with a MARK frame, continues with its other frames, and is padded with zeros to the next
block. docs/internals/formats-journal.md has the byte tables.

A frame's checksum covers the journal id, the file's sequence number and the frame. A frame from
before the file was recycled, from another file or from another node therefore never passes. Each
frame also contains the checksum of its predecessor, so it never passes after a different frame.

A crash during a flush can leave any mix of the flush's sectors. The checksum chain then ends at the
first incomplete frame. Nothing after that frame was reported durable, because a flush begins only
when the previous one is on the disk. Every MARK records the LSN up to which everything was durable
when it was written.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

import google_crc32c

from replication.types import value_object

BLOCK_BYTES: Final = 4096
FORMAT_VERSION: Final = 1
MAGIC: Final = b"SLJOURNL"
FRAME_HEADER_BYTES: Final = 32
APPEND_PREFIX_BYTES: Final = 40

_HEADER: Final = struct.Struct("<IIBBHIQQ")
_HEADER_AFTER_CRC: Final = struct.Struct("<IBBHIQQ")
_FILE_HEADER: Final = struct.Struct("<8sII16sQQ")
_CHECKSUM_SALT_LAYOUT: Final = struct.Struct("<16sQ")
_FLUSH_MARK_LAYOUT: Final = struct.Struct("<QII")
_APPEND_PREFIX_LAYOUT: Final = struct.Struct("<QQQQQ")
_HOLDS_CONTROL_ENTRY_FLAG: Final = 1
_KIND_BYTE_INDEX: Final = 8
_TRUNCATE_CONTENT: Final = struct.Struct("<Q")
_HARD_STATE: Final = struct.Struct("<QQ")

MARK_FRAME_BYTES: Final = FRAME_HEADER_BYTES + _FLUSH_MARK_LAYOUT.size


class FrameKind(IntEnum):
    """The type of a journal frame."""

    APPEND = 1
    TRUNCATE = 2
    HARD_STATE = 3
    CREATED = 4
    DELETED = 5
    INSTALLED = 6
    REFERENCE = 7
    MARK = 8
    LOG_START = 9


@dataclass(frozen=True, slots=True)
class FrameHeader:
    """The header of a journal frame: its checksums, length, kind, LSN and Raft group."""

    crc32c: int
    length: int
    kind: FrameKind
    previous_crc32c: int
    lsn: int
    group_id: int

    @property
    def total_bytes(self) -> int:
        """The size of the header plus the content."""
        return FRAME_HEADER_BYTES + self.length


@value_object
class FlushMark:
    """The content of a MARK frame, which begins every journal flush.

    It gives the size of the flush, and the LSN up to which the journal was already durable.
    """

    durable_lsn: int
    flush_bytes: int
    frame_count: int
    """The number of journal frames in this flush, not counting the MARK frame that begins it."""


@value_object
class AppendFramePrefix:
    """The fields that precede the Raft entries in an APPEND frame, such as their range and terms."""

    base: int
    end: int
    term_before: int
    term: int
    holds_control: bool


def round_up_to_blocks(size_bytes: int) -> int:
    """Round a size up to a multiple of the journal's block size, 4 KiB."""
    return -(-size_bytes // BLOCK_BYTES) * BLOCK_BYTES


def checksum_salt(journal_id: int, file_sequence: int) -> int:
    """Return the seed for the checksums of a journal file's frames.

    Recycling a file changes its seed, so the frames from the file's earlier use fail their checks.
    """
    return int(
        google_crc32c.value(
            _CHECKSUM_SALT_LAYOUT.pack(journal_id.to_bytes(16, "big"), file_sequence)
        )
    )


def encode_frame(
    file_salt: int,
    kind: FrameKind,
    content: Sequence[bytes],
    *,
    previous_crc32c: int,
    lsn: int,
    group_id: int,
) -> tuple[bytes, int]:
    """Return the header and the checksum of a frame with this content."""
    length = sum(map(len, content))
    header_after_crc = _HEADER_AFTER_CRC.pack(
        length, kind, FORMAT_VERSION, 0, previous_crc32c, lsn, group_id
    )
    crc = google_crc32c.extend(file_salt, header_after_crc)
    for part in content:
        crc = google_crc32c.extend(crc, part)
    return crc.to_bytes(4, "little") + header_after_crc, crc


def decode_frame(
    file_salt: int, data: bytes, byte_position: int, data_end_byte: int
) -> tuple[FrameHeader, bytes] | None:
    """Return the header and content of the frame at `byte_position`, or None if it fails its checks.

    Only `data[:limit]` is read.
    """
    if byte_position + FRAME_HEADER_BYTES > data_end_byte:
        return None
    crc, length, kind, version, _, previous_crc32c, lsn, group_id = _HEADER.unpack_from(
        data, byte_position
    )
    frame_end = byte_position + FRAME_HEADER_BYTES + length
    if frame_end > data_end_byte or version != FORMAT_VERSION:
        return None
    if google_crc32c.extend(file_salt, data[byte_position + 4 : frame_end]) != crc:
        return None
    try:
        header = FrameHeader(crc, length, FrameKind(kind), previous_crc32c, lsn, group_id)
    except ValueError:
        return None
    return header, data[byte_position + FRAME_HEADER_BYTES : frame_end]


def looks_like_mark_frame(data: bytes) -> bool:
    """Return whether `data` seems to begin with a MARK frame, the first frame of every journal flush.

    Only the byte that holds the frame's kind is checked.
    """
    return len(data) > _KIND_BYTE_INDEX and data[_KIND_BYTE_INDEX] == FrameKind.MARK


def encode_flush_mark(mark: FlushMark) -> bytes:
    """Encode the content of a MARK frame."""
    return _FLUSH_MARK_LAYOUT.pack(mark.durable_lsn, mark.flush_bytes, mark.frame_count)


def decode_flush_mark(content: bytes) -> FlushMark | None:
    """Decode the content of a MARK frame. Return None if it has the wrong size."""
    if len(content) != _FLUSH_MARK_LAYOUT.size:
        return None
    return FlushMark(*_FLUSH_MARK_LAYOUT.unpack(content))


def encode_append_prefix(prefix: AppendFramePrefix) -> bytes:
    """Encode the prefix of an APPEND frame's content."""
    flags = _HOLDS_CONTROL_ENTRY_FLAG if prefix.holds_control else 0
    return _APPEND_PREFIX_LAYOUT.pack(
        prefix.base, prefix.end, prefix.term_before, prefix.term, flags
    )


def decode_append_prefix(content: bytes) -> AppendFramePrefix:
    """Decode the prefix of an APPEND frame's content."""
    base, end, term_before, term, flags = _APPEND_PREFIX_LAYOUT.unpack_from(content)
    return AppendFramePrefix(base, end, term_before, term, bool(flags & _HOLDS_CONTROL_ENTRY_FLAG))


def encode_truncate(end: int) -> bytes:
    """Encode the content of a TRUNCATE frame."""
    return _TRUNCATE_CONTENT.pack(end)


def decode_truncate(content: bytes) -> int:
    """Return the new end of the log from the content of a TRUNCATE frame."""
    (end,) = _TRUNCATE_CONTENT.unpack(content)
    return int(end)


def encode_hard_state(term: int, vote: int | None) -> bytes:
    """Encode the content of a HARD_STATE frame. Replica ids begin at 1, so 0 means no vote."""
    return _HARD_STATE.pack(term, vote or 0)


def decode_hard_state(content: bytes) -> tuple[int, int | None]:
    """Return the term and the vote from the content of a HARD_STATE frame."""
    term, vote = _HARD_STATE.unpack(content)
    return term, vote or None


def encode_file_header(journal_id: int, sequence: int, file_bytes: int) -> bytes:
    """Encode the header of a journal file, which fills the file's first block."""
    header_without_crc = _FILE_HEADER.pack(
        MAGIC, 0, FORMAT_VERSION, journal_id.to_bytes(16, "big"), sequence, file_bytes
    )
    crc = google_crc32c.value(header_without_crc[12:])
    header = header_without_crc[:8] + int(crc).to_bytes(4, "little") + header_without_crc[12:]
    return header.ljust(BLOCK_BYTES, b"\0")


@dataclass(frozen=True, slots=True)
class FileHeader:
    """The decoded header of a journal file, which is stored in the file's first block."""

    version: int
    journal_id: int
    sequence: int
    file_bytes: int


def decode_file_header(block: bytes) -> FileHeader | None:
    """Decode the header in a journal file's first block. Return None if the header is not valid."""
    if len(block) < _FILE_HEADER.size:
        return None
    magic, crc, version, journal_id, sequence, file_bytes = _FILE_HEADER.unpack_from(block)
    if magic != MAGIC or google_crc32c.value(block[12 : _FILE_HEADER.size]) != crc:
        return None
    return FileHeader(version, int.from_bytes(journal_id, "big"), sequence, file_bytes)
