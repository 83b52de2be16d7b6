"""Describes how far a replica is cleaned and what delays it, for operators.

DescribeReplicas and the metrics both use this description. Building it does no I/O and changes
nothing.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import cast

from replication.group import ReplicatedGroup
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions.cleaner import Cleaner, CleaningBacklog
from streamlog.partitions.retention import RetentionEnforcer
from streamlog.storage.group.cleaning import is_cleaning_due
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.orders import newest_committed_order


@dataclass(frozen=True, slots=True)
class CleaningStatus:
    """The progress of one replica's cleaning, for operators.

    `ReplicaCleaning` in admin_service.proto describes the fields.
    """

    compacts: bool
    compacted_offset: int
    cleaned_bytes: int
    uncleaned_bytes: int
    due_ms: int
    partial_passes: int
    failure_reason: str
    failure: str
    refuses_readers: bool
    postponed_by: str
    postponed_ms: int
    waits_for_transaction: str


def cleaning_status(
    group: ReplicatedGroup,
    config: TopicConfig,
    cleaner: Cleaner,
    retention: RetentionEnforcer,
    now_ms: float,
) -> CleaningStatus | None:
    """Describe how far a replica is compacted and what delays that. `now_ms` is monotonic time.

    Return None if the cleaner has no work on the topic, or if the replica waits for a snapshot install.
    """
    log = cast("GroupLog", group.log)
    group_id = group.creation.group_id
    is_cleaned = config.is_compacted or config.merge_batches
    if log.needs_install or not (is_cleaned or (log.orders and log.orders[-1].rewrite_below)):
        return None
    records = log.records
    backlog = cleaner.backlog.get(group_id) or CleaningBacklog()
    manifest = records.history.manifest
    due_ms = 0
    open_transaction_id = ""
    if is_cleaning_due(records, order := newest_committed_order(records.orders, group.commit_end)):
        due_ms = _elapsed_ms(cleaner.due_since_ms(group_id), now_ms)
        open_transaction_id = records.oldest_open_transaction_id(order.rewrite_below)
    postponement = retention.postponed.get(group_id) if group.is_established_leader else None
    return CleaningStatus(
        compacts=config.is_compacted,
        compacted_offset=manifest.compacted_below,
        cleaned_bytes=records.history.size_bytes,
        uncleaned_bytes=sum(
            segment.size for segment in records.segments.segments if segment.end > manifest.end
        ),
        due_ms=due_ms,
        partial_passes=backlog.partial_passes,
        failure_reason=backlog.failure_reason,
        failure=backlog.failure,
        refuses_readers=not records.has_required_compaction,
        postponed_by=postponement.cause if postponement else "",
        postponed_ms=_elapsed_ms(postponement.since_ms, now_ms) if postponement else 0,
        waits_for_transaction=open_transaction_id,
    )


def _elapsed_ms(since_ms: float | None, now_ms: float) -> int:
    """Return the milliseconds since `since_ms`, but at least 1, as 0 in a status means "not waiting"."""
    return 1 if since_ms is None else max(1, round(now_ms - since_ms))
