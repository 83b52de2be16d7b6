"""Says which hubs exist, where their logs are, and which of them keeps a session (ADR 77).

The *central* hub runs on `__messaging`. Once sessions are *spread*, there is one more hub on each
partition of `__sessions`, and a hash of a session's name chooses its *home* among those.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final

from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.internal_topic import InternalTopic, partition_of
from streamlog.messaging.waiting import retrying
from streamlog.model.cluster_version import VERSION_WITH_MULTIPLE_HUBS, VERSION_WITH_NEARBY_GUESTS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, CatalogBinding
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.partitions.partition import LocalPartition

CENTRAL_HUB: Final = 0
SPREAD_HOSTS_MIN: Final = 3
"""The fewest machines with which sessions are spread over several hubs.

A smaller cluster gains nothing from several hubs, and would give their logs too few replicas.
"""
CREATION_TIMEOUT_S: Final = 2.0
"""How long a connecting client waits for `__sessions` to be created."""
CREATION_RETRY_MS: Final = 10_000
"""How long clients use the central hub after `__sessions` could not be created."""


def hub_of_destination(binding: CatalogBinding) -> int:
    """Return the number of the hub that gets the messages for a binding's destination.

    That is the central hub, unless the destination stands for the subscribers of another hub.
    """
    return int(binding.destination or CENTRAL_HUB) if binding.kind == SUBSCRIBERS else CENTRAL_HUB


def subscribers_binding(hub: int, vhost: str = "") -> CatalogBinding:
    """Return a binding whose destination stands for all MQTT subscribers at one hub."""
    return CatalogBinding(vhost, "", SUBSCRIBERS, str(hub or ""))


class HubDirectory:
    """Maps sessions to hubs, and hubs to partitions, on one node. Its coroutines raise StreamlogError."""

    def __init__(
        self,
        central: InternalTopic,
        sessions_topic: InternalTopic,
        view: ClusterView,
        settings: LiveSettings,
        clock: Clock,
    ) -> None:
        self.central_topic = central
        self._sessions_topic = sessions_topic
        self._view = view
        self._settings = settings
        self._clock = clock
        self._creation_lock = asyncio.Lock()
        self._retry_creation_at_ms = 0.0

    @property
    def hub_numbers(self) -> range:
        """The numbers of the hubs that this node knows of."""
        return range(
            1 + len(topic.partitions) if (topic := self._sessions_topic.known_topic) else 1
        )

    def home_hub_of(self, vhost: str, user: str, client_id: str) -> int:
        """Return the number of the hub that stores a new MQTT session of this user and client id."""
        session_partition_count = len(self.hub_numbers) - 1
        return (
            1 + partition_of(f"{vhost}\0{user}\0{client_id}", session_partition_count)
            if session_partition_count
            else CENTRAL_HUB
        )

    def nearby_hub_of(self, home_hub: int, local_hubs: Iterable[int]) -> int:
        """Return the hub for the subscriptions of a session that ends with its connection (ADR 80).

        It is one of the hubs that run on this node, if possible, and otherwise the session's home.
        """
        candidates = sorted(hub for hub in local_hubs if hub != CENTRAL_HUB)
        if (
            not candidates
            or home_hub in (CENTRAL_HUB, *candidates)
            or not self._view.has_cluster_version(VERSION_WITH_NEARBY_GUESTS)
        ):
            return home_hub
        return candidates[home_hub % len(candidates)]

    def hub_number_of_partition(self, partition: LocalPartition) -> int:
        """Return the number of the MQTT hub whose log is this partition."""
        topic = self._sessions_topic.known_topic
        return (
            partition.number + 1 if topic and topic.topic_id == partition.topic_id else CENTRAL_HUB
        )

    def known_partition_of(self, hub: int) -> PartitionId | None:
        """Return the partition of a hub's log, or None if this node's metadata does not have it yet."""
        topic = (self._sessions_topic if hub else self.central_topic).known_topic
        return (topic.topic_id, max(0, hub - 1)) if topic else None

    async def partition_of(self, hub: int) -> PartitionId:
        """Return the partition of a hub's log. The central hub's is created on first use."""
        if hub == CENTRAL_HUB:
            return (await self.central_topic.get_or_create()).topic_id, 0
        if (partition_id := self.known_partition_of(hub)) is None:
            raise leader_unavailable_error(
                f"this node does not know {self._sessions_topic.name} yet"
            )
        return partition_id

    async def create_hubs_if_due(self) -> None:
        """Create the topic `__sessions` if the cluster is ready to spread MQTT sessions over more hubs.

        Each of the topic's partitions runs one hub. A failure raises nothing, and a later call tries
        again.
        """
        if not self._is_creation_due():
            return
        async with self._creation_lock:
            try:
                if self._is_creation_due():
                    await retrying(self._sessions_topic.get_or_create, CREATION_TIMEOUT_S)
            except StreamlogError:
                self._retry_creation_at_ms = self._clock.monotonic_ms() + CREATION_RETRY_MS

    def _is_creation_due(self) -> bool:
        return (
            self._sessions_topic.known_topic is None
            and self._settings.current.mqtt_session_partitions > 0
            and self._view.has_cluster_version(VERSION_WITH_MULTIPLE_HUBS)
            and self._view.host_count() >= SPREAD_HOSTS_MIN
            and self._clock.monotonic_ms() >= self._retry_creation_at_ms
        )
