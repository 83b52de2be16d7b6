"""Fetches the replica descriptions from the nodes, and sums their sizes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

from streamlog.cli.output import echo, format_count, format_size
from streamlog.model.internal_topics import is_internal
from streamlog.model.text import format_record_count
from streamlog.tools.doctor.replicas import (
    group_by_partition,
    has_exact_record_counts,
    under_replicated,
)

if TYPE_CHECKING:
    from streamlog.client import Admin, ReplicaDescription, TopicListing

ANSWER_TIMEOUT_S: Final = 3.0
"""How long a command waits for the nodes to describe their replicas, before it continues without them."""

AnswerT = TypeVar("AnswerT")


async def result_or_none(call: Awaitable[AnswerT]) -> AnswerT | None:
    """Return the result of a call, or None if it fails or times out."""
    from streamlog.client import ClientError

    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            return await call
    except (ClientError, TimeoutError):
        return None


async def fetch_replicas(admin: Admin, topic: str = "") -> list[ReplicaDescription]:
    """Return the descriptions of the replicas on all reachable nodes.

    After a timeout or a retriable error, print a note and return []. Raises any other ClientError.
    """
    from streamlog.client import ClientError

    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            return await admin.describe_replicas(topic)
    except TimeoutError:
        echo("the sizes are not known now: nodes do not answer", err=True)
    except ClientError as error:
        if not error.retriable:
            raise
        echo(f"the sizes are not known now: {error}", err=True)
    return []


def total_size_bytes(replicas: Iterable[ReplicaDescription]) -> int | None:
    """Return the total size of the replicas in bytes, or None if there are none."""
    sizes = [replica.size_bytes for replica in replicas]
    return sum(sizes) if sizes else None


@dataclass(frozen=True, slots=True)
class ClusterTotals:
    """The record count, size and replication state of all topics together."""

    records_at_most: int
    """An upper bound on the number of records: the count of committed offsets outside internal topics."""
    is_exact: bool
    """Whether `records_at_most` is the exact number of records, and not only an upper bound."""
    size_bytes: int
    """The size of all replicas on all nodes."""
    under_replicated: int
    """The number of partitions that have fewer in-sync replicas than they should."""

    def __str__(self) -> str:
        return (
            f"{format_record_count(self.records_at_most, is_upper_bound=not self.is_exact)},"
            f" {format_size(self.size_bytes)} on disk, {format_count(self.under_replicated, 'partition')} under-replicated"
        )


def compute_cluster_totals(
    topics: Iterable[TopicListing], replicas: Sequence[ReplicaDescription]
) -> ClusterTotals:
    """Compute the cluster's record count, size on disk and number of under-replicated partitions.

    A partition for which no node reports a replica counts as under-replicated.
    """
    replicas_by_partition = group_by_partition(replicas)
    record_count = 0
    is_exact = True
    for (topic, _), partition_replicas in replicas_by_partition.items():
        if not is_internal(topic):
            most_advanced_replica = max(
                partition_replicas, key=lambda replica: replica.committed_end_offset
            )
            record_count += max(
                0, most_advanced_replica.committed_end_offset - most_advanced_replica.start_offset
            )
            # A follower may not know yet how far the log is committed.
            is_exact &= has_exact_record_counts(partition_replicas) and any(
                replica.role == "leader" for replica in partition_replicas
            )
    under_replicated_keys = under_replicated(topics, replicas_by_partition)
    is_exact &= all(
        partition_key in replicas_by_partition or is_internal(partition_key[0])
        for partition_key in under_replicated_keys
    )
    return ClusterTotals(
        record_count, is_exact, total_size_bytes(replicas) or 0, len(under_replicated_keys)
    )
