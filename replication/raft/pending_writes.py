"""Tracks how far the log is durable, given the writes that have not completed yet.

Writes are numbered and become durable in that order. When an append completes, the log is durable
up to the append's end, unless a later truncation has removed those entries. Therefore, as soon as a
truncation is *queued*, the end of every pending write above the cut is lowered to the cut. A later
completion of such a write then cannot acknowledge entries that have been overwritten in the
meantime. (Matching completions by position alone acknowledged lost data in CockroachDB, issue
124440.)
"""

from __future__ import annotations

from bisect import bisect_left

from replication.errors import invariant
from replication.types import Position, WriteSequence

NO_WRITE = WriteSequence(0)
"""The write sequence number that means "no write", for a message that need not wait for an fsync."""


class PendingWrites:
    """Gives each write of one Raft log a sequence number, and tracks how far the log is durable.

    Invariant: `_pending_appends` holds a (sequence number, log end) pair for each append that is not durable
    yet, strictly ascending in both. Every number is above `durable_write`, every end is above
    `durable_end`, and no end exceeds the log's end.
    """

    __slots__ = ("_last_write_number", "_pending_appends", "durable_end", "durable_write")

    def __init__(self, durable_end: Position) -> None:
        self.durable_end = durable_end
        self.durable_write = NO_WRITE
        self._last_write_number = 0
        self._pending_appends: list[tuple[WriteSequence, Position]] = []

    def next_write_number(self) -> WriteSequence:
        """Return a new sequence number for a write that appends no entries, such as that of a vote."""
        self._last_write_number += 1
        return WriteSequence(self._last_write_number)

    def append(self, end: Position) -> WriteSequence:
        """Record a write that extends the log to `end`, and return the write's sequence number."""
        self._last_write_number += 1
        write_sequence = WriteSequence(self._last_write_number)
        self._pending_appends.append((write_sequence, end))
        return write_sequence

    def truncate(self, truncation_position: Position) -> WriteSequence:
        """Record a write that removes the entries from `truncation_position` on, and return its sequence number.

        When earlier appends complete, they then count as durable only up to `truncation_position`.
        """
        pending_appends = self._pending_appends
        earliest_truncated_write: WriteSequence | None = None
        while pending_appends and pending_appends[-1][1] >= truncation_position:
            # The earliest of these writes already makes all of [.., cut) durable.
            earliest_truncated_write = pending_appends.pop()[0]
        if self.durable_end > truncation_position:
            self.durable_end = truncation_position
        elif earliest_truncated_write is not None and self.durable_end < truncation_position:
            pending_appends.append((earliest_truncated_write, truncation_position))
        return self.next_write_number()

    def complete(self, write_sequence: WriteSequence) -> bool:
        """Mark `write_sequence` and all earlier writes as durable. Return whether the durable end moved."""
        invariant(
            write_sequence <= self._last_write_number,
            "a write completed that was never asked for",
            write=write_sequence,
            issued=self._last_write_number,
        )
        if write_sequence <= self.durable_write:
            return False
        self.durable_write = write_sequence
        pending_appends = self._pending_appends
        completed_count = bisect_left(pending_appends, (write_sequence + 1,))
        if completed_count:
            self.durable_end = pending_appends[completed_count - 1][1]
            del pending_appends[:completed_count]
        return completed_count > 0

    def write_covering(self, end: Position) -> WriteSequence:
        """Return the number of the first write after which the log is durable up to `end`.

        Return 0 if the log is already durable that far.
        """
        if end <= self.durable_end:
            return NO_WRITE
        covering_write = NO_WRITE
        for write, write_end in reversed(self._pending_appends):
            if write_end < end:
                break
            covering_write = write
        invariant(covering_write, "nothing pending covers an end of the log", end=end)
        return covering_write

    def write_if_pending(self, write: WriteSequence) -> WriteSequence:
        """Return the given write sequence number if that write is not durable yet, or else NO_WRITE (0)."""
        return write if write > self.durable_write else NO_WRITE

    def replace(self, durable_end: Position) -> None:
        """Forget all pending appends, because a snapshot install has durably replaced the log."""
        self._pending_appends.clear()
        self.durable_end = durable_end
