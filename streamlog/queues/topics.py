"""Checks that topics exist and finds their bounds, for calls that concern a whole queue."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.per_partition import CONCURRENT_PARTITIONS_MAX
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.leader_service_pb2 import ReadResponse

NEW_TOPIC_WAIT_S: Final = 0.5
"""How long to wait for the metadata of a topic that was just created at another node."""


async def require_topics(view: ClusterView, names: Iterable[str]) -> None:
    """Raise UNKNOWN_TOPIC unless each topic exists or appears within NEW_TOPIC_WAIT_S."""
    for name in names:
        with suppress(TimeoutError):
            async with asyncio.timeout(NEW_TOPIC_WAIT_S):
                while view.topic(name) is None:
                    await view.wait_for_change()
        if view.topic(name) is None:
            raise StreamlogError(Reason.UNKNOWN_TOPIC, f"no topic is named {name!r}")


async def partition_ends(topic_access: TopicAccess, names: Iterable[str]) -> dict[PartitionId, int]:
    """Return the end of each partition of the topics that exist. Raises StreamlogError."""
    return {
        partition_id: bounds.end
        for partition_id, bounds in (await partition_bounds(topic_access, names)).items()
    }


async def partition_bounds(
    topic_access: TopicAccess, names: Iterable[str], timestamp_ms: int | None = None
) -> dict[PartitionId, ReadResponse]:
    """Return the bounds of each partition of the topics that exist. Raises StreamlogError."""
    topics = filter(None, map(topic_access.view.topic, names))
    partitions = [
        (topic.topic_id, index) for topic in topics for index in range(len(topic.partitions))
    ]
    bounds: list[ReadResponse] = []
    for first_index in range(0, len(partitions), CONCURRENT_PARTITIONS_MAX):
        bounds += await asyncio.gather(
            *(
                topic_access.bounds(partition_id, timestamp_ms)
                for partition_id in partitions[
                    first_index : first_index + CONCURRENT_PARTITIONS_MAX
                ]
            )
        )
    return dict(zip(partitions, bounds, strict=True))
