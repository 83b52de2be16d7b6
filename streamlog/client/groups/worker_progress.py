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
    """A record that a worker has read but cannot commit, because it or an earlier one is unfinished."""

    offset: int
    is_done: bool = False
    is_begun: bool = False


class PartitionProgress:
    """Tracks which of a partition's records a worker has finished, to find the offset to commit.

    It keeps one small object for each record from the oldest unfinished one on. The caller limits their
    number by watching `tracked_record_count`.
    """

    def __init__(self) -> None:
        self._tracked_records: deque[TrackedRecord] = deque()
        self._next_offset = 0
        self._committable_offset: int | None = None

    @property
    def position(self) -> int | None:
        """The offset below which every record is done, or None if there is nothing to commit yet."""
        return self._committable_offset

    @property
    def resume_offset(self) -> int | None:
        """The offset at which a later reader must continue: the first record that is not finished.

        If all records are finished, it equals `position`.
        """
        if self._tracked_records:
            return self._tracked_records[0].offset
        return self._committable_offset

    @property
    def held(self) -> int | None:
        """The offset of the oldest unfinished record, or None if no handler has started on it."""
        return (
            self._tracked_records[0].offset
            if self._tracked_records and self._tracked_records[0].is_begun
            else None
        )

    @property
    def tracked_record_count(self) -> int:
        """The number of records read from the oldest unfinished one on, including finished ones."""
        return len(self._tracked_records)

    @property
    def next_offset(self) -> int:
        """The offset after the last record that the worker has read from this partition."""
        return self._next_offset

    def track(self, offset: int) -> TrackedRecord:
        """Register the next record. Its offset must be at least `next_offset`."""
        assert offset >= self._next_offset, (offset, self._next_offset)
        tracked_record = TrackedRecord(offset)
        self._tracked_records.append(tracked_record)
        self._next_offset = offset + 1
        return tracked_record

    def mark_done(self, taken: TrackedRecord) -> bool:
        """Mark a record as finished, and return whether the offset to commit has advanced.

        Call this only once for each record.
        """
        assert not taken.is_done
        taken.is_done = True
        tracked_records = self._tracked_records
        has_advanced = False
        while tracked_records and tracked_records[0].is_done:
            self._committable_offset = tracked_records.popleft().offset + 1
            has_advanced = True
        return has_advanced
