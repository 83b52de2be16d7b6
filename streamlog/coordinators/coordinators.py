"""Runs one coordinator for each replica of an internal topic that this node holds.

A coordinator starts when its replica appears, and stops when the replica is removed. If a replica
cannot be replayed, its coordinator answers nothing, but another node's coordinator may lead.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from asyncio import Task
from typing import Any, Generic, TypeVar

from replication.errors import ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.tasks import TaskOwner, cancel_and_wait
from replication.types import GroupId
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.partitions.partition import LocalPartition

CoordinatorT = TypeVar("CoordinatorT", bound=PartitionCoordinator[Any, Any, Any, Any])


class CoordinatorSet(ABC, Generic[CoordinatorT]):
    """Creates, starts and stops the coordinators of one topic, on the node's event loop."""

    def __init__(self, topic: InternalTopic, cluster: Cluster, group_host: GroupHost) -> None:
        self.topic = topic
        self._cluster = cluster
        self._group_host = group_host
        self._coordinators: dict[GroupId, CoordinatorT] = {}
        self._start_tasks_by_group: dict[GroupId, Task[None] | None] = {}
        self._tasks = TaskOwner(self.on_failure)
        self._replicas_changed = asyncio.Event()

    @abstractmethod
    def create_coordinator(self, group: ReplicatedGroup) -> CoordinatorT:
        """Create a coordinator for this replica, without starting it."""

    @abstractmethod
    def on_failure(self, error: BaseException) -> None:
        """Report a coordinator that did not start (ReplicationError), or a task that crashed."""

    async def start(self) -> None:
        """Start tracking this node's replicas. The node must know its metadata."""
        self._cluster.on_replicas_changed(self._replicas_changed.set)
        self._replicas_changed.set()
        self._tasks.start(self._sync_with_replicas(), f"coordinators of {self.topic.name}")

    def _start_once_topic_exists(self) -> None:
        """Start tracking this node's replicas like `start`, but run no task until the topic exists."""

        def follow() -> None:
            self._replicas_changed.set()
            if self.topic.known_topic and not self._tasks:
                self._tasks.start(self._sync_with_replicas(), f"coordinators of {self.topic.name}")

        self._cluster.on_replicas_changed(follow)
        follow()

    async def stop(self) -> None:
        """Stop all coordinators, which ends their streams."""
        await self._tasks.stop()
        for group_id in list(self._coordinators):
            await self._stop_coordinator(group_id)

    def coordinator(self, group_id: GroupId) -> CoordinatorT | None:
        """Return the coordinator of a partition, or None if this node has none."""
        return self._coordinators.get(group_id)

    def coordinator_on(self, partition: LocalPartition) -> CoordinatorT:
        """Return the coordinator that runs on a local replica. Raises LEADER_NOT_AVAILABLE."""
        coordinator = self.coordinator(partition.creation.group_id)
        if coordinator is None or coordinator.group is not partition.group:
            raise leader_unavailable_error("the coordinator is being started")
        return coordinator

    def coordinators(self) -> list[CoordinatorT]:
        """Return all coordinators on this node, sorted by Raft group id."""
        return [self._coordinators[group_id] for group_id in sorted(self._coordinators)]

    async def _sync_with_replicas(self) -> None:
        while True:
            await self._replicas_changed.wait()
            self._replicas_changed.clear()
            topic = self.topic.known_topic
            local_groups = {
                partition.group_id: group
                for partition in (topic.partitions if topic is not None else ())
                if (group := self._group_host.groups.get(partition.group_id)) is not None
            }
            for group_id, coordinator in list(self._coordinators.items()):
                if local_groups.get(group_id) is not coordinator.group:
                    await self._stop_coordinator(group_id)
            for group_id, group in local_groups.items():
                if group_id not in self._coordinators:
                    new_coordinator = self._coordinators[group_id] = self.create_coordinator(group)
                    # Start concurrently, because one may wait long for a copy of its log.
                    self._start_tasks_by_group[group_id] = self._tasks.start(
                        self._start_coordinator(new_coordinator), "start of a coordinator"
                    )

    async def _start_coordinator(self, coordinator: CoordinatorT) -> None:
        try:
            await coordinator.start()
        except ReplicationError as error:
            self.on_failure(error)

    async def _stop_coordinator(self, group_id: GroupId) -> None:
        coordinator = self._coordinators.pop(group_id)
        await cancel_and_wait(self._start_tasks_by_group.pop(group_id))
        await coordinator.stop()
