"""Deletes old segments by age and by size, according to each topic's settings.

Every replica closes its stale segments, but only the leader decides where the log starts. It
appends a control entry that every replica applies, so all replicas start at the same offset. A
reader whose position was deleted gets OFFSET_OUT_OF_RANGE with the valid range.

Nothing is deleted by age while the time is uncertain (`replication.cluster_clock`). A queue can
hold retention back (`streamlog.queues.holds`), so nothing is deleted while the holds are unknown.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, cast

from replication.cluster_clock import ClusterClock
from replication.errors import ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.raft.effects import Role
from replication.types import Offset
from streamlog.cluster.view import ClusterView
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.retention import UNLIMITED, RetentionPolicy

GROUPS_AT_ONCE: Final = 100
"""The number of Raft groups to check before yielding to the event loop."""

Holds = Mapping[tuple[int, int], int]
"""The lowest offset to keep, by topic id and partition."""

_LOG = logging.getLogger(__name__)


class Retention:
    """Applies retention to the partitions that have a replica on this node."""

    def __init__(self, view: ClusterView, host: GroupHost, clock: ClusterClock) -> None:
        self._view, self._host, self._clock = view, host, clock
        self.removed_offsets = 0
        """The total by which this node has advanced log start offsets as a leader."""
        self.gather_holds: Callable[[], Awaitable[Holds | None]] = _no_holds
        """Returns the holds of all queues, or None if they are not known."""

    async def round(self) -> None:
        """Apply retention to each replica once, in sequence."""
        # The queues are asked once in a round, and only if there is something to delete.
        answers: list[Holds | None] = []

        async def holds() -> Holds | None:
            if not answers:
                answers.append(await self.gather_holds())
            return answers[0]

        for count, group in enumerate(list(self._host.groups.values())):
            if count % GROUPS_AT_ONCE == 0:
                await asyncio.sleep(0)
            if group.creation.freed_by_snapshots:
                continue
            try:
                await self._apply_to(group, holds)
            except ReplicationError as error:
                # The replica stepped down, was removed or is damaged. Other code reports that.
                _LOG.debug(
                    "retention_postponed",
                    extra={"group": group.creation.group_id, "reason": str(error)},
                )

    async def _apply_to(
        self, group: ReplicatedGroup, holds: Callable[[], Awaitable[Holds | None]]
    ) -> None:
        topic = self._view.topic_by_id(group.creation.topic_id)
        if topic is None:
            return  # Deleted just now.
        now_ms, age_ms = self._clock.deletion_time_ms(), topic.config.retention_ms
        if now_ms is None:
            now_ms, age_ms = self._clock.wall_ms(), UNLIMITED
        if age_ms != UNLIMITED:  # The next leader reads the ids from the log.
            age_ms = max(age_ms, topic.config.deduplication_window_ms)
        log = cast("GroupLog", group.log)
        policy = RetentionPolicy(age_ms, topic.config.retention_bytes)
        start = await log.retained_from(policy, now_ms)
        start = min(start, group.commit_end)
        before = group.start
        if start <= before or group.role is not Role.LEADER or not group.established:
            return
        if (kept := await holds()) is None:
            return
        creation = group.creation
        if (held := kept.get((topic.topic_id, creation.partition))) is not None:
            start = min(start, creation.last_position(Offset(held)))
        await group.move_log_start(start)
        if not (removed := creation.offsets_between(before, group.start)):
            return
        self.removed_offsets += removed
        _LOG.info(
            "log_start_moved",
            extra={
                "topic": topic.name,
                "partition": group.creation.partition,
                "from": creation.offset_at(before),
                "to": creation.offset_at(group.start),
            },
        )


async def _no_holds() -> Holds:
    return {}
