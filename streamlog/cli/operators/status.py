"""The `streamlog cluster status` command, which includes the doctor's findings on nodes."""

from __future__ import annotations

import time
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Final

import typer

from streamlog.cli.operators.cluster import node_rows
from streamlog.cli.operators.replicas import compute_cluster_totals
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    echo,
    format_count,
    format_table,
    print_result,
)
from streamlog.model.command_failure import EXIT_FAILED
from streamlog.tools.doctor import Severity
from streamlog.tools.doctor.checks import run_checks
from streamlog.tools.doctor.facts import TOPICS_SUBJECT, ClusterFacts
from streamlog.tools.doctor.protection import ClusterSecurityState

if TYPE_CHECKING:
    from streamlog.client import Admin

NODE_COLUMNS: Final = ["node", "address", "rack", "host", "live", "condition", "role"]
FAILING_CHECKS: Final = (
    "partitions_without_leader",
    "disk_full",
    "data_damaged",
    "node_down",
    "node_silent",
    "node_problem",
    "replicas_lost",
    "clock_wrong",
)
"""The doctor's checks whose findings make `streamlog cluster status` exit with code 1.

Scripts rely on this list, so do not add to it.
"""
SECURITY_CHECKS: Final = ("certificate_expired", "certificate_expiring", "cluster_open")
"""The doctor's checks of security, whose findings `streamlog cluster status` prints on standard error."""


async def show_cluster_status(admin: Admin, output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the nodes, their roles, and any problems.

    The record count is exact unless it begins with 'up to', as it does if a topic is compacted or
    has no dense offsets. A partition is under-replicated while one of its replicas is down or far
    behind. 'streamlog doctor' also checks consumer groups and queues, and says what to do.

    The exit code is 1 if a node is down or does not answer, a partition has no leader, damaged or
    lost data has not been repaired yet, or a node has another problem such as a full disk.
    Otherwise it is 0. An unsecured cluster and a certificate that expires soon cause a warning, but
    do not change the exit code.
    """
    from streamlog.tools.doctor.survey import DoctorSurvey

    cluster = await admin.describe_cluster()
    moving_count = len(await admin.list_moves(progress=False))
    cluster_facts = await DoctorSurvey(admin, time.time_ns() // 1_000_000).nodes(cluster)
    findings = run_checks(cluster_facts)
    security_state = ClusterSecurityState.of(cluster_facts)
    are_totals_known = bool(cluster_facts.replicas or not cluster_facts.topics) and all(
        gap.subject != TOPICS_SUBJECT for gap in cluster_facts.gaps
    )
    totals = (
        compute_cluster_totals(cluster_facts.topics, cluster_facts.replicas)
        if are_totals_known
        else None
    )
    rows = node_rows(cluster)
    for row in rows:
        health = cluster_facts.health.get(row["node"])
        row["damaged_ranges"] = None if health is None else health.range_count
    lines = [
        f"cluster {cluster.cluster_id}",
        format_table(rows, [name for name in NODE_COLUMNS if all(name in row for row in rows)]),
        f"{format_count(cluster.topic_count, 'topic')}, {format_count(cluster.partition_count, 'partition')},"
        f" {cluster.leaderless_partition_count} without a leader"
        + (f", {moving_count} moving" if moving_count else ""),
        *([] if totals is None else [str(totals)]),
        *_security_table(security_state),
    ]
    other_findings = [finding for finding in findings if finding.check not in SECURITY_CHECKS]
    for finding in other_findings:
        hint = f": {finding.command}" if finding.severity is Severity.NOTICE else ""
        lines.append(finding.problem + hint)
    if any(finding.severity is not Severity.NOTICE for finding in other_findings):
        lines.append("what to do: streamlog doctor")
    print_result(
        "\n".join(lines),
        {
            "cluster_id": cluster.cluster_id,
            "cluster_version": cluster.cluster_version,
            "newest_cluster_version": cluster.newest_cluster_version,
            "nodes": rows,
            "metadata_leader": cluster.metadata_leader_node_id or None,
            "topics": cluster.topic_count,
            "partitions": cluster.partition_count,
            "leaderless_partitions": cluster.leaderless_partition_count,
            "under_replicated_partitions": totals and totals.under_replicated,
            "records": totals.records_at_most if totals and totals.is_exact else None,
            "records_at_most": totals and totals.records_at_most,
            "size_bytes": totals and totals.size_bytes,
            "moving_partitions": moving_count,
            **_health_json(cluster_facts),
            "lost_replicas": sum(replica.lost for replica in cluster_facts.replicas),
            "security": _security_json(security_state),
        },
        output,
    )
    if output is OutputFormat.TABLE:
        for finding in findings:
            if finding.check in SECURITY_CHECKS:
                echo(
                    f"warning: {finding.problem}" + (finding.command and f": {finding.command}"),
                    err=True,
                )
        if security_state.next_step:
            echo(f"next step to secure the cluster: {security_state.next_step}", err=True)
    if any(finding.check in FAILING_CHECKS for finding in findings):
        raise typer.Exit(EXIT_FAILED)


def _health_json(cluster_facts: ClusterFacts) -> dict[str, list[dict[str, Any]]]:
    return {
        "damage": [
            {
                "node": damaged_range.node_id,
                "topic": damaged_range.topic or None,
                "partition": damaged_range.partition if damaged_range.topic else None,
                "start": damaged_range.start_offset,
                "end": damaged_range.end_offset,
                "of_snapshot": damaged_range.of_snapshot,
            }
            for node in cluster_facts.health_reports
            for damaged_range in node.ranges
        ],
        "problems": [
            {"node": problem.node_id, "problem": problem.name, "detail": problem.detail}
            for node in cluster_facts.health_reports
            for problem in node.problems
        ],
    }


def _security_table(security_state: ClusterSecurityState) -> list[str]:
    """Return a table of each node's TLS and authentication, as a list of one string.

    The list is empty if no node has a certificate or authentication.
    """
    rows = [
        {
            "node": node_id,
            "peer_tls": node.peer_tls,
            "listeners": [
                "=".join(name_and_protocol) for name_and_protocol in sorted(node.listeners.items())
            ],
            "authentication": node.authentication,
            "certificate_expires_at_ms": node.certificate_expires_at_ms or None,
        }
        for node_id, node in security_state.nodes.items()
        if node is not None
    ]
    has_any_security = any(
        row["certificate_expires_at_ms"] or row["authentication"] != "off" for row in rows
    )
    return [format_table(rows)] if has_any_security else []


def _security_json(security_state: ClusterSecurityState) -> dict[str, Any]:
    nodes = [
        {"node": node_id, **asdict(node)}
        for node_id, node in security_state.nodes.items()
        if node is not None
    ]
    return {
        "open": security_state.is_unsecured,
        "next_step": security_state.next_step,
        "nodes": nodes,
    }
