"""Represents a set of offsets as a flat, ascending list of the starts and ends of its ranges.

Ends are exclusive, and no two ranges overlap or touch.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence


def contains(bounds: Sequence[int], offset: int) -> bool:
    """Return whether the set contains the offset."""
    return bisect_right(bounds, offset) % 2 == 1


def add(bounds: list[int], start: int, end: int) -> None:
    """Add the offsets from `start` up to `end` to the set, in place."""
    if start < end:
        left = bisect_left(bounds, start)
        right = bisect_right(bounds, end)
        bounds[left:right] = [start] * (left % 2 == 0) + [end] * (right % 2 == 0)


def below(bounds: Sequence[int], end: int) -> list[int]:
    """Return the part of the set that is below `end`."""
    count = bisect_left(bounds, end)
    return [*bounds[:count], *[end] * (count % 2)]
