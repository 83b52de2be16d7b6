"""Loads the definition of every metric of a node, with its meaning and advice for operators.

The definitions are in `catalog.toml`. The scrape, its HELP lines, the dashboard's descriptions and
`docs/reference/metrics.md` all use them. Sampling a name that is not in that file is a bug.

The file is parsed when this module is imported, so a scrape does no I/O for it. Only a node that
serves `operations.bind`, or reports its readiness to a supervisor, imports this module.

Labels have a bounded number of values: topics with a replica on this node, nodes, methods, error
reasons and kinds of work, but never clients. Of what this node coordinates, only the 500 consumer
groups and 500 partitions with the most lag and the 500 fullest queues get series.

Names follow the conventions of Prometheus, with base units and `_total` for counters.
"""

from __future__ import annotations

import pkgutil
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from types import MappingProxyType
from typing import Final, NamedTuple


class MetricKind(Enum):
    """The Prometheus type of a metric."""

    COUNTER = "counter"
    """A value that only grows, usually from zero at the start of the node."""
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    """The number of observed values up to each of several bounds, and their sum."""
    SUMMARY = "summary"
    """The number of observed values and their sum."""


@dataclass(frozen=True, slots=True)
class MetricInfo:
    """The definition of one metric."""

    name: str
    kind: MetricKind
    meaning: str
    """The description of the quantity that the metric measures."""
    advice: str
    """Which values need attention, and what to do about them."""
    labels: tuple[str, ...] = ()


class MetricSection(NamedTuple):
    """A group of related metrics, which the metrics documentation lists under one heading."""

    title: str
    metrics: tuple[MetricInfo, ...]


QUEUES_SHOWN_MAX: Final = 500
"""The most queues that get their own series. The text of `streamlog_queues` repeats this number."""
METADATA_TOPIC_LABEL: Final = "(metadata)"
"""The value of the label `topic` for the metadata log. No topic can have this name."""
STORED_QUEUES_LABEL: Final = "(stored queues)"
"""The value of the label `topic` for the sum over the topics of stored queues, which may be thousands."""


def _load_sections() -> tuple[MetricSection, ...]:
    content = pkgutil.get_data(__name__, "catalog.toml")
    assert content is not None
    return tuple(
        MetricSection(title, tuple(_parse_metric(name, **table) for name, table in tables.items()))
        for title, tables in tomllib.loads(content.decode()).items()
    )


def _parse_metric(
    name: str, *, kind: str, meaning: str, advice: str, labels: Sequence[str] = ()
) -> MetricInfo:
    """Build a `MetricInfo` from its entry in `catalog.toml`.

    A missing or unknown key in the entry raises TypeError.
    """
    return MetricInfo(name, MetricKind(kind), meaning, advice, tuple(labels))


SECTIONS: Final = _load_sections()
"""The metrics, grouped under the headings of the reference page."""

METRICS: Final = MappingProxyType(
    {metric.name: metric for _, metrics in SECTIONS for metric in metrics}
)
"""The metrics by name."""
