"""Defines the panels of the Grafana dashboard, and builds its JSON.

Each query is restricted to the selected cluster when the JSON is built. A panel's description is
the catalog's text for the first metric in its query.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any, Final

from contract.pages.alerts import JOBS
from streamlog.node.metrics.catalog import METRICS

COLUMNS: Final = 24
"""The width of Grafana's grid."""
_SOURCE: Final = {"type": "prometheus", "uid": "${datasource}"}
_METRIC: Final = re.compile(r"\b(streamlog_\w+|process_\w+|up|ALERTS)\b(?:\{([^}]*)\})?")


@dataclass(frozen=True, slots=True)
class Panel:
    """A panel that shows one query."""

    title: str
    query: str
    legend: str = "{{instance}}"
    unit: str = "short"
    """Grafana's name for the unit."""
    is_trouble: bool = False
    """Whether a value above 0 means trouble and is shown in red."""


def _rate(metric: str, by: str = "instance") -> str:
    return f"sum by ({by}) (rate({metric}[$__rate_interval]))"


def _p99(metric: str) -> str:
    return f"histogram_quantile(0.99, {_rate(metric, 'instance, le')})"


def _top(title: str, query: str, label: str, unit: str = "short") -> Panel:
    return Panel(f"{title}, top 10", f"topk(10, {query})", f"{{{{{label}}}}}", unit)


def _queues(title: str, metric: str) -> Panel:
    return _top(title, _rate(metric, "queue"), "queue", "ops")


FIGURES: Final = (
    Panel("Nodes up", "sum(up)"),
    Panel("Nodes down", "sum(1 - up)", is_trouble=True),
    Panel(
        "Replicas without a leader",
        'sum(streamlog_partitions{state="without_leader"})',
        is_trouble=True,
    ),
    Panel("Under-replicated", "sum(streamlog_partitions_under_replicated)", is_trouble=True),
    Panel("Partitions", 'sum(streamlog_partitions{state="led"})'),
    Panel("Lowest free disk space", "min(streamlog_disk_free_bytes)", unit="bytes"),
)
FIRING: Final = Panel(
    "Alerts", 'max by (alertname) (ALERTS{alertstate="firing"})', "{{alertname}}", is_trouble=True
)
GRAPHS: Final = {
    "Traffic": (
        _top("Records in", _rate("streamlog_produce_records_total", "topic"), "topic", "ops"),
        _top("Records out", _rate("streamlog_fetch_records_total", "topic"), "topic", "ops"),
        Panel("Produce latency, p99", _p99("streamlog_produce_latency_seconds_bucket"), unit="s"),
        Panel("Bytes in", _rate("streamlog_produce_bytes_total"), unit="Bps"),
        Panel("Bytes out", _rate("streamlog_fetch_bytes_total"), unit="Bps"),
        Panel("Errors", _rate("streamlog_node_errors_total", "reason"), "{{reason}}", "ops"),
    ),
    "Consumer groups": (
        _top("Lag in records", "max by (group) (streamlog_group_total_lag_records)", "group"),
        _top("Lag in time", "max by (group) (streamlog_group_longest_lag_seconds)", "group", "s"),
        Panel(
            "Rebalances",
            _rate("streamlog_groups_rebalances_total", "cause") + " > 0",
            "{{cause}}",
            "ops",
        ),
    ),
    "Queues": (
        _top("Open messages", "max by (queue) (streamlog_queue_open_messages)", "queue"),
        _top("Unread records", "max by (queue) (streamlog_queue_unread_records)", "queue"),
        _top("Oldest message", "max by (queue) (streamlog_queue_oldest_age_seconds)", "queue", "s"),
        _queues("Acknowledged", "streamlog_queue_acknowledged_total"),
        _queues("Redeliveries", "streamlog_queue_redeliveries_total"),
        _queues("Dead letters", "streamlog_queue_dead_letters_total"),
    ),
    "Exchanges and their queues": (
        Panel(
            "Messages of the messaging protocols",
            _rate("streamlog_messaging_messages_total", "outcome"),
            "{{outcome}}",
            "ops",
        ),
        Panel("Connections of the messaging protocols", "streamlog_messaging_connections"),
        Panel("Blocked connections", "streamlog_messaging_blocked_connections"),
        Panel("Channels", "streamlog_messaging_channels"),
        Panel("Consumers", "streamlog_messaging_consumers"),
        Panel("Messages not stored yet", "streamlog_messaging_unstored_bytes", unit="bytes"),
        Panel("Memory of transient queues", "streamlog_messaging_transient_bytes", unit="bytes"),
        Panel("Catalog entries", "streamlog_messaging_catalog_entries"),
        Panel("Queues with problems", "streamlog_messaging_queues_with_problems"),
    ),
    "MQTT": (
        Panel(
            "Connections by protocol",
            "sum by (protocol) (streamlog_messaging_protocol_connections)",
            "{{protocol}}",
        ),
        Panel("Sessions", "streamlog_mqtt_sessions"),
        Panel(
            "Use of limits",
            "max by (resource) (streamlog_mqtt_used_ratio)",
            "{{resource}}",
            "percentunit",
        ),
    ),
    "Transactions": (
        _top(
            "Oldest open",
            "max by (topic) (streamlog_transaction_oldest_open_seconds)",
            "topic",
            "s",
        ),
        Panel("Commits", _rate("streamlog_transactions_committed_total"), unit="ops"),
        Panel("Aborts", _rate("streamlog_transactions_aborted_total"), unit="ops"),
    ),
    "Replication": (
        Panel("Partitions led", 'streamlog_partitions{state="led"}'),
        Panel("Records behind the leaders", "streamlog_replication_own_lag_records"),
        Panel("Elections", _rate("streamlog_elections_started_total"), unit="ops"),
    ),
    "Storage": (
        Panel("Free disk", "streamlog_disk_free_bytes", unit="bytes"),
        _top("Size of topics", "sum by (topic) (streamlog_topic_disk_bytes)", "topic", "bytes"),
        Panel(
            "Journal fsync, p99",
            _p99('streamlog_fsync_seconds_bucket{operation="journal"}'),
            unit="s",
        ),
    ),
    "Compaction": (
        _top("Uncleaned", "sum by (topic) (streamlog_cleaner_uncleaned_bytes)", "topic", "bytes"),
        _top("Pass due for", "max by (topic) (streamlog_cleaner_due_seconds)", "topic", "s"),
        _top("Postponed for", "max by (topic) (streamlog_cleaner_postponed_seconds)", "topic", "s"),
        Panel("Read by the cleaner", _rate("streamlog_cleaner_read_bytes_total"), unit="Bps"),
        Panel("Records removed", _rate("streamlog_cleaner_removed_records_total"), unit="ops"),
        Panel("Failing replicas", "sum by (instance) (streamlog_cleaner_failing_replicas)"),
    ),
    "Tiered storage": (
        _top("In the store", "sum by (topic) (streamlog_tier_remote_bytes)", "topic", "bytes"),
        _top("To upload", "sum by (topic) (streamlog_tier_due_bytes)", "topic", "bytes"),
        Panel("Read from the store", _rate("streamlog_tier_read_bytes_total"), unit="Bps"),
    ),
    "Nodes": (
        Panel("CPU, share of one core", _rate("process_cpu_seconds_total"), unit="percentunit"),
        Panel("Memory", "process_resident_memory_bytes", unit="bytes"),
        Panel("Event loop lag, p99", _p99("streamlog_event_loop_lag_seconds_bucket"), unit="s"),
        Panel("Connections", "streamlog_connections_open"),
        Panel(
            "Buffers in use",
            "max by (budget) (streamlog_budget_used_bytes / streamlog_budget_limit_bytes)",
            "{{budget}}",
            "percentunit",
        ),
        Panel(
            "Journal in use",
            "streamlog_journal_live_bytes / streamlog_journal_limit_bytes",
            unit="percentunit",
        ),
    ),
}
"""The graphs, by the title of their row."""


def dashboard() -> dict[str, Any]:
    """Return the dashboard in Grafana's import format."""
    panels: list[dict[str, Any]] = []
    filled = top = 0

    def place(panel: dict[str, Any], width: int, height: int) -> None:
        nonlocal filled, top
        where = {"x": filled, "y": top, "w": width, "h": height}
        panels.append({"id": len(panels) + 1, "gridPos": where, **panel})
        if not (filled := (filled + width) % COLUMNS):
            top += height

    for panel in FIGURES:
        place(_stat(panel, "value"), COLUMNS // len(FIGURES), 3)
    place(_stat(FIRING, "name", noValue="No alerts are firing"), COLUMNS, 3)
    for title, graphs in GRAPHS.items():
        place({"type": "row", "title": title, "collapsed": False}, COLUMNS, 1)
        for panel in graphs:
            custom = {"fillOpacity": 10, "showPoints": "never"}
            place(_panel("timeseries", panel, min=0, custom=custom), COLUMNS // 3, 7)
    source = {"name": "datasource", "label": "Data source", "type": "datasource"}
    job = {"name": "job", "label": "Cluster", "type": "query", "datasource": _SOURCE, "refresh": 2}
    return {
        "uid": "streamlog",
        "title": "streamlog",
        "schemaVersion": 39,
        "time": {"from": "now-1h", "to": "now"},
        "refresh": "30s",
        "graphTooltip": 1,
        "templating": {
            "list": [
                source | {"query": "prometheus"},
                job | {"query": f"label_values(up{{{JOBS}}}, job)"},
            ]
        },
        "panels": panels,
    }


def _stat(panel: Panel, text: str, **defaults: object) -> dict[str, Any]:
    steps: list[dict[str, object]] = [{"color": "text", "value": None}]
    if panel.is_trouble:
        steps = [{"color": "green", "value": None}, {"color": "red", "value": 1}]
    shown = _panel("stat", panel, thresholds={"mode": "absolute", "steps": steps}, **defaults)
    shown["targets"][0]["instant"] = True
    return shown | {"options": {"textMode": text, "graphMode": "none", "text": {"valueSize": 26}}}


def _panel(kind: str, panel: Panel, **defaults: object) -> dict[str, Any]:
    named = (METRICS.get(name.removesuffix("_bucket")) for name, _ in _METRIC.findall(panel.query))
    query = _METRIC.sub(
        lambda found: found[1] + "{" + ", ".join(filter(None, ['job="$job"', found[2]])) + "}",
        panel.query,
    )
    return {
        "type": kind,
        "title": panel.title,
        "description": next((f"{each.meaning} {each.advice}" for each in named if each), ""),
        "datasource": _SOURCE,
        "targets": [{"refId": "A", "expr": query, "legendFormat": panel.legend}],
        "fieldConfig": {"defaults": {"unit": panel.unit, **defaults}, "overrides": []},
    }
