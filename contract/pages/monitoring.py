"""Renders Prometheus' rules, Grafana's dashboard and `docs/reference/alerts.md`."""

from __future__ import annotations

import json
import re

from contract.pages.alerts import ALERTS, Alert
from contract.pages.dashboard import dashboard

_LABEL = re.compile(r"\{(\w+)\}")

_HEAD = """# Alerts and dashboard
streamlog comes with alerting rules for Prometheus and a dashboard for Grafana. This page is generated from the rules' definitions.

## Set up
1. Give each node an [`operations.bind`](../operators/monitoring.md#health-checks-and-metrics-over-http) address that Prometheus can reach.
2. Scrape each cluster as a job of its own, with "streamlog" in its name, and load [alerts.yaml](../../deploy/monitoring/alerts.yaml).
   [prometheus.yaml](../../deploy/monitoring/prometheus.yaml) does both for `streamlog dev --nodes 3`:
   `prometheus --config.file deploy/monitoring/prometheus.yaml --web.listen-address 127.0.0.1:9090`.
3. In Alertmanager, route by the label `severity`. Page someone for `critical`. A `warning` can wait for the next working day.
4. In Grafana, import [dashboard.json](../../deploy/monitoring/dashboard.json). It shows health, firing alerts, traffic, consumer groups, queues, replication, storage, compaction and nodes.

The thresholds suit most clusters, and you can change them in your copy. Acceptable lag depends on your application, so add your own rule, such as
`streamlog_group_longest_lag_seconds{group="billing"} > 300`. Each node reports [metrics](metrics.md#consumer-groups) for at most 500 consumer groups, 500 of their partitions and 500 queues, and rules see only those.
"""


def files() -> dict[str, str]:
    """Return the content of each generated file, by path."""
    return {
        "deploy/monitoring/alerts.yaml": _rules(),
        "deploy/monitoring/dashboard.json": json.dumps(dashboard(), indent=1) + "\n",
        "docs/reference/alerts.md": _page(),
    }


def _rules() -> str:
    lines = ["# Alerting rules for Prometheus. This file is generated, so edit a copy.", "groups:"]
    for severity, alerts in ALERTS.items():
        lines += [f"  - name: streamlog-{severity}", "    rules:"]
        for alert in alerts:
            summary = _LABEL.sub(r"{{ $labels.\1 }}", alert.summary)
            lines += [
                f"      - alert: Streamlog{alert.name}",
                f"        expr: {_quoted(alert.expression)}",
                f"        for: {alert.minutes}m",
                f"        labels: {{severity: {severity}}}",
                "        annotations:",
                f"          summary: {_quoted(summary)}",
                f"          description: {_quoted(alert.advice)}",
            ]
    return "\n".join([*lines, ""])


def _quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def _page() -> str:
    lines = [_HEAD]
    for severity, alerts in ALERTS.items():
        lines += [f"## {severity.title()}", "| alert | meaning | what to do | condition |"]
        lines += ["|---|---|---|---|", *map(_row, alerts), ""]
    return "\n".join(lines)


def _row(alert: Alert) -> str:
    link = "../" + alert.see.replace("#", ".md#")
    expression = alert.expression.replace("|", r"\|")
    lasting = f" for {alert.minutes:,} min" if alert.minutes else ""
    summary = _LABEL.sub(r"*\1*", alert.summary)
    return f"| [Streamlog{alert.name}]({link}) | {summary} | {alert.advice} | `{expression}`{lasting} |"
