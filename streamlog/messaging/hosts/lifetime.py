"""Decides when a queue ends by itself, because it is auto-delete, has expired, or is an empty list.

All times are monotonic.
"""

from __future__ import annotations

from math import inf
from typing import Final

from replication.ports import Clock
from streamlog.messaging.catalog.leader import SILENCE_S
from streamlog.messaging.hosts.fences import EMPTY_MS, Fences
from streamlog.messaging.hosts.store import Store
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import Queue

RETURN_MS: Final = 1_000 * SILENCE_S
"""After a failure, consumers have this time to return before their queue counts as unused."""


class Lifetime:
    """Tracks when a queue was last used, and decides when it is deleted automatically."""

    def __init__(self, queue: Queue, clock: Clock) -> None:
        self._now_ms, self.was_consumed = clock.monotonic_ms, False
        self._expires_ms = queue_options(queue.arguments).expires_ms or inf
        self._used_ms = self._started_ms = self._now_ms()
        self._kept_until_ms = self._used_ms + (RETURN_MS if queue.was_consumed else 0)

    def note_use(self) -> None:
        """Restart the queue's idle time."""
        self._used_ms = self._now_ms()

    def note_lost_consumer(self) -> None:
        """Keep the queue for RETURN_MS, so that a consumer whose link has broken can return."""
        self.note_use()
        self._kept_until_ms = self._used_ms + RETURN_MS

    def awaits_consumers(self, store: Store) -> bool:
        """Return whether a consumer may still reconnect after a failure."""
        inherited_until_ms = self._started_ms + (RETURN_MS if store.is_inherited else 0)
        return self._now_ms() < max(self._kept_until_ms, inherited_until_ms)

    def end_ms(self, queue: Queue) -> float:
        """Return when the queue is deleted if it stays without consumers."""
        is_abandoned = queue.auto_delete and (self.was_consumed or queue.was_consumed)
        return max(self._used_ms + (0 if is_abandoned else self._expires_ms), self._kept_until_ms)

    async def review_list(
        self, queue: Queue, store: Store, fences: Fences, consumers: int
    ) -> float:
        """Delete a Redis list that has stayed empty and unused. Return the time of the next check."""
        now_ms = self._now_ms()
        if consumers or store.ready or store.has_leases:
            self._used_ms = now_ms
        elif now_ms >= self._used_ms + EMPTY_MS:
            await fences.delete_if_empty(queue, store)
        return self._used_ms + EMPTY_MS
