"""Provides a placeholder store for a stored queue that has never had a message, and so has no topic.

Invariant: a message is stored only after the creation of its native queue is committed. So if a
majority of the coordinator's Raft group confirms that there is no native queue, the queue is empty
(ADR 76).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from replication.errors import ReplicationError
from streamlog.cluster.view import ClusterView
from streamlog.messaging.hosts.store import MessageStore
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.coordinator import QueueCoordinator
from streamlog.serving.error_mapping import to_streamlog_error


class EmptyStore(MessageStore):
    """Stands in for the store of a queue that has never had a message, and so has no topic yet.

    The queue's host replaces it by a real store once `is_outdated` is true.
    """

    def __init__(
        self, name: str, coordinator: QueueCoordinator, view: ClusterView, wake: Callable[[], None]
    ) -> None:
        self._name = name
        self._coordinator = coordinator
        self._view = view
        self._wake = wake
        self._replaced_event: asyncio.Event | None = None
        """An event that is set when this placeholder store is closed, as when a real store replaces it.

        It is None until a publisher starts to wait for the real store.
        """
        self._leader_state = coordinator.leader_state()
        self._leader_state.end_callbacks[wake] = None

    @property
    def has_ended(self) -> bool:
        return not self._leader_state.is_current

    @property
    def is_outdated(self) -> bool:
        exists = self._name in self._coordinator.state or self._view.topic(self._name)
        return bool(exists or self._replaced_event)

    async def wait_until_replaced(self) -> None:
        """Make the queue's host create the topic, and wait until a real store has replaced this one."""
        self._replaced_event = self._replaced_event or asyncio.Event()
        self._wake()
        await self._replaced_event.wait()

    async def catch_up(self) -> None:
        try:
            await self._coordinator.read(bool)
        except ReplicationError as failure:
            raise to_streamlog_error(failure) from None
        if self.has_ended or self._name in self._coordinator.state:
            self._wake()
            raise leader_unavailable_error(f"{self._name} has had messages at another node")

    async def claim_inherited(self, receipts: Sequence[bytes]) -> None:
        if receipts:  # A deposed host must not confirm their settlements.
            await self.catch_up()

    def close(self) -> None:
        self._leader_state.end_callbacks.pop(self._wake, None)
        self._wake = lambda: None
        if self._replaced_event:
            self._replaced_event.set()
