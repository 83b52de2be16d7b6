"""Slows a reader that is catching up, so that it does not delay appends.

An append takes about a dozen iterations of its replicas' event loops. A stream that is catching up
would fill each iteration with a response of a megabyte. So while the node appends, a stream sends
short bursts with pauses between them. On a node that appends nothing, it runs at full speed.

Invariant: a burst may be CATCH_UP_FACTOR times what the node appended during the previous burst, so
pacing never prevents a reader from catching up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

BURST_BYTES: Final = 128 << 10
"""How many bytes a reader that is catching up may receive between two pauses, at least.

Each such burst also gets the bytes that the reader needs to keep up with new appends.
"""
PAUSE_S: Final = 0.002
CATCH_UP_FACTOR: Final = 2
QUIET_AFTER_S: Final = 0.25
"""How long after the node's last append a reader that is catching up is no longer slowed down."""


class FetchPacer:
    """Slows down a Fetch stream that is catching up, so that its responses do not delay appends."""

    def __init__(self, appended_bytes: Callable[[], int]) -> None:
        """Create the pacer. `appended_bytes` returns the bytes that the node has appended in total."""
        self._loop = asyncio.get_running_loop()
        self._appended_bytes = appended_bytes
        self._appended_bytes_at_last_burst = appended_bytes()
        self._pacing_ends_at_s = float("-inf")
        self._burst_bytes = self._burst_bytes_left = BURST_BYTES

    def response_bytes_max(self, max_bytes: int) -> int:
        """Return the size limit for the next Fetch response, which is lower while the node appends."""
        has_pacing_ended = self._loop.time() >= self._pacing_ends_at_s
        return max_bytes if has_pacing_ended else min(max_bytes, self._burst_bytes)

    async def count_and_pause(self, size_bytes: int) -> None:
        """Count the bytes of a Fetch response, and pause after each burst while the node is appending."""
        self._burst_bytes_left -= size_bytes
        if self._burst_bytes_left > 0:
            return
        newly_appended_bytes = self._appended_bytes() - self._appended_bytes_at_last_burst
        self._appended_bytes_at_last_burst += newly_appended_bytes
        self._burst_bytes = self._burst_bytes_left = (
            BURST_BYTES + CATCH_UP_FACTOR * newly_appended_bytes
        )
        if newly_appended_bytes:
            self._pacing_ends_at_s = self._loop.time() + QUIET_AFTER_S
        if self._loop.time() < self._pacing_ends_at_s:
            await asyncio.sleep(PAUSE_S)
