"""Finds a key's coordinator on this node, or raises an error that says where to go instead."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

from replication.errors import ReplicationError
from streamlog.coordinators.coordinators import CoordinatorSet, CoordinatorT
from streamlog.coordinators.internal_topic import partition_of
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions
from streamlog.serving.caller_bound import CallerBoundService
from streamlog.serving.error_mapping import to_streamlog_error

AnswerT = TypeVar("AnswerT")


@dataclass(frozen=True, slots=True)
class LocatedCoordinator(Generic[CoordinatorT]):
    """A key's coordinator, together with the partition that it leads."""

    coordinator: CoordinatorT
    partition: LocalPartition


class KeyLocation(NamedTuple):
    """The partition of an internal topic that a key belongs to."""

    topic_id: int
    partition: int
    raft_group_id: int


class CoordinatorRouting(CallerBoundService, Generic[CoordinatorT]):
    """Routes calls by key to this node's coordinators of one internal topic."""

    def __init__(
        self,
        coordinators: CoordinatorSet[CoordinatorT],
        partitions: LocalPartitions,
        kind: str,
        check_key: Callable[[str], None],
    ) -> None:
        """Create the router.

        `kind` says what a key is in error messages, such as "group". `check_key` raises for an invalid key.
        """
        self._coordinators = coordinators
        self._partitions = partitions
        self._kind = kind
        self._check_key = check_key

    async def locate(self, key: str) -> KeyLocation:
        """Return the topic id, partition number and Raft group id that the key belongs to.

        Creates the topic if necessary. Raises StreamlogError for an invalid key, or with a
        METADATA_* reason.
        """
        try:
            self._check_key(key)
        except Exception as error:
            raise to_streamlog_error(error) from error
        topic = await self._coordinators.topic.get_or_create()
        partition_number = partition_of(key, len(topic.partitions))
        return KeyLocation(
            topic.topic_id, partition_number, topic.partitions[partition_number].group_id
        )

    async def find_coordinator(self, key: str) -> LocatedCoordinator[CoordinatorT]:
        """Return the key's coordinator, which must be on this node.

        Raises NOT_LEADER with the leader's address, LEADER_NOT_AVAILABLE, or as `locate` does.
        """
        topic_id, partition_number, _ = await self.locate(key)
        partition = self._partitions.for_listener(self.listener).find_leader(
            topic_id, partition_number
        )
        coordinator = self._coordinators.coordinator(partition.group.creation.group_id)
        if coordinator is None or coordinator.group is not partition.group:
            raise StreamlogError(
                Reason.LEADER_NOT_AVAILABLE,
                f"the coordinator of {self._kind} {key} is being started",
                retry_after_ms=50,
            )
        return LocatedCoordinator(coordinator, partition)

    async def call(self, key: str, work: Callable[[CoordinatorT], Awaitable[AnswerT]]) -> AnswerT:
        """Run `work` on the key's coordinator. Raises StreamlogError."""
        located_coordinator = await self.find_coordinator(key)
        try:
            return await work(located_coordinator.coordinator)
        except Exception as error:
            raise self.translate_error(located_coordinator, error) from error

    def translate_error(
        self, located_coordinator: LocatedCoordinator[CoordinatorT], error: Exception
    ) -> StreamlogError:
        """Translate a coordinator's exception into the error that its client receives."""
        if isinstance(error, ReplicationError):
            return self._partitions.for_listener(self.listener).to_client_error(
                located_coordinator.partition, error
            )
        return to_streamlog_error(error)
