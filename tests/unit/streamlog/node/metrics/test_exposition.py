"""Samples as a scraper reads them."""

from __future__ import annotations

import pytest
from prometheus_client import CollectorRegistry, Gauge
from prometheus_client.parser import text_string_to_metric_families

from replication.errors import InvariantViolation
from streamlog.model.histogram import Histogram
from streamlog.node.metrics.catalog import METRICS, MetricKind
from streamlog.node.metrics.exposition import help_text, render_scrape
from streamlog.node.metrics.samples import MetricSamples


def test_what_is_sampled_is_read_back() -> None:
    """Every kind of metric, with labels that need escaping, through a scraper's own parser."""
    histogram = Histogram((1.0, 10.0))
    for value in (0.5, 1.0, 7.0, 1_000.0):
        histogram.add(value)
    samples = MetricSamples()
    samples.add_counter_or_gauge("streamlog_produce_records_total", 12, "orders")
    samples.add_counter_or_gauge("streamlog_produce_records_total", 3, 'a"b\\c')
    samples.add_counter_or_gauge("streamlog_disk_free_bytes", 2**50 + 1)
    samples.add_histogram_ms("streamlog_fsync_seconds", histogram, "journal")
    samples.add_summary("streamlog_node_call_seconds", 4, 6_000.0, "AdminService/CreateTopic")
    read = {
        (sample.name, *sorted(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(render_scrape(samples).decode())
        for sample in family.samples
    }
    journal, topic = ("operation", "journal"), "topic"
    method = ("method", "AdminService/CreateTopic")
    assert read == {
        ("streamlog_produce_records_total", (topic, "orders")): 12,
        ("streamlog_produce_records_total", (topic, 'a"b\\c')): 3,
        ("streamlog_disk_free_bytes",): 2**50 + 1,
        ("streamlog_fsync_seconds_bucket", ("le", "0.001"), journal): 2,
        ("streamlog_fsync_seconds_bucket", ("le", "0.01"), journal): 3,
        ("streamlog_fsync_seconds_bucket", ("le", "+Inf"), journal): 4,
        ("streamlog_fsync_seconds_count", journal): 4,
        ("streamlog_fsync_seconds_sum", journal): 1.0085,
        ("streamlog_node_call_seconds_count", method): 4,
        ("streamlog_node_call_seconds_sum", method): 6,
    }


def test_every_metric_is_explained_even_without_a_value() -> None:
    """HELP and TYPE of each: a dashboard can be made before the first record."""
    families = {
        f.name: f for f in text_string_to_metric_families(render_scrape(MetricSamples()).decode())
    }
    assert set(families) == {name.removesuffix("_total") for name in METRICS}
    for name, metric in METRICS.items():
        family = families[name.removesuffix("_total")]
        assert family.type == metric.kind.value
        assert family.documentation == help_text(metric)


def test_two_nodes_of_one_process_are_not_mixed() -> None:
    """Each scrape has a registry of its own; other collectors come behind."""
    first, second = MetricSamples(), MetricSamples()
    first.add_counter_or_gauge("streamlog_cluster_topics", 1)
    second.add_counter_or_gauge("streamlog_cluster_topics", 2)
    registry = CollectorRegistry()
    gauge = Gauge("of_the_process", "It is there.", registry=registry)
    gauge.set(7)
    assert b"streamlog_cluster_topics 1.0\n" in render_scrape(first)
    text = render_scrape(second, [gauge])
    assert b"streamlog_cluster_topics 2.0\n" in text
    assert b"of_the_process 7.0\n" in text


@pytest.mark.parametrize(
    ("name", "labels"),
    [
        ("streamlog_of_nobody", ()),
        ("streamlog_produce_records_total", ()),
        ("streamlog_disk_free_bytes", ("orders",)),
        ("streamlog_fsync_seconds", ("journal",)),
    ],
)
def test_samples_are_of_the_catalog(name: str, labels: tuple[str, ...]) -> None:
    """Another name, other labels or another kind is a defect, and is not written down wrongly."""
    assert name not in METRICS or METRICS[name].kind in MetricKind
    with pytest.raises(InvariantViolation, match="of the catalog"):
        MetricSamples().add_counter_or_gauge(name, 1, *labels)
