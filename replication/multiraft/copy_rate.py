"""Throttles the data that this node sends to new replicas.

The throttle keeps partition moves from taking the disk and the network away from producers and
consumers. It applies to learners that are catching up, whether through a snapshot install or
through entries read from disk. Voters are never throttled, because the group waits for them.
"""

from __future__ import annotations

from collections.abc import Callable

from replication.pacer import BytePacer
from replication.ports import Clock

_BURST_MS = 100.0
"""The most idle time, in milliseconds, that the rate limiter credits to later sends.

The limit prevents a large burst after a pause.
"""


class CopyRateLimiter:
    """Limits the bytes per second that this node sends, in total, to new replicas that are catching up.

    Invariant: in any interval t, at most `rate * (t + _BURST_MS)` bytes plus one chunk are admitted.
    """

    def __init__(self, clock: Clock, bytes_per_second: Callable[[], int]) -> None:
        """Create the limiter. `bytes_per_second` is called at each use, and 0 means no limit."""
        self._pacer = BytePacer(clock.monotonic_ms, bytes_per_second)

    @property
    def copied_bytes(self) -> int:
        """The total number of bytes copied since the node started."""
        return self._pacer.charged_bytes

    async def wait_to_send(self, size_bytes: int) -> None:
        """Wait until `size_bytes` may be sent."""
        previously_charged_bytes = self._pacer.charged_bytes
        self._pacer.charge(size_bytes, credit_ms=_BURST_MS)
        if self._pacer.ms_until_allowed(previously_charged_bytes):
            await self._pacer.wait_until_allowed(previously_charged_bytes)
