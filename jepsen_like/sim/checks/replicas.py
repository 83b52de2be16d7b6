"""This module decides whether the replicas have converged, and reads their logs into the history."""

from __future__ import annotations

import zlib

from jepsen_like.sim.clients.group_member import TOPIC
from jepsen_like.sim.clients.recorder import Recorder
from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.ports.scheduler import Scheduler
from replication.errors import LogCorrupt
from replication.group import ReplicatedGroup
from replication.types import GroupId, Position, Replica
from streamlog.model.batch import iterate_frames

READ_BYTES_MAX = 1 << 22
READ_WITHIN_S = 60.0


def settled(cluster: SimCluster) -> str | None:
    """Describe why the replicas have not converged yet, or return None if they have.

    Every replica in the metadata must exist and be committed to the end of its log. The replicas of
    a Raft group must end at the same offset.
    """
    ends: dict[GroupId, tuple[int, int]] = {}
    for node in cluster.members():
        life = node.life
        if life is None or not node.is_serving:
            return f"node {node.node_id} is not up"
        for group_id, group in life.node.groups.items():
            end = int(group.log.end.end)
            if group.log.lost:
                return f"group {group_id} on node {node.node_id} is lost, and not replaced"
            if group.commit_end != end:
                return (
                    f"group {group_id} on node {node.node_id} is committed up to"
                    f" {group.commit_end} of {end}"
                )
            other = ends.setdefault(group_id, (end, node.node_id))
            if other[0] != end:
                return (
                    f"group {group_id} ends at {end} on node {node.node_id} and at {other[0]} on"
                    f" node {other[1]}"
                )
    return _absent(cluster) or _queues_behind(cluster)


def _queues_behind(cluster: SimCluster) -> str | None:
    for node in cluster.members():
        parts = None if node.life is None else node.life.node.parts
        hosts = (
            (parts.queues.coordinators, parts.queues.schedules, parts.transactions) if parts else ()
        )
        for each in (each for host in hosts for each in host.coordinators()):
            if each.applied_end != each.group.commit_end:
                return f"a coordinator on node {node.node_id} has replayed only up to {each.applied_end}"
    return None


def _absent(cluster: SimCluster) -> str | None:
    """Describe a replica that some node's metadata lists but that does not exist, or return None."""
    for node in cluster.members():
        parts = None if node.life is None else node.life.node.parts
        state = None if parts is None else parts.cluster.view.state
        if state is None:
            return f"node {node.node_id} does not know the metadata"
        for topic in state.topics.values():
            for partition in topic.partitions:
                for replica in partition.replicas:
                    if not _is_there(cluster.nodes[replica.node_id], partition.group_id, replica):
                        return f"{topic.name}/{partition.number} is not on node {replica.node_id}"
    return None


def _is_there(node: SimNode, group_id: GroupId, replica: Replica) -> bool:
    """Return whether the node has the replica. A retired node is not required to have it."""
    if node.retired:
        return True
    group = None if node.life is None else node.life.node.groups.get(group_id)
    return group is not None and group.log.creation.local_replica_id == replica.replica_id


def record_replicas(scheduler: Scheduler, cluster: SimCluster, recorder: Recorder) -> bool:
    """Read every replica of the clients' topic into the history, and return whether that worked.

    Nothing is recorded in two cases. A log may have grown after others were read, because retention
    appends an entry to move the log's start. A read may also meet damage that an interrupted round
    of scrubbing missed.
    """
    topic_id = cluster.topic_id(TOPIC)
    found: list[tuple[SimNode, ReplicatedGroup, Position, tuple[tuple[int, str], ...]]] = []
    for node in cluster.members():
        life = node.life
        assert life is not None
        for group in life.node.groups.values():
            if group.creation.kind != "partition" or group.creation.topic_id != topic_id:
                continue
            end = group.log.end.end
            task = life.loop.create_task(_read_all(group))
            try:
                found.append((node, group, end, scheduler.complete(task, READ_WITHIN_S)))
            except LogCorrupt:
                return False
    if any(group.log.end.end != end for _, group, end, _ in found):
        return False
    for node, group, end, records in found:
        invoked = recorder.invoke(f"node{node.node_id}", "replica", group.creation.partition)
        recorder.ok(invoked, records=records, node=node.node_id, end=int(end))
    return True


async def _read_all(group: ReplicatedGroup) -> tuple[tuple[int, str], ...]:
    """Return the base offset and the digest of every frame."""
    log = group.log
    records: list[tuple[int, str]] = []
    position, end = log.start.end, log.end.end
    while position < end:
        frames = await log.read(position, end, READ_BYTES_MAX)
        for at, header in iterate_frames(frames):
            frame = memoryview(frames)[at : at + header.frame_bytes]
            base, frame_end = header.raft_positions()
            records.append((base, f"{zlib.crc32(frame):08x}"))
            position = type(end)(frame_end)
    return tuple(records)
