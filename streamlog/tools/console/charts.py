"""Converts time series to SVG paths, which templates draw and stretch to any width."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from streamlog.client import Series
from streamlog.model.text import format_size
from streamlog.tools.console.rendering import compact_number_text, seconds_text

STEP_MS: Final = 10_000
"""The interval between two samples of a metric that the nodes record, and so between chart points."""
SPAN_MS_MIN: Final = 120_000
WIDTH = 1_000
HEIGHT = 100


@dataclass(frozen=True, slots=True)
class ChartScale:
    """How a chart formats its values, and the units, such as MiB, to which its y axis is rounded."""

    form: Callable[[float], str]
    units: tuple[int, ...] = (1,)

    def axis_top_for(self, value: float) -> float:
        """Return a round maximum for the y axis that is at least `value`, and whose half is round too."""
        unit = max(
            (candidate_unit for candidate_unit in self.units if candidate_unit <= value), default=1
        )
        value_in_units = max(value / unit, 2)
        power = 10.0 ** math.floor(math.log10(value_in_units))
        return unit * next(
            power * multiplier
            for multiplier in (1, 2, 3, 4, 6, 8, 10)
            if power * multiplier >= value_in_units
        )


COUNT_SCALE: Final = ChartScale(compact_number_text)
BYTES_SCALE: Final = ChartScale(format_size, (1, 1 << 10, 1 << 20, 1 << 30))
SECONDS_SCALE: Final = ChartScale(seconds_text, (1, 60, 3_600, 86_400))

Points = dict[int, float]
"""Values by their time in Unix milliseconds, in ascending order of time."""


@dataclass(frozen=True, slots=True)
class ChartLine:
    """One series of a chart. The line has gaps where points are missing."""

    label: str
    stroke: str
    area: str
    now: float | None
    values: list[str]
    """The series' formatted value at each sample time of the chart, or a dash where it has no point."""


@dataclass(frozen=True, slots=True)
class Chart:
    """A chart whose x axis runs from `start_ms` to `end_ms`, and whose y axis from 0 to `top`."""

    lines: list[ChartLine]
    start_ms: int
    end_ms: int
    top: float
    form: Callable[[float], str]


def combine_series(
    history: Iterable[Series], name: str, aggregate: Callable[[list[float]], float] = sum
) -> Points:
    """Merge all nodes' time series of one metric. `aggregate` combines the values that share a timestamp."""
    values_by_time: dict[int, list[float]] = {}
    for series in history:
        if series.name == name:
            for at_ms, value in series.points:
                values_by_time.setdefault(at_ms, []).append(value)
    return {at_ms: aggregate(values_by_time[at_ms]) for at_ms in sorted(values_by_time)}


def latest_value(points: Points) -> float | None:
    """Return the newest value, or None if there are no points."""
    return next(reversed(points.values()), None)


def build_chart(points_by_label: Mapping[str, Points], scale: ChartScale) -> Chart | None:
    """Build a chart with one line for each labelled time series. Return None if there are no points."""
    times_ms = [at_ms for points in points_by_label.values() for at_ms in points]
    if not times_ms:
        return None
    end_ms = max(times_ms)
    sample_times_ms = range(min(*times_ms, end_ms - SPAN_MS_MIN), end_ms + 1, STEP_MS)
    axis_max = scale.axis_top_for(
        max(value for points in points_by_label.values() for value in points.values())
    )
    lines = [
        _build_line(label, points, sample_times_ms, axis_max, scale.form)
        for label, points in points_by_label.items()
    ]
    return Chart(lines, sample_times_ms.start, end_ms, axis_max, scale.form)


def _build_line(
    label: str,
    points: Points,
    sample_times_ms: range,
    axis_max: float,
    format_value: Callable[[float], str],
) -> ChartLine:
    line_segments: list[list[tuple[float, float]]] = []
    for index, at_ms in enumerate(sample_times_ms):
        if at_ms in points:
            if at_ms - STEP_MS not in points:
                line_segments.append([])
            line_segments[-1].append(
                (
                    WIDTH * index / (len(sample_times_ms) - 1),
                    HEIGHT * (1 - points[at_ms] / axis_max),
                )
            )
    paths = [
        "M" + " ".join(f"{point_x:.0f},{point_y:.1f}" for point_x, point_y in line_segment) + "h0"
        for line_segment in line_segments
    ]
    areas = (
        f"{path}V{HEIGHT}H{run[0][0]:.0f}Z" for path, run in zip(paths, line_segments, strict=True)
    )
    values = [format_value(points[at_ms]) if at_ms in points else "–" for at_ms in sample_times_ms]
    return ChartLine(label, "".join(paths), "".join(areas), latest_value(points), values)
