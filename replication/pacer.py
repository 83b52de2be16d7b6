"""Paces work to a number of bytes per second that an operator can change at any time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

RATE_RECHECK_MS: Final = 1_000
"""How often the rate is read again during a pause, because an operator may have changed it."""


class BytePacer:
    """A rate limiter that computes how long work must pause to stay within a number of bytes per second.

    It compares the bytes used with the bytes that the rate has allowed so far, instead of keeping a
    deadline. A new rate therefore also applies to a pause that has already begun.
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
        """The total number of bytes that have been counted against the rate limit so far."""

    def charge(self, size_bytes: int, *, credit_ms: float = 0.0) -> None:
        """Count `size_bytes` against the rate, using up to `credit_ms` of earlier idle time for them."""
        bytes_per_second = self._update_allowed_bytes()
        self._allowed_bytes = min(
            self._allowed_bytes, self.charged_bytes + bytes_per_second * credit_ms / 1_000
        )
        self.charged_bytes += size_bytes

    def ms_until_allowed(self, total_bytes: int) -> float:
        """Return the milliseconds until the rate limit has allowed `total_bytes` in all, or 0 if it has.

        `total_bytes` is a running total, namely the current or an earlier value of `charged_bytes`.
        """
        bytes_per_second = self._update_allowed_bytes()
        return (
            max(0.0, 1_000 * (total_bytes - self._allowed_bytes) / bytes_per_second)
            if bytes_per_second
            else 0.0
        )

    async def wait_until_allowed(self, total_bytes: int) -> None:
        """Wait until the rate limit has allowed the running total `total_bytes`.

        That is the current or an earlier value of `charged_bytes`. This always yields to the event loop.
        """
        while (pause_ms := self.ms_until_allowed(total_bytes)) > RATE_RECHECK_MS:
            await asyncio.sleep(RATE_RECHECK_MS / 1_000)
        await asyncio.sleep(pause_ms / 1_000)

    def _update_allowed_bytes(self) -> int:
        """Add the bytes that the rate has allowed since the last call, and return the rate."""
        now_ms = self._monotonic_ms()
        if bytes_per_second := self._bytes_per_second():
            self._allowed_bytes += bytes_per_second * (now_ms - self._updated_at_ms) / 1_000
        else:
            self._allowed_bytes = self.charged_bytes
        self._updated_at_ms = now_ms
        return bytes_per_second
