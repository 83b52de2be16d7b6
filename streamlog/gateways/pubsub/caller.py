"""Holds the clients, limits and cache that one login's calls share. None of that must be durable."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager
from typing import Final

from grpc import StatusCode

from streamlog.client import Client
from streamlog.client.queues.receipts import ReceiptClient
from streamlog.gateways.pubsub.api import Proto, PubSubError
from streamlog.gateways.pubsub.definitions import subscription_of
from streamlog.gateways.pubsub.flow_control import PullWindow
from streamlog.gateways.pubsub.names import PubSubNames
from streamlog.model.shares import SharedLimit

CACHE_S: Final = 1.0
CACHED_SUBSCRIPTIONS_MAX: Final = 1_024
PULLS_MAX: Final = 800
"""The most concurrent Pull and StreamingPull calls of one login.

The login's connection to the cluster carries 1,000 calls, and some must stay free for acks.
"""
PUBLISHING_BYTES_MAX: Final = 64 << 20
"""The limit on the total size of the publish requests in progress, which all users of a gateway share."""
DELIVERY_TIMEOUT_MS: Final = 20_000


class UserBudget:
    """One user's share of a gateway's limit on concurrent work, such as pulls or publish bytes.

    A call that exceeds it fails with RESOURCE_EXHAUSTED, which Google's clients retry.
    """

    def __init__(self, shares: SharedLimit, user: str, unit: str) -> None:
        self._shared_limit = shares
        self._user = user
        self._unit_name = unit

    def borrow(self, amount: int) -> AbstractContextManager[None]:
        """Return a context manager that holds `amount` of the limit, or raise PubSubError."""
        if not self._shared_limit.may_take(self._user, amount):
            error_message = f"The gateway allows {self._shared_limit.limit:,} {self._unit_name} at a time. Try again."
            raise PubSubError(StatusCode.RESOURCE_EXHAUSTED, error_message)
        return self._shared_limit.holding(self._user, amount)


class PubSubCaller:
    """The admin client, producer, limits and subscription cache that one login's Pub/Sub calls share.

    Closing the `Client` that it was created with closes the admin client and the producer too.
    """

    def __init__(
        self, client: Client, names: PubSubNames, user: str, publishing: SharedLimit
    ) -> None:
        self.names = names
        self.admin = client.admin()
        self.receipts = ReceiptClient(client)
        self.producer = client.producer(
            linger_ms=0,
            delivery_timeout_ms=DELIVERY_TIMEOUT_MS,
            max_block_ms=0,
            buffer_bytes=2 * PUBLISHING_BYTES_MAX,  # It also holds the records of cancelled calls.
        )
        self.pull_budget = UserBudget(SharedLimit(PULLS_MAX), user, "pulls and streams per login")
        self.publish_budget = UserBudget(publishing, user, "bytes of publish requests")
        self.windows: dict[PullWindow, str] = {}
        """The flow control state of each open StreamingPull call, mapped to the name of the queue it reads.
        """
        self._subscription_cache: dict[str, tuple[float, Proto]] = {}

    def queue_name_of(self, subscription: str) -> str:
        """Return the name of the queue that implements a Pub/Sub subscription. Raises PubSubError."""
        return self.names.to_cluster_name("subscriptions", subscription)

    async def cached_subscription(self, queue: str) -> Proto:
        """Return the Pub/Sub subscription that a queue implements, from a cache.

        A change made through another gateway may take CACHE_S to appear.
        """
        cache = self._subscription_cache
        now_s = time.monotonic()
        expires_at_s, subscription = cache.get(queue, (0.0, None))
        if now_s >= expires_at_s:
            subscription = subscription_of(await self.admin.describe_queue(queue), self.names)
            if len(cache) >= CACHED_SUBSCRIPTIONS_MAX:
                cache.clear()
            cache[queue] = now_s + CACHE_S, subscription
        return subscription

    def clear_subscription_cache(self) -> None:
        """Clear the cache by replacing it, so that a lookup in progress cannot add a stale entry."""
        self._subscription_cache = {}
