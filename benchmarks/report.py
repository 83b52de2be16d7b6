"""The table of `make bench`: our figures, what they are compared with, and the goals."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from benchmarks.clients.process import Figures
from benchmarks.summary import aligned, figure

OURS = "ours"


@dataclass(frozen=True, slots=True)
class Line:
    """One of our figures, alone or beside another. A goal is of their ratio, if there are two."""

    title: str
    key: str
    """In the figures of the workload."""
    beside: str | None = None
    """The system that has the other figure."""
    beside_key: str | None = None
    """Of the other figure, unless it is `key`."""
    at_least: float | None = None
    at_most: float | None = None


def table(lines: Sequence[tuple[Line, Mapping[str, Figures]]], subject: str = OURS) -> str:
    """Lines with their workload's figures by system. A goal is shown even without figures."""
    rows = [("", subject, "beside", "", "ratio", "goal", "")]
    for line, found in lines:
        judged = ours = found.get(subject, {}).get(line.key)
        other = ratio = None
        if line.beside is not None:
            other = found.get(line.beside, {}).get(line.beside_key or line.key)
            judged = ratio = ours / other if ours is not None and other else None
        goal, verdict = _judge(line, judged)
        if goal or ours is not None or other is not None:
            beside = (line.beside, _cell(other), _cell(ratio)) if line.beside else ("", "", "")
            rows.append((line.title, _cell(ours), *beside, goal, verdict))
    return "\n".join(aligned(rows))


def _judge(line: Line, value: float | None) -> tuple[str, str]:
    if line.at_least is not None:
        goal, reached = f"≥ {figure(line.at_least)}", value is not None and value >= line.at_least
    elif line.at_most is not None:
        goal, reached = f"≤ {figure(line.at_most)}", value is not None and value <= line.at_most
    else:
        return "", ""
    verdict = "not measured" if value is None else "ok" if reached else "missed"
    return goal + (" ×" if line.beside else ""), verdict


def _cell(value: float | None) -> str:
    return "–" if value is None else figure(value)
