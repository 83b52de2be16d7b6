"""Tracks how far a worker may commit one partition.

Handlers finish in any order, but a committed offset says that everything below it is done. So only
the unbroken run of finished records at the front may be committed, and one slow record holds back
all later ones. The run is counted in records that were read, because offsets have gaps where
control batches and deleted records were.

Invariant: `position` never moves back, and no record below it is unfinished.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass


@dataclass(slots=True)
class TrackedRecord:
    """A record that a worker has read, and that the committable offset has not passed yet."""

    offset: int
    is_done: bool = False
    is_begun: bool = False


class PartitionProgress:
    """A worker's progress in one partition, from its assignment until it is revoked or lost.

    It keeps one small object per record at or above the position. The caller limits their number by
    watching `window`.
    """

    def __init__(self) -> None:
        self._window: deque[TrackedRecord] = deque()
        self._next_offset = 0
        self._position: int | None = None

    @property
    def position(self) -> int | None:
        """The offset below which every record is done, or None if there is nothing to commit yet."""
        return self._position

    @property
    def resume_at(self) -> int | None:
        """The offset of the first unfinished record, or the position if all are finished."""
        if self._window:
            return self._window[0].offset
        return self._position

    @property
    def held(self) -> int | None:
        """The offset of the first record that is not done, if a handler has begun it."""
        return self._window[0].offset if self._window and self._window[0].is_begun else None

    @property
    def window_size(self) -> int:
        """The number of records at or above the position, whether done or not."""
        return len(self._window)

    @property
    def next_offset(self) -> int:
        """The lowest offset that may be taken next."""
        return self._next_offset

    def track(self, offset: int) -> TrackedRecord:
        """Register the next record. Its offset must be at least `next_offset`."""
        assert offset >= self._next_offset, (offset, self._next_offset)
        taken = TrackedRecord(offset)
        self._window.append(taken)
        self._next_offset = offset + 1
        return taken

    def mark_done(self, taken: TrackedRecord) -> bool:
        """Mark a record as done, exactly once. Return whether the position moved."""
        assert not taken.is_done
        taken.is_done = True
        window = self._window
        moved = False
        while window and window[0].is_done:
            self._position = window.popleft().offset + 1
            moved = True
        return moved
