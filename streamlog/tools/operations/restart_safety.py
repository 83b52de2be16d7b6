"""Checks whether a node can stop without any partition losing its majority.

There are two checks. The first asks the metadata leader whether every partition and the metadata
would keep a majority, because only that leader knows about membership changes in progress.
Maintenance uses the same check. The second asks the other replicas whether they have caught up,
because a node that has just restarted is alive but cannot help yet.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from streamlog.model.errors import FORCE_ADVICE
from streamlog.tools.doctor.replicas import by_partition, in_sync
from streamlog.tools.operations.trackers import listed, node_of

if TYPE_CHECKING:
    from streamlog.client import Admin, PartitionDescription, ReplicaDescription


async def risks(admin: Admin, node_id: int) -> list[str]:
    """Describe what would lose its majority if the node stopped.

    Raises ClientError or CommandFailed.
    """
    refused = await refusal(admin, node_id)
    found = [] if refused is None else [refused]
    cluster = await admin.describe_cluster()
    node = node_of(cluster, node_id)
    if node is None or not node.live:
        return found
    live = {each.node_id for each in cluster.nodes if each.live}
    replicas = await admin.describe_replicas()
    stored = by_partition(replicas)
    topics = dict.fromkeys(each.topic for each in replicas if each.node_id == node_id)
    for topic in topics:
        for partition in (await admin.describe_topic(topic)).partitions:
            known = stored.get((topic, partition.partition), ())
            risk = _risk_of(partition, known, node_id, live)
            if risk:
                found.append(f"{topic}/{partition.partition} {risk}")
    return found


async def refusal(admin: Admin, node_id: int) -> str | None:
    """Return why the metadata leader objects to stopping the node now, or None.

    This also works for a node that is already in maintenance. Raises ClientError for other errors.
    """
    from streamlog.client import ClientError

    try:
        await admin.begin_maintenance(node_id, validate_only=True)
    except ClientError as error:
        if error.reason != "MAJORITY_AT_RISK":
            raise
        return error.message.removesuffix(FORCE_ADVICE)  # That advice is for `node maintenance`.
    return None


def _risk_of(
    partition: PartitionDescription,
    stored: Sequence[ReplicaDescription],
    node_id: int,
    live: set[int],
) -> str:
    """Return why stopping the node would endanger the partition, or "".

    The result is also empty if too few nodes are alive, which the metadata leader has already
    reported.
    """
    members = partition.replica_node_ids
    if node_id not in (*members, *partition.leaving_node_ids):
        return ""
    if partition.moving:  # A moving partition always counts as a risk.
        return "is on its way to other nodes: wait until that is done"
    if 2 * len(live & set(members) - {node_id}) <= len(members):
        return ""
    ready = [each for each in in_sync(stored) if each in members and each != node_id]
    if 2 * len(ready) > len(members):
        return ""
    return f"is on nodes {listed(members)}, and of the others {listed(ready)} have caught up"
