"""Applies a queue's pause, rate limit and circuit breaker.

The state of the rate limit and the breaker is not stored, so a new coordinator resets it.
"""

from __future__ import annotations

from collections import OrderedDict
from math import inf
from typing import Final

from streamlog.model.settings.queue import QueueConfig
from streamlog.model.settings.topic import UNLIMITED

BREAKER_WINDOW_MESSAGES: Final = 100
"""The number of recent messages over which the circuit breaker counts failures."""
BURST_MS: Final = 100
"""The longest idle time that the rate limit credits towards a burst."""


class DeliveryThrottle:
    """Decides when a queue may deliver its next message. All times are monotonic."""

    def __init__(self, config: QueueConfig) -> None:
        self._config = config
        rate = config.deliveries_per_second
        self._delivery_interval_ms = 0.0 if rate == UNLIMITED else 1_000 / rate
        self._recent_outcomes: OrderedDict[int, bool] = OrderedDict()
        """Whether each recent message's last delivery failed, by message id, for the circuit breaker.

        A message that fails repeatedly counts only once.
        """
        self._recent_failure_count = 0
        self.breaker_open_until_ms = -inf
        self.next_delivery_ms = inf if config.paused else -inf
        """The earliest time at which the next message may be delivered."""

    def allowed_now(self, requested_count: int, now_ms: float) -> int:
        """Return how many of the wanted deliveries are allowed now."""
        if self.next_delivery_ms > now_ms:
            return 0
        if not self._delivery_interval_ms:
            return requested_count
        return min(
            requested_count,
            1 + int(min(now_ms - self.next_delivery_ms, BURST_MS) / self._delivery_interval_ms),
        )

    def charge_deliveries(self, count: int, now_ms: float) -> None:
        """Charge deliveries to the rate limit."""
        self.next_delivery_ms = (
            max(self.next_delivery_ms, now_ms - BURST_MS) + count * self._delivery_interval_ms
        )

    def record_outcomes(self, ids: range, now_ms: float, *, failed: bool) -> None:
        """Record the outcome of deliveries, and trip the breaker if too many have failed."""
        for id_ in ids:
            if not (
                failed or self._recent_failure_count
            ):  # A success matters only after a failure.
                return
            self._record_outcome(id_, now_ms, failed=failed)

    def _record_outcome(self, id_: int, now_ms: float, *, failed: bool) -> None:
        if self._config.breaker_percent == UNLIMITED or now_ms < self.breaker_open_until_ms:
            return
        if self._recent_outcomes.pop(id_, False):
            self._recent_failure_count -= 1
        if failed:
            self._recent_failure_count += 1
        self._recent_outcomes[id_] = failed
        if len(self._recent_outcomes) > BREAKER_WINDOW_MESSAGES:
            _, oldest_has_failed = self._recent_outcomes.popitem(last=False)
            if oldest_has_failed:
                self._recent_failure_count -= 1
        if self._recent_failure_count >= self._config.breaker_percent:
            self._recent_outcomes = OrderedDict()
            self._recent_failure_count = 0
            self.breaker_open_until_ms = now_ms + self._config.breaker_pause_ms
            self.next_delivery_ms = max(self.next_delivery_ms, self.breaker_open_until_ms)

    def why_paused(self, now_ms: float) -> str:
        """Return why the queue is paused, or "" if it is not."""
        if self._config.paused:
            return "by its setting paused"
        if now_ms >= self.breaker_open_until_ms:
            return ""
        return (
            f"by its breaker for {(self.breaker_open_until_ms - now_ms) / 1_000:.0f} s more:"
            f" {self._config.breaker_percent} of the last {BREAKER_WINDOW_MESSAGES} messages failed"
        )
