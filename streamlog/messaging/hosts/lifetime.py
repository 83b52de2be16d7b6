"""Decides when a queue is deleted automatically.

That happens to an auto-delete queue, to a queue that stays unused for its `x-expires`, and to an
empty Redis list. All times are on the monotonic clock.
"""

from __future__ import annotations

from math import inf
from typing import Final

from replication.ports import Clock
from streamlog.messaging.catalog.leader import MEMBER_TIMEOUT_S
from streamlog.messaging.hosts.fences import EMPTY_LIST_KEPT_MS, DeletionFences
from streamlog.messaging.hosts.store import MessageStore
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogQueue

RECONNECT_GRACE_MS: Final = 1_000 * MEMBER_TIMEOUT_S
"""After a failure, consumers have this time to return before their queue counts as unused."""


class QueueLifetime:
    """Tracks when a queue was last used, and decides when it is deleted automatically."""

    def __init__(self, queue: CatalogQueue, clock: Clock) -> None:
        self._now_ms = clock.monotonic_ms
        self.was_consumed = False
        self._idle_timeout_ms = queue_options(queue.arguments).expires_ms or inf
        self._last_used_ms = self._started_ms = self._now_ms()
        self._kept_until_ms = self._last_used_ms + (RECONNECT_GRACE_MS if queue.was_consumed else 0)

    def mark_used(self) -> None:
        """Restart the queue's idle time."""
        self._last_used_ms = self._now_ms()

    def on_consumer_lost(self) -> None:
        """Keep the queue for RECONNECT_GRACE_MS, so that a consumer whose link has broken can return."""
        self.mark_used()
        self._kept_until_ms = self._last_used_ms + RECONNECT_GRACE_MS

    def is_in_reconnect_grace(self, store: MessageStore) -> bool:
        """Return whether a consumer may still reconnect after a failure."""
        inherited_until_ms = self._started_ms + (RECONNECT_GRACE_MS if store.is_inherited else 0)
        return self._now_ms() < max(self._kept_until_ms, inherited_until_ms)

    def deletion_time_ms(self, queue: CatalogQueue) -> float:
        """Return when the queue is deleted if it stays without consumers."""
        is_abandoned = queue.auto_delete and (self.was_consumed or queue.was_consumed)
        return max(
            self._last_used_ms + (0 if is_abandoned else self._idle_timeout_ms), self._kept_until_ms
        )

    async def delete_list_if_idle(
        self, queue: CatalogQueue, store: MessageStore, fences: DeletionFences, consumer_count: int
    ) -> float:
        """Delete a Redis list that has stayed empty and unused. Return the time of the next check."""
        now_ms = self._now_ms()
        if consumer_count or store.ready_count or store.has_leases:
            self._last_used_ms = now_ms
        elif now_ms >= self._last_used_ms + EMPTY_LIST_KEPT_MS:
            await fences.delete_if_empty(queue, store)
        return self._last_used_ms + EMPTY_LIST_KEPT_MS
