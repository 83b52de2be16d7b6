"""Carries the outcome of a transaction to its partitions, consumer groups and other participants."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from consumer_groups.commands import EndStaging
from consumer_groups.types import GroupName
from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.internal_topic import partition_of
from streamlog.groups.groups import Groups
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leader_calls import LeaderCalls, unavailable
from streamlog.partitions.partition import Partition
from streamlog.transactions.state import Entry
from streamlog.transactions.v1.transactions_pb2 import MarkerRequest, MarkerResponse

METHOD: Final = "TransactionMarker"
FIRST_RETRY_S: Final = 0.02
RETRY_S_MAX: Final = 0.5


class Unfinished(NamedTuple):
    """A transaction for whose marker a participant waits."""

    partition: PartitionId
    transactional_id: str
    producer_id: int
    serial: int


class Participant(Protocol):
    """The coordinators of an internal topic, if they stage work for transactions.

    Each joins a transaction under the id of its partition, and so gets that partition's marker.
    """

    async def end(self, at: Partition, marker: MarkerRequest) -> None:
        """Apply a marker.

        Return once the outcome is committed, or it is certain that nothing is staged.
        """

    def unfinished(self) -> Iterable[Unfinished]:
        """Return the transactions that are staged at the coordinators that this node leads."""


class Markers:
    """Sends the markers of this node's coordinators, and stores those of any coordinator."""

    def __init__(self, view: ClusterView, calls: LeaderCalls, groups: Groups, clock: Clock) -> None:
        self._view, self._calls, self._groups, self._clock = view, calls, groups, clock
        self.participants: dict[str, Participant] = {}
        """The participants, by the names of their internal topics."""
        calls.register(METHOD, MarkerRequest, self._store)

    async def send(self, entry: Entry) -> None:
        """Send all markers of an ending transaction, and retry until they are stored."""
        assert entry.writer is not None
        producer_id = entry.writer.producer_id

        def marker(group: str = "") -> MarkerRequest:
            return MarkerRequest(
                producer_id=producer_id,
                serial=entry.serial,
                committed=entry.phase.commits,
                group=group,
            )

        sends = [self._send(partition, marker()) for partition in entry.partitions]
        sends += [self._send(None, marker(group)) for group in entry.groups]
        await (sends[0] if len(sends) == 1 else asyncio.gather(*sends))

    async def _send(self, partition: PartitionId | None, marker: MarkerRequest) -> None:
        pause_s = FIRST_RETRY_S
        while partition is None or not self._is_deleted(partition[0]):
            with suppress(StreamlogError):
                to = partition or await self._partition_of(marker.group)
                await self._calls.call(to, METHOD, marker, MarkerResponse)
                return
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, RETRY_S_MAX)

    def _is_deleted(self, topic_id: int) -> bool:
        """Return whether the topic is gone, and not merely too new for this node's metadata."""
        state = self._view.state
        is_known = state is not None and topic_id < state.next_topic_id
        return is_known and self._view.topic_by_id(topic_id) is None

    async def _partition_of(self, group: str) -> PartitionId:
        topic = await self._groups.topic.ensured()
        return topic.topic_id, partition_of(group, len(topic.partitions))

    async def _store(self, partition: Partition, marker: MarkerRequest) -> MarkerResponse:
        topic = self._view.topic_by_id(partition.topic_id)
        if topic and (participant := self.participants.get(topic.name)):
            partition.transactions.questions.void(marker.producer_id)
            await participant.end(partition, marker)
            return MarkerResponse()
        if not marker.group:
            await partition.transactions.end(
                marker.producer_id, marker.serial, commit=marker.committed
            )
            return MarkerResponse()
        coordinator = self._groups.coordinator(partition.creation.group_id)
        if coordinator is None or coordinator.group is not partition.group:
            raise unavailable("the group's coordinator is being started")
        partition.transactions.questions.void(marker.producer_id)
        name, now_ms = GroupName(marker.group), self._clock.wall_ms()
        await coordinator.end_staging(
            EndStaging(name, marker.producer_id, marker.serial, marker.committed, now_ms)
        )
        return MarkerResponse()
