"""Holds the clients, limits and cache that one login's calls share. None of that must be durable."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager
from typing import Final

from grpc import StatusCode

from streamlog.client import Client
from streamlog.client.queues.receipts import Receipts
from streamlog.gateways.pubsub.api import Proto, Refusal
from streamlog.gateways.pubsub.definitions import subscription_of
from streamlog.gateways.pubsub.flow_control import Window
from streamlog.gateways.pubsub.names import Names
from streamlog.model.shares import Shares

CACHE_S: Final = 1.0
CACHED_MAX: Final = 1_024
PULLS_MAX: Final = 800
"""The most pulls and streams of a login. A connection carries 1,000 calls, and acks need some."""
PUBLISHING_BYTES_MAX: Final = 64 << 20
"""The size of the publish requests in progress, which all users of a gateway share."""
SEND_MS: Final = 20_000


class Budget:
    """A user's share of a limited resource, which calls borrow. Clients retry if it is used up."""

    def __init__(self, shares: Shares, user: str, unit: str) -> None:
        self._shares, self._user, self._unit = shares, user, unit

    def holding(self, amount: int) -> AbstractContextManager[None]:
        """Borrow for the duration of a block. Raises Refusal."""
        if not self._shares.fits(self._user, amount):
            why = f"The gateway allows {self._shares.limit:,} {self._unit} at a time. Try again."
            raise Refusal(StatusCode.RESOURCE_EXHAUSTED, why)
        return self._shares.holding(self._user, amount)


class Caller:
    """The admin client, producer, limits and cache of one login. Closing the client closes them all."""

    def __init__(self, client: Client, names: Names, user: str, publishing: Shares) -> None:
        self.names, self.admin, self.receipts = names, client.admin(), Receipts(client)
        self.producer = client.producer(
            linger_ms=0,
            delivery_timeout_ms=SEND_MS,
            max_block_ms=0,
            buffer_bytes=2 * PUBLISHING_BYTES_MAX,  # It also holds the records of cancelled calls.
        )
        self.pulls = Budget(Shares(PULLS_MAX), user, "pulls and streams per login")
        self.publishing = Budget(publishing, user, "bytes of publish requests")
        self.windows: dict[Window, str] = {}
        """The window of each open stream, with the name of its queue."""
        self._cached: dict[str, tuple[float, Proto]] = {}

    def queue(self, subscription: str) -> str:
        """Return the name of a subscription's queue. Raises Refusal."""
        return self.names.stored("subscriptions", subscription)

    async def subscription(self, queue: str) -> Proto:
        """Return a queue's subscription from a cache, which may be CACHE_S behind other gateways."""
        cache, now_s = self._cached, time.monotonic()
        until_s, found = cache.get(queue, (0.0, None))
        if now_s >= until_s:
            found = subscription_of(await self.admin.describe_queue(queue), self.names)
            if len(cache) >= CACHED_MAX:
                cache.clear()
            cache[queue] = now_s + CACHE_S, found
        return found

    def forget_subscriptions(self) -> None:
        """Clear the cache by replacing it, so that a lookup in progress cannot add a stale entry."""
        self._cached = {}
