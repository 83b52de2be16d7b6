"""Reads the operating system's clocks."""

from __future__ import annotations

import time


class RealClock:
    """Implements `replication.ports.MachineClock` with the operating system's clocks.

    The monotonic time matches the event loop's, because asyncio and uvloop both use
    CLOCK_MONOTONIC. uvloop rounds its own reading to the millisecond in which the loop last woke.
    """

    def monotonic_ms(self) -> float:
        return time.monotonic() * 1000

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def elapsed_ms(self) -> float:
        return time.clock_gettime(time.CLOCK_BOOTTIME) * 1000
