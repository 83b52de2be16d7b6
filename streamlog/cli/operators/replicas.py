"""What nodes tell of their replicas: how large they are, and their sums."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

from streamlog.cli.output import counted, echo, size_text
from streamlog.model.internal_topics import is_internal
from streamlog.tools.doctor.replicas import by_partition, under_replicated

if TYPE_CHECKING:
    from streamlog.client import Admin, ReplicaDescription, TopicListing

ANSWER_TIMEOUT_S: Final = 3.0
"""Replicas are told of beside other things, which do not wait longer for them."""

AnswerT = TypeVar("AnswerT")


async def answer_of(call: Awaitable[AnswerT]) -> AnswerT | None:
    """What a node answers in time; None: it does not."""
    from streamlog.client import ClientError

    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            return await call
    except (ClientError, TimeoutError):
        return None


async def replicas_of(admin: Admin, topic: str = "") -> list[ReplicaDescription]:
    """The replicas on all nodes that answer; none when the cluster does not. Raises ClientError
    for what asking again would not help."""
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


def size_of(replicas: Iterable[ReplicaDescription]) -> int | None:
    """Bytes of all of them; None when there are none."""
    sizes = [replica.size_bytes for replica in replicas]
    return sum(sizes) if sizes else None


@dataclass(frozen=True, slots=True)
class Totals:
    """Of all topics."""

    records_at_most: int
    """Committed offsets: those of records, and a few of control batches; without those of the
    cluster's own topics."""
    size_bytes: int
    """On all nodes together."""
    under_replicated: int
    """Partitions with fewer replicas in sync than they shall have."""

    def __str__(self) -> str:
        return (
            f"up to {counted(self.records_at_most, 'record')}, {size_text(self.size_bytes)} on"
            f" disk, {counted(self.under_replicated, 'partition')} under-replicated"
        )


def totals_of(topics: Iterable[TopicListing], replicas: Sequence[ReplicaDescription]) -> Totals:
    """Sums over what the nodes tell. A partition that no node tells of is under-replicated."""
    stored = by_partition(replicas)
    records = 0
    for (topic, _), each in stored.items():
        if not is_internal(topic):
            best = max(each, key=lambda replica: replica.committed_end_offset)
            records += max(0, best.committed_end_offset - best.start_offset)
    return Totals(records, size_of(replicas) or 0, len(under_replicated(topics, stored)))
