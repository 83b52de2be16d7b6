"""This module turns the figures of all rounds into the tables and the JSON file of `make bench`."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median

from benchmarks.clients.process import Figures
from benchmarks.summary import aligned, figure

MISSING = "–"
UNCLEAR = "unclear"


@dataclass(frozen=True, slots=True)
class Goal:
    """A goal limits streamlog's figure divided by that of the side `beside`, or else the figure."""

    beside: str | None = None
    at_least: float | None = None
    at_most: float | None = None


@dataclass(frozen=True, slots=True)
class Line:
    """A line shows one figure of a workload for every side that has it."""

    title: str
    key: str
    goals: Sequence[Goal] = ()


Rows = Sequence[tuple[str, Line]]
"""Each row is the name of a workload and one of its lines."""


@dataclass(slots=True)
class Results:
    """The results of one run. Each ratio is the median of `subject` divided by another median."""

    subject: str
    rounds: int
    figures: dict[str, dict[str, list[Figures]]] = field(default_factory=dict)
    """The figures of each round, by workload and side."""
    systems: dict[str, str] = field(default_factory=dict)
    """The version and the durability of each system that started."""
    failures: list[str] = field(default_factory=list)

    def table(self, title: str, rows: Rows) -> list[str]:
        """Return a table with a column for each side, or nothing if no row has a figure."""
        names = (side for name, _ in rows for side in self.figures.get(name, {}))
        peers = [side for side in dict.fromkeys(names) if side != self.subject]
        table = [[title, self.subject, *(cell for peer in peers for cell in (peer, "ratio"))]]
        for name, line in rows:
            cells = [_with_spread(self._values(name, self.subject, line))]
            for peer in peers:
                cells += (
                    _with_spread(self._values(name, peer, line)),
                    self._ratio_cell(name, peer, line),
                )
            if set(cells) != {MISSING}:
                table.append([line.title, *cells])
        return [*aligned(table), ""] if table[1:] else []

    def goals(self, rows: Rows) -> list[str]:
        """Return a table of the rows' goals, including those that were not measured."""
        table = [["Goals", "divided by", "result", "goal", ""]]
        for name, line in rows:
            for goal in line.goals:
                value = self._ratio(name, goal.beside, line)
                verdict = _judge(goal, self._extreme_ratios(name, goal.beside, line))
                table.append([line.title, goal.beside or "", _cell(value), *verdict])
        return [*aligned(table), ""] if table[1:] else []

    def to_json(self, conditions: Mapping[str, object]) -> str:
        """Return each figure's median and rounds, by workload and side."""
        figures = {
            name: {side: _by_figure(rounds) for side, rounds in sides.items()}
            for name, sides in self.figures.items()
        }
        run = {"rounds": self.rounds, "systems": self.systems, "failures": self.failures}
        return json.dumps({**conditions, **run, "workloads": figures}, indent=2) + "\n"

    def _values(self, name: str, side: str, line: Line) -> list[float]:
        rounds = self.figures.get(name, {}).get(side, [])
        return [each[line.key] for each in rounds if line.key in each]

    def _ratio_cell(self, name: str, peer: str, line: Line) -> str:
        """Return the ratio, unless either side's rounds differ by more than the two medians do."""
        ours, other = self._values(name, self.subject, line), self._values(name, peer, line)
        if (
            ours
            and other
            and max(_spread(ours), _spread(other)) > abs(median(ours) - median(other))
        ):
            return UNCLEAR
        return _cell(self._ratio(name, peer, line))

    def _ratio(self, name: str, peer: str | None, line: Line) -> float | None:
        ours = self._values(name, self.subject, line)
        other = [1.0] if peer is None else self._values(name, peer, line)
        return median(ours) / median(other) if ours and other and median(other) else None

    def _extreme_ratios(self, name: str, peer: str | None, line: Line) -> list[float]:
        """Return the lowest and the highest ratio that any two rounds give, if there are figures."""
        ours = self._values(name, self.subject, line)
        other = [1.0] if peer is None else self._values(name, peer, line)
        if not (ours and other) or min(other) == 0:
            return []
        return [min(ours) / max(other), max(ours) / min(other)]


def _by_figure(rounds: Sequence[Figures]) -> dict[str, object]:
    values = {key: [each[key] for each in rounds] for key in rounds[0]}
    return {key: {"median": median(each), "rounds": each} for key, each in values.items()}


def _spread(values: Sequence[float]) -> float:
    """Return the distance of the farthest round from the median."""
    middle = median(values)
    return max(abs(value - middle) for value in values)


def _with_spread(values: Sequence[float]) -> str:
    """Return the median, and the distance of the farthest round from it."""
    if not values:
        return MISSING
    middle = median(values)
    if len(values) == 1 or not middle:
        return figure(middle)
    spread = f"±{_spread(values) / abs(middle):.0%}"
    return f"{figure(middle)} {spread:>4}"


def _judge(goal: Goal, ratios: Sequence[float]) -> tuple[str, str]:
    """Return the goal's text and its verdict, which is unclear if the ratios lie on both sides."""
    if goal.at_least is not None:
        text, reached = f"≥ {figure(goal.at_least)}", [ratio >= goal.at_least for ratio in ratios]
    else:
        assert goal.at_most is not None
        text, reached = f"≤ {figure(goal.at_most)}", [ratio <= goal.at_most for ratio in ratios]
    if not ratios:
        return text, "not measured"
    return text, "ok" if all(reached) else UNCLEAR if any(reached) else "missed"


def _cell(value: float | None) -> str:
    return MISSING if value is None else figure(value)
