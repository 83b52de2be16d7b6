"""Stores one Raft group's log as a sequence of segments, an in-memory tail and a log state.

Appends and truncations change memory immediately, and readers see them. The asynchronous methods
apply them to the files. The store is responsible for durability: it writes the journal and decides
when to call those methods. It must follow these rules:
- Run only one of those methods at a time. Truncations may happen during one.
- Call `cut_files` after a truncation is durable and before anything else is written.
- Call `move_start` only after the new start is durable.

A truncation within the tail is exact and immediate. A deeper one closes the affected segment as it
is and begins a new segment at the truncation point. `cut_files` later finds the byte position and
the log state from the files.

Crash safety depends on this order:
- The cuts and removals that a truncation requires happen before newer bytes are written.
- A checkpoint is reported only when the files' bytes, their directory entries, the saved states and
  the indexes are durable, in that order.

Invariants:
- Segments are contiguous and ascend, and the last is the active one.
- Every frame that is not in its file is in the tail.
- `end` is the end of the active segment.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from replication.errors import LogCorrupt, OffsetOutOfRange, invariant, raise_violation
from replication.types import EntryMeta, LogPosition, Position, Term
from streamlog.model.batch import BatchHeader, iterate_frames, read_header
from streamlog.storage.segments.log_state import LogState, restore_log_state
from streamlog.storage.segments.log_tail import LogTail, TailFrame
from streamlog.storage.segments.orders import must_begin_segment
from streamlog.storage.segments.retention import (
    RetentionPolicy,
    SegmentExtent,
    is_active_segment_due_to_roll,
)
from streamlog.storage.segments.saved_states import SavedLogStates
from streamlog.storage.segments.segment import Segment
from streamlog.storage.segments.segment_directory import SegmentDirectory
from streamlog.storage.segments.segment_file import (
    SEGMENT_FILE_BYTES_MAX,
    SegmentCheckpoint,
    SegmentLocation,
)

EMPTY_LOG: Final = LogPosition(Term(0), Position(0))
WRITE_BYTES_MAX: Final = 8 * 1024 * 1024
"""The maximum size of one write call, unless a single frame is longer."""
WRITE_BUFFERS_MAX: Final = 512
"""The maximum number of buffers in one write call. The operating system allows 1,024."""
TRIM_SEGMENTS_MAX: Final = 8
"""The maximum number of a log's segments that were closed early because the log's start moved.

Such a move (a trim) may follow every record. Half of these segments are reserved for the trims that
delete records of the active segment.
"""
STATE_REBUILD_READ_BYTES: Final = 1024 * 1024


class SegmentLog:
    """One Raft group's entries, stored in segment files, with the newest entries also in memory.

    Every range includes its start and excludes its end, as in `replication.log.ReplicaLog`.
    """

    def __init__(self, directory: SegmentDirectory, start: LogPosition) -> None:
        """Make a log without any segment. Use `create` or `log_recovery` to get a usable one."""
        self.directory = directory
        self.start = start
        self.log_state_at_start: bytes | None = None
        """The serialized LogStateSnapshot of the prefix below `start`, or None if unknown."""
        self.segments: list[Segment] = []
        self.saved_states = SavedLogStates(directory)
        self.tail = LogTail(directory.resources.tail_memory)
        self._segment_base_offsets: list[int] = []
        self._ends_of_segments_rolled_by_trim: list[int] = []
        """The end positions of the segments that were closed early because the log's start moved."""
        self._appended_end: LogPosition | None = None
        """The log's end after the last append, or None if nothing was appended since a truncation."""
        self._lowest_truncation: SegmentCheckpoint | None = None
        """The lowest position to which the log was truncated since the latest `checkpoint` call began."""
        self._write_end_offset = 0
        """The offset at which the running `write_pending_frames` call stops. Truncations lower it."""
        self._may_need_file_truncation = True
        """Whether any segment's file may still have to be truncated.

        It is False once all segments were checked, so that later writes need not check them again.
        """
        self._is_first_file_truncation = True
        """Whether `cut_files`, which applies truncations to the segment files, has never been called.

        Until then, only leftovers from before the log was opened must be removed, so no truncation has to
        become durable first.
        """

    @classmethod
    async def create(
        cls,
        directory: SegmentDirectory,
        *,
        start: LogPosition = EMPTY_LOG,
        log_state: bytes | None = None,
    ) -> SegmentLog:
        """Create an empty log. Existing files in the directory are removed before the first write.

        `start` and `log_state` are for a snapshot install. `log_state` is the serialized
        LogStateSnapshot of everything below `start`. It is empty for a state machine's log, which
        begins at a snapshot and has no producers. Raises LogCorrupt if the two do not match.
        """
        if log_state:
            state, end = restore_log_state(log_state, "the installed log state")
            if end != start.end or (end > 0 and state.term_of(end - 1) not in {0, start.term}):
                raise LogCorrupt(
                    directory.identity.group_id,
                    "the installed log state",
                    f"ends at {end}, not at {start}",
                )
            directory.state = state
        invariant(
            start.end == 0 or log_state is not None,
            "a log that starts later knows what came before",
        )
        disk = directory.resources.disk
        await disk.make_directory(directory.path)
        directory.obsolete_files = dict.fromkeys(await disk.list_directory(directory.path))
        log = cls(directory, start)
        log.begin_segment(start.end)
        frozen_state = directory.state.freeze(start.end)
        assert frozen_state is not None
        if start.end > 0:
            log.saved_states.add(frozen_state)
        log.log_state_at_start = frozen_state.serialize()
        return log

    async def close(self) -> None:
        """Release memory and files without writing anything. The log cannot be used afterwards."""
        directory = self.directory
        directory.closed = True
        self.tail.clear()
        for segment in self.segments:
            directory.resources.indexes.forget(segment)
            await directory.resources.files.forget(directory.path_of(segment.base))

    # Current state.

    @property
    def active(self) -> Segment:
        """The segment that is appended to."""
        return self.segments[-1]

    @property
    def end(self) -> LogPosition:
        """The log's exclusive end position, with the term of its last entry."""
        if self._appended_end is not None:
            return self._appended_end
        end = self.segments[-1].end
        if end <= self.start.end:
            return self.start
        return LogPosition(Term(self.directory.state.last_term), Position(end))

    @property
    def state(self) -> LogState:
        """The terms, producers and transactions that result from all entries in the log."""
        return self.directory.state

    @property
    def terms(self) -> Sequence[tuple[Term, Position]]:
        """Pairs of a term and its first offset, in ascending order."""
        return [(Term(term), Position(start)) for term, start in self.state.terms]

    @property
    def pending_bytes(self) -> int:
        """The number of appended bytes that are not yet written to segment files."""
        return self.tail.pending_bytes

    @property
    def size_bytes(self) -> int:
        """The total size of all segments, including unwritten frames."""
        return sum(segment.size for segment in self.segments)

    def term_at(self, end: Position) -> Term | None:
        """Return the term of the entry that ends at `end`, or None if that is outside the log."""
        if not self.start.end <= end <= self.active.end:
            return None
        return self.position_at(end).term

    def position_at(self, offset: int) -> LogPosition:
        """Return the log position (term and offset) at an entry boundary."""
        if offset <= self.start.end:
            return self.start
        return LogPosition(Term(self.state.term_of(offset - 1)), Position(offset))

    def segment_of(self, offset: int) -> Segment:
        """Return the segment that holds `offset`, where start <= offset <= end."""
        return self.segments[max(0, bisect_right(self._segment_base_offsets, offset) - 1)]

    # Appending.

    def append(self, frames: Sequence[bytes], entries: Sequence[EntryMeta]) -> SegmentLocation:
        """Append frames to one segment in memory, where they are readable at once.

        A new segment begins before an entry that moves the log's start, so that every replica can
        remove the same files of deleted records. TRIM_SEGMENTS_MAX limits the number of such segments.
        A new segment also begins if `orders.must_begin_segment` is true for the first frame.
        """
        total_bytes = sum(map(len, frames))
        needs_new_segment = bool(entries) and entries[0].control and must_begin_segment(frames[0])
        for entry in entries:
            if entry.log_start is not None and self._reserve_segment_roll_for_trim(entry.log_start):
                needs_new_segment = True
        if self._must_roll(total_bytes, needs_new_segment):
            self.roll()
        active_segment = self.segments[-1]
        state = self.directory.state
        tail = self.tail
        index = active_segment.index
        assert index is not None
        start_byte_position = active_segment.size
        if start_byte_position + total_bytes > SEGMENT_FILE_BYTES_MAX:
            raise_violation("a segment stays below 2 GiB")
        for frame, entry in zip(frames, entries, strict=True):
            header = entry.parsed
            if type(header) is not BatchHeader:
                header = read_header(frame)
            base, end = header.raft_positions()
            if not (
                base == active_segment.end == entry.base
                and end == entry.end
                and header.term == entry.term
                and header.frame_bytes == len(frame)
            ):
                raise_violation(
                    "appended frames connect to the end and are what their metas say",
                    base=base,
                    end=active_segment.end,
                    entry=entry,
                )
            tail.push(
                TailFrame(
                    active_segment.base,
                    active_segment.size,
                    base,
                    end,
                    frame,
                    index.last_range_crc,
                    index.max_timestamp_ms,
                    state.apply(header, frame),
                )
            )
            active_segment.append(header, frame, end)
        if entries:
            self._appended_end = LogPosition(entries[-1].term, entries[-1].end)
        return SegmentLocation(Position(active_segment.base), start_byte_position, total_bytes)

    def roll(self) -> None:
        """Close the active segment, which must not be empty, and begin a new one."""
        active_segment = self.active
        active_segment.seal()
        frozen_state = self.state.freeze(active_segment.end)
        if frozen_state is not None:
            self.saved_states.add(frozen_state)
        self.begin_segment(active_segment.end)

    def begin_segment(self, base: int) -> None:
        """Begin an empty active segment."""
        self.add_segment(Segment.create(self.directory, base))

    def add_segment(self, segment: Segment) -> None:
        """Add a segment at the end."""
        if self.segments:
            invariant(self.active.end == segment.base, "segments are contiguous")
        self.segments.append(segment)
        self._segment_base_offsets.append(segment.base)
        self._may_need_file_truncation = True

    def _reserve_segment_roll_for_trim(self, start: Position) -> bool:
        """Return whether a move of the log's start to `start` may close the active segment early.

        TRIM_SEGMENTS_MAX limits the number of segments that are closed for this reason. If the result is
        True, the segment is counted against that limit.
        """
        rolled_segment_ends = self._ends_of_segments_rolled_by_trim = [
            end
            for end in self._ends_of_segments_rolled_by_trim
            if end > self._segment_base_offsets[0]
        ]
        if len(rolled_segment_ends) >= TRIM_SEGMENTS_MAX // (1 if start > self.active.base else 2):
            return False
        rolled_segment_ends.append(self.active.end)
        return True

    def _must_roll(self, size_bytes: int, needs_new_segment: bool) -> bool:
        active_segment = self.segments[-1]
        if active_segment.end == active_segment.base:
            return False
        if needs_new_segment:
            return True
        settings = self.directory.settings()
        if active_segment.size + size_bytes > settings.segment_bytes:
            return True
        now_ms = self.directory.resources.clock.wall_ms()
        return now_ms - active_segment.created_at_ms >= settings.segment_age_ms

    # Truncation.

    def truncate(self, end: Position) -> None:
        """Drop the entries from `end` on, in memory. Reads and appends see the truncation at once."""
        invariant(
            self.start.end <= end <= self.active.end,
            "a log is truncated between its start and its end",
            start=self.start.end,
            end=self.active.end,
            to=end,
        )
        if end == self.active.end:
            return
        self.directory.truncations += 1
        self._appended_end = None
        self._may_need_file_truncation = True
        self._write_end_offset = min(self._write_end_offset, end)
        removed_frames = self.tail.pop_from(end)
        for frame in removed_frames:
            self.state.undo(frame.undo)
        first_dropped_frame = (
            removed_frames[-1] if removed_frames and removed_frames[-1].base == end else None
        )
        if first_dropped_frame is None:
            self.state.forget()
        self.state.truncate(end)
        self.state.forget_aborted_below(self.start.end)
        self.saved_states.truncate(end)
        while self.active.base > end:
            self.segments.pop().mark_files_for_removal()
            self._segment_base_offsets.pop()
        truncated_segment = self.active
        truncated_segment.truncate(end, first_dropped_frame)
        if truncated_segment.is_size_known:
            truncation_point = self._checkpoint_at_end()
        else:
            self.begin_segment(end)
            truncation_point = SegmentCheckpoint(self.position_at(end), end, 0)
        if self._lowest_truncation is None or end < self._lowest_truncation.end.end:
            self._lowest_truncation = truncation_point

    @property
    def needs_cut(self) -> bool:
        """Whether a truncation has yet to be applied to the files, by `cut_files`, before a write."""
        if self._may_need_file_truncation:
            self._may_need_file_truncation = any(
                segment.pending_cut_bytes is not None or not segment.is_size_known
                for segment in self.segments
            )
        return (
            self._may_need_file_truncation
            or bool(self.directory.obsolete_files)
            or not self.state.exact
        )

    async def cut_files(self) -> None:
        """Apply earlier `truncate` calls to the files, and rebuild the affected indexes and log state.

        A truncation that happens during this call may not be durable yet, so it is left for the next
        call. Raises LogCorrupt if damage hides the byte position at which a file must be cut. The call
        can be repeated after the repair.
        """
        self._is_first_file_truncation = False
        truncations_before = self.directory.truncations
        segments_and_new_sizes = [
            (segment, segment.pending_cut_bytes)
            for segment in self.segments
            if segment.pending_cut_bytes is not None
        ]
        unknown_size_segments = [segment for segment in self.segments if not segment.is_size_known]
        for name in list(self.directory.obsolete_files):
            await self.directory.remove(name)
        for segment, size_bytes in segments_and_new_sizes:
            await segment.truncate_file(size_bytes)
        for segment in unknown_size_segments:
            while self.directory.truncations == truncations_before and not segment.is_size_known:
                await segment.load_index()
            if (
                self.directory.truncations == truncations_before
                and segment.pending_cut_bytes is not None
            ):
                await segment.truncate_file(segment.pending_cut_bytes)
        if not self.state.exact:
            await self._rebuild_state(truncations_before)

    async def _rebuild_state(self, truncations_before: int) -> None:
        """Rebuild the producer table, unless another truncation has happened meanwhile."""
        directory = self.directory
        if directory.truncations != truncations_before:
            return
        first_unwritten_frame = self.tail.oldest_unwritten_frame
        try:
            state, end = await self.state_at(
                first_unwritten_frame.base if first_unwritten_frame is not None else self.active.end
            )
        except (OffsetOutOfRange, LogCorrupt):
            if directory.truncations != truncations_before:
                return
            raise
        if directory.truncations != truncations_before:
            return
        for frame in self.tail.frames_from(end):
            for byte_position, header in iterate_frames(frame):
                state.apply(header, frame, byte_position)
        self.state.adopt(state)
        self.state.forget_aborted_below(self.start.end)

    # Writing.

    async def write_pending_frames(self) -> None:
        """Write the frames that are only in memory to the segment files, in order, without an fsync.

        Frames that are appended or truncated during the call are left out.
        """
        self._write_end_offset = self.active.end
        if self.needs_cut:
            invariant(self._is_first_file_truncation, "files are cut before they are written again")
            await self.cut_files()
        tail = self.tail
        while frames_to_write := tail.next_frames_to_write(
            self._write_end_offset, WRITE_BYTES_MAX, WRITE_BUFFERS_MAX
        ):
            segment = self.segment_of(frames_to_write[0].base)
            invariant(
                segment.base == frames_to_write[0].segment_base,
                "a frame's segment is the one it names",
            )
            await segment.write(
                frames_to_write[0].position, [frame.frame for frame in frames_to_write]
            )
            tail.mark_written(
                [frame for frame in frames_to_write if frame.is_in_tail],
                self.directory.settings().tail_bytes,
            )

    async def write_and_sync(self) -> None:
        """Write the pending frames and fsync them, including new directory entries."""
        await self.write_pending_frames()
        await self.directory.sync()

    async def checkpoint(self) -> SegmentCheckpoint:
        """Write and fsync everything that was appended before the call, and return how far that reaches.

        If the log is truncated below that end during the call, return the lowest truncation point
        instead.
        """
        self._lowest_truncation = None
        end_before_sync = self._checkpoint_at_end()
        await self.write_pending_frames()
        await self.directory.sync()
        await self.saved_states.save_pending()
        await self._save_indexes()
        lowest_truncation = self._lowest_truncation
        return (
            lowest_truncation
            if lowest_truncation is not None and lowest_truncation.end.end < end_before_sync.end.end
            else end_before_sync
        )

    async def _save_indexes(self) -> None:
        for segment in self.segments[:-1]:
            if segment.index_saved or segment.index is None or not segment.is_size_known:
                continue
            first_unwritten_frame = self.tail.oldest_unwritten_frame
            if first_unwritten_frame is not None and segment.end > first_unwritten_frame.base:
                break  # It rolled meanwhile. An index is saved only after its segment is written.
            await segment.save_index()
            if not segment.index_saved:
                return  # The log was truncated.

    def _checkpoint_at_end(self) -> SegmentCheckpoint:
        """Return the log's current end, with its segment and byte position, as a `SegmentCheckpoint`."""
        active_segment = self.active
        has_file = active_segment.end > active_segment.base or active_segment.file_bytes > 0
        return SegmentCheckpoint(
            self.end, Position(active_segment.base), active_segment.size if has_file else 0
        )

    # Reading.

    def read_nowait(self, start: Position, end: Position, max_bytes: int) -> bytes | None:
        """Return whole frames from `start` up to `end`, or None if the read would have to wait for the disk.

        This is the non-blocking form of `read`.
        """
        end = self._check_range(start, end, self.start.end)
        if start >= end:
            return b""
        first_in_memory = self.tail.first
        if first_in_memory is not None and start >= first_in_memory.base:
            return self._read_from_tail(start, end, max_bytes)
        segment = self.segment_of(start)
        return segment.read_nowait(
            start, end, max_bytes, _readable_file_end(segment, first_in_memory)
        )

    async def read(self, start: Position, end: Position, max_bytes: int) -> bytes:
        """Return whole frames from the one that holds `start`, up to `end` and about `max_bytes`.

        See `replication.log.ReplicaLog.read`.
        """
        return await self._read(start, end, max_bytes)

    async def read_file(self, start: Position, end: Position, max_bytes: int) -> bytes:
        """Read like `read`, but from the files even if the frames are in memory, so as to check the disk.

        The result stops before the first frame that is not yet written to a file.
        """
        return await self._read(start, end, max_bytes, from_memory=False)

    async def _read(
        self,
        start: Position,
        end: Position,
        max_bytes: int,
        *,
        from_memory: bool = True,
        below_start: bool = False,
    ) -> bytes:
        while True:
            lowest_position = self.segments[0].base if below_start else self.start.end
            read_end = self._check_range(start, end, lowest_position)
            if start >= read_end:
                return b""
            first_in_memory = self.tail.first if from_memory else self.tail.oldest_unwritten_frame
            if first_in_memory is not None and start >= first_in_memory.base:
                return self._read_from_tail(start, read_end, max_bytes) if from_memory else b""
            segment = self.segment_of(start)
            frames = await segment.read(
                start, read_end, max_bytes, _readable_file_end(segment, first_in_memory)
            )
            if frames is not None:
                return frames

    def _check_range(self, start: Position, end: Position, lowest_position: int) -> Position:
        log_end = Position(self.segments[-1].end)
        if not lowest_position <= start <= log_end:
            raise OffsetOutOfRange(start, self.start.end, log_end)
        return min(end, log_end)

    def _read_from_tail(self, start: int, end: int, max_bytes: int) -> bytes:
        frames = self.tail.read_frames(start, end, max_bytes)
        return frames[0] if len(frames) == 1 else b"".join(frames)

    # The start.

    async def extents_for_retention(
        self, policy: RetentionPolicy, now_ms: int
    ) -> list[SegmentExtent]:
        """Return each segment's end, size and age, for retention. Return [] if the log changes meanwhile.

        This also closes the active segment if it is too old or all its records have expired, so that it
        can later be deleted or cleaned. Raises LogCorrupt.
        """
        extents: list[SegmentExtent] = []
        for segment in list(self.segments):
            if segment.max_timestamp_ms is None:
                await segment.load_index()
            max_timestamp_ms = segment.max_timestamp_ms
            if max_timestamp_ms is None:
                break  # It was truncated meanwhile. The next call checks it again.
            extents.append(
                SegmentExtent(segment.end, segment.size, max_timestamp_ms, segment.created_at_ms)
            )
        active_segment = self.active
        if not extents or extents[-1].end != active_segment.end:
            return []
        segment_age_max_ms = self.directory.settings().segment_age_ms
        if active_segment.end > active_segment.base and is_active_segment_due_to_roll(
            extents[-1], policy, segment_age_max_ms, now_ms
        ):
            self.roll()
        return extents

    async def move_start(self, start: Position) -> None:
        """Move the start to the last batch boundary at or below `start`. Raises LogCorrupt.

        Whole segments below it are deleted. Call this only after the new start is durable.
        """
        if start <= self.start.end:
            return
        state, boundary = await self.state_at(min(start, self.active.end))
        if boundary <= self.start.end:
            return
        frozen_state = state.freeze(boundary)
        assert frozen_state is not None
        start_state = frozen_state.serialize()
        await self.saved_states.save(boundary, start_state)
        self.log_state_at_start = start_state
        former_start = self.start.end
        self.start = self.position_at(boundary)
        self.directory.truncations += 1
        self.state.forget_below(boundary)
        dropped_segments = [segment for segment in self.segments[:-1] if segment.end <= boundary]
        del (
            self.segments[: len(dropped_segments)],
            self._segment_base_offsets[: len(dropped_segments)],
        )
        for segment in dropped_segments:
            self.directory.resources.indexes.forget(segment)
        for segment in dropped_segments:
            await segment.delete()
        await self.saved_states.delete_below(self.segments[0].base, former_start)

    def log_state(self, end: Position) -> bytes:
        """Return the terms and producers at the log's start, as a serialized LogStateSnapshot.

        `end` must be the log's start.
        """
        invariant(end == self.start.end, "the state is kept for the start", end=end)
        if self.log_state_at_start is None:
            raise LogCorrupt(
                self.directory.identity.group_id, f"log position {end}", "no log state of the start"
            )
        return self.log_state_at_start

    async def state_at(self, offset: int) -> tuple[LogState, int]:
        """Return the `LogState` at the last batch boundary at or below `offset`, and that boundary.

        The state is computed by loading the newest `.state` file below `offset`, and applying the later
        batches. Raises LogCorrupt or OffsetOutOfRange.
        """
        first_base = self.segments[0].base
        state, end = await self.saved_states.load_newest(first_base, offset) or (LogState(), 0)
        if end < first_base and self.log_state_at_start and self.start.end <= offset:
            state, end = restore_log_state(self.log_state_at_start, "the log state of the start")
        if end < first_base:
            raise LogCorrupt(
                self.directory.identity.group_id,
                self.directory.path,
                f"no sound log state at or below log position {offset}",
            )
        while end < offset:
            frames = await self._read(
                Position(end), Position(offset), STATE_REBUILD_READ_BYTES, below_start=True
            )
            if not frames:
                break
            for byte_position, header in iterate_frames(frames):
                if (frame_end := header.raft_positions()[1]) > offset:
                    return state, end
                state.apply(header, frames, byte_position)
                end = frame_end
        return state, end

    # Repair.

    async def begin_repair(self, start: Position) -> Segment | None:
        """Close and return the segment that begins at `start`, so that its damaged file can be replaced.

        Return None if the log no longer has that segment. All the segment's bytes are then in its file,
        or were lost with the file. The caller must have exclusive use of the files, but `cut_files` may
        still be due. Only committed data is copied, so no later truncation removes any of the copy.
        """
        segment = self.segment_of(start)
        if segment.base != start or segment.end == start:
            return None
        if segment is self.active:
            self.roll()
        if not self.needs_cut:
            await self.write_pending_frames()
        return segment if self._is_repairable(segment) else None

    async def finish_repair(self, segment: Segment, size: int) -> bool:
        """Replace a damaged segment's file with the copy of `size` bytes that was fetched from a peer.

        Return False if the segment has left the log meanwhile. The caller must have exclusive use of the
        files. Raises OSError.
        """
        if not self._is_repairable(segment):
            await segment.remove_repair_copy()
            return False
        await segment.replace_with_repair_copy(size)
        return True

    def _is_repairable(self, segment: Segment) -> bool:
        return segment.sealed and segment in self.segments


def _readable_file_end(segment: Segment, first_in_memory: TailFrame | None) -> int:
    """Return the byte position up to which a read takes the segment's frames from its file.

    `first_in_memory` is the first frame that is not read from the file, such as an unwritten one.
    """
    if first_in_memory is not None and first_in_memory.segment_base == segment.base:
        return first_in_memory.position
    return segment.size
