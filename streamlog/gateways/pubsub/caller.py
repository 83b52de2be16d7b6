"""Holds what the calls of one login share. Losing any of it loses no message or setting."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from grpc import StatusCode

from streamlog.client import Client
from streamlog.client.queues.receipts import Receipts
from streamlog.gateways.pubsub.api import Proto, Refusal
from streamlog.gateways.pubsub.definitions import subscription_of
from streamlog.gateways.pubsub.flow_control import Window
from streamlog.gateways.pubsub.names import Names

CACHE_S: Final = 1.0
CACHED_MAX: Final = 1_024
PULLS_MAX: Final = 800
"""The most pulls and streams of a login. A connection carries 1,000 calls, and acks need some."""
PUBLISHING_BYTES_MAX: Final = 64 << 20
SEND_MS: Final = 20_000


class Budget:
    """A bounded amount that calls borrow from. Clients retry a call that finds too little."""

    def __init__(self, most: int, unit: str) -> None:
        self._left, self._limit = most, f"{most:,} {unit}"

    @contextmanager
    def holding(self, amount: int) -> Iterator[None]:
        """Borrow for the duration of the block. Raises Refusal."""
        if amount > self._left:
            why = f"A login may have {self._limit} in progress at one gateway. Try again."
            raise Refusal(StatusCode.RESOURCE_EXHAUSTED, why)
        self._left -= amount
        try:
            yield
        finally:
            self._left += amount


class Caller:
    """The cluster as one login sees it. Closing the client closes all of its parts."""

    def __init__(self, client: Client, names: Names) -> None:
        self.names, self.admin, self.receipts = names, client.admin(), Receipts(client)
        self.producer = client.producer(
            linger_ms=0,
            delivery_timeout_ms=SEND_MS,
            max_block_ms=0,
            buffer_bytes=2 * PUBLISHING_BYTES_MAX,  # It also holds the records of cancelled calls.
        )
        self.pulls = Budget(PULLS_MAX, "pulls and streams")
        self.publishing = Budget(PUBLISHING_BYTES_MAX, "bytes of publish requests")
        self.windows: dict[Window, str] = {}
        """The window of each open stream, with the name of its queue."""
        self._cached: dict[str, tuple[float, Proto]] = {}

    def queue(self, subscription: str) -> str:
        """Return the name of a subscription's queue. Raises Refusal."""
        return self.names.stored("subscriptions", subscription)

    async def subscription(self, queue: str) -> Proto:
        """Return a subscription. A change at another gateway may take CACHE_S to show."""
        cache, now_s = self._cached, time.monotonic()
        until_s, found = cache.get(queue, (0.0, None))
        if now_s >= until_s:
            found = subscription_of(await self.admin.describe_queue(queue), self.names)
            if len(cache) >= CACHED_MAX:
                cache.clear()
            cache[queue] = now_s + CACHE_S, found
        return found

    def forget_subscriptions(self) -> None:
        """Replace the cache, so that descriptions in flight are stored in the discarded one."""
        self._cached = {}
