"""Carries the outcome of a transaction to its partitions, consumer groups and other participants."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from consumer_groups.commands import ResolveStagedOffsets
from consumer_groups.types import GroupName
from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.groups.groups import GroupCoordinators
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.transactions.state import Entry
from streamlog.transactions.v1.transactions_pb2 import MarkerRequest, MarkerResponse

MARKER_METHOD: Final = "TransactionMarker"
FIRST_RETRY_S: Final = 0.02
RETRY_S_MAX: Final = 0.5


class StagedTransaction(NamedTuple):
    """A transaction whose work waits at a queue coordinator or a hub for the commit or the abort."""

    partition: PartitionId
    transactional_id: str
    producer_id: int
    serial: int


class TransactionParticipant(Protocol):
    """A part of a node, such as its queues or hubs, that holds work until a transaction has ended.

    It runs on the partitions of an internal topic. Each such partition joins the transaction like an
    ordinary partition, and so gets the marker with the outcome.
    """

    async def apply_marker(self, partition: LocalPartition, marker: MarkerRequest) -> None:
        """Commit or abort the work that waits at a partition for the marker's transaction.

        Return once the outcome is stored, or it is certain that no such work exists.
        """

    def staged_transactions(self) -> Iterable[StagedTransaction]:
        """Return the transactions whose work waits for an outcome at the partitions this node leads."""


class TransactionMarkers:
    """Sends the commit and abort markers of this node's coordinators, and stores those that arrive."""

    def __init__(
        self,
        view: ClusterView,
        calls: PartitionLeaderCalls,
        groups: GroupCoordinators,
        clock: Clock,
    ) -> None:
        self._view = view
        self._calls = calls
        self._groups = groups
        self._clock = clock
        self.participants: dict[str, TransactionParticipant] = {}
        """The participants, by the names of their internal topics."""
        calls.register(MARKER_METHOD, MarkerRequest, self._store_marker)

    async def send_all(self, entry: Entry) -> None:
        """Send all markers of an ending transaction, and retry until they are stored."""
        assert entry.writer is not None
        producer_id = entry.writer.producer_id

        def marker(group: str = "") -> MarkerRequest:
            return MarkerRequest(
                producer_id=producer_id,
                serial=entry.serial,
                committed=entry.phase.is_commit,
                group=group,
            )

        sends = [self._send_until_stored(partition, marker()) for partition in entry.partitions]
        sends += [self._send_until_stored(None, marker(group)) for group in entry.groups]
        await (sends[0] if len(sends) == 1 else asyncio.gather(*sends))

    async def _send_until_stored(
        self, partition: PartitionId | None, marker: MarkerRequest
    ) -> None:
        pause_s = FIRST_RETRY_S
        while partition is None or not self._is_topic_deleted(partition[0]):
            with suppress(StreamlogError):
                target_partition = partition or await self._groups.topic.partition_for(marker.group)
                await self._calls.call(target_partition, MARKER_METHOD, marker, MarkerResponse)
                return
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, RETRY_S_MAX)

    def _is_topic_deleted(self, topic_id: int) -> bool:
        """Return whether the topic is gone, and not merely too new for this node's metadata."""
        state = self._view.state
        is_known = state is not None and topic_id < state.next_topic_id
        return is_known and self._view.topic_by_id(topic_id) is None

    async def _store_marker(
        self, partition: LocalPartition, marker: MarkerRequest
    ) -> MarkerResponse:
        topic = self._view.topic_by_id(partition.topic_id)
        if topic and (participant := self.participants.get(topic.name)):
            partition.transactions.coordinator_queries.invalidate_queries(marker.producer_id)
            await participant.apply_marker(partition, marker)
            return MarkerResponse()
        if not marker.group:
            await partition.transactions.end(
                marker.producer_id, marker.serial, commit=marker.committed
            )
            return MarkerResponse()
        coordinator = self._groups.coordinator(partition.creation.group_id)
        if coordinator is None or coordinator.group is not partition.group:
            raise leader_unavailable_error("the group's coordinator is being started")
        partition.transactions.coordinator_queries.invalidate_queries(marker.producer_id)
        group_name = GroupName(marker.group)
        now_ms = self._clock.wall_ms()
        await coordinator.end_staging(
            ResolveStagedOffsets(
                group_name, marker.producer_id, marker.serial, marker.committed, now_ms
            )
        )
        return MarkerResponse()
