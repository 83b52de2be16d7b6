"""Says which hubs exist, where their logs are, and which of them keeps a session (ADR 77).

The *central* hub runs on `__messaging`. Once sessions are *spread*, there is one more hub on each
partition of `__sessions`, and a hash of a session's name chooses its *home* among those.
"""

from __future__ import annotations

import asyncio
from typing import Final

from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.internal_topic import InternalTopic, partition_of
from streamlog.messaging.waiting import retrying
from streamlog.model.cluster_version import SPREAD_SESSIONS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, Binding
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import unavailable
from streamlog.partitions.partition import Partition

CENTRAL: Final = 0
HOSTS_MIN: Final = 3
"""The fewest machines with which sessions are spread over several hubs.

A smaller cluster gains nothing from several hubs, and would give their logs too few replicas.
"""
CREATION_S: Final = 2.0
"""How long a connecting client waits for `__sessions` to be created."""
PAUSE_MS: Final = 10_000
"""How long clients use the central hub after `__sessions` could not be created."""


def hub_of(to: Binding) -> int:
    """Return the hub that gets a destination's messages. For most kinds, that is the central one."""
    return int(to.destination or CENTRAL) if to.kind == SUBSCRIBERS else CENTRAL


def subscribers_at(hub: int, vhost: str = "") -> Binding:
    """Return the destination that stands for the subscribers of one hub."""
    return Binding(vhost, "", SUBSCRIBERS, str(hub or ""))


class Directory:
    """Maps sessions to hubs, and hubs to partitions, on one node. Its coroutines raise StreamlogError."""

    def __init__(
        self,
        central: InternalTopic,
        spread: InternalTopic,
        view: ClusterView,
        settings: LiveSettings,
        clock: Clock,
    ) -> None:
        self.central, self._spread, self._view = central, spread, view
        self._settings, self._clock = settings, clock
        self._spreading, self._resume_at_ms = asyncio.Lock(), 0.0

    @property
    def hubs(self) -> range:
        """The numbers of the hubs that this node knows of."""
        return range(1 + len(topic.partitions) if (topic := self._spread.known) else 1)

    def home_of(self, vhost: str, user: str, client_id: str) -> int:
        """Return the hub at which a new session of this name is created."""
        count = len(self.hubs) - 1
        return 1 + partition_of(f"{vhost}\0{user}\0{client_id}", count) if count else CENTRAL

    def hub_at(self, at: Partition) -> int:
        """Return the hub that runs on a partition."""
        topic = self._spread.known
        return at.number + 1 if topic and topic.topic_id == at.topic_id else CENTRAL

    def known_partition_of(self, hub: int) -> PartitionId | None:
        """Return the partition of a hub's log, or None if this node's metadata does not have it yet."""
        topic = (self._spread if hub else self.central).known
        return (topic.topic_id, max(0, hub - 1)) if topic else None

    async def partition_of(self, hub: int) -> PartitionId:
        """Return the partition of a hub's log. The central hub's is created on first use."""
        if hub == CENTRAL:
            return (await self.central.ensured()).topic_id, 0
        if (found := self.known_partition_of(hub)) is None:
            raise unavailable(f"this node does not know {self._spread.name} yet")
        return found

    async def spread_if_due(self) -> None:
        """Create `__sessions`, and so the other hubs, if the cluster can now use them.

        This never fails.
        """
        if not self._is_due():
            return
        async with self._spreading:
            try:
                if self._is_due():
                    await retrying(self._spread.ensured, CREATION_S)
            except StreamlogError:
                self._resume_at_ms = self._clock.monotonic_ms() + PAUSE_MS

    def _is_due(self) -> bool:
        return (
            self._spread.known is None
            and self._settings.now.mqtt_session_partitions > 0
            and self._view.has_version(SPREAD_SESSIONS)
            and self._view.host_count() >= HOSTS_MIN
            and self._clock.monotonic_ms() >= self._resume_at_ms
        )
