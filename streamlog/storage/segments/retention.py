"""Decides which segments of a log may be deleted, by age and by size. It does no I/O.

A segment's age is determined by the timestamp of its newest record. If that timestamp is in the
future or missing, the time at which the segment was closed is used instead, so that no segment is
kept forever. The closing time is used only then, because a wrong clock may have recorded it.

The active segment is never deleted. If it becomes too old without being full, it is closed first
(`is_active_segment_due_to_roll`).

Invariant: only a prefix of the log is deleted, in whole segments.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from streamlog.storage.segments.segment_index import NO_TIMESTAMP

UNLIMITED: Final = -1


@dataclass(frozen=True, slots=True)
class RetentionPolicy:
    """A topic's retention limits. UNLIMITED disables a limit."""

    age_ms: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class SegmentExtent:
    """The end, size and timestamps of one segment, from which retention decides whether to delete it."""

    end: int
    """Exclusive end offset."""
    size_bytes: int
    max_timestamp_ms: int
    """Largest timestamp of its records, NO_TIMESTAMP without any."""
    created_at_ms: int
    """The wall-clock time at which the segment was created."""


def first_retained_offset(
    segments: Sequence[SegmentExtent], start: int, policy: RetentionPolicy, now_ms: int
) -> int:
    """Return the first offset to keep, which is `start` if nothing may be deleted.

    Args:
        segments: all segments in ascending order. The last is the active one.
        start: the log's current first offset.
        policy: the retention limits.
        now_ms: the time in Unix milliseconds.
    """
    remaining_bytes = sum(segment.size_bytes for segment in segments)
    for segment, next_segment in itertools.pairwise(segments):
        newest_ms = segment.max_timestamp_ms
        if newest_ms == NO_TIMESTAMP or newest_ms > now_ms:
            newest_ms = next_segment.created_at_ms
        remaining_bytes -= segment.size_bytes
        is_too_old = policy.age_ms != UNLIMITED and newest_ms < now_ms - policy.age_ms
        is_over_size_limit = policy.size_bytes != UNLIMITED and remaining_bytes >= policy.size_bytes
        if not (is_too_old or is_over_size_limit):
            break
        start = max(start, segment.end)
    return start


def is_active_segment_due_to_roll(
    segment: SegmentExtent, policy: RetentionPolicy, segment_age_ms: int, now_ms: int
) -> bool:
    """Return whether the active segment should be closed although it is not full.

    That is the case if it has reached `segment_age_ms`, or if all of its records have expired.
    """
    if now_ms - segment.created_at_ms >= segment_age_ms:
        return True
    if policy.age_ms == UNLIMITED or segment.max_timestamp_ms == NO_TIMESTAMP:
        return False
    newest_ms = min(segment.max_timestamp_ms, now_ms)
    return newest_ms < now_ms - policy.age_ms
