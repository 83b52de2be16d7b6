"""Checks whether a node or a host can stop without any partition losing its majority.

There are two checks. The first asks the metadata leader whether every partition and the metadata
would keep a majority, because only that leader knows about membership changes in progress.
Maintenance uses the same check. The second asks the other replicas whether they have caught up,
because a node that has just restarted is alive but cannot help yet.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from streamlog.model.errors import FORCE_ADVICE
from streamlog.tools.doctor.replicas import group_by_partition, in_sync_node_ids
from streamlog.tools.operations.selection import NodeSelection
from streamlog.tools.operations.trackers import join_node_ids

if TYPE_CHECKING:
    from streamlog.client import Admin, PartitionDescription, ReplicaDescription


async def find_stop_risks(admin: Admin, nodes: NodeSelection) -> list[str]:
    """Describe each partition, or the metadata, that would lose its majority if the nodes stopped.

    Raises ClientError or CommandFailed.
    """
    refusal = await maintenance_refusal(admin, nodes)
    risks = [] if refusal is None else [refusal]
    cluster = await admin.describe_cluster()
    live_node_ids = {node.node_id for node in cluster.nodes if node.live}
    stopping_node_ids = live_node_ids.intersection(nodes.node_ids)
    if not stopping_node_ids:
        return risks
    replicas = await admin.describe_replicas()
    replicas_by_partition = group_by_partition(replicas)
    topics = dict.fromkeys(
        replica.topic for replica in replicas if replica.node_id in stopping_node_ids
    )
    for topic in topics:
        for partition in (await admin.describe_topic(topic)).partitions:
            partition_replicas = replicas_by_partition.get((topic, partition.partition), ())
            risk = _partition_risk(partition, partition_replicas, stopping_node_ids, live_node_ids)
            if risk:
                risks.append(f"{topic}/{partition.partition} {risk}")
    return risks


async def maintenance_refusal(admin: Admin, nodes: NodeSelection) -> str | None:
    """Ask the metadata leader whether stopping the nodes now would put a majority at risk.

    Return its explanation, or None if it has no objection. This also works for a node that is already
    in maintenance. Raises ClientError for other errors.
    """
    from streamlog.client import ClientError

    try:
        await admin.begin_maintenance(nodes.first, validate_only=True, whole_host=nodes.is_host)
    except ClientError as error:
        if error.reason != "MAJORITY_AT_RISK":
            raise
        return error.message.removesuffix(FORCE_ADVICE)  # That advice is for `node maintenance`.
    return None


def _partition_risk(
    partition: PartitionDescription,
    replicas: Sequence[ReplicaDescription],
    stopping_node_ids: set[int],
    live_node_ids: set[int],
) -> str:
    """Return why a partition is not ready for the nodes to stop, or "" if there is nothing to report.

    It is not ready if it is moving, or if too few other replicas have caught up. A lack of live nodes
    is not reported here, because `maintenance_refusal` reports that.
    """
    replica_node_ids = partition.replica_node_ids
    if stopping_node_ids.isdisjoint((*replica_node_ids, *partition.leaving_node_ids)):
        return ""
    if partition.moving:  # A moving partition always counts as a risk.
        return "is on its way to other nodes: wait until that is done"
    if 2 * len(live_node_ids & set(replica_node_ids) - stopping_node_ids) <= len(replica_node_ids):
        return ""
    caught_up_node_ids = [
        node_id
        for node_id in in_sync_node_ids(replicas)
        if node_id in replica_node_ids and node_id not in stopping_node_ids
    ]
    if 2 * len(caught_up_node_ids) > len(replica_node_ids):
        return ""
    return f"is on nodes {join_node_ids(replica_node_ids)}, and of the others {join_node_ids(caught_up_node_ids)} have caught up"
