"""A simulated process has a monotonic clock that drifts, and a wall clock that can also jump."""

from __future__ import annotations

from typing import Final

from jepsen_like.sim.ports.loop import SimLoop

EPOCH_MS: Final = 1_700_000_000_000
"""The Unix time in milliseconds at virtual time 0."""


class SimClock:
    """This class implements `replication.ports.MachineClock` on a simulated event loop.

    The nemesis moves the wall clock through `wall_offset_ms`.
    """

    def __init__(self, loop: SimLoop, wall_offset_ms: float = 0.0) -> None:
        self.wall_offset_ms = wall_offset_ms
        """The wall clock's offset, which may change at any moment and in either direction."""
        self._loop = loop

    def monotonic_ms(self) -> float:
        """Return the event loop's time."""
        return self._loop.time() * 1000

    def elapsed_ms(self) -> float:
        """Return the monotonic time, because simulated machines are never suspended."""
        return self.monotonic_ms()

    def wall_ms(self) -> int:
        """Return the Unix time in milliseconds."""
        elapsed_ms = (self._loop.time() - self._loop.offset) * 1000
        return int(EPOCH_MS + elapsed_ms + self.wall_offset_ms)
