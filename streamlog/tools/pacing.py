"""Spreads events evenly over time, at a given rate."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

AHEAD_S_MAX: Final = 0.002
"""A turn that is due within this time is taken at once, because the event loop cannot sleep less.
"""
BEHIND_S_MAX: Final = 0.1
"""Turns that were missed longer ago are dropped, so that a pause does not cause a burst."""


class Pacer:
    """Limits its caller to a given number of turns per second, which are evenly spaced.

    Invariant: in any t seconds it gives at most rate × (t + behind_s_max + 0.002) + 1 turns.
    """

    def __init__(
        self, per_second: float, now: Callable[[], float], *, behind_s_max: float = BEHIND_S_MAX
    ) -> None:
        """Take the time from `now`, in monotonic seconds.

        A benchmark passes an infinite `behind_s_max`, because it must not leave out late turns.
        """
        self._interval_s = 1 / per_second
        self._now = now
        self._behind_s_max = behind_s_max
        self._due_s = now()

    async def wait_for_turn(self) -> float:
        """Wait for the next turn. Return the time when it was due, or the current time if that is
        earlier.
        """
        now_s = self._now()
        wait_s = self._due_s - now_s
        if wait_s > AHEAD_S_MAX:
            await asyncio.sleep(wait_s)
            now_s = self._now()
        elif wait_s < -self._behind_s_max:
            self._due_s = now_s - self._behind_s_max
        due_s = min(self._due_s, now_s)
        self._due_s += self._interval_s
        return due_s
