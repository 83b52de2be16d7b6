"""Carries out the cleaning orders of all replicas on this node, one at a time and at a limited rate.

For each replica, the cleaner removes deleted history files, runs a pass if one is due
(`streamlog/storage/group/cleaning`), and then releases the cleaned part of the Raft log. A follower
that needs released entries must get a whole copy instead. A leader therefore waits a while for its
followers, so that the restart of a node costs no copy.

The cleaner looks only at replicas whose log has received an order, so it costs an idle node nothing.
A failure concerns one replica. It is logged and shown in `backlog`, and the cleaner tries again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from dataclasses import dataclass
from typing import Final, cast

from replication.errors import DiskFull, LogCorrupt, OffsetOutOfRange, ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.pacer import BytePacer
from replication.ports import Clock, Random
from replication.types import GroupId
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason
from streamlog.model.record_set import MalformedPayload
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.topic import UNLIMITED, TopicConfig
from streamlog.storage.group.cleaning import (
    CleaningSettings,
    drop_unneeded_history_files,
    is_cleaning_due,
)
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.history.history import HistoryClosed
from streamlog.storage.segments.orders import CleaningOrder, LogsToClean, newest_committed_order

RECHECK_INTERVAL_MS: Final = 250
"""How often the cleaner rechecks replicas whose cleaning could not finish yet.

Such a replica waits for a commit, a follower, a reader or a transaction.
"""
FOLLOWER_WAIT_MS: Final = 300_000
"""The longest time for which a leader keeps old Raft entries that a follower still lacks.

It applies to entries that the cleaner has already rewritten into the replica's history.
"""
ERASURE_WAIT_MS: Final = 5_000
"""The longest time for which a leader keeps entries with erased records for a follower."""

_LOG = logging.getLogger(__name__)


@dataclass(slots=True)
class CleaningBacklog:
    """The log cleaner's notes on a replica with unfinished cleaning, such as its last failure.

    Times are monotonic milliseconds.
    """

    due_since_ms: float | None = None
    """When the replica received its oldest cleaning order that may still be unfinished, or None."""
    partial_passes: int = 0
    """The number of cleaning passes since `due_since_ms` that did not finish their cleaning order.

    A pass ends early when its in-memory map of record keys is full.
    """
    failure: str = ""
    """Why the last attempt failed, or "" if it did not."""
    failure_reason: str = ""
    """The name of the `Reason` for the last failed cleaning attempt, such as "DISK_FULL", or ""."""
    retry_at_ms: float = 0.0
    held_since_ms: float | None = None
    """Since when the leader has kept already cleaned Raft entries because a follower lacks them.

    It is a monotonic time, or None if the leader is not waiting for a follower.
    """


class Cleaner:
    """Carries out the cleaning orders (compaction, merging and erasure) of one node's replicas."""

    def __init__(
        self,
        settings: LiveSettings,
        view: ClusterView,
        host: GroupHost,
        logs_to_clean: LogsToClean,
        clock: Clock,
        random: Random,
    ) -> None:
        self._settings = settings
        self._view = view
        self._host = host
        self._logs_to_clean = logs_to_clean
        self._clock = clock
        self._random = random
        self._pacer = BytePacer(
            clock.monotonic_ms, lambda: settings.current.cleaner_bytes_per_second
        )
        self.backlog: dict[GroupId, CleaningBacklog] = {}
        self.passes = 0
        """The number of passes that have finished since the node started."""
        self.read_bytes = 0
        """The bytes that passes have read since the node started, at their uncompressed size."""
        self.removed_records = 0
        """The number of records that passes have removed from this node's replicas."""

    async def run(self) -> None:
        """Clean each replica that has a cleaning order to carry out, in a loop, until cancelled."""
        while True:
            for group_id, since_ms in self._logs_to_clean.take_all().items():
                backlog = self.backlog.setdefault(group_id, CleaningBacklog())
                if backlog.due_since_ms is None:
                    backlog.due_since_ms = since_ms
            for group_id in sorted(self.backlog, key=self._urgency_sort_key):
                await asyncio.sleep(0)
                if await self._work_on_replica(group_id, self.backlog[group_id]):
                    del self.backlog[group_id]
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RECHECK_INTERVAL_MS / 1_000 if self.backlog else None):
                    await self._logs_to_clean.wait()

    def due_since_ms(self, group_id: GroupId) -> float | None:
        """Return the monotonic time since which a replica has waited for a cleaning pass, or None."""
        backlog = self.backlog.get(group_id)
        if backlog is not None and backlog.due_since_ms is not None:
            return backlog.due_since_ms
        return self._logs_to_clean.since_ms.get(group_id)

    def _urgency_sort_key(self, group_id: GroupId) -> int:
        """Return a sort key that puts urgent replicas first.

        A replica is urgent if it must erase keys, or cannot serve readers until it is compacted.
        """
        group = self._host.groups.get(group_id)
        if group is None or not (log := cast("GroupLog", group.log)).orders:
            return 1
        records = log.records
        has_pending_erasure = any(
            order.erasure and order.position > records.cleaned_end for order in log.orders
        )
        return 0 if has_pending_erasure or not records.has_required_compaction else 1

    async def _work_on_replica(self, group_id: GroupId, backlog: CleaningBacklog) -> bool:
        """Run one round of cleaning for a replica, and return whether its cleaning is finished."""
        group = self._host.groups.get(group_id)
        if group is None or not cast("GroupLog", group.log).orders:
            return True
        if self._clock.monotonic_ms() < backlog.retry_at_ms:
            return False
        try:
            is_done = await self._clean_and_trim_log(group, backlog)
        except (HistoryClosed, OffsetOutOfRange):
            return False  # The log was replaced, or the records were deleted meanwhile.
        except (ReplicationError, MalformedPayload, OSError) as error:
            if not backlog.failure:
                _LOG.warning(
                    "cleaning_failed", extra={**self._log_event_fields(group), "reason": str(error)}
                )
            backlog.failure, backlog.failure_reason = str(error), _error_reason_of(error).name
            backlog.retry_at_ms = (
                self._clock.monotonic_ms() + self._settings.current.retention_check_ms
            )
            return False
        backlog.failure = backlog.failure_reason = ""
        return is_done

    async def _clean_and_trim_log(self, group: ReplicatedGroup, backlog: CleaningBacklog) -> bool:
        log = cast("GroupLog", group.log)
        records = log.records
        order = newest_committed_order(records.orders, group.commit_end)
        await drop_unneeded_history_files(records, order)
        # An open transaction's records may yet be aborted, so the pass waits for its end.
        if (
            is_cleaning_due(records, order)
            and records.stable_end(order.rewrite_below) == order.rewrite_below
        ):
            await self._run_pass(group, order)
            backlog.partial_passes += is_cleaning_due(records, order)
        if log.records is not records or is_cleaning_due(records, order):
            return False
        backlog.partial_passes = 0
        # The next order may be waiting for its commit, and then for another replica's long pass.
        is_next_due = is_cleaning_due(records, records.last_cleaning_order)
        backlog.due_since_ms = self._clock.monotonic_ms() if is_next_due else None
        if not self._may_drop_cleaned_entries(group, backlog):
            return False
        backlog.held_since_ms = None
        log.release_cleaned_segments()
        return order == records.last_cleaning_order and not records.history.has_unlisted_files

    async def _run_pass(self, group: ReplicatedGroup, order: CleaningOrder) -> None:
        log = cast("GroupLog", group.log)
        began_ms = self._clock.monotonic_ms()
        cleaning_pass = await log.begin_cleaning(
            order, self._cleaning_settings_of(group), self._throttle
        )
        try:
            await cleaning_pass.run()
        finally:
            self.removed_records += cleaning_pass.removed_record_count
        self.passes += 1
        _LOG.info(
            "log_cleaned",
            extra={
                **self._log_event_fields(group),
                "end": log.records.history.end_offset,
                "removed": cleaning_pass.removed_record_count,
                "size_bytes": log.records.history.size_bytes,
                "duration_ms": round(self._clock.monotonic_ms() - began_ms),
            },
        )

    def _may_drop_cleaned_entries(self, group: ReplicatedGroup, backlog: CleaningBacklog) -> bool:
        """Return whether the Raft log may drop the entries that the cleaner has already rewritten.

        A leader keeps them while a snapshot install sends the history, and for a limited time if a
        follower lacks them.
        """
        log = cast("GroupLog", group.log)
        now_ms = self._clock.monotonic_ms()
        history = log.records.history
        history_end = history.manifest.end
        if history_end <= log.start.end:
            return True
        if history.outgoing_install_count or history_end > group.commit_end:
            backlog.held_since_ms = None  # The receiver of a copy gets its time afterwards.
            return False
        if min(group.replica_progress().values(), default=history_end) >= history_end:
            return True
        if backlog.held_since_ms is None:
            backlog.held_since_ms = now_ms
        has_pending_erasure = any(
            order.erasure and log.start.end < order.position <= history_end for order in log.orders
        )
        return now_ms - backlog.held_since_ms >= (
            ERASURE_WAIT_MS if has_pending_erasure else FOLLOWER_WAIT_MS
        )

    async def _throttle(self, size_bytes: int, *, is_read: bool = True) -> None:
        """Count `size_bytes` of cleaning work, and sleep as needed to keep to the rate limit."""
        if is_read:
            self.read_bytes += size_bytes
        previously_charged_bytes = self._pacer.charged_bytes
        self._pacer.charge(size_bytes)
        await self._pacer.wait_until_allowed(previously_charged_bytes)

    def _cleaning_settings_of(self, group: ReplicatedGroup) -> CleaningSettings:
        topic = self._view.topic_by_id(group.creation.topic_id)
        config = TopicConfig() if topic is None else topic.config
        has_retention_time = config.effective_retention_ms != UNLIMITED
        return CleaningSettings(
            file_bytes=config.segment_bytes,
            file_age_ms=min(config.segment_ms, config.retention_ms) if has_retention_time else None,
            compression_level=0 if config.compression_type == "none" else config.compression_level,
            map_bytes=self._settings.current.cleaner_memory_bytes,
            secret=self._random.getrandbits(128).to_bytes(16),
            bytes_per_second=self._settings.current.cleaner_bytes_per_second,
        )

    def _log_event_fields(self, group: ReplicatedGroup) -> dict[str, object]:
        topic = self._view.topic_by_id(group.creation.topic_id)
        return {"topic": topic.name if topic else "", "partition": group.creation.partition}


def _error_reason_of(error: Exception) -> Reason:
    match error:
        case DiskFull():
            return Reason.DISK_FULL
        case LogCorrupt():
            return Reason.CORRUPT_LOG
        case MalformedPayload():
            return Reason.INVALID_BATCH
        case _:
            return Reason.STORAGE_FAILED
