"""The `streamlog cluster nodes`, `partitions` and `raise-version` commands."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.operators.replicas import result_or_none, total_size_bytes
from streamlog.cli.options import DryRunFlag
from streamlog.cli.output import Cell, OutputFormat, OutputOption, print_result, print_rows

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription, PartitionDescription


def node_rows(cluster: ClusterDescription) -> list[dict[str, Any]]:
    """Return a row for each node. There is a column of hosts only if a node has a host name."""
    has_hosts = any(node.host for node in cluster.nodes)
    return [
        {
            "node": node.node_id,
            "address": node.address,
            "rack": node.rack,
            **({"host": node.host} if has_hosts else {}),
            "live": node.live,
            "condition": str(node.condition),
            "role": "metadata leader"
            if node.node_id == cluster.metadata_leader_node_id
            else "controller"
            if node.controller
            else "",
        }
        for node in cluster.nodes
    ]


async def list_nodes(
    admin: Admin,
    size: Annotated[
        bool,
        typer.Option(
            "--size", help="Also show how much each node stores, and its free disk space."
        ),
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the nodes."""
    cluster = await admin.describe_cluster()
    rows = node_rows(cluster)
    if size:
        live_nodes = [node for node in cluster.nodes if node.live]
        node_reports = await asyncio.gather(
            *(result_or_none(admin.describe_node(node.address)) for node in live_nodes)
        )
        reports_by_node = {
            node.node_id: node_report
            for node, node_report in zip(live_nodes, node_reports, strict=True)
        }
        for row in rows:
            report = reports_by_node.get(row["node"])
            row["replicas"] = report and len(report.replicas)
            row["size_bytes"] = report and (total_size_bytes(report.replicas) or 0)
            row["disk_free_bytes"] = report and report.disk_free_bytes
    print_rows(rows, output, none="no nodes")


async def list_partitions(
    admin: Admin,
    leaderless: Annotated[
        bool, typer.Option("--leaderless", help="List only partitions without a leader.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List all partitions with leaders and replicas."""
    rows = []
    for topic_listing in await admin.list_topics():
        topic = await admin.describe_topic(topic_listing.name)
        rows += [
            {"topic": topic.name, **partition_row(partition), "group": partition.group_id}
            for partition in topic.partitions
            if not (leaderless and partition.leader_node_id)
        ]
    empty_text = "no partitions; make a topic: streamlog topic create NAME"
    print_rows(rows, output, none="every partition has a leader" if leaderless else empty_text)


def partition_row(partition: PartitionDescription) -> dict[str, Any]:
    """Return the output row with a partition's leader and replicas.

    For a partition that is moving, a table also shows the nodes that will lose their replica.
    """
    leaving_nodes_text = ",".join(map(str, partition.leaving_node_ids))
    moving_text = f"yes, leaves {leaving_nodes_text}" if leaving_nodes_text else "yes"
    return {
        "partition": partition.partition,
        "leader": partition.leader_node_id or None,
        "term": partition.leader_term,
        "replicas": list(partition.replica_node_ids),
        "moving": Cell(partition.moving, moving_text if partition.moving else None),
    }


async def raise_version(
    admin: Admin, dry_run: DryRunFlag = False, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Enable the features of a new release.

    Run this after all nodes have been upgraded and have run well for a while. Afterwards you cannot
    go back to the previous release.
    """
    version = await admin.raise_cluster_version(validate_only=dry_run)
    print_result(
        f"the cluster {'would have' if dry_run else 'has'} version {version}",
        {"cluster_version": version, "dry_run": dry_run},
        output,
    )
