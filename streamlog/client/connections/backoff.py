"""Exponential backoff with jitter, so that clients do not all retry at the same moment."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

from streamlog.client.transport import ClientRandom, Environment

RETRY_MS_FIRST: Final = 50
RETRY_MS_MAX: Final = 1_000
"""The longest pause between two attempts of one call."""


@dataclass(slots=True)
class Backoff:
    """Exponential backoff: `first_ms`, doubled at each failure up to `limit_ms`, ± 25 %."""

    first_ms: float
    limit_ms: float
    random: ClientRandom
    failures: int = 0

    def next_delay_ms(self) -> float:
        """Count a failure, and return how long to wait."""
        wait_ms = min(self.limit_ms, self.first_ms * float(1 << min(self.failures, 30)))
        self.failures += 1
        return wait_ms * (0.75 + self.random.random() / 2)

    def reset(self) -> None:
        """Return to the shortest pause after a success."""
        self.failures = 0


class RetryBudget:
    """The deadline and the backoff for the attempts of one call."""

    def __init__(self, environment: Environment, total_ms: float) -> None:
        self._now_ms = environment.clock.monotonic_ms
        self._deadline_ms = self._now_ms() + total_ms
        self._backoff = Backoff(RETRY_MS_FIRST, RETRY_MS_MAX, environment.random)

    @property
    def remaining_ms(self) -> float:
        """The time until the deadline. It is 0 or less once the deadline has passed."""
        return self._deadline_ms - self._now_ms()

    async def pause(self, least_ms: float = 0) -> bool:
        """Sleep before the next attempt, for the backoff time but at least `least_ms`, and return True.

        Return False without sleeping if the call's deadline would pass meanwhile.
        """
        wait_ms = max(self._backoff.next_delay_ms(), least_ms)
        if wait_ms >= self.remaining_ms:
            return False
        await asyncio.sleep(wait_ms / 1_000)
        return True
