"""Represents a set of offsets as a flat, ascending list of the starts and ends of its ranges.

Ends are exclusive, and no two ranges overlap or touch.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence


def contains(bounds: Sequence[int], offset: int) -> bool:
    """Return whether the offset is in one of the ranges in `bounds`, a list [start, end, start, ...]."""
    return bisect_right(bounds, offset) % 2 == 1


def add(bounds: list[int], start: int, end: int) -> None:
    """Add the offsets [start, end) to the ranges in `bounds`, a list [start, end, start, ...]."""
    if start < end:
        start_index = bisect_left(bounds, start)
        end_index = bisect_right(bounds, end)
        bounds[start_index:end_index] = [start] * (start_index % 2 == 0) + [end] * (
            end_index % 2 == 0
        )


def below(bounds: Sequence[int], end: int) -> list[int]:
    """Return the ranges in `bounds`, a list [start, end, start, ...], cut off at the offset `end`."""
    kept_bound_count = bisect_left(bounds, end)
    return [*bounds[:kept_bound_count], *[end] * (kept_bound_count % 2)]
