"""Forwards a client's call from the node that received it to a coordinator."""

from __future__ import annotations

import asyncio
from typing import Final, Generic

from google.protobuf.message import Message

from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.coordinators import CoordinatorSet, CoordinatorT
from streamlog.coordinators.internal_topic import partition_of
from streamlog.model.cluster_version import VERSION_WITH_QUEUES, version_needed_message
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leader_calls import PartitionLeaderCalls, ResponseT
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.v1.owner_pb2 import Owner

ATTEMPTS_MAX: Final = 100
RETRY_S: Final = 0.05
"""The pause between attempts while a coordinator is being elected."""


class CoordinatorForwarder(Generic[CoordinatorT]):
    """The base class of a service whose calls are answered by one topic's coordinators."""

    def __init__(
        self,
        feature_name: str,
        view: ClusterView,
        calls: PartitionLeaderCalls,
        coordinators: CoordinatorSet[CoordinatorT],
        cluster_version: int = VERSION_WITH_QUEUES,
    ) -> None:
        """Create the service.

        `feature_name` names the feature in errors. `cluster_version` is the lowest cluster version that
        supports the feature.
        """
        self._feature_name = feature_name
        self._view = view
        self._required_cluster_version = cluster_version
        self._calls = calls
        self._coordinators = coordinators

    async def _partition_of(self, key: str) -> PartitionId:
        topic = await self._internal_topic()
        return topic.topic_id, partition_of(key, len(topic.partitions))

    async def _internal_topic(self) -> Topic:
        self._check_cluster_version()
        return await self._coordinators.topic.get_or_create()

    def _check_cluster_version(self) -> None:
        state = self._view.state
        assert state is not None  # Calls are refused until the node has joined its cluster.
        if state.cluster_version < self._required_cluster_version:
            raise StreamlogError(
                Reason.UNSUPPORTED_VERSION,
                version_needed_message(
                    self._feature_name, self._required_cluster_version, state.cluster_version
                ),
            )

    async def _call_coordinator(
        self,
        partition_id: PartitionId,
        method: str,
        request: Message,
        response_type: type[ResponseT],
        owner: Owner | None = None,
    ) -> ResponseT:
        """Call a coordinator, and retry while its partition has no leader."""
        for _ in range(ATTEMPTS_MAX):
            try:
                return await self._calls.call(partition_id, method, request, response_type, owner)
            except StreamlogError as error:
                if error.reason is not Reason.LEADER_NOT_AVAILABLE:
                    raise
            await asyncio.sleep(RETRY_S)
        return await self._calls.call(partition_id, method, request, response_type, owner)

    def _local_coordinator(self, partition: LocalPartition) -> CoordinatorT:
        return self._coordinators.coordinator_on(partition)
