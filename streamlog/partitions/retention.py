"""Applies each topic's cleanup policy: deletes old segments, and orders compactions.

Every replica closes its stale segments, but only the leader decides where the log starts. It
appends a control entry that every replica applies, so all replicas start at the same offset. A
reader whose position was deleted gets OFFSET_OUT_OF_RANGE with the valid range. The leader also
issues the orders to compact or merge (`cleaning_plan`), which `cleaner` carries out on each replica.

Nothing is deleted by age, or compacted, while the time is uncertain (`replication.cluster_clock`).
A queue can hold both back (`streamlog.queues.holds`), so nothing is removed while the holds are
unknown. Nor is anything removed while this node is out of touch with the metadata leader, because a
topic may have become compacted, or got a longer retention, without the node knowing.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from enum import StrEnum
from functools import partial
from typing import Final, NamedTuple, cast

from replication.cluster_clock import ClusterClock
from replication.errors import ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.types import GroupId, Offset, Position
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.state import Topic
from streamlog.model.errors import StreamlogError
from streamlog.partitions import transactions
from streamlog.partitions.cleaning_plan import (
    cleanable_end,
    next_cleaning_order,
    order_to_remove_aborted,
)
from streamlog.partitions.orders import start_offset
from streamlog.partitions.partitions import LocalPartitions
from streamlog.partitions.tiering.service import TieringScheduler
from streamlog.storage.group.cleaning import is_cleaning_due
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.orders import CleaningOrder
from streamlog.storage.segments.retention import (
    UNLIMITED,
    RetentionPolicy,
    SegmentExtent,
    first_retained_offset,
)

GROUPS_AT_ONCE: Final = 100
"""The number of Raft groups to check before yielding to the event loop."""

Holds = Mapping[tuple[int, int], int]
"""The lowest offset to keep, by topic id and partition."""

_GetHolds = Callable[[Topic], Awaitable[Holds | None]]
"""An async function that returns the lowest offset that queues still need in each partition.

It takes a topic, and returns None if nothing may be removed now under that topic's settings.
"""
_KEEP_ALL: Final = RetentionPolicy(UNLIMITED, UNLIMITED)

_LOG = logging.getLogger(__name__)


class CleaningObstacle(StrEnum):
    """The reason why a partition's leader is postponing compaction or other cleaning."""

    QUEUE = "queue"
    """A native queue still needs the records that are due for compaction."""
    COORDINATOR = "coordinator"
    """A queue coordinator does not answer, so it is unknown which offsets its queues still need."""
    METADATA = "metadata"
    """The node's metadata may be stale, and with it the topic's settings."""
    CLOCK = "clock"
    """The nodes do not agree on the current time, so the cluster clock cannot be trusted."""
    TIER = "tier"
    """A compacted partition has records in the object store.

    Compaction could remove a tombstone, and an older record of that key in the object store would then
    reappear.
    """


class CleaningPostponement(NamedTuple):
    """Why a leader is postponing a partition's cleaning, and since when (monotonic milliseconds)."""

    cause: CleaningObstacle
    since_ms: float


class RetentionEnforcer:
    """Applies retention to the partitions that have a replica on this node."""

    def __init__(
        self,
        cluster: Cluster,
        host: GroupHost,
        partitions: LocalPartitions,
        clock: ClusterClock,
        tiering: TieringScheduler,
    ) -> None:
        self._tiering = tiering
        self._cluster = cluster
        self._view = cluster.view
        self._host = host
        self._partitions = partitions
        self._clock = clock
        self.removed_offsets = 0
        """The number of offsets that retention has deleted in partitions while this node led them."""
        self.gather_holds: Callable[[], Awaitable[Holds | None]] = _no_held_offsets
        """Returns the lowest offset that queues still need in each partition, or None if that is unknown."""
        self.postponed: dict[GroupId, CleaningPostponement] = {}
        """The partitions led by this node whose cleaning was postponed in the last round of retention."""
        self._postponed_this_round: dict[GroupId, CleaningPostponement] = {}

    async def apply_to_all_replicas(self) -> None:
        """Apply retention to each replica once, in sequence."""
        # The queues are asked once in a round, and only if there is something to delete.
        cached_held_offsets: list[Holds | None] = []

        async def holds(topic: Topic) -> Holds | None:
            if not cached_held_offsets:
                if self._cluster.has_current_metadata:
                    cached_held_offsets.append(await self.gather_holds())
                else:
                    cached_held_offsets.append(None)
                    _LOG.warning("retention_waits_for_metadata")
            current_topic = self._view.topic_by_id(topic.topic_id)
            return (
                cached_held_offsets[0]
                if current_topic is not None and current_topic.config == topic.config
                else None
            )

        for visited_count, group in enumerate(list(self._host.groups.values())):
            if visited_count % GROUPS_AT_ONCE == 0:
                await asyncio.sleep(0)
            if group.creation.freed_by_snapshots:
                continue
            try:
                await self._apply_to_replica(group, holds)
            except (ReplicationError, StreamlogError) as error:
                # The replica stepped down, was removed or is damaged. Other code reports that.
                _LOG.debug(
                    "retention_postponed",
                    extra={"group": group.creation.group_id, "reason": str(error)},
                )
        self.postponed = self._postponed_this_round
        self._postponed_this_round = {}

    async def _apply_to_replica(self, group: ReplicatedGroup, get_held_offsets: _GetHolds) -> None:
        topic = self._view.topic_by_id(group.creation.topic_id)
        log = cast("GroupLog", group.log)
        if topic is None or log.needs_install:
            return  # The topic was deleted just now, or a copy will replace the log.
        config = topic.config
        deletion_time_ms = self._clock.deletion_time_ms()
        now_ms = self._clock.wall_ms() if deletion_time_ms is None else deletion_time_ms
        retention_ms = UNLIMITED if deletion_time_ms is None else config.effective_retention_ms
        if retention_ms != UNLIMITED:  # The next leader reads the ids from the log.
            retention_ms = max(retention_ms, config.deduplication_window_ms)
        policy = RetentionPolicy(retention_ms, config.effective_retention_bytes)
        extents = await log.records.extents_for_retention(policy, now_ms)
        if not extents or not group.is_established_leader or config.restore_in_progress:
            return
        extents = [*self._tiering.extents_for_retention(group, now_ms), *extents]
        new_start_position = min(
            Position(first_retained_offset(extents, 0, policy, now_ms)), group.commit_end
        )
        if new_start_position > max(group.start, log.start.end) or (
            group.creation.offset_at(new_start_position) > start_offset(group)
        ):
            await self._delete_records_below(new_start_position, group, topic, get_held_offsets)
        if deletion_time_ms is not None and (config.is_compacted or config.merge_batches):
            await self._issue_cleaning_order_if_due(group, topic, get_held_offsets, now_ms)
        elif config.is_compacted or config.merge_batches:
            self._postpone_cleaning(group, CleaningObstacle.CLOCK)
        transaction_table = log.records.transactions
        if (
            transaction_table is not None
            and transaction_table.aborted_count >= transactions.ABORTED_TO_CLEAN
        ):
            order_issuer = self._partitions.find_leader_in_topic(
                topic, group.creation.partition
            ).orders
            await order_issuer.issue_order(
                partial(order_to_remove_aborted, transaction_table.abort_marker_positions())
            )

    def _postpone_cleaning(self, group: ReplicatedGroup, cause: CleaningObstacle) -> None:
        earlier_postponement = self.postponed.get(group_id := group.creation.group_id)
        since_ms = (
            earlier_postponement.since_ms if earlier_postponement else self._clock.monotonic_ms()
        )
        self._postponed_this_round[group_id] = CleaningPostponement(cause, since_ms)

    async def _delete_records_below(
        self, start: Position, group: ReplicatedGroup, topic: Topic, get_held_offsets: _GetHolds
    ) -> None:
        if (held_offsets := await get_held_offsets(topic)) is None:
            return
        creation = group.creation
        if (
            first_held_offset := held_offsets.get((topic.topic_id, creation.partition))
        ) is not None:
            start = min(start, creation.last_position(Offset(first_held_offset)))
        partition = self._partitions.find_leader_in_topic(topic, creation.partition)
        previous_start = partition.start
        await partition.orders.move_start(start)
        if partition.start <= previous_start:
            return
        self.removed_offsets += partition.start - previous_start
        _LOG.info(
            "log_start_moved",
            extra={
                "topic": topic.name,
                "partition": creation.partition,
                "from": previous_start,
                "to": partition.start,
            },
        )

    async def _issue_cleaning_order_if_due(
        self, group: ReplicatedGroup, topic: Topic, get_held_offsets: _GetHolds, now_ms: int
    ) -> None:
        """Order the partition's next cleaning if one is due, and the leader has finished the last."""
        creation = group.creation
        config = topic.config
        term = group.term
        records = cast("GroupLog", group.log).records
        if is_cleaning_due(records, last_order := records.last_cleaning_order):
            return
        if config.is_compacted and last_order.tier_end > last_order.start:
            self._postpone_cleaning(group, CleaningObstacle.TIER)
            return

        def plan(
            extents: list[SegmentExtent], first_held_offset: int | None, base_order: CleaningOrder
        ) -> CleaningOrder | None:
            if group.term != term or records.last_cleaning_order is not last_order:
                return None
            end = cleanable_end(base_order, extents, creation, config, now_ms, first_held_offset)
            first_tombstone_offset = records.history.first_tombstone
            data_end = records.segments.state.data_end
            return next_cleaning_order(
                base_order, end, first_tombstone_offset, data_end, creation, config, now_ms
            )

        if plan(await records.extents_for_retention(_KEEP_ALL, now_ms), None, last_order) is None:
            return
        if (held_offsets := await get_held_offsets(topic)) is None:
            has_current_metadata = self._cluster.has_current_metadata
            self._postpone_cleaning(
                group,
                CleaningObstacle.COORDINATOR if has_current_metadata else CleaningObstacle.METADATA,
            )
            return
        first_held_offset = (
            held_offsets.get((topic.topic_id, creation.partition)) if config.is_compacted else None
        )
        # Look again, because an order frees the most if it follows the last entry that it covers.
        extents = await records.extents_for_retention(_KEEP_ALL, now_ms)
        find_cleanable_end = partial(cleanable_end, last_order, extents, creation, config, now_ms)
        if (
            first_held_offset is not None
            and find_cleanable_end()
            and not find_cleanable_end(first_held_offset)
        ):
            self._postpone_cleaning(group, CleaningObstacle.QUEUE)
        order_issuer = self._partitions.find_leader_in_topic(topic, creation.partition).orders
        await order_issuer.issue_order(partial(plan, extents, first_held_offset))


async def _no_held_offsets() -> Holds:
    return {}
