"""Reads the journal at startup. It returns every complete flush in order, and finds the gaps.

A flush that fails its checks is corrupt if a later MARK says that it had been durable. Otherwise
nothing after it was ever reported durable, and it ends the journal (a torn tail). Corruption of the
very last flush, before any MARK covered it, cannot be distinguished from a torn tail. That window
is short, because a MARK is written after 10 ms of idleness and at a clean shutdown.

Invariants:
- A flush is accepted completely or not at all. Nothing in an unfinished flush was reported durable.
- Frames are returned with consecutive LSNs, except across a `JournalGap`.

If the previous process was killed during a flush, the data read here may exist only in the page
cache. `possibly_unsynced_flushes` lists the flushes that recovery must rewrite before it acts on them.

`frame` defines the format.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from replication.ports import Disk, DiskFile
from streamlog.storage.journal import journal_file
from streamlog.storage.journal.frame import (
    BLOCK_BYTES,
    FRAME_HEADER_BYTES,
    MARK_FRAME_BYTES,
    FileHeader,
    FlushMark,
    FrameHeader,
    FrameKind,
    checksum_salt,
    decode_file_header,
    decode_flush_mark,
    decode_frame,
    looks_like_mark_frame,
    round_up_to_blocks,
)

_JOURNAL_READ_AHEAD_BYTES: Final = 256 << 10


@dataclass(frozen=True, slots=True)
class ScannedFrame:
    """A journal frame that passed its checks, with the location of its content."""

    header: FrameHeader
    content: bytes
    file_sequence: int
    content_position: int


@dataclass(frozen=True, slots=True)
class JournalGap:
    """Journal frames with the LSNs [first_lsn, resumed_lsn) that were durable but are unreadable."""

    first_lsn: int
    resumed_lsn: int
    path: str
    position: int


@dataclass(frozen=True, slots=True)
class _Flush:
    """The frames that the journal wrote with one fsync, as they were read back from its file."""

    mark: FlushMark
    mark_header: FrameHeader
    frames: tuple[ScannedFrame, ...]

    @property
    def last(self) -> FrameHeader:
        return self.frames[-1].header if self.frames else self.mark_header


@dataclass(frozen=True, slots=True)
class FlushLocation:
    """The location of a flush in the journal's files."""

    file_sequence: int
    position: int
    length: int
    last_lsn: int


class JournalFileReader:
    """Reads journal files during recovery, through one read-ahead buffer."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._files: dict[int, DiskFile] = {}
        self._file_sizes: dict[int, int] = {}
        self._read_ahead_buffer: tuple[int, int, bytes] = (0, 0, b"")

    async def read(self, sequence: int, offset: int, length: int) -> bytes:
        """Read `length` bytes of a file, or fewer at its end."""
        buffered_file_sequence, buffer_start_byte, buffered_bytes = self._read_ahead_buffer
        if (
            buffered_file_sequence != sequence
            or offset < buffer_start_byte
            or offset + length > buffer_start_byte + len(buffered_bytes)
        ):
            file = await self._open(sequence)
            buffered_bytes = await file.read(offset, max(length, _JOURNAL_READ_AHEAD_BYTES))
            buffer_start_byte = offset
            self._read_ahead_buffer = (sequence, buffer_start_byte, buffered_bytes)
        return buffered_bytes[offset - buffer_start_byte : offset - buffer_start_byte + length]

    async def read_unbuffered(self, sequence: int, offset: int, length: int) -> bytes:
        """Read `length` bytes of a journal file without read-ahead, or fewer at the file's end.

        Use this for random access.
        """
        file = await self._open(sequence)
        data = file.read_nowait(offset, length)
        return await file.read(offset, length) if data is None else data

    async def first_block(self, sequence: int) -> bytes:
        """Read the block that holds a file's header."""
        return await self.read_unbuffered(sequence, 0, BLOCK_BYTES)

    async def size(self, sequence: int) -> int:
        await self._open(sequence)
        return self._file_sizes[sequence]

    async def close(self) -> None:
        for file in self._files.values():
            await file.close()
        self._files.clear()

    async def _open(self, sequence: int) -> DiskFile:
        file = self._files.get(sequence)
        if file is None:
            file = await self._disk.open(journal_file.journal_file_path(sequence), writable=False)
            self._files[sequence] = file
            self._file_sizes[sequence] = await file.size()
        return file


class JournalScan:
    """Reads the journal at startup, one flush (the frames of one fsync) at a time, in order."""

    def __init__(
        self, files: JournalFileReader, journal_id: int, sequences: Sequence[int], first_lsn: int
    ) -> None:
        """Prepare to scan the journal files with these sequence numbers, which must ascend.

        `first_lsn` is the LSN of the first frame of the first file.
        """
        self._file_reader = files
        self._journal_id = journal_id
        self._file_sequences = list(sequences)
        self._file_index = 0
        self._byte_position = journal_file.first_frame_offset()
        self._expected_lsn = first_lsn
        self._previous_crc: int | None = None
        self._has_ended = not self._file_sequences
        self.gaps: list[JournalGap] = []
        self.possibly_unsynced_flushes: list[FlushLocation] = []
        """The scanned journal flushes that no later flush confirms as durable.

        If the previous process was killed, they may exist only in the page cache.
        """

    @property
    def next_lsn(self) -> int:
        """LSN after the last frame that was read."""
        return self._expected_lsn

    @property
    def last_crc32c(self) -> int:
        """Checksum of the last frame that was read; 0 when there was none."""
        return self._previous_crc or 0

    async def find_damage_beyond_end(self) -> str | None:
        """Describe any damage to journal files at or after the end of the scan, or return None.

        A journal file gets its header and full size before its final name, and files are named in
        order. A crash therefore cannot explain a bad header, a short file or a missing file. Such
        damage may have destroyed flushes of which there is no other trace.
        """
        expected_sequence = None
        for sequence in self._file_sequences[self._file_index :]:
            if expected_sequence is not None and sequence != expected_sequence:
                return f"{journal_file.journal_file_path(expected_sequence)} is missing"
            expected_sequence = sequence + 1
            path = journal_file.journal_file_path(sequence)
            header = await self.read_file_header(sequence)
            if header is None:
                return f"the header of {path} is damaged"
            size_bytes = await self._file_reader.size(sequence)
            if size_bytes < header.file_bytes:
                return f"{path} has {size_bytes} bytes, its header says {header.file_bytes}"
        return None

    async def read_file_header(self, sequence: int) -> FileHeader | None:
        """Return a journal file's header, or None if it is damaged or belongs to another file."""
        header = decode_file_header(await self._file_reader.first_block(sequence))
        if header is None or header.sequence != sequence or header.journal_id != self._journal_id:
            return None
        return header

    async def next_flush(self) -> Sequence[ScannedFrame] | None:
        """Return the frames of the next complete flush (possibly none), or None at the end."""
        while not self._has_ended:
            flush = await self._read_flush(
                self._file_sequences[self._file_index], self._byte_position
            )
            if flush is not None and self._is_next_flush(flush):
                self._track_possibly_unsynced_flush(flush)
                self._byte_position += round_up_to_blocks(flush.mark.flush_bytes)
                return self._accept_flush(flush)
            if await self._continue_in_next_file():
                continue
            await self._resume_after_gap()
        return None

    def _is_next_flush(self, flush: _Flush) -> bool:
        mark_header = flush.mark_header
        return mark_header.lsn == self._expected_lsn and self._previous_crc in {
            None,
            mark_header.previous_crc32c,
        }

    def _accept_flush(self, flush: _Flush) -> Sequence[ScannedFrame]:
        self._expected_lsn = flush.last.lsn + 1
        self._previous_crc = flush.last.crc32c
        return flush.frames

    def _track_possibly_unsynced_flush(self, flush: _Flush) -> None:
        """Add this flush to `possibly_unsynced_flushes`, and remove the earlier flushes that it proves durable."""
        durable_lsn = flush.mark.durable_lsn
        self.possibly_unsynced_flushes = [
            location
            for location in self.possibly_unsynced_flushes
            if location.last_lsn > durable_lsn
        ]
        self.possibly_unsynced_flushes.append(
            FlushLocation(
                self._file_sequences[self._file_index],
                self._byte_position,
                round_up_to_blocks(flush.mark.flush_bytes),
                flush.last.lsn,
            )
        )

    async def _continue_in_next_file(self) -> bool:
        """Continue the scan in the later journal file that holds the next flush, if there is such a file.

        The files in between are empty, because files are prepared in advance and every restart begins a
        new file.
        """
        first_frame_position = journal_file.first_frame_offset()
        for index in range(self._file_index + 1, len(self._file_sequences)):
            flush = await self._read_flush(self._file_sequences[index], first_frame_position)
            if flush is not None and self._is_next_flush(flush):
                self._file_index = index
                self._byte_position = first_frame_position
                return True
        return False

    async def _resume_after_gap(self) -> None:
        """Skip damaged bytes and record them in `gaps`, if a later MARK frame proves their fsync.

        Without such a frame, the bytes are an unfinished write, and the journal ends before them.
        """
        gap_file_sequence = self._file_sequences[self._file_index]
        gap_byte_position = self._byte_position
        byte_position = self._byte_position + BLOCK_BYTES
        for index in range(self._file_index, len(self._file_sequences)):
            sequence = self._file_sequences[index]
            size_bytes = await self._file_reader.size(sequence)
            while byte_position + MARK_FRAME_BYTES <= size_bytes:
                header_and_mark = await self._read_flush_mark(sequence, byte_position)
                if (
                    header_and_mark is not None
                    and header_and_mark[0].lsn > self._expected_lsn
                    and header_and_mark[1].durable_lsn >= self._expected_lsn
                ):
                    self.gaps.append(
                        JournalGap(
                            self._expected_lsn,
                            header_and_mark[0].lsn,
                            journal_file.journal_file_path(gap_file_sequence),
                            gap_byte_position,
                        )
                    )
                    self._file_index = index
                    self._byte_position = byte_position
                    self._expected_lsn = header_and_mark[0].lsn
                    self._previous_crc = None
                    return
                byte_position += BLOCK_BYTES
            byte_position = journal_file.first_frame_offset()
        self._has_ended = True

    async def _read_flush_mark(
        self, sequence: int, byte_position: int
    ) -> tuple[FrameHeader, FlushMark] | None:
        data = await self._file_reader.read(sequence, byte_position, MARK_FRAME_BYTES)
        if not looks_like_mark_frame(data):  # most blocks of a journal were never written
            return None
        header_and_content = decode_frame(
            checksum_salt(self._journal_id, sequence), data, 0, len(data)
        )
        if header_and_content is None or header_and_content[0].kind is not FrameKind.MARK:
            return None
        mark = decode_flush_mark(header_and_content[1])
        return None if mark is None else (header_and_content[0], mark)

    async def _read_flush(self, sequence: int, flush_position: int) -> _Flush | None:
        """Return the flush at byte `flush_position` of a journal file, or None if any of it fails a check."""
        header_and_mark = await self._read_flush_mark(sequence, flush_position)
        if header_and_mark is None:
            return None
        header, mark = header_and_mark
        data = await self._file_reader.read(sequence, flush_position, mark.flush_bytes)
        if len(data) < mark.flush_bytes:
            return None
        file_salt = checksum_salt(self._journal_id, sequence)
        frames: list[ScannedFrame] = []
        previous_header = header
        byte_position_in_flush = MARK_FRAME_BYTES
        for _ in range(mark.frame_count):
            frame = decode_frame(file_salt, data, byte_position_in_flush, mark.flush_bytes)
            if (
                frame is None
                or frame[0].lsn != previous_header.lsn + 1
                or frame[0].previous_crc32c != previous_header.crc32c
            ):
                return None
            previous_header, content = frame
            frames.append(
                ScannedFrame(
                    previous_header,
                    content,
                    sequence,
                    flush_position + byte_position_in_flush + FRAME_HEADER_BYTES,
                )
            )
            byte_position_in_flush += previous_header.total_bytes
        if byte_position_in_flush != mark.flush_bytes:
            return None
        return _Flush(mark, header, tuple(frames))
