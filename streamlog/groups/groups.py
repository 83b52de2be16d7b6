"""Manages the consumer group coordinators of a node."""

from __future__ import annotations

import logging
from typing import Final

from replication.cluster_clock import ClusterClock
from replication.errors import ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import run_periodically
from replication.log import EntryCodec
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.groups.catalogs import TopicCatalogCache
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.groups.counters import GroupCounters
from streamlog.model.internal_topics import CONSUMER_OFFSETS_TOPIC
from streamlog.model.settings.live import LiveSettings

EXPIRE_CHECK_MS: Final = 600_000
"""The interval between checks for committed offsets whose retention has ended."""

_log = logging.getLogger(__name__)


class GroupCoordinators(CoordinatorSet[GroupCoordinator]):
    """Runs a node's group coordinators, notifies them of topic changes, and expires offsets."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        group_host: GroupHost,
        codec: EntryCodec,
        clock: ClusterClock,
    ) -> None:
        super().__init__(
            InternalTopic(CONSUMER_OFFSETS_TOPIC, settings, cluster), cluster, group_host
        )
        self._settings = settings
        self._codec = codec
        self._clock = clock
        self.catalogs = TopicCatalogCache(cluster.view)
        self.counters = GroupCounters()

    def create_coordinator(self, group: ReplicatedGroup) -> GroupCoordinator:
        return GroupCoordinator(
            group, self._codec, self._clock, self.catalogs, self._settings, self.counters
        )

    async def start(self) -> None:
        await super().start()
        self._tasks.start(self._watch_topic_changes(), "topics for groups")
        self._tasks.start(
            run_periodically(self._expire_offsets, lambda: EXPIRE_CHECK_MS), "retention of offsets"
        )

    def on_failure(self, error: BaseException) -> None:
        if isinstance(error, ReplicationError):
            _log.error("group_coordinator_failed", extra={"reason": str(error)})
        else:
            _log.error("group_task_failed", exc_info=error)

    async def _watch_topic_changes(self) -> None:
        catalog = self.catalogs.current()
        while True:
            catalog = await self.catalogs.wait_for_change(catalog)
            for coordinator in self.coordinators():
                coordinator.on_topics_changed()

    async def _expire_offsets(self) -> None:
        for coordinator in self.coordinators():
            now_ms = self._clock.deletion_time_ms()
            if now_ms is None:
                return
            retention_ms = self._settings.current.groups_offset_retention_ms
            await coordinator.expire_offsets(retention_ms, now_ms)
