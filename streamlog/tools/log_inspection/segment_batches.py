"""Reads the batches of a segment file in order, and validates each before returning it.

Like a node, it checks a frame's checksum, its log, and that it begins where the previous one ended.
It also checks the producer's checksum and the order of the terms. It holds one chunk or one frame
in memory, whichever is larger.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

import google_crc32c
from google.protobuf.message import DecodeError

from streamlog.model.batch import (
    FRAME_LENGTH_END,
    NEWEST_FORMAT_VERSION,
    PREFIX_BYTES,
    VERSION_MASK,
    BatchHeader,
    CorruptFrame,
    check_frame,
    frame_length,
    is_payload_intact,
    read_header,
)
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.segment_file import (
    FOOTER_TAG,
    SEGMENT_INFO_BYTES,
    SegmentInfo,
    check_frame_belongs_to_log,
    decode_segment_info,
)
from streamlog.v1 import batch_pb2

CHUNK_BYTES: Final = 1 << 20


class DamagedSegment(Exception):
    """A segment file is damaged. The message says where."""


class TornSegment(DamagedSegment):
    """A segment file ends in the middle of a batch, as a log's newest file may after a crash."""


@dataclass(frozen=True, slots=True)
class ValidatedBatch:
    """A batch from a segment file that passed validation, with its byte position in the file."""

    position: int
    header: BatchHeader
    frame: bytes

    @property
    def payload(self) -> bytes:
        """The records as the producer compressed them."""
        return self.header.payload(self.frame, 0)


def position_text(position: int, slot_bits: int | None) -> str:
    """Format a Raft log position as "offset N", or as "log position N" if `slot_bits` is None.

    `slot_bits` is the number of low bits of a position that are not part of the offset.
    """
    return f"log position {position}" if slot_bits is None else f"offset {position >> slot_bits}"


def _slot_bits_of_first_batch(first_frame: bytes, segment_info: SegmentInfo) -> int | None:
    """Return the number of low bits of a log position that are not part of the offset.

    The number is read from the header of the segment's first batch. Return None if that batch is
    corrupt, or belongs to another file.
    """
    try:
        header = read_header(first_frame)
        check_frame_belongs_to_log(header, segment_info.identity, segment_info.base_offset, 0)
    except CorruptFrame:
        return None
    return header.slot_bits


class SegmentBatchReader:
    """Reads and validates the batches of one segment file in order.

    The log position `end` and the byte `position` advance with each batch that is yielded.
    """

    def __init__(
        self,
        path: Path,
        on_read: Callable[[int], None] = lambda _: None,
        slot_bits: int | None = None,
    ) -> None:
        """Read the segment file's header. Raises DamagedSegment and OSError.

        Without `slot_bits`, the layout of the log's positions is taken from the first batch.
        """
        self._path = path
        self._on_bytes_read = on_read
        self.size = path.stat().st_size
        with path.open("rb") as file:
            self.head = file.read(SEGMENT_INFO_BYTES)
            first_frame = file.read(PREFIX_BYTES)
        try:
            self.info: SegmentInfo = decode_segment_info(path.name, self.head)
        except UnknownVersion as error:
            raise DamagedSegment(str(error)) from error
        except DamagedFile as error:
            raise DamagedSegment(error.detail) from error
        self.end = self.info.base_offset
        """The log position at which the batches so far end."""
        self.slot_bits = (
            _slot_bits_of_first_batch(first_frame, self.info) if slot_bits is None else slot_bits
        )
        """The number of low bits of a log position that are not part of the offset.

        It is None if the caller did not give it and the file has no valid first batch.
        """
        self.position = SEGMENT_INFO_BYTES
        """The byte at which the next batch begins."""
        self._last_term = 0

    @property
    def range_text(self) -> str:
        """The offsets of the batches read so far, as in "from offset 0 up to 10"."""
        start = position_text(self.info.base_offset, self.slot_bits)
        return f"from {start} up to {self.end >> (self.slot_bits or 0)}"

    def batches(self, stop_position: int | None = None) -> Iterator[ValidatedBatch]:
        """Yield the validated batches up to the log position `stop_position`, or to the end of the file.

        Raises DamagedSegment and OSError.
        """
        with self._path.open("rb") as file:
            file.seek(self.position)
            chunk = b""
            chunk_position = 0
            while (stop_position is None or self.end < stop_position) and self.position < self.size:
                chunk, chunk_position = self._read_at_least(
                    file, chunk, chunk_position, FRAME_LENGTH_END
                )
                if chunk[chunk_position] == FOOTER_TAG:
                    self._check_footer(chunk[chunk_position:] + file.read())
                    return
                try:
                    length = frame_length(chunk, chunk_position)
                    if length is None or self.position + length > self.size:
                        raise TornSegment(
                            f"the file ends within the batch at byte {self.position}, "
                            f"{position_text(self.end, self.slot_bits)}"
                        )
                    chunk, chunk_position = self._read_at_least(file, chunk, chunk_position, length)
                    batch = self._validate_frame(chunk[chunk_position : chunk_position + length])
                except CorruptFrame as error:
                    raise DamagedSegment(
                        f"byte {self.position}, {position_text(self.end, self.slot_bits)}: "
                        f"{error.detail}"
                    ) from error
                _, self.end = batch.header.raft_positions()
                self.position += length
                chunk_position += length
                yield batch

    def _read_at_least(
        self, file: BinaryIO, chunk: bytes, chunk_position: int, length: int
    ) -> tuple[bytes, int]:
        """Refill the buffer `chunk` if it has fewer than `length` bytes after the index `chunk_position`.

        Return the buffer and the new index. At the end of the file, the buffer may still be too short.
        """
        if len(chunk) - chunk_position >= length:
            return chunk, chunk_position
        next_chunk = file.read(max(CHUNK_BYTES, length))
        self._on_bytes_read(len(next_chunk))
        return chunk[chunk_position:] + next_chunk, 0

    def _validate_frame(self, frame: bytes) -> ValidatedBatch:
        header = read_header(frame)
        check_frame(frame, 0, header)
        batch = ValidatedBatch(self.position, header, frame)
        identity = self.info.identity
        if (version := header.format_and_flags & VERSION_MASK) > NEWEST_FORMAT_VERSION:
            raise CorruptFrame(
                0, f"format version {version}; this version knows {NEWEST_FORMAT_VERSION}"
            )
        check_frame_belongs_to_log(header, identity, self.end, 0)
        if header.term < self._last_term:
            raise CorruptFrame(0, f"term {header.term} comes after term {self._last_term}")
        if not header.control and not is_payload_intact(header, batch.payload):
            raise CorruptFrame(0, "the producer's checksum is wrong")
        self._last_term = header.term
        return batch

    def _check_footer(self, footer_bytes: bytes) -> None:
        """Verify the checksum of the segment's footer. Files of earlier versions have no footer."""
        try:
            footer = batch_pb2.BatchSet.FromString(footer_bytes).footer
        except DecodeError as error:
            raise DamagedSegment(f"byte {self.position}: no footer: {error}") from error
        if google_crc32c.value(footer.state) != footer.crc32c:
            raise DamagedSegment(f"byte {self.position}: the CRC32C of the footer is wrong")
