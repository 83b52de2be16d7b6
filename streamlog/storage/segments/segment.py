"""Implements one segment of a log, from its creation to its deletion.

- `create` makes an empty segment, in memory only.
- `append` adds frames until the log begins another segment and calls `seal`. The log's in-memory
  tail holds the frames' bytes.
- `write` writes bytes to the file, which the first write creates.
- `save_index` saves a sealed segment's index, which may then be evicted from memory.
- `read` reads from the file and checks every byte, for consumers, followers and scrubbing.
- `truncate` truncates in memory at once, and `truncate_file` follows when that is durable.
- `download_repair_copy` and `replace_with_repair_copy` repair the file from another replica.
- `mark_files_for_removal` is called after a truncation has dropped the segment, and `delete` when
  the log's start has passed it.

`segment_log` decides the order of these steps. After a restart, the log loads its segments with
`open` and `scan`.

The bytes of a committed range are identical on every replica, including terms, offsets and
checksums. A copy is therefore accepted if its offsets and terms match those that this log knows for
the range, and every frame passes its check. The copy is written next to the old file, fsynced, and
renamed over it, so a crash leaves one or the other. If a whole file is missing, the preceding
segment appears to extend to the following one, and its copy then fills the gap.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import google_crc32c

from replication.errors import LogCorrupt, invariant
from replication.types import EntryMeta, Position
from streamlog.model.batch import CONTROL, BatchHeader, CorruptFrame
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.log_tail import TailFrame
from streamlog.storage.segments.segment_directory import SegmentDirectory
from streamlog.storage.segments.segment_file import (
    INDEX_SUFFIX,
    SEGMENT_FILE_BYTES_MAX,
    SEGMENT_INFO_BYTES,
    SEGMENT_SUFFIX,
    TEMPORARY_SUFFIX,
    TIME_INDEX_SUFFIX,
    SegmentInfo,
    check_identity,
    decode_segment_info,
    file_name,
)
from streamlog.storage.segments.segment_index import (
    NO_TIMESTAMP,
    SegmentIndex,
    load_index,
    save_index,
)
from streamlog.storage.segments.segment_read import (
    ReadPlan,
    extract_frames,
    extract_frames_before_damage,
    plan_read,
)
from streamlog.storage.segments.segment_scan import scan_segment

_DATA_LOSS_ERRNOS: Final = frozenset((errno.EIO, errno.ENOENT))

FetchedEntries = tuple[tuple[EntryMeta, ...], bytes]
"""Entries whose checksums were checked, and their frames."""
FetchCopy = Callable[[Position, Position], Awaitable[FetchedEntries]]
"""A callback that fetches frames from another replica, to repair a damaged segment.

It takes a start and an end position, and returns at least one frame from the start on. The frames
may stop before the end.
"""


@dataclass(slots=True, eq=False)
class Segment:
    """One segment file of a log, with its index.

    Invariants:
    - The active segment has its index in memory.
    - `is_size_known` is False after a truncation into this segment below the in-memory tail. `size` and
      `index` are then invalid until `load_index` has run.
    """

    directory: SegmentDirectory
    base: int
    end: int
    """The exclusive end offset."""
    size: int
    """The segment's size in bytes, including its header and the frames that are not written yet."""
    created_at_ms: int
    index: SegmentIndex | None = None
    sealed: bool = False
    is_size_known: bool = True
    index_saved: bool = False
    """Whether the index files are up to date, so that the index may be evicted from memory."""
    file_bytes: int = 0
    """The size of the segment's file, including writes in progress, or 0 if there is no file yet."""
    pending_cut_bytes: int | None = None
    """The size to which the file must be truncated before the next write, or None if it need not be."""
    last_timestamp_ms: int | None = None
    """The largest timestamp of a sealed segment whose index is not in memory, or None if unknown."""

    @classmethod
    def create(cls, directory: SegmentDirectory, base: int) -> Segment:
        """Create an empty active segment in memory."""
        segment = cls(directory, base, base, 0, directory.resources.clock.wall_ms())
        segment._reset_to_empty()
        return segment

    @classmethod
    async def open(cls, directory: SegmentDirectory, base: int, end: int) -> Segment:
        """Open an existing, complete segment, reading only its file's header and size.

        Its frames are checked later, when they are read. Raises DamagedFile or OSError.
        """
        path = directory.path_of(base)
        async with directory.resources.files.use_file(path) as file:
            info = decode_segment_info(path, await file.read(0, SEGMENT_INFO_BYTES))
            check_identity(path, info, directory.identity, base)
            size = await file.size()
        return cls(
            directory,
            base,
            end,
            size,
            info.created_at_ms,
            sealed=True,
            index_saved=True,
            file_bytes=size,
        )

    @classmethod
    async def scan(
        cls,
        directory: SegmentDirectory,
        base: int,
        end: int,
        end_byte_position: int | None,
        on_frame: Callable[[BatchHeader, bytes], object],
    ) -> Segment:
        """Open a segment and check its frames up to `end`. Later bytes are cut off before any write.

        `end_byte_position` is the byte position of `end` for the active segment, and None for an older segment.
        Raises the same errors as `scan_segment`.
        """
        async with directory.resources.files.use_file(directory.path_of(base)) as file:
            scanned_segment = await scan_segment(
                file,
                directory.identity,
                base,
                interval=directory.settings().index_interval_bytes,
                stop_offset=end,
                stop_position=end_byte_position,
                visit=on_frame,
            )
            size_bytes = await file.size()
        segment = cls(
            directory,
            base,
            scanned_segment.end,
            scanned_segment.position,
            scanned_segment.info.created_at_ms,
            scanned_segment.index,
            file_bytes=size_bytes,
        )
        if end_byte_position is None:
            segment.seal()
        segment._schedule_file_truncation()
        return segment

    @property
    def max_timestamp_ms(self) -> int | None:
        """The segment's largest timestamp: NO_TIMESTAMP if it has no records, None if unknown."""
        if self.index is not None:
            return self.index.max_timestamp_ms
        if self.end == self.base:
            return NO_TIMESTAMP
        return self.last_timestamp_ms

    # Appending.

    def append(self, header: BatchHeader, frame: bytes, end: int) -> None:
        """Add a frame to the index and advance the end. This does not write the frame."""
        assert self.index is not None
        has_records = header.record_count and not header.format_and_flags & CONTROL
        timestamp_ms = header.max_timestamp_ms if has_records else None
        self.index.append(self.end, self.size, frame, timestamp_ms)
        self.end = end
        self.size += len(frame)

    def seal(self) -> None:
        """Mark the segment and its index as complete. Nothing can be appended afterwards."""
        assert self.index is not None
        self.index.seal(self.end, self.size)
        self.sealed = True

    async def write(self, position: int, frames: Sequence[bytes]) -> None:
        """Write frames to the segment's file. Raises OSError.

        They become durable with the next `SegmentDirectory.sync`.
        """
        directory = self.directory
        buffers = list(frames)
        is_new_file = self.file_bytes == 0
        if is_new_file:
            invariant(position == SEGMENT_INFO_BYTES, "a file is written from its beginning")
            position = 0
            buffers.insert(0, self._encode_header())
            directory.needs_directory_sync = True
        self.file_bytes = max(self.file_bytes, position + sum(map(len, buffers)))
        directory.unsynced_files[file_name(self.base, SEGMENT_SUFFIX)] = None
        path = directory.path_of(self.base)
        async with directory.resources.files.use_file(path, create=is_new_file, write=True) as file:
            await file.write(position, buffers)

    async def save_index(self) -> None:
        """Write the index files of a sealed segment, which are durable on return. Raises OSError."""
        directory = self.directory
        index = self.index
        assert index is not None
        truncations_before = directory.truncations
        await save_index(
            directory.resources.disk,
            directory.path_of(self.base, INDEX_SUFFIX),
            directory.path_of(self.base, TIME_INDEX_SUFFIX),
            index,
        )
        if directory.truncations == truncations_before:
            self.last_timestamp_ms = index.max_timestamp_ms
            self.index_saved = True
            directory.resources.indexes.touch(self)

    # Reading.

    def read_nowait(
        self, start: int, end: int, max_bytes: int, readable_end_byte: int
    ) -> bytes | None:
        """Return checked frames from the segment's file, or None if the read would have to wait.

        This is the non-blocking form of `read`, and takes the same arguments.
        """
        file = self.directory.resources.files.get_if_open(self.directory.path_of(self.base))
        if self.index is None or file is None:
            return None
        plan = plan_read(self.index, start, end, max_bytes, readable_end_byte)
        data = file.read_nowait(plan.position, plan.length)
        if data is None:
            return None
        self.directory.resources.indexes.touch(self)
        return self._extract_frames(plan, data, start, end, max_bytes)

    async def read(self, start: int, end: int, max_bytes: int, readable_to: int) -> bytes | None:
        """Return checked frames, from the one that holds `start` to the last that begins below `end`.

        `readable_to` is the byte position up to which frames are in the file. Return None if the log may
        have changed meanwhile, in which case the caller must retry. Raises LogCorrupt.
        """
        directory = self.directory
        if self.index is None:
            await self.load_index()
            return None
        truncations_before = directory.truncations
        plan = plan_read(self.index, start, end, max_bytes, readable_to)
        directory.resources.indexes.touch(self)
        path = directory.path_of(self.base)
        try:
            async with directory.resources.files.use_file(path) as file:
                data = await file.read(plan.position, plan.length)
        except OSError as error:
            if directory.truncations != truncations_before:
                return None
            if error.errno in _DATA_LOSS_ERRNOS:
                raise self._report_damage(path, str(error)) from error
            raise
        if directory.truncations != truncations_before:
            return None
        return self._extract_frames(plan, data, start, end, max_bytes)

    async def load_index(self) -> None:
        """Load the index from its files, or rebuild it from the segment. Raises LogCorrupt.

        The call has no effect if the log is truncated meanwhile.
        """
        directory = self.directory
        truncations_before = directory.truncations
        index = await self._load_saved_index() if self.index_saved else None
        was_index_saved = index is not None
        if index is None:
            index = await self._rebuild_index()
        if directory.truncations != truncations_before or self.index is not None or index is None:
            return
        self.index = index
        self.index_saved = was_index_saved
        if not self.is_size_known:
            self.size = index.positions[-1]
            self.is_size_known = True
            self._schedule_file_truncation()
        directory.resources.indexes.touch(self)

    # Truncation.

    def truncate(self, end: int, first_dropped_frame: TailFrame | None) -> None:
        """Drop the frames from `end` on, in memory.

        `first_dropped_frame` is the first dropped frame. If it is None, the byte position is unknown and
        `load_index` finds it in the file.
        """
        self._mark_index_for_removal()
        if self.base == end:
            self._reset_to_empty()
        elif first_dropped_frame is not None and self.index is not None:
            self.index.undo(
                first_dropped_frame.position,
                first_dropped_frame.open_crc_before,
                first_dropped_frame.max_timestamp_before,
            )
            self.end, self.size, self.sealed = end, first_dropped_frame.position, False
        else:
            self.end = end
            self.sealed = True
            self.is_size_known = False
            self.index = self.last_timestamp_ms = None
            return
        if self.file_bytes > self.size:
            self.pending_cut_bytes = (
                self.size
                if self.pending_cut_bytes is None
                else min(self.pending_cut_bytes, self.size)
            )

    async def truncate_file(self, size: int) -> None:
        """Truncate the segment's file to `size` bytes. Raises OSError."""
        directory = self.directory
        async with directory.resources.files.use_file(
            directory.path_of(self.base), write=True
        ) as file:
            await file.truncate(size)
        directory.unsynced_files[file_name(self.base, SEGMENT_SUFFIX)] = None
        self.file_bytes = size
        if self.pending_cut_bytes == size:
            self.pending_cut_bytes = None

    # Repair.

    async def download_repair_copy(self, fetch: FetchCopy) -> int:
        """Download another replica's copy of this segment to a temporary file, and return its size.

        Raises LogCorrupt if the copy does not match this segment's range, OSError, or whatever `fetch`
        raises.
        """
        disk = self.directory.resources.disk
        await self.remove_repair_copy()
        file = await disk.open(self._repair_copy_path, create=True)
        try:
            await file.write(0, [self._encode_header()])
            byte_position = SEGMENT_INFO_BYTES
            log_position = self.base
            while log_position < self.end:
                entries, frames = await fetch(Position(log_position), Position(self.end))
                self._check_fetched_entries(entries, log_position)
                await file.write(byte_position, [frames])
                byte_position += len(frames)
                log_position = entries[-1].end
                if byte_position > SEGMENT_FILE_BYTES_MAX:
                    raise self._copy_mismatch_error(f"has more than {SEGMENT_FILE_BYTES_MAX} bytes")
            if log_position != self.end:
                raise self._copy_mismatch_error(f"ends at {log_position}")
            await file.sync()
        finally:
            await file.close()
        return byte_position

    async def replace_with_repair_copy(self, size: int) -> None:
        """Replace the segment's file with the copy that `download_repair_copy` has downloaded. Raises OSError.

        The caller must have exclusive use of the log's files.
        """
        directory = self.directory
        resources = self.directory.resources
        path = directory.path_of(self.base)
        await resources.files.forget(path)
        await resources.disk.rename(self._repair_copy_path, path)
        await resources.disk.sync_directory(directory.path)
        self.size = self.file_bytes = size
        self.is_size_known = True
        self.pending_cut_bytes = None
        resources.indexes.forget(self)
        self.index, self.index_saved = None, False  # rebuilt from the file when needed

    async def remove_repair_copy(self) -> None:
        """Remove the temporary file that `download_repair_copy` wrote, if it exists. Raises OSError."""
        with suppress(FileNotFoundError):
            await self.directory.resources.disk.remove(self._repair_copy_path)

    # Removal.

    def mark_files_for_removal(self) -> None:
        """Mark the files as obsolete. They are removed only after the segment's truncation is durable."""
        self._mark_index_for_removal()
        if self.file_bytes:
            self.directory.obsolete_files[file_name(self.base, SEGMENT_SUFFIX)] = None

    async def delete(self) -> None:
        """Remove the segment's file and its index files. Raises OSError."""
        for suffix in (SEGMENT_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX):
            await self.directory.remove(file_name(self.base, suffix))

    # Private helpers.

    def _encode_header(self) -> bytes:
        return SegmentInfo(self.directory.identity, self.base, self.created_at_ms).encode()

    def _reset_to_empty(self) -> None:
        """Reset the segment to empty. An existing file keeps its header."""
        self.end = self.base
        self.size = SEGMENT_INFO_BYTES
        self.sealed = False
        self.is_size_known = True
        index_interval_bytes = self.directory.settings().index_interval_bytes
        header_crc = google_crc32c.value(self._encode_header())
        self.index = SegmentIndex(self.base, SEGMENT_INFO_BYTES, header_crc, index_interval_bytes)

    def _schedule_file_truncation(self) -> None:
        if self.file_bytes > self.size:
            self.pending_cut_bytes = self.size

    def _mark_index_for_removal(self) -> None:
        self.directory.resources.indexes.forget(self)
        if self.sealed:
            for suffix in (INDEX_SUFFIX, TIME_INDEX_SUFFIX):
                self.directory.obsolete_files[file_name(self.base, suffix)] = None
        self.index_saved = False

    async def _load_saved_index(self) -> SegmentIndex | None:
        """Load the index files. Return None if they are missing, damaged or do not match."""
        directory = self.directory
        try:
            index = await load_index(
                directory.resources.disk,
                directory.path_of(self.base, INDEX_SUFFIX),
                directory.path_of(self.base, TIME_INDEX_SUFFIX),
                directory.settings().index_interval_bytes,
            )
        except OSError as error:
            if error.errno not in _DATA_LOSS_ERRNOS:
                raise
            return None
        if index is None or (index.offsets[0], index.offsets[-1], index.positions[-1]) != (
            self.base,
            self.end,
            self.size,
        ):
            return None
        return index

    async def _rebuild_index(self) -> SegmentIndex | None:
        """Rebuild the index by scanning the file. Raises LogCorrupt.

        Return None if the scan failed and the log was truncated meanwhile.
        """
        directory = self.directory
        truncations_before = directory.truncations
        path = directory.path_of(self.base)
        try:
            async with directory.resources.files.use_file(path) as file:
                scanned_segment = await scan_segment(
                    file,
                    directory.identity,
                    self.base,
                    interval=directory.settings().index_interval_bytes,
                    stop_offset=self.end,
                    visit=lambda header, _: directory.check_term(header),
                )
        except UnknownVersion:
            raise
        except (DamagedFile, OSError) as error:
            if directory.truncations != truncations_before:
                return None
            if isinstance(error, OSError) and error.errno not in _DATA_LOSS_ERRNOS:
                raise
            raise self._report_damage(path, str(error)) from error
        scanned_segment.index.seal(scanned_segment.end, scanned_segment.position)
        return scanned_segment.index

    def _extract_frames(
        self, plan: ReadPlan, data: bytes, start: int, end: int, max_bytes: int
    ) -> bytes:
        check_identity = self.directory.check_frame_identity
        try:
            return extract_frames(plan, data, start, end, max_bytes, check_identity)
        except CorruptFrame as error:
            location = f"{self.directory.path_of(self.base)} byte {plan.position + error.position}"
            damage = self._report_damage(location, error.detail)
            if frames := extract_frames_before_damage(
                plan, data, start, end, max_bytes, check_identity
            ):
                return frames
            raise damage from error

    def _report_damage(self, location: str, detail: str) -> LogCorrupt:
        return self.directory.report_damage(self.base, self.end, location, detail)

    @property
    def _repair_copy_path(self) -> str:
        """The path of the temporary file that `download_repair_copy` writes. Recovery removes such files."""
        return f"{self.directory.path_of(self.base)}.{TEMPORARY_SUFFIX}"

    def _check_fetched_entries(self, entries: tuple[EntryMeta, ...], log_position: int) -> None:
        if not entries or entries[0].base != log_position or entries[-1].end > self.end:
            raise self._copy_mismatch_error(
                f"brought {len(entries)} entries for log position {log_position}"
            )
        for entry in entries:
            if not self.directory.term_matches_at(entry.base, entry.term):
                raise self._copy_mismatch_error(
                    f"has term {entry.term} at log position {entry.base}"
                )

    def _copy_mismatch_error(self, detail: str) -> LogCorrupt:
        return LogCorrupt(
            self.directory.identity.group_id,
            self._repair_copy_path,
            f"the copy of [{self.base}, {self.end}), {self.size} bytes, {detail}",
        )
