"""Holds the values of a node's metrics at the moment of one Prometheus scrape.

They are collected on the event loop and then passed, as plain numbers, to the HTTP thread.
"""

from __future__ import annotations

from dataclasses import dataclass

from replication.errors import invariant
from streamlog.model.histogram import Histogram
from streamlog.node.metrics.catalog import METRICS, MetricKind

_MS_PER_SECOND = 1_000.0


@dataclass(frozen=True, slots=True)
class HistogramValue:
    """The buckets and the sum of a Prometheus histogram. Times are in seconds."""

    buckets: tuple[tuple[float, int], ...]
    """Ascending pairs of an upper bound and a cumulative count. The last bound is infinite."""
    total: float


@dataclass(frozen=True, slots=True)
class SummaryValue:
    """The count and the sum of a Prometheus summary. Times are in seconds."""

    count: int
    total: float


SampleValue = float | HistogramValue | SummaryValue
LabelValues = tuple[str, ...]


class MetricSamples:
    """The metric values that were collected for one Prometheus scrape, by metric name and labels.

    Invariant: each metric is defined in `catalog.toml`, and has as many labels as it declares there.
    """

    def __init__(self) -> None:
        self.values: dict[str, dict[LabelValues, SampleValue]] = {}

    def add_counter_or_gauge(self, name: str, value: float, *labels: str) -> None:
        """Record the value of a counter or a gauge."""
        self._add_sample(name, value, labels, MetricKind.COUNTER, MetricKind.GAUGE)

    def add_histogram_ms(self, name: str, histogram: Histogram, *labels: str) -> None:
        """Record a histogram, converting milliseconds to seconds."""
        buckets = tuple(
            (bound / _MS_PER_SECOND, count) for bound, count in histogram.cumulative_counts()
        )
        self._add_sample(
            name,
            HistogramValue(buckets, histogram.total / _MS_PER_SECOND),
            labels,
            MetricKind.HISTOGRAM,
            MetricKind.HISTOGRAM,
        )

    def add_summary(self, name: str, count: int, total_ms: float, *labels: str) -> None:
        """Record a summary, converting milliseconds to seconds."""
        self._add_sample(
            name,
            SummaryValue(count, total_ms / _MS_PER_SECOND),
            labels,
            MetricKind.SUMMARY,
            MetricKind.SUMMARY,
        )

    def _add_sample(
        self, name: str, value: SampleValue, labels: LabelValues, *allowed_kinds: MetricKind
    ) -> None:
        metric = METRICS.get(name)
        invariant(
            metric is not None
            and metric.kind in allowed_kinds
            and len(metric.labels) == len(labels),
            "a sample is of a metric of the catalog",
            name=name,
            labels=labels,
        )
        self.values.setdefault(name, {})[labels] = value
