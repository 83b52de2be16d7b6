"""Runs tiered storage for one replica: uploads, key erasures and the deletion of unneeded data.

The leader uploads and rewrites objects, and deletes unused ones from the partition's folder in the
object store. Every replica drops its own local copies, and deletes the unused objects before it
reports an erasure as done.

Invariant: a replica drops records only after it has found their catalog in the store that it uses
itself. So nodes that disagree about the store keep their copies.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Final, NamedTuple

from replication.cluster_clock import ClusterClock
from replication.errors import ReplicationError
from replication.pacer import BytePacer
from replication.ports import Random
from replication.types import Offset, Position
from streamlog.cluster.metadata.state import Topic
from streamlog.model.errors import StreamlogError
from streamlog.model.object_store import ObjectMissing, StoreFailed
from streamlog.model.record_set import MalformedPayload
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.tiering import garbage
from streamlog.partitions.tiering.change import EXPIRED_OBJECTS_MAX, TierChange
from streamlog.partitions.tiering.plan import (
    SegmentToUpload,
    local_retention_policy,
    segments_to_upload,
)
from streamlog.storage.group.cleaning import is_compaction_due
from streamlog.storage.segments.orders import (
    CleaningOrder,
    TierStamp,
    newest_committed_order,
    pending_tier_erasures,
)
from streamlog.storage.tier.folder import ObjectDamaged, TierFolder, TierStore
from streamlog.storage.tier.formats import TierCatalog, catalog_name

CONCURRENT_CHANGES_MAX: Final = 2
"""The most uploads or erasures (`TierChange`) that a node runs in the object store at a time.

Each uses up to three objects' worth of memory.
"""
CONCURRENT_CHECKS_MAX: Final = 4
"""The most partitions whose objects a node verifies or cleans up in the object store at a time."""
FOLLOWER_WAIT_MS: Final = 30_000
"""The longest time for which a leader keeps local copies of uploaded entries for a lagging follower."""

_LOG = logging.getLogger(__name__)


@dataclass(slots=True)
class TieringResources:
    """The object store, settings and concurrency limits that a node's tiered replicas share."""

    store: TierStore
    settings: LiveSettings
    clock: ClusterClock
    random: Random
    change_slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(CONCURRENT_CHANGES_MAX)
    )
    check_slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(CONCURRENT_CHECKS_MAX)
    )
    attempts: Iterator[int] = field(default_factory=count)
    erasure_pacer: BytePacer = field(init=False)
    """Limits how fast objects are read to erase keys from them, to `cleaner.bytes.per.second`."""

    def __post_init__(self) -> None:
        self.erasure_pacer = BytePacer(
            self.clock.monotonic_ms, lambda: self.settings.current.cleaner_bytes_per_second
        )


class OldestTierObjects(NamedTuple):
    """A cached list of a partition's oldest objects in the object store, which retention checks.

    `stamp` identifies the catalog from which the entries were taken.
    """

    stamp: TierStamp | None
    entries: TierCatalog


class TieredReplica:
    """Does the tiered storage work for one replica of a partition.

    It uploads segments, erases keys from objects, deletes unused objects, and drops local copies of
    uploaded records. Times are monotonic milliseconds.
    """

    def __init__(self, partition: LocalPartition, shared: TieringResources) -> None:
        self.partition = partition
        self._group = partition.group
        self._log = partition.log
        self._resources = shared
        self._now_ms = shared.clock.monotonic_ms
        self._folder = TierFolder(shared.store, partition.topic_id, partition.number)
        self.failure = ""
        self.failing_since_ms = 0.0
        self.due_bytes, self.upload_due_since_ms = 0, 0.0
        """The size of the segments that wait for their upload, and when the wait began."""
        self.has_work_left = False
        """Whether tiered storage must run again for this replica, even if its log does not grow."""
        self.oldest_objects = OldestTierObjects(None, TierCatalog())
        """A cache of the partition's oldest objects in the object store, for retention.

        The entries come from the last catalog that this replica saw while it was the leader.
        """
        self.verified_catalog_stamp: TierStamp | None = None
        """Identifies the last catalog that this replica has confirmed to exist in the object store."""
        self.erasure_awaiting_sweep = self.last_swept_erasure = Position(0)
        """The log positions of two key erasures, which track the deletion of objects with erased records.

        `erasure_awaiting_sweep` is an erasure that is not reported as done until this replica has deleted
        the old objects. `last_swept_erasure` is the last erasure for which it has deleted them.
        """
        self._term = 0
        self._last_sweep_term = 0
        self._last_sweep_ms = 0.0
        self._is_catalog_lost = False
        self._lost_objects_message = ""
        self._failures = list[str]()
        self._waiting_for_follower_since_ms: float | None = None

    async def do_next_work(self, topic: Topic) -> bool:
        """Run one round of garbage collection, upload, key erasure and freeing of the local disk.

        Return whether a change to the partition's objects was committed meanwhile.
        """
        previous_tier = self._committed_order.tier
        self._failures = []
        self.has_work_left = False
        self._term = self._group.term
        # Each kind fails by itself. A damaged object stops an erasure, for example, but no upload.
        with self._recording_failure():
            await self._sweep_garbage()
        with self._recording_failure():
            await self._upload_or_expire(topic.config)
        with self._recording_failure():
            await self._erase_if_due()
        with self._recording_failure():
            await self._release_local_copies()
        failure = next(
            iter(self._failures), self._lost_objects_message if self._may_change_tier else ""
        )
        if failure and not self.failure:
            self.failing_since_ms = self._now_ms()
            log_fields = {"topic": topic.name, "partition": self.partition.number}
            _LOG.warning("tiering_failed", extra={**log_fields, "reason": failure})
        self.failure = failure
        return self._committed_order.tier != previous_tier

    @contextmanager
    def _recording_failure(self) -> Iterator[None]:
        try:
            yield
        except (StoreFailed, MalformedPayload, OSError) as error:
            self._failures.append(str(error))
            self._last_sweep_term = 0
        except (ReplicationError, StreamlogError):
            # The leader or the start has moved, or the log is damaged. Other code reports that.
            self.has_work_left = True
            self._last_sweep_term = 0

    @property
    def _committed_order(self) -> CleaningOrder:
        return newest_committed_order(self._log.orders, self._group.commit_end)

    @property
    def _may_change_tier(self) -> bool:
        """Whether this replica is an established leader whose last change of the objects is committed."""
        is_leader = self.partition.is_leader and self._group.is_established_leader
        return (
            is_leader and self._committed_order.tier == self._log.records.last_cleaning_order.tier
        )

    # Changing the tier.

    async def _upload_or_expire(self, config: TopicConfig) -> None:
        """Upload the segments that are due, and drop the expired objects, if this replica leads.

        If tiered storage was just enabled, this only creates the partition's empty catalog.
        """
        due_segments = await self._find_segments_to_upload(config)
        oldest_entries = self.oldest_objects.entries
        if not self.due_bytes:
            self.upload_due_since_ms = self._now_ms()
        self.due_bytes = sum(segment.size_bytes for segment in due_segments)
        needs_first_catalog = config.remote_storage_enable and self._committed_order.tier is None
        has_expired_objects = (
            len(oldest_entries) > 0 and oldest_entries[0].end <= self.partition.start
        )
        if not self._may_change_tier or not (
            due_segments or needs_first_catalog or has_expired_objects or self._is_catalog_lost
        ):
            return
        async with self._resources.change_slots:
            # The tier exists before its first object does, so that every erasure looks at the store.
            if (change := await self._begin_tier_change()) is not None:
                if due_segments and not needs_first_catalog and not change.has_rebuilt_catalog:
                    await change.upload(due_segments)
                await self._commit_change(change)

    async def _find_segments_to_upload(self, config: TopicConfig) -> list[SegmentToUpload]:
        if not config.remote_storage_enable:
            return []
        clock = self._resources.clock
        records = self._log.records
        deletion_time_ms = clock.deletion_time_ms()
        now_ms = deletion_time_ms or clock.wall_ms()
        is_time_certain = deletion_time_ms is not None
        # This also closes a stale segment, which followers must do too.
        extents = await records.extents_for_retention(
            local_retention_policy(config, is_time_certain=is_time_certain), now_ms
        )
        if not self._may_change_tier or is_compaction_due(records, records.last_cleaning_order):
            return []
        first_offset = max(self._committed_order.tier_end, self.partition.start)
        stable_end = records.stable_end(self._group.commit_end)
        offset_at = records.creation.offset_at
        due_segments = segments_to_upload(extents, config, now_ms, is_time_certain=is_time_certain)
        return [
            segment
            for segment in due_segments
            if first_offset < offset_at(segment.end) and segment.end <= stable_end
        ]

    async def _erase_if_due(self) -> None:
        resources = self._resources
        pacer = resources.erasure_pacer

        def is_due() -> bool:
            erasure_orders = (
                pending_tier_erasures(self._log.orders) if self._may_change_tier else ()
            )
            self.has_work_left |= bool(erasure_orders)
            is_committed = any(order.position < self._group.commit_end for order in erasure_orders)
            return is_committed and not pacer.ms_until_allowed(pacer.charged_bytes)

        if not is_due():
            return
        async with resources.change_slots:
            began_ms = self._now_ms()
            if is_due() and (change := await self._begin_tier_change()) is not None:
                read_bytes = 0 if change.has_rebuilt_catalog else await change.erase()
                pacer.charge(read_bytes, credit_ms=self._now_ms() - began_ms)
                await self._commit_change(change)

    async def _begin_tier_change(self) -> TierChange | None:
        """Return an opened `TierChange`, or None if this replica has lost its leadership meanwhile."""
        resources = self._resources
        if not self._may_change_tier or self._group.term != self._term:
            return None
        attempt_id = next(resources.attempts) % (1 << 32) << 32 | resources.random.getrandbits(32)
        change = TierChange(self.partition, self._folder, resources.store.worker, attempt_id)
        await change.open()
        return change

    async def _commit_change(self, change: TierChange) -> None:
        await change.commit()
        self.verified_catalog_stamp = change.stamp
        self._is_catalog_lost = False
        self.oldest_objects = OldestTierObjects(
            change.stamp, change.catalog.entries_between(0, EXPIRED_OBJECTS_MAX)
        )
        if change.has_rebuilt_catalog:
            _LOG.warning("tier_catalog_rebuilt", extra={"folder": self._folder.location})
        if change.leaves_garbage:
            self._last_sweep_term = 0
        await change.delete_dropped_objects()

    # Deleting.

    async def _sweep_garbage(self) -> None:
        """Delete the partition's objects that its committed catalog does not list, if a sweep is due.

        This also detects objects that the catalog lists, but that are missing.
        """
        tier = self._committed_order.tier
        is_leader = self._may_change_tier
        run_on_worker = self._resources.store.worker.run
        if tier is None or (term := self._log.term_at(self._group.commit_end)) is None:
            return
        suspects_lost_objects = self._lost_objects_message or self._log.records.tier_reader.failure
        sweep_interval_ms = (
            self._resources.settings.current.retention_check_ms
            if suspects_lost_objects
            else garbage.SWEEP_INTERVAL_MS
        )
        is_routine_sweep_due = (
            term != self._last_sweep_term
            or self._now_ms() >= self._last_sweep_ms + sweep_interval_ms
        )
        is_erasure_waiting = (
            self.last_swept_erasure < self.erasure_awaiting_sweep <= tier.erased_through
        )
        if not (is_erasure_waiting or (is_leader and is_routine_sweep_due)):
            return
        # Only the leader knows that none of its own changes is under way.
        last_decided_change = term, tier.stamp.serial + is_leader
        async with self._resources.check_slots:
            try:
                catalog = await self._folder.read_catalog(tier.stamp)
            except (ObjectMissing, ObjectDamaged):
                if not is_leader:
                    raise
                self._is_catalog_lost = True
                return
            if is_leader:
                self.oldest_objects = OldestTierObjects(
                    tier.stamp, catalog.entries_between(0, EXPIRED_OBJECTS_MAX)
                )
            sizes_by_name = await self._folder.list_object_sizes()
            self._lost_objects_message = await run_on_worker(
                partial(
                    garbage.describe_lost_objects, sizes_by_name, catalog, self._folder.location
                )
            )
            for name in await run_on_worker(
                partial(
                    garbage.find_garbage_objects,
                    sizes_by_name,
                    catalog,
                    tier.stamp,
                    last_decided_change,
                )
            ):
                await self._folder.delete(name)
        self.last_swept_erasure = tier.erased_through
        self._last_sweep_term, self._last_sweep_ms = term, self._now_ms()

    async def _release_local_copies(self) -> None:
        """Drop the local copies of the records whose upload to the object store is committed."""
        order = self._committed_order
        records = self._log.records
        if (tier := order.tier) is None:
            return
        if self.verified_catalog_stamp != tier.stamp:
            try:
                async with self._resources.check_slots:
                    await self._folder.get(catalog_name(tier.stamp), len, 0, 1)
            except ObjectMissing:
                if records.last_cleaning_order.tier == tier:
                    raise
                return  # The leader has replaced it.
            self.verified_catalog_stamp = tier.stamp
        if records is self._log.records and records.local_files_dropped_below < tier.end:
            await self._log.release_tiered_files(order, self._first_offset_followers_need(tier.end))
            self.has_work_left |= records.local_files_dropped_below < tier.end

    def _first_offset_followers_need(self, end: Offset) -> Offset:
        """Return the offset, at most `end`, below which no follower needs this leader's local entries.

        A lagging follower holds the offset back for at most FOLLOWER_WAIT_MS. The result is 0 while a
        snapshot install is sending the history.
        """
        log = self._log
        offset_at = self.partition.creation.offset_at
        if log.records.history.outgoing_install_count:
            self._waiting_for_follower_since_ms = None
            return Offset(0)
        replica_positions = self._group.replica_progress().values()
        first_needed_offset = min(
            (offset_at(position) for position in replica_positions if position >= log.start.end),
            default=end,
        )
        if first_needed_offset < end:
            self._waiting_for_follower_since_ms = (
                self._waiting_for_follower_since_ms or self._now_ms()
            )
            if self._now_ms() - self._waiting_for_follower_since_ms < FOLLOWER_WAIT_MS:
                return first_needed_offset
        self._waiting_for_follower_since_ms = None
        return end
