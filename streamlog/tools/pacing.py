"""Spreads events evenly over time, at a given rate."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

AHEAD_S_MAX: Final = 0.002
"""The longest wait, in seconds, that the rate limiter skips by allowing the action early.

The event loop cannot sleep for a shorter time.
"""
BEHIND_S_MAX: Final = 0.1
"""The most seconds of delay that the rate limiter makes up for by default.

Any further delay is not made up for, so that a pause does not cause a burst.
"""


class Pacer:
    """A rate limiter that spaces its caller's actions evenly, at a given number per second.

    Invariant: in any t seconds it allows at most rate × (t + behind_s_max + 0.002) + 1 actions.
    """

    def __init__(
        self, per_second: float, now: Callable[[], float], *, behind_s_max: float = BEHIND_S_MAX
    ) -> None:
        """Allow `per_second` actions, by the clock `now`, which returns monotonic seconds.

        Actions that are over `behind_s_max` late are not made up for. A benchmark passes infinity,
        because it must not leave any out.
        """
        self._interval_s = 1 / per_second
        self._now = now
        self._behind_s_max = behind_s_max
        self._next_due_at_s = now()

    async def wait_for_turn(self) -> float:
        """Wait until the rate allows the next action, and return the time for which it was scheduled.

        The result is in monotonic seconds. If the action is allowed slightly early, it is the current
        time.
        """
        now_s = self._now()
        wait_s = self._next_due_at_s - now_s
        if wait_s > AHEAD_S_MAX:
            await asyncio.sleep(wait_s)
            now_s = self._now()
        elif wait_s < -self._behind_s_max:
            self._next_due_at_s = now_s - self._behind_s_max
        due_s = min(self._next_due_at_s, now_s)
        self._next_due_at_s += self._interval_s
        return due_s
