"""This module defines curves of costs over sizes. A cost with exponent e grows as size ** e."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from math import log
from statistics import linear_regression

from benchmarks.clients.process import Figures

TOLERANCE = 2
"""A cost may be this many times the expected one, because single measurements are noisy."""

Values = Sequence[tuple[int, float]]
"""Values are sizes in ascending order, each with its cost."""


@dataclass(frozen=True, slots=True)
class Cost:
    """A cost is a figure for which less is better."""

    key: str
    title: str
    expected: int
    """This is the highest acceptable exponent. 0 is flat, and 1 is proportional."""
    goals: Mapping[int, float] = field(default_factory=dict)
    """The cost should not exceed these values, by size."""


@dataclass(frozen=True, slots=True)
class Curve:
    """A curve names a size that grows, and the costs that are measured for it."""

    title: str
    sizes: Sequence[int]
    measure: Callable[[int], AsyncGenerator[tuple[str, float], None]]
    """This function yields the costs at one size by key, so a failure keeps the earlier ones."""
    costs: Sequence[Cost]
    point_within_s: float = 60.0


@dataclass(slots=True)
class Point:
    """A point holds the figures that were measured at one size."""

    size: int
    figures: Figures = field(default_factory=dict)
    failure: str = ""
    """This says why figures are missing: "timed out", "not run", or "failed: " and the reason."""

    @property
    def short_failure(self) -> str:
        """Return the failure without its reason."""
        return self.failure.partition(":")[0]


@dataclass(frozen=True, slots=True)
class Run:
    """A run holds the measured points of a curve."""

    conditions: str
    points: Sequence[Point]

    def values(self, cost: Cost) -> Values:
        """Return the values of a cost that were measured and have a logarithm."""
        return [(p.size, p.figures[cost.key]) for p in self.points if p.figures.get(cost.key)]


def exponents(values: Values) -> tuple[str, str]:
    """Return the least-squares exponent and that of the last step, both as text."""

    def slope(some: Values) -> str:
        line = linear_regression([log(x) for x, _ in some], [log(y) for _, y in some])
        return f"{line.slope:z.2f}"

    return (slope(values), slope(values[-2:])) if len(values) > 1 else ("–", "–")


def bends_upwards(values: Values, expected: int) -> bool:
    """Return whether a cost exceeds what the expected exponent predicts from an earlier point.

    An overall exponent would hide a cliff behind a fixed cost, and the exponent of a single step
    would hide a steady rise.
    """
    return any(
        later > TOLERANCE * earlier * (large / small) ** expected
        for (small, earlier), (large, later) in combinations(values, 2)
    )
