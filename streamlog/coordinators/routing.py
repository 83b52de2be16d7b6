"""Finds the coordinator of a key, or says exactly why it is not to be had here."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from replication.errors import ReplicationError
from streamlog.coordinators.coordinators import Coordinators, CoordinatorT
from streamlog.coordinators.internal_topic import partition_of
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import Partition
from streamlog.partitions.partitions import Partitions
from streamlog.serving.by_listener import ByListener
from streamlog.serving.error_mapping import to_streamlog_error

AnswerT = TypeVar("AnswerT")


@dataclass(frozen=True, slots=True)
class Coordination(Generic[CoordinatorT]):
    """A key's coordinator, and the partition whose leader it is."""

    coordinator: CoordinatorT
    partition: Partition


class CoordinatorRouting(ByListener, Generic[CoordinatorT]):
    """The coordinators of one internal topic that are on this node, by key."""

    def __init__(
        self,
        coordinators: Coordinators[CoordinatorT],
        partitions: Partitions,
        kind: str,
        check_key: Callable[[str], None],
    ) -> None:
        """`kind`: what a key names, for people. `check_key` raises for one that can be none."""
        self._coordinators, self._partitions = coordinators, partitions
        self._kind, self._check_key = kind, check_key

    async def place_of(self, key: str) -> tuple[int, int, int]:
        """Topic id, number and group id of the partition that has the key; makes the topic if need
        be. Raises StreamlogError: as `check_key`, METADATA_*."""
        try:
            self._check_key(key)
        except Exception as error:
            raise to_streamlog_error(error) from error
        topic = await self._coordinators.topic.ensured()
        number = partition_of(key, len(topic.partitions))
        return topic.topic_id, number, topic.partitions[number].group_id

    async def of(self, key: str) -> Coordination[CoordinatorT]:
        """The coordinator, if this node leads. Raises NOT_LEADER (with the leader's address),
        LEADER_NOT_AVAILABLE, and as `place_of`."""
        topic_id, number, _ = await self.place_of(key)
        partition = self._partitions.at(self.listener).find_leader(topic_id, number)
        coordinator = self._coordinators.coordinator(partition.group.creation.group_id)
        if coordinator is None or coordinator.group is not partition.group:
            raise StreamlogError(
                Reason.LEADER_NOT_AVAILABLE,
                f"the coordinator of {self._kind} {key} is being started",
                retry_after_ms=50,
            )
        return Coordination(coordinator, partition)

    async def call(self, key: str, work: Callable[[CoordinatorT], Awaitable[AnswerT]]) -> AnswerT:
        """Ask the coordinator. Raises StreamlogError."""
        found = await self.of(key)
        try:
            return await work(found.coordinator)
        except Exception as error:
            raise self.explain(found, error) from error

    def explain(self, found: Coordination[CoordinatorT], error: Exception) -> StreamlogError:
        """An error of a coordinator as its clients should see it."""
        if isinstance(error, ReplicationError):
            return self._partitions.at(self.listener).explain(found.partition, error)
        return to_streamlog_error(error)
