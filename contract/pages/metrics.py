"""Renders `docs/reference/metrics.md` from the catalog."""

from __future__ import annotations

from prometheus_client import ProcessCollector
from prometheus_client.registry import Collector

from streamlog.node.metrics.catalog import SECTIONS, MetricInfo

_HEAD = """# Metrics

A node that has the setting `operations.bind` serves its metrics at `GET /metrics`, in the Prometheus
text format. The same address serves `/healthz` and `/readyz` (see [Monitoring](../operators/monitoring.md)).

Counters start at zero when the process starts, except for those of queues. A histogram has the series
`_bucket`, `_sum` and `_count`, and a summary has `_sum` and `_count`.

Labels name topics, nodes, methods, [error reasons](errors.md), kinds of work, queues and consumer
groups. They never name clients. Each queue and consumer group is reported by the node that
coordinates it, and the number of their series is limited.

This page is generated from the metrics' definitions.
"""

_PROCESS = """## Process
These are the standard process metrics of `prometheus_client`, which come from the operating system.
"""


def render() -> str:
    """Return the page as Markdown."""
    sections = [_section(title, metrics) for title, metrics in SECTIONS]
    return "\n".join([_HEAD, *sections, _PROCESS, _process(ProcessCollector(registry=None))])


def _section(title: str, metrics: tuple[MetricInfo, ...]) -> str:
    lines = [f"## {title}", "", "| metric | kind | meaning | what to do |", "|---|---|---|---|"]
    for metric in metrics:
        labels = f"{{{', '.join(metric.labels)}}}" if metric.labels else ""
        lines.append(
            f"| `{metric.name}{labels}` | {metric.kind.value} | {metric.meaning} |"
            f" {metric.advice} |"
        )
    return "\n".join([*lines, ""])


def _process(collector: Collector) -> str:
    lines = ["| metric | kind | meaning |", "|---|---|---|"]
    for family in sorted(collector.collect(), key=lambda family: family.name):
        name = family.name + ("_total" if family.type == "counter" else "")
        lines.append(f"| `{name}` | {family.type} | {family.documentation} |")
    return "\n".join([*lines, ""])
