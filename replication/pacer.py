"""Paces work to a number of bytes per second that an operator can change at any time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

RATE_RECHECK_MS: Final = 1_000
"""How often the rate is read again during a pause, because an operator may have changed it."""


class BytePacer:
    """Compares the bytes that some work has used with the bytes that a rate has allowed so far.

    It counts bytes instead of keeping a deadline, so a new rate also applies to a pause that has
    already begun.
    """

    def __init__(
        self, monotonic_ms: Callable[[], float], bytes_per_second: Callable[[], int]
    ) -> None:
        """Create the pacer. `bytes_per_second` is called at each use, and 0 means no limit."""
        self._monotonic_ms = monotonic_ms
        self._bytes_per_second = bytes_per_second
        self._allowed_bytes = 0.0
        self._updated_at_ms = 0.0
        self.charged_bytes = 0
        """The sum of all charges so far."""

    def charge(self, size_bytes: int, *, credit_ms: float = 0.0) -> None:
        """Count `size_bytes` against the rate, using up to `credit_ms` of earlier idle time for them."""
        rate = self._update_allowed_bytes()
        self._allowed_bytes = min(
            self._allowed_bytes, self.charged_bytes + rate * credit_ms / 1_000
        )
        self.charged_bytes += size_bytes

    def ms_until_allowed(self, total_bytes: int) -> float:
        """Return the time until the current rate allows `total_bytes`, a value of `charged_bytes`."""
        rate = self._update_allowed_bytes()
        return max(0.0, 1_000 * (total_bytes - self._allowed_bytes) / rate) if rate else 0.0

    async def wait_until_allowed(self, total_bytes: int) -> None:
        """Wait until the rate allows `total_bytes`. This always yields to the event loop."""
        while (pause_ms := self.ms_until_allowed(total_bytes)) > RATE_RECHECK_MS:
            await asyncio.sleep(RATE_RECHECK_MS / 1_000)
        await asyncio.sleep(pause_ms / 1_000)

    def _update_allowed_bytes(self) -> int:
        """Add the bytes that the rate has allowed since the last call, and return the rate."""
        now_ms = self._monotonic_ms()
        if rate := self._bytes_per_second():
            self._allowed_bytes += rate * (now_ms - self._updated_at_ms) / 1_000
        else:
            self._allowed_bytes = self.charged_bytes
        self._updated_at_ms = now_ms
        return rate
