"""`streamlog cluster status`, `nodes`, `partitions` and `raise-version`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.failure import EXIT_FAILED
from streamlog.cli.operators import open_damage
from streamlog.cli.operators.protection import Protection
from streamlog.cli.operators.replicas import answer_of, lost_lines, replicas_of, size_of, totals_of
from streamlog.cli.options import DryRun
from streamlog.cli.output import Cell, Output, OutputOption, counted, say, show, table

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription, PartitionDescription

NODE_COLUMNS = ["node", "address", "rack", "live", "condition", "role"]


def _node_rows(cluster: ClusterDescription) -> list[dict[str, Any]]:
    return [
        {
            "node": node.node_id,
            "address": node.address,
            "rack": node.rack,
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


async def status(admin: Admin, output: OutputOption = Output.TABLE) -> None:
    """Show nodes, who leads, and what is wrong.

    Offsets are counted as records, so that there are at most so many: control batches take some.
    A partition is under-replicated while a replica of it is down or far behind.

    Exit code 0: all is well; 1: a node is down or does not answer, a partition has no leader,
    something that a node stores is damaged, or lost, and not repaired or replaced yet, or something
    else is wrong with a node, a full disk say. An open cluster and a certificate that expires soon
    are warned of, and do not change the exit code.
    """
    cluster = await admin.describe_cluster()
    moving = len(await admin.list_moves(progress=False))
    damage, stored, topics = await asyncio.gather(
        open_damage.damage_of(admin, cluster.nodes), replicas_of(admin), admin.list_topics()
    )
    totals = totals_of(topics, stored) if stored or not topics else None
    lost = lost_lines(stored)
    rows = _node_rows(cluster)
    security = {}
    for row in rows:
        told = damage.get(row["node"])
        security[row["node"]] = None if told is None else told.security
        row["damaged_ranges"] = None if told is None else told.range_count
    protection = Protection(cluster.cluster_version, security)
    lines = [
        f"cluster {cluster.cluster_id}",
        table(rows, NODE_COLUMNS),
        f"{counted(cluster.topic_count, 'topic')}, {counted(cluster.partition_count, 'partition')},"
        f" {cluster.leaderless_partition_count} without a leader"
        + (f", {moving} moving" if moving else ""),
    ]
    if totals is not None:
        lines.append(str(totals))
    if cluster.newest_cluster_version > cluster.cluster_version:
        lines.append(
            f"the cluster has version {cluster.cluster_version}, and all nodes know"
            f" {cluster.newest_cluster_version}: streamlog cluster raise-version"
        )
    if not cluster.metadata_leader_node_id:
        lines.append(
            "the metadata has no leader: a majority of the controllers must run, and have what they"
            " promised; what a node waits for is in its /readyz and its log"
        )
    say(
        "\n".join([*lines, *protection.lines(), *lost, *open_damage.lines(damage)]),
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
            "records_at_most": totals and totals.records_at_most,
            "size_bytes": totals and totals.size_bytes,
            "moving_partitions": moving,
            **open_damage.as_json(damage),
            "lost_replicas": sum(replica.lost for replica in stored),
            "security": protection.as_json(),
        },
        output,
    )
    if output is Output.TABLE:
        for warning in protection.warnings():
            typer.echo(warning, err=True)
    if (
        cluster.leaderless_partition_count
        or not all(node.live for node in cluster.nodes)
        or not open_damage.is_none(damage)
        or lost
    ):
        raise typer.Exit(EXIT_FAILED)


async def nodes(
    admin: Admin,
    size: Annotated[
        bool, typer.Option("--size", help="Also what they store, and what is free on their disks.")
    ] = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """List the nodes."""
    cluster = await admin.describe_cluster()
    rows = _node_rows(cluster)
    if size:
        live = [node for node in cluster.nodes if node.live]
        answers = await asyncio.gather(*(answer_of(admin.describe_node(n.address)) for n in live))
        stored = {node.node_id: answer for node, answer in zip(live, answers, strict=True)}
        for row in rows:
            told = stored.get(row["node"])
            row["replicas"] = told and len(told.replicas)
            row["size_bytes"] = told and (size_of(told.replicas) or 0)
            row["disk_free_bytes"] = told and told.disk_free_bytes
    show(rows, output, none="no nodes")


async def partitions(
    admin: Admin,
    leaderless: Annotated[
        bool, typer.Option("--leaderless", help="Only those without a leader.")
    ] = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """List all partitions with leaders and replicas."""
    rows = []
    for listed in await admin.list_topics():
        topic = await admin.describe_topic(listed.name)
        rows += [
            {"topic": topic.name, **partition_row(each), "group": each.group_id}
            for each in topic.partitions
            if not (leaderless and each.leader_node_id)
        ]
    none = "no partitions; make a topic: streamlog topic create NAME"
    show(rows, output, none="every partition has a leader" if leaderless else none)


def partition_row(partition: PartitionDescription) -> dict[str, Any]:
    """Who leads it, and where it is; people are also told whom it leaves."""
    leaving = ",".join(map(str, partition.leaving_node_ids))
    moving = f"yes, leaves {leaving}" if leaving else "yes"
    return {
        "partition": partition.partition,
        "leader": partition.leader_node_id or None,
        "term": partition.leader_term,
        "replicas": list(partition.replica_node_ids),
        "moving": Cell(partition.moving, moving if partition.moving else None),
    }


async def raise_version(
    admin: Admin, dry_run: DryRun = False, output: OutputOption = Output.TABLE
) -> None:
    """Let the cluster use what a new release brought.

    After all nodes were upgraded, and did well for a while: from then on there is no way back to
    the release before.
    """
    version = await admin.raise_cluster_version(validate_only=dry_run)
    say(
        f"the cluster {'would have' if dry_run else 'has'} version {version}",
        {"cluster_version": version, "dry_run": dry_run},
        output,
    )
