"""Decides what a leader's next cleaning order is. It does no I/O.

**Compaction** begins when the closed segments that are not compacted make up the topic's dirty
ratio, or when the oldest of them exceeds the maximum lag. It then covers every segment that is old
enough, which may include the active one.

**A tombstone** goes through three stages, and a mark remembers when each began:
1. Compaction up to it is ordered. Replicas get a grace period to carry that out.
2. Compaction up to it is required, so a replica that still has older records of its key serves no
   reader. From then on, no reader can get such a record.
3. `delete.retention.ms` later, the tombstone is removed. A reader that got an older record has had
   that long to reach the tombstone, whichever replicas it read from.

The leader asks no replica how far it is, so one that is away delays nothing.

**A partition's last record always stays**, even if it is a tombstone, as it does in Kafka. Programs
read until they have the record before the end offset, and would otherwise wait forever.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise, zip_longest
from typing import Final

from replication.types import GroupCreation, Offset, Position
from streamlog.model.settings.topic import HOUR_MS, UNLIMITED, TopicConfig
from streamlog.storage.segments.orders import CleaningOrder, CompactionMark
from streamlog.storage.segments.retention import SegmentExtent
from streamlog.storage.segments.segment_index import NO_TIMESTAMP

GRACE_MS_MAX: Final = HOUR_MS
"""The most time that replicas get to carry out a compaction before it becomes required.

A replica that lacks a required compaction does not serve the range that must be compacted. This grace
period is `delete.retention.ms`, capped at this value.
"""
MARKS_MAX: Final = 32


def cleanable_end(
    last_order: CleaningOrder,
    extents: Sequence[SegmentExtent],
    creation: GroupCreation,
    config: TopicConfig,
    now_ms: int,
    first_held_offset: int | None = None,
) -> Position | None:
    """Return the position up to which to compact or merge now, or None if that is not due.

    Args:
        last_order: The partition's last cleaning order, which the leader has carried out.
        extents: The ends, sizes and times of the leader's log files. The last is the active segment.
        creation: The Raft group's fixed properties, used to convert log positions to offsets.
        config: The topic's settings.
        now_ms: The time of the cluster clock.
        first_held_offset: The first offset that a queue still needs, if any.
    """
    cleaned_end_offset = (
        last_order.compact_below
        if config.is_compacted
        else creation.offset_at(last_order.rewrite_below)
    )
    # A record must keep its id for as long as the partition has to recognize that id.
    min_lag_ms = max(config.min_compaction_lag_ms, config.deduplication_window_ms)
    clean_bytes = dirty_bytes = 0
    cleanable_end_position = None
    oldest_dirty_created_at_ms = now_ms
    for extent, next_extent in zip_longest(extents, extents[1:]):
        end_offset = creation.offset_at(Position(extent.end))
        if end_offset <= max(cleaned_end_offset, last_order.start):
            clean_bytes += extent.size_bytes
            continue
        newest_timestamp_ms = extent.max_timestamp_ms
        if (
            newest_timestamp_ms > now_ms
        ):  # A timestamp in the future must not hold compaction back forever.
            newest_timestamp_ms = next_extent.created_at_ms if next_extent else now_ms
        if (min_lag_ms and newest_timestamp_ms > now_ms - min_lag_ms) or (
            first_held_offset is not None and end_offset > first_held_offset
        ):
            break
        cleanable_end_position = Position(extent.end)
        if next_extent is not None and newest_timestamp_ms != NO_TIMESTAMP:
            dirty_bytes += extent.size_bytes
            oldest_dirty_created_at_ms = min(oldest_dirty_created_at_ms, extent.created_at_ms)
    max_lag_ms = config.max_compaction_lag_ms
    is_due = (
        not config.is_compacted
        or dirty_bytes >= config.min_cleanable_dirty_ratio * (clean_bytes + dirty_bytes)
        or (max_lag_ms != UNLIMITED and now_ms - oldest_dirty_created_at_ms >= max_lag_ms)
    )
    return cleanable_end_position if dirty_bytes and is_due else None


def next_cleaning_order(
    last_order: CleaningOrder,
    cleanable_end_position: Position | None,
    first_tombstone_offset: Offset | None,
    data_end_offset: int,
    creation: GroupCreation,
    config: TopicConfig,
    now_ms: int,
) -> CleaningOrder | None:
    """Return the cleaning order to issue after `last_order`, or None if none is needed.

    `cleanable_end_position` is the result of `cleanable_end`. `first_tombstone_offset` is the offset of the first tombstone in
    the leader's cleaned records. `data_end_offset` is the offset after the partition's last record.
    """
    order = (
        _advance_tombstone_stages(last_order, data_end_offset, config.delete_retention_ms, now_ms)
        if config.is_compacted
        else last_order
    )
    if cleanable_end_position is None:
        has_tombstones = (
            first_tombstone_offset is not None and first_tombstone_offset < order.required_below
        )
        return order if has_tombstones and order != last_order else None
    order = replace(order, rewrite_below=max(order.rewrite_below, cleanable_end_position))
    if not config.is_compacted:
        return order
    compaction_end_offset = creation.offset_at(cleanable_end_position)
    return replace(
        order,
        compact_below=compaction_end_offset,
        marks=_limit_compaction_marks(
            (*order.marks, CompactionMark(compaction_end_offset, now_ms))
        ),
    )


def order_to_remove_aborted(
    abort_marker_positions: Iterable[Position], last_order: CleaningOrder
) -> CleaningOrder | None:
    """Return a cleaning order that removes the records of the older half of the aborted transactions.

    `abort_marker_positions` are the positions of the abort markers. After the cleaning, replicas can forget those
    transactions. Return None if this replica still remembers transactions that `last_order`
    covered.
    """
    sorted_marker_positions = sorted(abort_marker_positions)
    if sorted_marker_positions[0] < last_order.rewrite_below:
        return None
    return replace(
        last_order, rewrite_below=sorted_marker_positions[len(sorted_marker_positions) // 2]
    )


def _advance_tombstone_stages(
    order: CleaningOrder, data_end_offset: int, delete_retention_ms: int, now_ms: int
) -> CleaningOrder:
    """Return the order with `required_below` and `tombstones_below` raised as far as time allows.

    Compaction up to an offset becomes required after a grace period. The tombstones below that offset
    are removed `delete_retention_ms` later.
    """
    required_below = order.required_below
    grace_ms = min(delete_retention_ms, GRACE_MS_MAX)
    marks = [mark for mark in order.marks if mark.offset <= required_below]
    pending_marks = order.marks[len(marks) :]
    if offsets_past_grace := [
        mark.offset for mark in pending_marks if now_ms - mark.since_ms >= grace_ms
    ]:
        required_below = offsets_past_grace[-1]
        marks.append(CompactionMark(required_below, now_ms))
    expired_offsets = [
        mark.offset for mark in marks if now_ms - mark.since_ms >= delete_retention_ms
    ]
    tombstones_below = max(
        order.tombstones_below, min(max(expired_offsets, default=0), data_end_offset - 1)
    )
    marks += [mark for mark in pending_marks if mark.offset > required_below]
    kept_marks = tuple(mark for mark in marks if mark.offset > tombstones_below)
    return replace(
        order,
        required_below=required_below,
        tombstones_below=Offset(tombstones_below),
        marks=kept_marks,
    )


def _limit_compaction_marks(marks: tuple[CompactionMark, ...]) -> tuple[CompactionMark, ...]:
    """Return the marks that schedule the removal of tombstones, less one if they exceed MARKS_MAX.

    A mark holds an offset and a time, from which the tombstones below that offset wait for their
    removal. The tombstones below the dropped mark are removed later, with those of the next mark. The
    dropped mark is the one whose neighbours are closest in time, so that the marks stay evenly spread.
    """
    if len(marks) <= MARKS_MAX:
        return marks
    gaps_ms = [
        abs(later_mark.since_ms - earlier_mark.since_ms)
        for earlier_mark, later_mark in pairwise(marks)
    ]
    dropped_index = min(
        range(1, len(gaps_ms)), key=lambda index: gaps_ms[index - 1] + gaps_ms[index]
    )
    return marks[:dropped_index] + marks[dropped_index + 1 :]
