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
"""How long to wait for replica descriptions, which must not delay the rest of the output."""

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
    """The number of committed offsets outside internal topics."""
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
    stored = group_by_partition(replicas)
    records = 0
    is_exact = True
    for (topic, _), each in stored.items():
        if not is_internal(topic):
            best = max(each, key=lambda replica: replica.committed_end_offset)
            records += max(0, best.committed_end_offset - best.start_offset)
            # A follower may not know yet how far the log is committed.
            is_exact &= has_exact_record_counts(each) and any(r.role == "leader" for r in each)
    short = under_replicated(topics, stored)
    is_exact &= all(each in stored or is_internal(each[0]) for each in short)
    return ClusterTotals(records, is_exact, total_size_bytes(replicas) or 0, len(short))
