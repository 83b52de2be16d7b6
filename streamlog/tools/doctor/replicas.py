"""How well partitions are replicated, by what the nodes tell of their replicas."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from streamlog.client import ReplicaDescription, TopicListing

LAG_MAX: Final = 20_000
"""Offsets that a replica may lack to be in sync, as the nodes' own readiness has it."""

Replicas = Mapping[tuple[str, int], Sequence["ReplicaDescription"]]


def by_partition(replicas: Iterable[ReplicaDescription]) -> Replicas:
    """Replicas by topic and partition."""
    found: dict[tuple[str, int], list[ReplicaDescription]] = {}
    for replica in replicas:
        found.setdefault((replica.topic, replica.partition), []).append(replica)
    return found


def in_sync(replicas: Iterable[ReplicaDescription]) -> list[int]:
    """Nodes whose replica of the partition has what is committed, but for the newest."""
    known = list(replicas)
    committed = max((replica.committed_end_offset for replica in known), default=0)
    return [
        replica.node_id
        for replica in known
        if not replica.lost
        and replica.end_offset + LAG_MAX >= committed
        and (replica.end_offset or not committed)
    ]


def under_replicated(topics: Iterable[TopicListing], stored: Replicas) -> list[tuple[str, int]]:
    """Partitions with fewer replicas in sync than they shall have, or that no node tells of."""
    return [
        (topic.name, number)
        for topic in topics
        for number in range(topic.partition_count)
        if len(in_sync(stored.get((topic.name, number), ()))) < topic.replication_factor
    ]
