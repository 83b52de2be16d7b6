"""Keeps the newest frames of a log in memory, both unwritten and recently written ones.

A frame enters the tail when it is appended, so reads see it immediately. Its bytes were checked on
arrival and need no second check. Frames that are not yet written to their segment always stay.
Written frames stay as long as the node's budget (`TailMemoryBudget`) allows, and the oldest of all logs
is evicted first. Consumers and followers near the end of the log are thus served without disk
reads. Each frame also has an undo record, so a truncation within the tail is exact and needs no
I/O.

Invariant: the tail is contiguous and reaches the log's end. Written frames precede unwritten ones.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from replication.errors import invariant, raise_violation
from streamlog.storage.segments.log_state import StateUndo

TAIL_BYTES_MAX: Final = 32 * 1024 * 1024
"""Default budget of a node for written frames that stay in memory."""
TAIL_FRAMES_MAX: Final = 10_000
"""The maximum number of frames that a node caches in memory after writing them to segment files.

Frames of deleted logs count too.
"""
FRAME_OVERHEAD_BYTES: Final = 400
"""The memory that a frame takes in addition to its bytes."""


@dataclass(slots=True, eq=False)
class TailFrame:
    """One of a log's newest frames, held in memory, with what a truncation needs to undo its append.

    The `..._before` fields hold the segment index's values from before the append.
    """

    segment_base: int
    position: int
    base: int
    end: int
    frame: bytes
    open_crc_before: int
    max_timestamp_before: int
    undo: StateUndo | None
    is_in_tail: bool = True
    """Whether the frame is still among its log's in-memory frames, and was not evicted or truncated."""


class TailMemoryBudget:
    """Limits the memory in which all logs of a node cache frames that are already written to files.

    The oldest frames are evicted first.
    """

    def __init__(self, limit_bytes: int = TAIL_BYTES_MAX) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self._written_frames: deque[tuple[LogTail, TailFrame]] = deque()

    def add(self, tail: LogTail, frames: Sequence[TailFrame]) -> None:
        """Count one log's newly written frames, and evict the node's oldest while over the limit."""
        for frame in frames:
            self._written_frames.append((tail, frame))
            self.used_bytes += len(frame.frame) + FRAME_OVERHEAD_BYTES
        while self.used_bytes > self.limit_bytes or len(self._written_frames) > TAIL_FRAMES_MAX:
            owning_tail, oldest_frame = self._written_frames.popleft()
            if oldest_frame.is_in_tail:
                owning_tail.drop_oldest(oldest_frame)
                self.forget(oldest_frame)

    def forget(self, frame: TailFrame) -> None:
        """Release the memory of a written frame that its log no longer caches."""
        frame.is_in_tail = False
        self.used_bytes -= len(frame.frame) + FRAME_OVERHEAD_BYTES
        frame.frame = b""  # This queue or the tail's list may refer to the frame for a long time.


class LogTail:
    """The newest frames of one log, in memory."""

    def __init__(self, memory: TailMemoryBudget) -> None:
        self._memory_budget = memory
        self._frames: list[TailFrame] = []
        self._base_offsets: list[int] = []
        self._first_index = 0
        self._first_unwritten_index = 0
        """The index in `_frames` of the oldest frame that is not yet written to its segment file.

        It lies between `_first_index` and `len(_frames)`.
        """
        self.pending_bytes = self._written_bytes = 0

    @property
    def first(self) -> TailFrame | None:
        """The oldest frame in memory."""
        return self._frames[self._first_index] if self._first_index < len(self._frames) else None

    @property
    def oldest_unwritten_frame(self) -> TailFrame | None:
        """The oldest frame that is not yet written to its segment file."""
        return (
            self._frames[self._first_unwritten_index]
            if self._first_unwritten_index < len(self._frames)
            else None
        )

    def push(self, frame: TailFrame) -> None:
        """Add a frame at the end."""
        self._frames.append(frame)
        self._base_offsets.append(frame.base)
        self.pending_bytes += len(frame.frame)

    def next_frames_to_write(self, end: int, bytes_max: int, frames_max: int) -> list[TailFrame]:
        """Return the oldest unwritten frames that share a segment and begin below `end`, if any."""
        frames_to_write: list[TailFrame] = []
        size_bytes = 0
        for frame in self._frames[
            self._first_unwritten_index : self._first_unwritten_index + frames_max
        ]:
            if frame.base >= end or (
                frames_to_write
                and (
                    frame.segment_base != frames_to_write[0].segment_base
                    or size_bytes + len(frame.frame) > bytes_max
                )
            ):
                break
            frames_to_write.append(frame)
            size_bytes += len(frame.frame)
        return frames_to_write

    def mark_written(
        self, written_frames: Sequence[TailFrame], cached_bytes_max: int | None = None
    ) -> None:
        """Record that the frames from `next_frames_to_write` are now in their file.

        If `cached_bytes_max` is given, drop the oldest written frames until at most that many bytes remain.
        """
        invariant(
            self._frames[
                self._first_unwritten_index : self._first_unwritten_index + len(written_frames)
            ]
            == list(written_frames),
            "runs are written in order",
        )
        self._first_unwritten_index += len(written_frames)
        size_bytes = sum([len(frame.frame) for frame in written_frames])
        self.pending_bytes -= size_bytes
        self._written_bytes += size_bytes
        self._memory_budget.add(self, written_frames)
        while cached_bytes_max is not None and self._written_bytes > cached_bytes_max:
            self.drop_oldest(oldest_frame := self._frames[self._first_index])
            self._memory_budget.forget(oldest_frame)

    def pop_from(self, end: int) -> list[TailFrame]:
        """Remove the frames whose base is at or above `end`, and return them newest first."""
        cut_index = max(self._first_index, bisect_left(self._base_offsets, end, self._first_index))
        removed_frames = self._frames[cut_index:]
        for index, frame in enumerate(removed_frames, cut_index):
            if index < self._first_unwritten_index:
                self._written_bytes -= len(frame.frame)
                self._memory_budget.forget(frame)
            else:
                self.pending_bytes -= len(frame.frame)
                frame.is_in_tail = False
        del self._frames[cut_index:], self._base_offsets[cut_index:]
        self._first_unwritten_index = min(self._first_unwritten_index, cut_index)
        removed_frames.reverse()
        return removed_frames

    def read_frames(self, start: int, end: int, max_bytes: int) -> list[bytes]:
        """Return the frames from the one that holds `start` to the last one that begins below `end`.

        `start` must be in memory. The first frame is returned even if it exceeds `max_bytes`.
        """
        index = bisect_right(self._base_offsets, start, self._first_index) - 1
        if index < self._first_index:
            raise_violation("the tail holds the offset", start=start)
        end_index = bisect_left(self._base_offsets, end, index)
        frames: list[bytes] = []
        size_bytes = 0
        while index < end_index:
            frame = self._frames[index].frame
            size_bytes += len(frame)
            if frames and size_bytes > max_bytes:
                break
            frames.append(frame)
            index += 1
        return frames

    def data_end_before(self, offset: int) -> int | None:
        """Return the offset after the last data record below the frame that begins at `offset`.

        Return None if the tail does not have that information.
        """
        index = bisect_left(self._base_offsets, offset, self._first_index)
        if index == len(self._base_offsets) or self._base_offsets[index] != offset:
            return None
        undo = self._frames[index].undo
        return None if undo is None else undo.data_end

    def frames_from(self, offset: int) -> list[bytes]:
        """Return every frame whose base is at or above `offset`."""
        return [
            tail_frame.frame
            for tail_frame in self._frames[
                bisect_left(self._base_offsets, offset, self._first_index) :
            ]
        ]

    def drop_oldest(self, frame: TailFrame) -> None:
        """Evict the oldest frame to save memory. The caller must then call `TailMemoryBudget.forget`."""
        invariant(
            self._first_index < self._first_unwritten_index
            and self._frames[self._first_index] is frame,
            "frames leave a tail oldest first",
        )
        self._first_index += 1
        self._written_bytes -= len(frame.frame)
        if self._first_index * 2 >= len(self._frames):
            del self._frames[: self._first_index], self._base_offsets[: self._first_index]
            self._first_unwritten_index -= self._first_index
            self._first_index = 0

    def clear(self) -> None:
        """Release all frames, because the log is being closed."""
        self.pop_from(-1)
