"""Schedules the work of a node's tiered replicas, and describes their state to operators.

Each replica's work runs in a task of its own, so nothing else on the node waits for the store. A node
without a store runs nothing here, and other topics cost only a look at their settings now and then.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, cast

from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import run_periodically
from replication.tasks import TaskOwner
from replication.types import METADATA_GROUP, GroupId, Position
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import StreamlogError
from streamlog.model.object_store import StoreFailed
from streamlog.partitions.orders import start_offset
from streamlog.partitions.partitions import LocalPartitions
from streamlog.partitions.tiering.garbage import DeletedTopicSweeper
from streamlog.partitions.tiering.plan import objects_as_segment_extents
from streamlog.partitions.tiering.replica import TieredReplica, TieringResources
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.orders import Tier, pending_tier_erasures
from streamlog.storage.segments.retention import SegmentExtent
from streamlog.storage.tier.folder import NO_STORE_MESSAGE
from streamlog.storage.tier.formats import TierCatalog

ACTIVE_CHECK_INTERVAL_MS: Final = 1_000
"""How often tiered storage checks a replica for work while the replica's log is growing.

Idle replicas are checked only every `retention.check.ms`.
"""
GROUPS_AT_ONCE: Final = 100

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class TierStatus:
    """The state of one replica's tiered storage, for operators.

    `ReplicaTier` in admin_service.proto describes the fields.
    """

    local_start_offset: int
    remote_end_offset: int
    remote_bytes: int
    object_count: int
    due_bytes: int
    due_ms: int
    pending_erasures: int
    failure: str
    failing_ms: int
    slow_request_ms: int


@dataclass(slots=True)
class _ScheduledReplica:
    replica: TieredReplica
    task: asyncio.Task[None] | None = None
    commit_end: int = -1
    """The replica's commit position when tiered storage last worked on it, to detect new entries."""
    retry_at_ms: float = 0.0


class TieringScheduler:
    """Runs tiered storage on one node."""

    def __init__(
        self,
        shared: TieringResources,
        view: ClusterView,
        host: GroupHost,
        partitions: LocalPartitions,
        tasks: TaskOwner,
    ) -> None:
        self._resources = shared
        self._view = view
        self._host = host
        self._partitions = partitions
        self._tasks = tasks
        self._now_ms = shared.clock.monotonic_ms
        self._started_ms = self._now_ms()
        self._scheduled_replicas: dict[GroupId, _ScheduledReplica] = {}
        self._deleted_topic_sweeper = DeletedTopicSweeper(shared.store)
        self._last_metadata_seen = (0, 0)
        self._next_full_round_ms = 0.0
        self._full_rounds = 0

    def start(self) -> None:
        """Start the background work of tiered storage, if the node has an object store."""
        if self._resources.store.location:
            periodic_scheduling = run_periodically(
                self._schedule_replicas,
                lambda: min(ACTIVE_CHECK_INTERVAL_MS, self._check_interval_ms()),
            )
            self._tasks.start(periodic_scheduling, "tiering")
            self._tasks.start(
                run_periodically(self._sweep_deleted_topics, self._check_interval_ms),
                "deleted tiers",
            )

    def extents_for_retention(self, group: ReplicatedGroup, now_ms: int) -> list[SegmentExtent]:
        """Describe a partition's objects in the object store for retention, from cached data only.

        They precede the local files, which `StoredRecords.extents_for_retention` describes.
        """
        if (tier := _tier_of(group)) is None:
            return []
        replica = self._replica(group.creation.group_id)
        oldest_objects = TierCatalog()
        if replica and replica.oldest_objects.stamp == tier.stamp:
            oldest_objects = replica.oldest_objects.entries
        return objects_as_segment_extents(
            tier, oldest_objects, start_offset(group), group.creation, now_ms
        )

    def has_erased(self, log: GroupLog, position: Position) -> bool:
        """Return whether the records that the order at `position` erases are gone from the object store.

        Each replica makes sure of that by deleting the partition's unlisted objects itself. It does so
        only after any upload that it began as a leader has ended, even if it was deposed during the
        upload.
        """
        tier = log.records.last_cleaning_order.tier
        replica = self._replica(log.creation.group_id)
        if tier is None or position < tier.created_at:
            return True
        return replica is not None and replica.last_swept_erasure >= position

    def request_erasure_sweep(self, log: GroupLog, position: Position) -> asyncio.Task[None] | None:
        """Start deleting the old objects that may still hold erased records, and return the task.

        Return None unless that deletion is the only step left before `has_erased` is true.
        """
        if (scheduled_replica := self._scheduled_replicas.get(log.creation.group_id)) is None:
            return None
        replica = scheduled_replica.replica
        tier = _tier_of(scheduled_replica.replica.partition.group)
        if tier is None or not replica.last_swept_erasure < position <= tier.erased_through:
            return None
        replica.erasure_awaiting_sweep = position
        self._start_replica_task(scheduled_replica)
        return scheduled_replica.task

    def status(self, group: ReplicatedGroup) -> TierStatus | None:
        """Describe a replica's tiered storage, or return None if it has no objects and will get none."""
        log = cast("GroupLog", group.log)
        tier = _tier_of(group)
        pending_erasure_count = len(pending_tier_erasures(log.orders))
        is_tiered = (
            self._is_tiering_enabled(group) or (tier and tier.object_count) or pending_erasure_count
        )
        if not is_tiered or log.needs_install:
            return None
        replica = self._replica(group.creation.group_id)
        now_ms = self._now_ms()
        failure = ""
        failing_since_ms = now_ms
        if not self._resources.store.location:
            failure = NO_STORE_MESSAGE
            failing_since_ms = self._started_ms
        elif replica and replica.failure:
            failure = replica.failure
            failing_since_ms = replica.failing_since_ms
        elif (
            tier
            and (read_failure := log.records.tier_reader.failure)
            and read_failure.last_ms > read_failure.since_ms
        ):
            # The time after the last attempt does not count, because the reader may have left.
            failure = read_failure.reason
            failing_since_ms = now_ms - (read_failure.last_ms - read_failure.since_ms)
        due_bytes = replica.due_bytes if replica and group.is_established_leader else 0
        return TierStatus(
            local_start_offset=max(start_offset(group), log.records.remote_end),
            remote_end_offset=tier.end if tier else 0,
            remote_bytes=tier.size_bytes if tier else 0,
            object_count=tier.object_count if tier else 0,
            due_bytes=due_bytes,
            due_ms=round(now_ms - replica.upload_due_since_ms) if replica and due_bytes else 0,
            pending_erasures=pending_erasure_count,
            failure=failure,
            failing_ms=round(now_ms - failing_since_ms),
            slow_request_ms=self._resources.store.slow_request_ms(),
        )

    def _check_interval_ms(self) -> int:
        return self._resources.settings.current.retention_check_ms

    def _replica(self, group_id: GroupId) -> TieredReplica | None:
        scheduled_replica = self._scheduled_replicas.get(group_id)
        return scheduled_replica.replica if scheduled_replica else None

    def _is_tiering_enabled(self, group: ReplicatedGroup) -> bool:
        topic = self._view.topic_by_id(group.creation.topic_id)
        return topic is not None and topic.config.remote_storage_enable

    async def _schedule_replicas(self) -> None:
        metadata_fingerprint = self._view.metadata_offset, len(self._host.groups)
        if (
            is_full_round := metadata_fingerprint != self._last_metadata_seen
            or self._now_ms() >= self._next_full_round_ms
        ):
            self._last_metadata_seen, self._next_full_round_ms = (
                metadata_fingerprint,
                self._now_ms() + self._check_interval_ms(),
            )
            await self._refresh_tiered_replicas()
        scheduled_replicas = list(self._scheduled_replicas.values())
        if is_full_round and scheduled_replicas:
            # One replica looks for its catalog again, so that an idle node notices an outage too.
            self._full_rounds += 1
            scheduled_replicas[
                self._full_rounds % len(scheduled_replicas)
            ].replica.verified_catalog_stamp = None
        for count, scheduled_replica in enumerate(scheduled_replicas, start=1):
            replica = scheduled_replica.replica
            has_grown = scheduled_replica.commit_end != replica.partition.group.commit_end
            if is_full_round or has_grown or replica.has_work_left or replica.failure:
                self._start_replica_task(scheduled_replica)
            if count % GROUPS_AT_ONCE == 0:
                await asyncio.sleep(0)

    async def _refresh_tiered_replicas(self) -> None:
        for group_id, scheduled_replica in list(self._scheduled_replicas.items()):
            if self._host.groups.get(group_id) is not scheduled_replica.replica.partition.group:
                del self._scheduled_replicas[group_id]
                if scheduled_replica.task is not None:
                    scheduled_replica.task.cancel()
        for count, (group_id, group) in enumerate(list(self._host.groups.items()), start=1):
            is_new = (
                group_id not in self._scheduled_replicas and not group.creation.freed_by_snapshots
            )
            if is_new and (self._is_tiering_enabled(group) or _tier_of(group)):
                with suppress(StreamlogError):  # The replica was removed just now.
                    partition = self._partitions.find(
                        group.creation.topic_id, group.creation.partition
                    )
                    self._scheduled_replicas[group_id] = _ScheduledReplica(
                        TieredReplica(partition, self._resources)
                    )
            if count % GROUPS_AT_ONCE == 0:
                await asyncio.sleep(0)

    def _start_replica_task(self, scheduled_replica: _ScheduledReplica) -> None:
        if scheduled_replica.task is None and self._now_ms() >= scheduled_replica.retry_at_ms:
            scheduled_replica.task = self._tasks.start(
                self._work_on_replica(scheduled_replica), "tier a partition"
            )

    async def _work_on_replica(self, scheduled_replica: _ScheduledReplica) -> None:
        replica = scheduled_replica.replica
        partition = scheduled_replica.replica.partition
        while (topic := self._view.topic_by_id(partition.topic_id)) is not None:
            scheduled_replica.commit_end = partition.group.commit_end
            if (
                partition.removed
                or partition.log.needs_install
                or not await replica.do_next_work(topic)
            ):
                break
        if replica.failure:
            retry_delay_ms = (self._now_ms() - replica.failing_since_ms) / 4
            scheduled_replica.retry_at_ms = self._now_ms() + min(
                retry_delay_ms, self._check_interval_ms()
            )
        scheduled_replica.task = None

    async def _sweep_deleted_topics(self) -> None:
        metadata_group = self._host.groups.get(METADATA_GROUP)
        state = self._view.state
        if (
            state is not None
            and metadata_group is not None
            and metadata_group.is_established_leader
        ):
            try:
                await self._deleted_topic_sweeper.sweep_if_due(state, self._now_ms())
            except StoreFailed as error:
                _LOG.warning("tier_cleanup_failed", extra={"reason": str(error)})


def _tier_of(group: ReplicatedGroup) -> Tier | None:
    orders = cast("GroupLog", group.log).orders
    return orders[-1].tier if orders else None
