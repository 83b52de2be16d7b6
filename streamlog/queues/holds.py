"""Keeps retention from deleting records that a queue with `hold.retention` has not finished with.

A "hold" is the lowest offset of a partition that such a queue still needs. Before a partition's
leader deletes by retention, it asks every queue coordinator for its holds. The coordinators answer
from their committed state, so a hold survives any failover. Only a seek moves a hold back, and only
to finished records. So the last answer of a coordinator that is unavailable is still safe to use.
"""

from __future__ import annotations

import logging

from streamlog.access.owners import why_owner_denied
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.cluster_version import VERSION_WITH_RETENTION_HOLDS
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import QUEUES_TOPIC
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.queues.core.definition import HOLD_RETENTION, bound_topics
from streamlog.queues.core.state import QueueStates
from streamlog.queues.v1.leader_service_pb2 import Hold, HoldsRequest, HoldsResponse

_LOG = logging.getLogger(__name__)


def retention_holds_of(state: QueueStates, view: ClusterView) -> HoldsResponse:
    """Return the lowest offset of each partition that these queues still need."""
    lowest_offsets: dict[PartitionId, int] = {}
    for queue in (queue for queue in state.values() if HOLD_RETENTION in queue.definition.settings):
        first_offsets = queue.first_unfinished()
        for topic in filter(None, map(view.topic, bound_topics(queue.definition))):
            if why_owner_denied(
                view, queue.owner, Operation.ALTER_CONFIGS, ResourceType.TOPIC, topic.name
            ):
                continue
            for partition in ((topic.topic_id, number) for number in range(len(topic.partitions))):
                offset = first_offsets.get(partition, 0)
                lowest_offsets[partition] = min(offset, lowest_offsets.get(partition, offset))
    return HoldsResponse(
        holds=[
            Hold(topic_id=partition[0], partition=partition[1], offset=offset)
            for partition, offset in lowest_offsets.items()
        ]
    )


class RetentionHolds:
    """Asks all queue coordinators which records they still need, so that retention keeps those."""

    def __init__(self, view: ClusterView, calls: PartitionLeaderCalls) -> None:
        self._view = view
        self._calls = calls
        self._answers: dict[int, HoldsResponse] = {}
        """The offsets to retain that each queue coordinator last reported, by its partition of `__queues`."""

    async def gather(self) -> dict[PartitionId, int] | None:
        """Return the lowest offset to keep in each partition, or None if that is not known."""
        state = self._view.state
        topic = self._view.topic(QUEUES_TOPIC)
        if state is None or topic is None or state.cluster_version < VERSION_WITH_RETENTION_HOLDS:
            return {}
        lowest_offsets: dict[PartitionId, int] = {}
        for coordinator_partition in range(len(topic.partitions)):
            try:
                self._answers[coordinator_partition] = await self._calls.call(
                    (topic.topic_id, coordinator_partition), "Holds", HoldsRequest(), HoldsResponse
                )
            except StreamlogError as error:
                if coordinator_partition not in self._answers:
                    _LOG.warning("retention_waits_for_queues", extra={"reason": error.message})
                    return None
            for hold in self._answers[coordinator_partition].holds:
                partition = hold.topic_id, hold.partition
                lowest_offsets[partition] = min(
                    hold.offset, lowest_offsets.get(partition, hold.offset)
                )
        return lowest_offsets
