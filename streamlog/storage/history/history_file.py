"""Writes and reads one file of a history.

The file is an ordinary segment with its indexes, whose positions are offsets. Its frames are
contiguous, because removed records leave holes inside frames. It never changes once it is written.
Each file has a directory of its own, because a file and its replacement begin at the same offset.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from replication.errors import LogCorrupt
from replication.types import LogPosition, Offset, Position, Term
from streamlog.model.batch import CorruptFrame, check_frame, iterate_frames
from streamlog.storage.damage import DamagedLogRange
from streamlog.storage.segments.segment import Segment
from streamlog.storage.segments.segment_directory import SegmentDirectory
from streamlog.storage.segments.segment_log import SegmentLog

SYNC_BYTES: Final = 256 << 10
"""A file is fsynced after this many bytes. A larger fsync would delay those of the journal."""


@dataclass(frozen=True, slots=True)
class HistoryFileInfo:
    """The manifest's entry for one file. `HistoryFile` in storage.proto describes the fields."""

    serial: int
    base: Offset
    end: Offset
    size_bytes: int
    created_at_ms: int
    max_timestamp_ms: int
    first_tombstone: Offset | None


def directory_name(serial: int) -> str:
    """Return the name of the directory that holds the file with this serial number."""
    return f"{serial:010d}"


class HistoryFileDirectory(SegmentDirectory):
    """The directory that holds one history file and its indexes.

    `slot_bits` has the same value as for the Raft log, because damage is reported in Raft log
    positions.
    """

    is_damaged = False

    def report_damage(self, base: int, end: int, location: str, detail: str) -> LogCorrupt:
        """Report a damaged history file as a damaged snapshot, so that the whole log gets replaced.

        Copying only this file from another replica is not safe. That replica may have removed a
        tombstone whose key still has a record in an earlier file here.
        """
        group_id = self.identity.group_id
        if not self.closed:
            self.is_damaged = True
            slot_bits = self.slot_bits
            start = Position(0)
            end_position = Position(end << slot_bits)
            self.resources.damage.report(
                DamagedLogRange(
                    group_id,
                    start,
                    end_position,
                    location,
                    detail,
                    of_snapshot=True,
                    slot_bits=slot_bits,
                )
            )
        return LogCorrupt(group_id, location, detail)


class HistoryFile:
    """One finished file of cleaned records. Reads go through `log`, which checks it like a segment."""

    def __init__(self, directory: HistoryFileDirectory, info: HistoryFileInfo) -> None:
        self.directory = directory
        self.info = info
        self.pin_count = 0
        """The number of reads and snapshot installs that use this file, and so prevent its removal."""
        self.log = SegmentLog(directory, LogPosition(Term(0), Position(info.base)))
        self.log.add_segment(
            Segment(
                directory,
                info.base,
                info.end,
                info.size_bytes,
                info.created_at_ms,
                sealed=True,
                index_saved=True,
                file_bytes=info.size_bytes,
                last_timestamp_ms=info.max_timestamp_ms,
            )
        )

    async def read(self, offset: Offset, max_bytes: int) -> bytes:
        """Return at least one frame, beginning with the one that holds the offset.

        Raises LogCorrupt or OSError.
        """
        return await self.log.read(Position(offset), Position(self.info.end), max_bytes)


class HistoryFileWriter:
    """Writes a new history file, which no reader sees until the history's manifest lists the file."""

    def __init__(
        self, directory: HistoryFileDirectory, serial: int, base: Offset, created_at_ms: int
    ) -> None:
        self.directory = directory
        self._serial = serial
        self._created_at_ms = created_at_ms
        self._segment = Segment.create(directory, base)
        self._synced_bytes = 0

    @property
    def end(self) -> Offset:
        """The offset at which the next frame must begin."""
        return Offset(self._segment.end)

    @property
    def size_bytes(self) -> int:
        """The size of the file so far."""
        return self._segment.size

    async def append(self, frames: bytes) -> None:
        """Check and write whole frames that begin at `end`. Raises LogCorrupt or OSError."""
        segment = self._segment
        directory = self.directory
        write_position = self._segment.size
        try:
            for byte_position, header in iterate_frames(frames):
                check_frame(frames, byte_position, header)
                directory.check_frame_identity(header, segment.end, byte_position)
                segment.append(
                    header,
                    frames[byte_position : byte_position + header.frame_bytes],
                    header.end_offset,
                )
        except CorruptFrame as error:
            raise LogCorrupt(directory.identity.group_id, directory.path, error.detail) from error
        if not segment.file_bytes:
            await directory.resources.disk.make_directory(directory.path)
        await segment.write(write_position, [frames])
        if segment.size - self._synced_bytes >= SYNC_BYTES:
            self._synced_bytes = segment.size
            await directory.sync()

    async def finish(
        self, first_tombstone: Offset | None, source_max_timestamp_ms: int
    ) -> HistoryFile:
        """Fsync the history file, its indexes and its directory, and return the file. Raises OSError.

        `source_max_timestamp_ms` is the largest timestamp of the files from which the records were copied. Retention
        uses that timestamp, so that cleaning makes no record expire sooner.
        """
        segment = self._segment
        segment.seal()
        await self.directory.sync()
        await segment.save_index()
        self.directory.resources.indexes.forget(segment)
        assert segment.max_timestamp_ms is not None
        info = HistoryFileInfo(
            self._serial,
            Offset(segment.base),
            self.end,
            segment.size,
            self._created_at_ms,
            max(segment.max_timestamp_ms, source_max_timestamp_ms),
            first_tombstone,
        )
        return HistoryFile(self.directory, info)
