"""Formats samples in the Prometheus text format.

This runs on the HTTP thread, so it uses only finished samples and never the node's state. Each
scrape creates its own registry. The library's global registry would mix up the nodes that share a
process in tests and in the simulator.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    SummaryMetricFamily,
)
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from streamlog.node.metrics.catalog import METRICS, MetricInfo, MetricKind
from streamlog.node.metrics.samples import (
    HistogramValue,
    LabelValues,
    MetricSamples,
    SampleValue,
    SummaryValue,
)


class SampleCollector(Collector):
    """A Prometheus collector that exposes the samples of one scrape, in the order of `catalog.toml`."""

    def __init__(self, samples: MetricSamples) -> None:
        self._samples = samples

    def collect(self) -> Iterator[Metric]:
        """Yield a Prometheus metric family for each metric in `catalog.toml`, even an empty one."""
        for name, metric in METRICS.items():
            yield _metric_family(metric, self._samples.values.get(name, {}))


def render_scrape(samples: MetricSamples, other_collectors: Sequence[Collector] = ()) -> bytes:
    """Format the samples, and the metrics of the `other_collectors`, as the body of a /metrics response."""
    registry = CollectorRegistry(auto_describe=False)
    for collector in (SampleCollector(samples), *other_collectors):
        registry.register(collector)
    return generate_latest(registry)


def help_text(metric: MetricInfo) -> str:
    """Return the text of the metric's HELP line."""
    return f"{metric.meaning} {metric.advice}"


def _metric_family(metric: MetricInfo, values_by_labels: dict[LabelValues, SampleValue]) -> Metric:
    name = metric.name
    help_line = help_text(metric)
    labels = metric.labels
    match metric.kind:
        case MetricKind.COUNTER:
            counter = CounterMetricFamily(name.removesuffix("_total"), help_line, labels=labels)
            for label_values, number in _numeric_values(values_by_labels):
                counter.add_metric(label_values, number)
            return counter
        case MetricKind.GAUGE:
            gauge = GaugeMetricFamily(name, help_line, labels=labels)
            for label_values, number in _numeric_values(values_by_labels):
                gauge.add_metric(label_values, number)
            return gauge
        case MetricKind.HISTOGRAM:
            histogram = HistogramMetricFamily(name, help_line, labels=labels)
            for label_values, value in values_by_labels.items():
                assert isinstance(value, HistogramValue)
                buckets = [(_bucket_bound_text(bound), count) for bound, count in value.buckets]
                histogram.add_metric(label_values, buckets, value.total)
            return histogram
        case MetricKind.SUMMARY:
            summary = SummaryMetricFamily(name, help_line, labels=labels)
            for label_values, value in values_by_labels.items():
                assert isinstance(value, SummaryValue)
                summary.add_metric(label_values, value.count, value.total)
            return summary


def _numeric_values(
    values_by_labels: dict[LabelValues, SampleValue],
) -> Iterable[tuple[LabelValues, float]]:
    for label_values, value in values_by_labels.items():
        assert isinstance(value, int | float)
        yield label_values, value


def _bucket_bound_text(bound: float) -> str:
    """Format a bucket's upper bound for the label `le`."""
    return "+Inf" if math.isinf(bound) else repr(bound)
