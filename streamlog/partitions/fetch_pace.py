"""Lets a reader of history give way to writes.

An append takes a dozen turns of the event loops of its replicas. A stream that catches up would fill
each of them with a response of a megabyte. So while the node appends, a stream sends a little and
pauses. On a node that appends nothing it is not held back.

Invariant: between two pauses a stream may send CATCH_UP_FACTOR times what the node appended between
the two before, so the pace never keeps a reader from catching up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

BURST_BYTES: Final = 128 << 10
"""Between two pauses, on top of what keeps up with the appends."""
PAUSE_S: Final = 0.002
CATCH_UP_FACTOR: Final = 2
QUIET_AFTER_S: Final = 0.25
"""Without an append."""


class FetchPace:
    """Of one stream."""

    def __init__(self, appended_bytes: Callable[[], int]) -> None:
        """`appended_bytes`: to all logs of the node, since its start."""
        self._loop = asyncio.get_running_loop()
        self._appended_bytes = appended_bytes
        self._seen_bytes = appended_bytes()
        self._quiet_at_s = float("-inf")
        self._burst_bytes = self._left_bytes = BURST_BYTES

    def limit(self, max_bytes: int) -> int:
        """Bytes of the next response."""
        is_quiet = self._loop.time() >= self._quiet_at_s
        return max_bytes if is_quiet else min(max_bytes, self._burst_bytes)

    async def sent(self, size_bytes: int) -> None:
        """Count a response; pauses when the burst is over."""
        self._left_bytes -= size_bytes
        if self._left_bytes > 0:
            return
        appended = self._appended_bytes() - self._seen_bytes
        self._seen_bytes += appended
        self._burst_bytes = self._left_bytes = BURST_BYTES + CATCH_UP_FACTOR * appended
        if appended:
            self._quiet_at_s = self._loop.time() + QUIET_AFTER_S
        if self._loop.time() < self._quiet_at_s:
            await asyncio.sleep(PAUSE_S)
