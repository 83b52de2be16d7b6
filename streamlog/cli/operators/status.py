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
"""The doctor's checks whose findings cause exit code 1. Scripts rely on this list, so do not add any."""
SECURITY_CHECKS: Final = ("certificate_expired", "certificate_expiring", "cluster_open")
"""The checks whose findings go to standard error."""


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
    moving = len(await admin.list_moves(progress=False))
    facts = await DoctorSurvey(admin, time.time_ns() // 1_000_000).nodes(cluster)
    findings = run_checks(facts)
    protection = ClusterSecurityState.of(facts)
    is_known = bool(facts.replicas or not facts.topics) and all(
        g.subject != TOPICS_SUBJECT for g in facts.gaps
    )
    totals = compute_cluster_totals(facts.topics, facts.replicas) if is_known else None
    rows = node_rows(cluster)
    for row in rows:
        health = facts.health.get(row["node"])
        row["damaged_ranges"] = None if health is None else health.range_count
    lines = [
        f"cluster {cluster.cluster_id}",
        format_table(rows, [name for name in NODE_COLUMNS if all(name in row for row in rows)]),
        f"{format_count(cluster.topic_count, 'topic')}, {format_count(cluster.partition_count, 'partition')},"
        f" {cluster.leaderless_partition_count} without a leader"
        + (f", {moving} moving" if moving else ""),
        *([] if totals is None else [str(totals)]),
        *_security_table(protection),
    ]
    others = [each for each in findings if each.check not in SECURITY_CHECKS]
    for each in others:
        hint = f": {each.command}" if each.severity is Severity.NOTICE else ""
        lines.append(each.problem + hint)
    if any(each.severity is not Severity.NOTICE for each in others):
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
            "moving_partitions": moving,
            **_health_json(facts),
            "lost_replicas": sum(replica.lost for replica in facts.replicas),
            "security": _security_json(protection),
        },
        output,
    )
    if output is OutputFormat.TABLE:
        for each in findings:
            if each.check in SECURITY_CHECKS:
                echo(f"warning: {each.problem}" + (each.command and f": {each.command}"), err=True)
        if protection.next_step:
            echo(f"next step to secure the cluster: {protection.next_step}", err=True)
    if any(each.check in FAILING_CHECKS for each in findings):
        raise typer.Exit(EXIT_FAILED)


def _health_json(facts: ClusterFacts) -> dict[str, list[dict[str, Any]]]:
    return {
        "damage": [
            {
                "node": each.node_id,
                "topic": each.topic or None,
                "partition": each.partition if each.topic else None,
                "start": each.start_offset,
                "end": each.end_offset,
                "of_snapshot": each.of_snapshot,
            }
            for node in facts.health_reports
            for each in node.ranges
        ],
        "problems": [
            {"node": each.node_id, "problem": each.name, "detail": each.detail}
            for node in facts.health_reports
            for each in node.problems
        ],
    }


def _security_table(protection: ClusterSecurityState) -> list[str]:
    """Return a table of each node's TLS and authentication, as a list of one string.

    The list is empty if no node has a certificate or authentication.
    """
    rows = [
        {
            "node": node_id,
            "peer_tls": node.peer_tls,
            "listeners": ["=".join(each) for each in sorted(node.listeners.items())],
            "authentication": node.authentication,
            "certificate_expires_at_ms": node.certificate_expires_at_ms or None,
        }
        for node_id, node in protection.nodes.items()
        if node is not None
    ]
    begun = any(row["certificate_expires_at_ms"] or row["authentication"] != "off" for row in rows)
    return [format_table(rows)] if begun else []


def _security_json(protection: ClusterSecurityState) -> dict[str, Any]:
    nodes = [
        {"node": n, **asdict(node)} for n, node in protection.nodes.items() if node is not None
    ]
    return {"open": protection.is_unsecured, "next_step": protection.next_step, "nodes": nodes}
