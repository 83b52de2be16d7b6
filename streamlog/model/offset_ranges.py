"""Sets of offsets as ascending bounds: start, end, start, end … No two ranges touch."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence


def has(bounds: Sequence[int], offset: int) -> bool:
    """Ends are exclusive."""
    return bisect_right(bounds, offset) % 2 == 1


def add(bounds: list[int], start: int, end: int) -> None:
    """In place."""
    if start < end:
        left, right = bisect_left(bounds, start), bisect_right(bounds, end)
        bounds[left:right] = [start] * (left % 2 == 0) + [end] * (right % 2 == 0)


def below(bounds: Sequence[int], end: int) -> list[int]:
    """Without the offsets from `end` on."""
    count = bisect_left(bounds, end)
    return [*bounds[:count], *[end] * (count % 2)]
