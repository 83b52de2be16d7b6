"""The catalog, the page made of it, and the code that fills it, tell the same."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from pathlib import Path

from contract.pages.metrics import render
from streamlog.node.metrics.catalog import (
    METRICS,
    QUEUES_SHOWN_MAX,
    SECTIONS,
    MetricInfo,
    MetricKind,
)
from tests.architecture import test_shown_texts, test_standard_terms
from tests.support.cases import for_each

ROOT = Path(__file__).parents[5]
PAGE = ROOT / "docs" / "reference" / "metrics.md"
FILLING = ("node/metrics/messaging.py", "node/metrics/sources.py", "node/operations.py")
UNBOUNDED = {"client", "peer", "address", "producer", "member", "offset", "key"}


def test_the_page_is_what_the_catalog_says() -> None:
    """A metric that the page lacks fails here; the module's docstring has the command."""
    assert PAGE.read_text() == render()


def test_every_metric_is_filled_and_everything_that_is_filled_is_a_metric() -> None:
    """A name that only one side has would show at a scrape, or never."""
    named = {
        node.value
        for source in FILLING
        for node in ast.walk(ast.parse((ROOT / "streamlog" / source).read_text()))
        if isinstance(node, ast.Constant) and str(node.value).startswith("streamlog_")
    }
    assert named == set(METRICS)
    assert len(METRICS) == sum(len(metrics) for _, metrics in SECTIONS)


@for_each(METRICS.values(), lambda metric: metric.name)
def test_a_metric_is_named_and_explained(metric: MetricInfo) -> None:
    """Prometheus' conventions, sentences that end, and labels whose values are bounded."""
    assert re.fullmatch(r"streamlog(_[a-z]+)+", metric.name)
    assert metric.name.endswith("_total") == (metric.kind is MetricKind.COUNTER)
    if metric.kind in {MetricKind.HISTOGRAM, MetricKind.SUMMARY}:
        assert metric.name.endswith("_seconds")
    assert not metric.name.endswith(("_ms", "_milliseconds", "_kb", "_mb"))
    for text in (metric.meaning, metric.advice):
        assert text.endswith(".")
        assert "|" not in text
        assert "\n" not in text
        # The tests that own these rules read only Python files.
        assert not test_shown_texts.PAGE.search(text)
        assert not test_standard_terms.HOME_MADE.search(text)
    assert not set(metric.labels) & UNBOUNDED


def test_the_texts_give_the_real_limit_on_queues() -> None:
    """The data file cannot refer to the constant."""
    metric = METRICS["streamlog_queues"]
    assert re.findall(r"\d+", f"{metric.meaning} {metric.advice}") == [str(QUEUES_SHOWN_MAX)] * 2


def test_loading_the_commands_and_the_node_does_not_parse_the_catalog() -> None:
    """Only a node that serves its metrics needs it."""
    program = (
        "import sys, streamlog.cli.main, streamlog.node.process.life_cycle;"
        " streamlog.cli.main.build(); print(*sys.modules)"
    )
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=120)
    assert "streamlog.node.metrics.catalog" not in loaded.split()


def test_what_is_referred_to_exists() -> None:
    """Advice that names another metric, or a setting, names one that there is."""
    settings = (ROOT / "docs" / "reference" / "configuration.md").read_text()
    for metric in METRICS.values():
        text = f"{metric.meaning} {metric.advice}"
        assert set(re.findall(r"streamlog_[a-z_]+[a-z]", text)) <= set(METRICS), metric.name
        for key in re.findall(
            r"\b[a-z]+(?:\.[a-z]+)+\b", text.replace("docs/reference/errors.md", "")
        ):
            assert f"`{key}`" in settings, f"{metric.name}: {key}"


def test_alerts_are_about_metrics_that_exist() -> None:
    """The operators' pages name metrics of the catalog, with labels that they have."""
    text = "".join(page.read_text() for page in (ROOT / "docs" / "operators").glob("*.md"))
    for name, label in re.findall(r"(streamlog_[a-z_]+[a-z])(?:\{([a-z]+)=)?", text):
        metric = METRICS[name.removesuffix("_bucket")]
        assert not label or label in metric.labels, name
