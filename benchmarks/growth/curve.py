"""Costs over sizes, and their arithmetic. A cost with exponent e grows as size ** e."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from math import log
from statistics import linear_regression

from benchmarks.clients.process import Figures

TOLERANCE = 2
"""A cost may be so many times what is expected: single measurements are noisy."""

Values = Sequence[tuple[int, float]]
"""Sizes in ascending order, each with its cost."""


@dataclass(frozen=True, slots=True)
class Cost:
    """Something of which less is better."""

    key: str
    title: str
    expected: int
    """The highest exponent that is fine: 0 is flat, 1 is proportional."""
    goals: Mapping[int, float] = field(default_factory=dict)
    """The most that it may be, by size."""


@dataclass(frozen=True, slots=True)
class Curve:
    """Something that grows, and what that costs."""

    title: str
    sizes: Sequence[int]
    measure: Callable[[int], AsyncGenerator[tuple[str, float], None]]
    """Yields the costs at one size by their keys, so that a failure leaves those before it."""
    costs: Sequence[Cost]
    point_within_s: float = 60.0


@dataclass(slots=True)
class Point:
    """What was measured at one size."""

    size: int
    figures: Figures = field(default_factory=dict)
    failure: str = ""
    """Why figures are missing: "timed out", "not run", or "failed: " and the reason."""

    @property
    def short_failure(self) -> str:
        """Without the reason."""
        return self.failure.partition(":")[0]


@dataclass(frozen=True, slots=True)
class Run:
    """A curve as it was measured."""

    conditions: str
    points: Sequence[Point]

    def values(self, cost: Cost) -> Values:
        """Those that were measured, and have a logarithm."""
        return [(p.size, p.figures[cost.key]) for p in self.points if p.figures.get(cost.key)]


def exponents(values: Values) -> tuple[str, str]:
    """Overall (least squares of the logarithms) and of the last step, as they are shown."""

    def slope(some: Values) -> str:
        line = linear_regression([log(x) for x, _ in some], [log(y) for _, y in some])
        return f"{line.slope:z.2f}"

    return (slope(values), slope(values[-2:])) if len(values) > 1 else ("–", "–")


def bends_upwards(values: Values, expected: int) -> bool:
    """Some cost is beyond the tolerance of what the expected exponent makes of an earlier one.

    An overall exponent would hide a cliff behind a fixed cost; that of a step, a steady rise.
    """
    return any(
        later > TOLERANCE * earlier * (large / small) ** expected
        for (small, earlier), (large, later) in combinations(values, 2)
    )
