"""Provides the histogram in which a node counts latencies and similar values for its metrics.

It uses no lock, clock or library. Adding a value costs a binary search, so use it for events that
happen once per batch, flush or call.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

LATENCY_BOUNDS_MS: Final = (
    *(0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0),
    *(1_000.0, 2_000.0, 4_000.0, 8_000.0, 16_000.0, 32_000.0),
)
"""The default upper bounds of a latency histogram's buckets.

They roughly double, from the time of a fast flush to the longest timeout.
"""


class Histogram:
    """Counts values in buckets, each with an inclusive upper bound.

    Invariant: `counts` has one entry per bound, and a last entry for values above all bounds.
    """

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: Sequence[float] = LATENCY_BOUNDS_MS) -> None:
        """Create empty buckets. `bounds` must be ascending and in the unit of the values."""
        self.bounds = tuple(bounds)
        self.counts = [0] * (len(self.bounds) + 1)
        self.total = 0.0
        """The sum of all values that were added to the histogram."""

    def add(self, value: float) -> None:
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    @property
    def count(self) -> int:
        """The number of values that were added."""
        return sum(self.counts)

    def cumulative_counts(self) -> list[tuple[float, int]]:
        """Return each bound with the number of values at or below it. The last bound is infinite."""
        bounds_and_counts: list[tuple[float, int]] = []
        cumulative_count = 0
        for bound, count in zip((*self.bounds, float("inf")), self.counts, strict=True):
            cumulative_count += count
            bounds_and_counts.append((bound, cumulative_count))
        return bounds_and_counts
