"""Throttles the data that this node sends to new replicas.

The throttle keeps partition moves from taking the disk and the network away from producers and
consumers. It applies to learners that are catching up, whether through a snapshot install or
through entries read from disk. Voters are never throttled, because the group waits for them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from replication.ports import Clock

_BURST_MS = 100.0
"""How long unused capacity is saved. This prevents a large burst after a pause."""


class CopyRateLimiter:
    """Limits the bytes per second that this node sends, in total, to new replicas that are catching up.

    Invariant: in any interval t, at most `rate * (t + _BURST_MS)` bytes plus one chunk are admitted.
    """

    def __init__(self, clock: Clock, bytes_per_second: Callable[[], int]) -> None:
        """Create the limiter. `bytes_per_second` is called at each use, and 0 means no limit."""
        self._clock = clock
        self._bytes_per_second = bytes_per_second
        self._next_send_at_ms = 0.0
        self.copied_bytes = 0
        """The total number of bytes copied since the node started."""

    async def wait_to_send(self, size_bytes: int) -> None:
        """Wait until `size_bytes` may be sent."""
        self.copied_bytes += size_bytes
        rate = self._bytes_per_second()
        if not rate:
            return
        now_ms = self._clock.monotonic_ms()
        due_ms = max(self._next_send_at_ms, now_ms - _BURST_MS)
        self._next_send_at_ms = due_ms + 1_000 * size_bytes / rate
        if due_ms > now_ms:
            await asyncio.sleep((due_ms - now_ms) / 1_000)
