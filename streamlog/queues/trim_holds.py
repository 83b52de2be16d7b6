"""Lets a backup delay the deletion of settled messages from the topics behind stored queues.

Such a deletion is a "trim", and a backup's request to delay trims is a "hold". A message that is
settled after a backup's cut may have moved to another queue, beyond the cut. The backup therefore
needs it in the queue that it came from.

Holds live only in memory. If one is lost, the backup misses records and takes a later cut.
"""

from __future__ import annotations

import asyncio
from typing import Final

HOLD_TIMEOUT_S: Final = 60.0
"""How long a backup's request to delay the trimming of queues lasts unless the backup renews it."""
HOLDS_MAX: Final = 16
"""The most requests of backups to delay trimming that a node keeps at a time.

A further one displaces the request that was renewed longest ago.
"""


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
        """Wait until the backups that are now blocking the trimming of queues have stopped doing so.

        Backups that begin to block later are ignored, so a series of them cannot delay a trim forever.
        """
        for release_event, _ in list(self._holds.values()):
            await release_event.wait()
