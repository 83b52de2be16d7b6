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
    found: dict[tuple[str, int], list[ReplicaDescription]] = {}
    for replica in replicas:
        found.setdefault((replica.topic, replica.partition), []).append(replica)
    return found


def has_exact_record_counts(replicas: Iterable[ReplicaDescription]) -> bool:
    """Return whether subtracting offsets gives the exact number of records in all these replicas.

    Otherwise it gives only an upper bound. Return False if there are no replicas.
    """
    return {each.dense_offsets and not each.has_holes for each in replicas} == {True}


def in_sync_node_ids(replicas: Iterable[ReplicaDescription]) -> list[int]:
    """Return the ids of the nodes whose replica of one partition is in sync."""
    known = list(replicas)
    committed = max((replica.committed_end_offset for replica in known), default=0)
    # With dense offsets, a log that has only control entries ends at offset 0, but has a term.
    has_entries = committed or any(replica.end_term for replica in known)
    return [
        replica.node_id
        for replica in known
        if not replica.lost
        and replica.end_offset + IN_SYNC_LAG_MAX >= committed
        and (replica.end_offset or replica.end_term or not has_entries)
    ]


def under_replicated(
    topics: Iterable[TopicListing], stored: ReplicasByPartition
) -> list[tuple[str, int]]:
    """Return the partitions that have fewer replicas in sync than their replication factor.

    This includes partitions on which no node has reported.
    """
    return [
        (topic.name, number)
        for topic in topics
        for number in range(topic.partition_count)
        if len(in_sync_node_ids(stored.get((topic.name, number), ()))) < topic.replication_factor
    ]


def remote_size_of(replicas: Iterable[ReplicaDescription]) -> int | None:
    """Return the partitions' size in the object store, counting each once, or None if none is tiered."""
    newest_last = sorted(replicas, key=lambda each: each.committed_end_offset)
    sizes = {(r.topic, r.partition): r.tier.remote_bytes for r in newest_last if r.tier}
    return sum(sizes.values()) if sizes else None
