"""Enforces quotas with one token bucket per user and rate, shared by the user's calls on a node.

A bucket holds one second of its rate. A caller waits until the debt that existed at its arrival is
paid off. It then takes what it needs, however much that is. No message is therefore too large for a
quota, and an abandoned wait costs nothing. Later debt does not lengthen a wait, so no connection
starves.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError

CALL_WAIT_MS_MAX: Final = 1_000
"""The longest time that a call waits for its user's quota before it is refused.

Messages on streams wait without a limit.
"""
QUOTA_RECHECK_MS: Final = 250
"""How often a waiting caller checks whether its quota was changed."""
KEEP_ALIVE_METHODS: Final = frozenset(
    {
        "/streamlog.v1.LogService/Handshake",
        "/streamlog.v1.GroupService/FindCoordinator",
        "/streamlog.v1.GroupService/Membership",
        "/streamlog.v1.QueueService/Settle",
        "/Kafka/FindCoordinator",
        "/Kafka/JoinGroup",
        "/Kafka/SyncGroup",
        "/Kafka/Heartbeat",
        "/Kafka/LeaveGroup",
        "/Kafka/OffsetCommit",
        "/Kafka/ConsumerGroupHeartbeat",
        "/Kafka/ShareGroupHeartbeat",
        "/Kafka/ShareAcknowledge",
    }
)
"""The gRPC and Kafka methods that no quota counts, delays or refuses.

They keep a consumer group's member or a queue's lease alive, or a client needs them to resume that
after a lost connection. A member commits before it gives up a partition, so OffsetCommit is among
them.
"""


@dataclass(slots=True)
class _TokenBucket:
    """The token bucket for one quota of one user. `tokens` is negative while the user is over quota."""

    tokens: float
    refilled_at_ms: float
    total_charged: int = 0
    """The total amount that was ever charged to the bucket."""
    waiter_count: int = 0
    turn_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def refill(self, rate: int, now_ms: float) -> float:
        self.tokens = min(rate, self.tokens + rate * (now_ms - self.refilled_at_ms) / 1_000)
        self.refilled_at_ms = now_ms
        return self.tokens

    def charge(self, amount: int) -> None:
        self.tokens -= amount
        self.total_charged += amount


class QuotaLinePosition:
    """A caller's place in the queue for a user's rate limit.

    The caller may proceed once enough time has passed to pay, at the quota's rate, for everything that
    was charged before it took this place. Later charges do not delay it.
    """

    def __init__(self, bucket: _TokenBucket, rate: Callable[[], int], clock: Clock) -> None:
        self._bucket = bucket
        self._get_rate = rate
        self._clock = clock
        self._total_charged_on_arrival = bucket.total_charged

    def excess_usage_ahead(self) -> float:
        """Return how much of the usage charged before this caller began to wait is still over the quota.

        The amount is in the quota's unit, such as bytes or calls. At 0, the caller may proceed.
        """
        if not (rate := self._get_rate()):
            return 0
        charged_later = self._bucket.total_charged - self._total_charged_on_arrival
        return max(0, -self._bucket.refill(rate, self._clock.monotonic_ms()) - charged_later)

    def wait_ms(self) -> int:
        """Return how much longer the caller must wait at the quota's current rate, or 0 if it may proceed."""
        return (
            math.ceil(1_000 * excess_usage / self._get_rate())
            if (excess_usage := self.excess_usage_ahead())
            else 0
        )


class Quotas:
    """Enforces all users' rate limits on this node, with a token bucket per user and kind of quota."""

    def __init__(self, view: ClusterView, clock: Clock) -> None:
        self._view = view
        self._clock = clock
        self._buckets: dict[tuple[str, QuotaKind], _TokenBucket] = {}
        self.throttled_ms: Counter[QuotaKind] = Counter()
        """The total time for which users were throttled."""

    def has_quota(self, user: str) -> bool:
        """Return whether the user has a quota."""
        return self._view.policy.quota_of(user) is not None

    async def take(self, user: str, quota_kind: QuotaKind, amount: int) -> None:
        """Wait until the user's earlier usage is within its quota, and then charge `amount` to it."""
        if not self.rate(user, quota_kind):
            return
        bucket = self._bucket(user, quota_kind)
        bucket.waiter_count += 1
        try:
            async with bucket.turn_lock:
                line_position = self.position_at_end_of_line(user, quota_kind)
                while pause_ms := min(QUOTA_RECHECK_MS, line_position.wait_ms()):
                    await asyncio.sleep(pause_ms / 1_000)
                    self.throttled_ms[quota_kind] += pause_ms
                self.charge(user, quota_kind, amount)
        finally:
            bucket.waiter_count -= 1

    def try_take(self, user: str, quota_kind: QuotaKind, amount: int) -> bool:
        """Charge `amount` to the user's quota and return True, or return False if it must wait first."""
        if rate := self.rate(user, quota_kind):
            bucket = self._bucket(user, quota_kind)
            if bucket.waiter_count or bucket.refill(rate, self._clock.monotonic_ms()) < 0:
                return False
            bucket.charge(amount)
        return True

    async def take_or_refuse(self, user: str, quota_kind: QuotaKind, amount: int) -> None:
        """Wait until the user's earlier usage is within its quota, and then charge `amount` to it.

        Raises QUOTA_EXCEEDED if the wait lasts longer than CALL_WAIT_MS_MAX.
        """
        try:
            async with asyncio.timeout(CALL_WAIT_MS_MAX / 1_000):
                await self.take(user, quota_kind, amount)
        except TimeoutError:
            raise self.exceeded_error(user, quota_kind) from None

    def exceeded_error(self, user: str, quota_kind: QuotaKind) -> StreamlogError:
        """Return the QUOTA_EXCEEDED error for a user's call, which names the quota and its rate."""
        return StreamlogError(
            Reason.QUOTA_EXCEEDED,
            f"{user} is over its quota: {quota_kind.value} is {self.rate(user, quota_kind)}",
            {"quota": quota_kind.value},
            retry_after_ms=CALL_WAIT_MS_MAX,
        )

    def position_at_end_of_line(self, user: str, quota_kind: QuotaKind) -> QuotaLinePosition:
        """Return an object that says how long a caller who arrives now must wait for the user's quota.

        The caller waits until everything that the user was charged so far is within the quota.
        """
        get_rate = partial(self.rate, user, quota_kind)
        return QuotaLinePosition(self._bucket(user, quota_kind), get_rate, self._clock)

    def charge(self, user: str, quota_kind: QuotaKind, amount: int) -> None:
        """Charge `amount` to the user's quota at once. Any excess delays the user's next call."""
        if rate := self.rate(user, quota_kind):
            bucket = self._bucket(user, quota_kind)
            bucket.refill(rate, self._clock.monotonic_ms())
            bucket.charge(amount)

    def drop_idle_buckets(self) -> None:
        """Remove the buckets that are full and unused, because a new bucket starts full anyway."""
        for user_and_quota_kind, bucket in list(self._buckets.items()):
            rate = self.rate(*user_and_quota_kind)
            is_full = not rate or bucket.refill(rate, self._clock.monotonic_ms()) >= rate
            if is_full and not bucket.waiter_count:
                del self._buckets[user_and_quota_kind]

    def _bucket(self, user: str, quota_kind: QuotaKind) -> _TokenBucket:
        if (user, quota_kind) not in self._buckets:  # It begins full, whatever the rate will be.
            self._buckets[user, quota_kind] = _TokenBucket(math.inf, self._clock.monotonic_ms())
        return self._buckets[user, quota_kind]

    def rate(self, user: str, quota_kind: QuotaKind) -> int:
        """Return the user's limit per second, or 0 if there is none."""
        quota = self._view.policy.quota_of(user)
        return 0 if quota is None else int(getattr(quota, quota_kind.value))


class UserQuotas:
    """The methods of `Quotas` for one user, for a Kafka connection that does its own waiting."""

    def __init__(self, quotas: Quotas, user: str) -> None:
        self.user = user
        self._throttled_ms = quotas.throttled_ms
        self.rate = partial(quotas.rate, user)
        self.charge = partial(quotas.charge, user)
        self.position_at_end_of_line = partial(quotas.position_at_end_of_line, user)
        self.exceeded_error = partial(quotas.exceeded_error, user)

    def record_throttle_time(self, quota_kind: QuotaKind, pause_ms: int) -> None:
        """Add the throttle time that a client was told to wait to the node's throttling metrics."""
        self._throttled_ms[quota_kind] += pause_ms
