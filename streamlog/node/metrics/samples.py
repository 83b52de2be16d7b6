"""Holds the values of the catalog's metrics at one moment.

They are collected on the event loop and then passed, as plain numbers, to the HTTP thread.
"""

from __future__ import annotations

from dataclasses import dataclass

from replication.errors import invariant
from streamlog.model.histogram import Histogram
from streamlog.node.metrics.catalog import METRICS, Kind

_MS = 1_000.0


@dataclass(frozen=True, slots=True)
class Distribution:
    """The value of a histogram, in base units."""

    buckets: tuple[tuple[float, int], ...]
    """Ascending pairs of an upper bound and a cumulative count. The last bound is infinite."""
    total: float


@dataclass(frozen=True, slots=True)
class Sums:
    """The value of a summary, in base units."""

    count: int
    total: float


Value = float | Distribution | Sums
Labels = tuple[str, ...]


class Samples:
    """The values of one scrape, by metric and labels.

    Invariant: each metric is in the catalog, and has the number of labels that it declares.
    """

    def __init__(self) -> None:
        self.values: dict[str, dict[Labels, Value]] = {}

    def number(self, name: str, value: float, *labels: str) -> None:
        """Record the value of a counter or a gauge."""
        self._put(name, value, labels, Kind.COUNTER, Kind.GAUGE)

    def milliseconds(self, name: str, histogram: Histogram, *labels: str) -> None:
        """Record a histogram, converting milliseconds to seconds."""
        buckets = tuple((bound / _MS, count) for bound, count in histogram.cumulative())
        self._put(
            name,
            Distribution(buckets, histogram.total / _MS),
            labels,
            Kind.HISTOGRAM,
            Kind.HISTOGRAM,
        )

    def sums(self, name: str, count: int, total_ms: float, *labels: str) -> None:
        """Record a summary, converting milliseconds to seconds."""
        self._put(name, Sums(count, total_ms / _MS), labels, Kind.SUMMARY, Kind.SUMMARY)

    def _put(self, name: str, value: Value, labels: Labels, *kinds: Kind) -> None:
        metric = METRICS.get(name)
        invariant(
            metric is not None and metric.kind in kinds and len(metric.labels) == len(labels),
            "a sample is of a metric of the catalog",
            name=name,
            labels=labels,
        )
        self.values.setdefault(name, {})[labels] = value
