"""Decides which segments move to the object store, without doing any I/O.

It also presents a partition's uploaded objects as segments, so that retention can treat them alike.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from replication.types import GroupCreation, Offset, Position
from streamlog.model.settings.topic import UNLIMITED, TopicConfig
from streamlog.storage.segments.orders import Tier
from streamlog.storage.segments.retention import (
    RetentionPolicy,
    SegmentExtent,
    first_retained_offset,
)
from streamlog.storage.segments.segment_index import NO_TIMESTAMP
from streamlog.storage.tier.formats import TierCatalog


class SegmentToUpload(NamedTuple):
    """A closed segment, or a file of the history, that is due to move to the object store."""

    end: Position
    size_bytes: int
    newest_ms: int
    closed_at_ms: int


def local_retention_policy(config: TopicConfig, *, is_time_certain: bool) -> RetentionPolicy:
    """Return the retention limits for the records that stay on the local disk."""
    age_ms = config.local_retention_ms if is_time_certain else UNLIMITED
    return RetentionPolicy(age_ms, config.local_retention_bytes)


def segments_to_upload(
    extents: Sequence[SegmentExtent], config: TopicConfig, now_ms: int, *, is_time_certain: bool
) -> list[SegmentToUpload]:
    """Return the segments that exceed the local retention and should be uploaded, oldest first."""
    upload_end = first_retained_offset(
        extents, 0, local_retention_policy(config, is_time_certain=is_time_certain), now_ms
    )
    if window_ms := config.deduplication_window_ms:
        # A new leader reads the ids before it accepts any, and must not need the store for that.
        deduplication_retention = RetentionPolicy(
            window_ms if is_time_certain else UNLIMITED, UNLIMITED
        )
        upload_end = min(
            upload_end, first_retained_offset(extents, 0, deduplication_retention, now_ms)
        )
    return [
        SegmentToUpload(
            Position(extent.end),
            extent.size_bytes,
            extent.max_timestamp_ms,
            next_extent.created_at_ms,
        )
        for extent, next_extent in pairwise(extents)
        if extent.end <= upload_end
    ]


def objects_as_segment_extents(
    tier: Tier, oldest_objects: TierCatalog, start: Offset, creation: GroupCreation, now_ms: int
) -> list[SegmentExtent]:
    """Describe a partition's objects in the object store as if they were segments, for retention.

    `oldest_objects` holds the first entries of the partition's catalog, if they are cached. All other objects
    count as one segment. Retention therefore never waits for the object store, and deletes nothing too
    early while the store is unreachable.
    """
    extents = []
    remaining_bytes = tier.size_bytes
    position_of = creation.first_position
    for entry in oldest_objects:
        remaining_bytes -= entry.size_bytes
        is_timestamp_plausible = NO_TIMESTAMP != entry.newest_ms <= now_ms
        newest_ms = entry.newest_ms if is_timestamp_plausible else min(entry.closed_at_ms, now_ms)
        extents.append(SegmentExtent(position_of(entry.end), entry.size_bytes, newest_ms, now_ms))
    if remaining_bytes:
        newest_ms = min(tier.max_timestamp_ms, now_ms)
        extents.append(SegmentExtent(position_of(tier.end), remaining_bytes, newest_ms, now_ms))
    return [extent for extent in extents if extent.end > position_of(start)]
