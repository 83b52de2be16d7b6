"""Determines how well partitions are replicated, from the nodes' reports on their replicas."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from streamlog.client import ReplicaDescription, TopicListing

IN_SYNC_LAG_MAX: Final = 20_000
"""A replica is in sync if it lacks at most this many offsets, as in a node's readiness check."""

ReplicasByPartition = Mapping[tuple[str, int], Sequence["ReplicaDescription"]]


def group_by_partition(replicas: Iterable[ReplicaDescription]) -> ReplicasByPartition:
    """Group replicas by topic and partition."""
    replicas_by_partition: dict[tuple[str, int], list[ReplicaDescription]] = {}
    for replica in replicas:
        replicas_by_partition.setdefault((replica.topic, replica.partition), []).append(replica)
    return replicas_by_partition


def has_exact_record_counts(replicas: Iterable[ReplicaDescription]) -> bool:
    """Return whether subtracting offsets gives the exact number of records in all these replicas.

    Otherwise it gives only an upper bound. Return False if there are no replicas.
    """
    return {replica.dense_offsets and not replica.has_holes for replica in replicas} == {True}


def in_sync_node_ids(replicas: Iterable[ReplicaDescription]) -> list[int]:
    """Return the ids of the nodes whose replica of one partition is in sync."""
    reported_replicas = list(replicas)
    committed_end_offset = max(
        (replica.committed_end_offset for replica in reported_replicas), default=0
    )
    # With dense offsets, a log that has only control entries ends at offset 0, but has a term.
    has_entries = committed_end_offset or any(replica.end_term for replica in reported_replicas)
    return [
        replica.node_id
        for replica in reported_replicas
        if not replica.lost
        and replica.end_offset + IN_SYNC_LAG_MAX >= committed_end_offset
        and (replica.end_offset or replica.end_term or not has_entries)
    ]


def under_replicated(
    topics: Iterable[TopicListing], replicas_by_partition: ReplicasByPartition
) -> list[tuple[str, int]]:
    """Return the partitions that have fewer replicas in sync than their replication factor.

    This includes partitions on which no node has reported.
    """
    return [
        (topic.name, partition_id)
        for topic in topics
        for partition_id in range(topic.partition_count)
        if len(in_sync_node_ids(replicas_by_partition.get((topic.name, partition_id), ())))
        < topic.replication_factor
    ]


def remote_size_of(replicas: Iterable[ReplicaDescription]) -> int | None:
    """Return the partitions' size in the object store, counting each once, or None if none is tiered."""
    sorted_replicas = sorted(replicas, key=lambda replica: replica.committed_end_offset)
    sizes = {
        (replica.topic, replica.partition): replica.tier.remote_bytes
        for replica in sorted_replicas
        if replica.tier
    }
    return sum(sizes.values()) if sizes else None
