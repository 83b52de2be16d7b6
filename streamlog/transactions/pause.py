"""Delays a coordinator's commits while a backup takes its cut (`streamlog.backup.cuts`)."""

from __future__ import annotations

import asyncio
from typing import Final

from streamlog.partitions.leader_calls import leader_unavailable_error

PAUSE_S_MAX: Final = 5.0
"""A pause ends by itself after this time, because the node that asked for it may have died."""


class CommitPause:
    """Holds back one transaction coordinator's commits while a backup picks a consistent cut.

    The pause is kept only in memory, so a change of leader ends it.
    """

    def __init__(self) -> None:
        self.cut_id: int | None = None
        """The cut for which commits are paused, if any."""
        self._ended_event = asyncio.Event()
        self._expiry_timer: asyncio.TimerHandle | None = None

    def begin(self, cut_id: int) -> None:
        """Pause commits.

        Raises LEADER_NOT_AVAILABLE during another pause, so that pauses never add up.
        """
        if self.cut_id is not None:
            raise leader_unavailable_error("another backup is taking its cut")
        self.cut_id = cut_id
        self._ended_event.clear()
        self._expiry_timer = asyncio.get_running_loop().call_later(PAUSE_S_MAX, self.end)

    def end(self) -> None:
        """Let the waiting commits continue."""
        self.cut_id = None
        self._ended_event.set()
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()

    async def wait(self) -> None:
        """Wait until commits are not paused."""
        while self.cut_id is not None:
            await self._ended_event.wait()
