"""Delays the trims of stored queues while a backup copies their messages.

A message that is settled after a backup's cut may have moved to another queue, beyond the cut. The
backup therefore needs it in the queue that it came from.

Holds live only in memory. If one is lost, the backup misses records and takes a later cut.
"""

from __future__ import annotations

import asyncio
from typing import Final

HOLD_TIMEOUT_S: Final = 60.0
"""A hold that is not renewed ends after this time."""
HOLDS_MAX: Final = 16
"""The most holds at a time. A further one displaces the hold that was renewed longest ago."""


class TrimHolds:
    """Lets running backups delay the trimming of the topics of the queues that one node coordinates."""

    def __init__(self) -> None:
        self._holds: dict[int, tuple[asyncio.Event, asyncio.TimerHandle]] = {}

    def hold(self, hold_id: int) -> None:
        """Block trims under this hold id for HOLD_TIMEOUT_S, or renew such a hold."""
        release_event, expiry_timer = self._holds.pop(hold_id, (asyncio.Event(), None))
        if expiry_timer is not None:
            expiry_timer.cancel()
        if len(self._holds) >= HOLDS_MAX:
            self.release(next(iter(self._holds)))
        expiry_timer = asyncio.get_running_loop().call_later(HOLD_TIMEOUT_S, self.release, hold_id)
        self._holds[hold_id] = release_event, expiry_timer

    def release(self, hold_id: int) -> None:
        """Stop blocking trims under this hold id. An unknown id is ignored."""
        if hold_id in self._holds:
            release_event, expiry_timer = self._holds.pop(hold_id)
            expiry_timer.cancel()
            release_event.set()

    async def wait(self) -> None:
        """Wait until the holds that exist now have ended.

        Later holds are ignored, so that a series of backups cannot delay a trim forever.
        """
        for release_event, _ in list(self._holds.values()):
            await release_event.wait()
