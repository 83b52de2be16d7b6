"""This module draws the curves as SVG, with a panel for each cost and logarithmic axes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape
from math import ceil, log10

from benchmarks.growth.curve import Cost, Curve, Run, bends_upwards, exponents
from benchmarks.summary import figure

COLUMNS = 3
PANEL_WIDTH, PANEL_HEIGHT, HEADING_HEIGHT, MARGIN = 310, 190, 34, 12
LEFT, RIGHT, TOP, BOTTOM = 34, 266, 62, 146
"""These are the bounds of the points within a panel."""
BLUE, RED, GREEN, GREY = "#0b62a4", "#c62828", "#2e7d32", "#666"
LEGEND = "Both axes are logarithmic, and lower is better. Green bars are goals."


def picture(runs: Sequence[tuple[Curve, Run]]) -> str:
    """Return the whole SVG document."""
    parts = [_text(MARGIN, 20, LEGEND, GREY, anchor="start")]
    top = 24
    for curve, run in runs:
        top += HEADING_HEIGHT
        parts.append(_text(MARGIN, top - 10, curve.title, size=17, anchor="start"))
        for number, cost in enumerate(curve.costs):
            row, column = divmod(number, COLUMNS)
            place = f"{MARGIN + column * PANEL_WIDTH} {top + row * PANEL_HEIGHT}"
            parts += [f'<g transform="translate({place})">', *_panel(cost, run), "</g>"]
        top += ceil(len(curve.costs) / COLUMNS) * PANEL_HEIGHT
    size = f'width="{MARGIN + COLUMNS * PANEL_WIDTH}" height="{top}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif">'
    return "\n".join([head, f'<rect {size} fill="white"/>', *parts, "</svg>\n"])


def _panel(cost: Cost, run: Run) -> Iterator[str]:
    values = run.values(cost)
    first, last = run.points[0].size, run.points[-1].size
    logs = [log10(value) for _, value in [*values, *cost.goals.items()]] or [0]
    # At least a factor of ten from bottom to top, so that noise looks flat.
    middle, span = (max(logs) + min(logs)) / 2, max(1, max(logs) - min(logs))

    def x(size: int) -> int:
        return round(LEFT + (RIGHT - LEFT) * log10(size / first) / log10(last / first))

    def y(value: float) -> int:
        return round((TOP + BOTTOM) / 2 - (BOTTOM - TOP) * (log10(value) - middle) / span)

    color, mark = (RED, ": bends upwards") if bends_upwards(values, cost.expected) else (BLUE, "")
    overall, last_step = exponents(values)
    yield f'<rect width="{PANEL_WIDTH - 10}" height="{PANEL_HEIGHT - 10}" fill="#f5f6f8"/>'
    yield _text(8, 18, cost.title, size=13, anchor="start")
    yield _text(8, 34, f"exponent {overall}, last step {last_step}{mark}", color, anchor="start")
    for size, goal in cost.goals.items():
        yield f'<path d="M{x(size) - 10} {y(goal)}h20" stroke="{GREEN}" stroke-width="2"/>'
        yield _text(x(size) + 12, y(goal) + 4, figure(goal), GREEN, anchor="start")
    line = " ".join(f"{x(size)},{y(value)}" for size, value in values)
    yield f'<polyline points="{line}" fill="none" stroke="{color}" stroke-width="2"/>'
    for size, value in values:
        yield f'<circle cx="{x(size)}" cy="{y(value)}" r="3" fill="{color}"/>'
        yield _text(x(size), y(value) - 8, figure(value))
    for point in run.points:
        yield _text(x(point.size), BOTTOM + 26, _short(point.size), GREY)
        if cost.key not in point.figures:
            yield _text(x(point.size), BOTTOM + 12, point.short_failure, RED)


def _short(size: int) -> str:
    thousands = (len(str(size)) - 1) // 3
    return f"{size / 1_000**thousands:g}{['', 'k', 'M', 'G'][thousands]}"


def _text(
    x: int, y: int, text: str, color: str = "black", *, size: int = 11, anchor: str = "middle"
) -> str:
    style = f'fill="{color}" font-size="{size}" text-anchor="{anchor}"'
    return f'<text x="{x}" y="{y}" {style}>{escape(text)}</text>'
