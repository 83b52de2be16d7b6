"""This module writes a curve as a Markdown table."""

from __future__ import annotations

from benchmarks.growth.curve import Cost, Curve, Point, Run, bends_upwards, exponents
from benchmarks.summary import figure


def table(curve: Curve, run: Run) -> str:
    """Return a section with a row for each cost, followed by the reasons why points failed."""
    sizes = [f"{point.size:,}" for point in run.points]
    head = ["cost", *sizes, "exponent", "of the last step", "expected", ""]
    rows = [head, ["---"] * len(head)]
    for cost in curve.costs:
        values = run.values(cost)
        cells = [_cell(cost, point) for point in run.points]
        mark = "**bends upwards**" if bends_upwards(values, cost.expected) else ""
        rows.append([cost.title, *cells, *exponents(values), f"≤ {cost.expected}", mark])
    lines = [f"## {curve.title}", f"{run.conditions}.", ""]
    lines += [f"| {' | '.join(row)} |" for row in rows]
    lines += [f"\nAt {point.size:,}: {point.failure}" for point in run.points if point.failure]
    return "\n".join(lines) + "\n"


def _cell(cost: Cost, point: Point) -> str:
    value, goal = point.figures.get(cost.key), cost.goals.get(point.size)
    shown = point.short_failure if value is None else figure(value)
    if goal is None:
        return shown
    verdict = "" if value is None else ": ok" if value <= goal else ": **missed**"
    return f"{shown} (goal ≤ {figure(goal)}{verdict})"
