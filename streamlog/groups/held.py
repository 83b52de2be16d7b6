"""Tracks the records that a member reports it is working on, and for how long it has reported them.

This is the evidence by which operators learn which record a consumer hangs on. It is kept in memory
with the member's stream, so a new coordinator learns it again from the next heartbeats.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Final, NamedTuple

IN_PROGRESS_RANGES_MAX: Final = 32
"""The most offset ranges that are kept from one member's report of the records it is working on."""


class InProgressOffsetRange(NamedTuple):
    """A range of offsets in one partition that a member is working on. The end is exclusive."""

    topic_id: int
    partition: int
    start_offset: int
    end_offset: int


class InProgressRecordsTracker:
    """The offset ranges that one member last reported as in progress, with the age of each."""

    def __init__(self) -> None:
        self._first_reported_ms: dict[InProgressOffsetRange, float] = {}
        self._last_report_ms = 0.0

    def report(self, in_progress_ranges: Iterable[InProgressOffsetRange], now_ms: float) -> None:
        """Store the offset ranges that the member now reports as in progress, dropping the others.

        A range that was also in the previous report keeps its age.
        """
        self._first_reported_ms = {
            offset_range: self._first_reported_ms.get(offset_range, now_ms)
            for offset_range in islice(in_progress_ranges, IN_PROGRESS_RANGES_MAX)
        }
        self._last_report_ms = now_ms

    def durations_ms(self) -> dict[InProgressOffsetRange, int]:
        """Return how long the member has been reporting each offset range as in progress.

        The time since its last report does not count, because a member that has gone silent may have
        moved on to another record.
        """
        return {
            offset_range: int(self._last_report_ms - first_reported_ms)
            for offset_range, first_reported_ms in self._first_reported_ms.items()
        }
