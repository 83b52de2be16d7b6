"""Quotas: a token bucket for each user and rate, shared by all its calls at this node.

A bucket holds one second of its rate. Who finds it without debt takes what it needs, however much; the
next one waits until that is paid off. So no message is too large for a quota, and a wait that is given up
costs nothing.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError

CALL_WAIT_MS: Final = 1_000
"""A call that would wait longer is refused; messages of streams wait as long as it takes."""
LOOK_MS: Final = 250
"""Who waits looks so often whether the quota was changed."""


@dataclass(slots=True)
class _Bucket:
    tokens: float
    filled_ms: float
    takers: int = 0
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def fill(self, rate: int, now_ms: float) -> float:
        self.tokens = min(rate, self.tokens + rate * (now_ms - self.filled_ms) / 1_000)
        self.filled_ms = now_ms
        return self.tokens


class Quotas:
    """Of one node."""

    def __init__(self, view: ClusterView, clock: Clock) -> None:
        self._view, self._clock = view, clock
        self._buckets: dict[tuple[str, Usage], _Bucket] = {}
        self.throttled_ms: Counter[Usage] = Counter()
        """For how long users were held back."""

    def apply_to(self, user: str) -> bool:
        """The user has a quota."""
        return self._view.policy.quota_of(user) is not None

    async def take(self, user: str, usage: Usage, amount: int) -> None:
        """Wait for the user's turn."""
        if not (rate := self._rate(user, usage)):
            return
        now_ms, bucket = self._clock.monotonic_ms, self._bucket(user, usage, rate)
        bucket.takers += 1
        try:
            async with bucket.turn:
                while (rate := self._rate(user, usage)) and bucket.fill(rate, now_ms()) < 0:
                    pause_ms = min(LOOK_MS, 1 + int(-1_000 * bucket.tokens / rate))
                    await asyncio.sleep(pause_ms / 1_000)
                    self.throttled_ms[usage] += pause_ms
                bucket.tokens -= amount
        finally:
            bucket.takers -= 1

    async def take_soon(self, user: str, usage: Usage, amount: int) -> None:
        """The same for a call. Raises QUOTA_EXCEEDED."""
        try:
            async with asyncio.timeout(CALL_WAIT_MS / 1_000):
                await self.take(user, usage, amount)
        except TimeoutError:
            raise StreamlogError(
                Reason.QUOTA_EXCEEDED,
                f"{user} is over its quota: {usage.value} is {self._rate(user, usage)}",
                {"quota": usage.value},
                retry_after_ms=CALL_WAIT_MS,
            ) from None

    def charge(self, user: str, usage: Usage, amount: int) -> None:
        """For what must not wait any more; the user's next call does."""
        if rate := self._rate(user, usage):
            bucket = self._bucket(user, usage, rate)
            bucket.tokens = bucket.fill(rate, self._clock.monotonic_ms()) - amount

    def forget_idle(self) -> None:
        """A full bucket is as good as none."""
        for key, bucket in list(self._buckets.items()):
            rate = self._rate(*key)
            is_full = not rate or bucket.fill(rate, self._clock.monotonic_ms()) >= rate
            if is_full and not bucket.takers:
                del self._buckets[key]

    def _bucket(self, user: str, usage: Usage, rate: int) -> _Bucket:
        if (user, usage) not in self._buckets:
            self._buckets[user, usage] = _Bucket(rate, self._clock.monotonic_ms())
        return self._buckets[user, usage]

    def _rate(self, user: str, usage: Usage) -> int:
        quota = self._view.policy.quota_of(user)
        return 0 if quota is None else int(getattr(quota, usage.value))
