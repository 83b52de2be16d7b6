"""Runs the registry's state machine on each replica of `__schemas`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from replication.errors import ReplicationError, StateMachineFailed
from replication.group import GroupHost, ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Clock, ComputeWorker
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.internal_topics import SCHEMAS_TOPIC
from streamlog.model.settings.live import LiveSettings
from streamlog.registry.parsing import CachingSchemaParser
from streamlog.registry.state import Command, RegistryMachine, RegistryState
from streamlog.registry.v1.registry_pb2 import RegistryChange

_LOG = logging.getLogger(__name__)


def _log_failure(error: BaseException) -> None:
    unexpected_error = None if isinstance(error, ReplicationError) else error
    _LOG.error("schema_registry_failed", exc_info=unexpected_error, extra={"reason": str(error)})


class SubjectLocks:
    """One lock per subject, so that a registry leader adds versions to a subject one at a time.

    Correctness does not depend on the locks. They only keep concurrent registrations from making each
    other repeat their compatibility checks.
    """

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        return []

    def end(self, reason: Exception) -> None:
        pass

    @asynccontextmanager
    async def lock_subject(self, subject: str) -> AsyncIterator[None]:
        """Acquire the subject's lock, and hold it until the block ends."""
        async with self._locks.setdefault(subject, asyncio.Lock()):
            yield


class RegistryCoordinator(
    PartitionCoordinator[RegistryState, Command, RegistryChange, SubjectLocks]
):
    """A replica of the schema registry. While it is the leader, it answers all calls."""

    async def current_state(self) -> RegistryState:
        """Return the registry's state, including every change committed before this call."""
        return await self.read(lambda state: state)

    def create_leader_state(self) -> SubjectLocks:
        return SubjectLocks()

    def update_leader_state(
        self, subject_locks: SubjectLocks, records: Sequence[RegistryChange], state: RegistryState
    ) -> None:
        pass

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        _log_failure(failure)

    def on_task_failed(self, error: BaseException) -> None:
        _log_failure(error)


class Registry(CoordinatorSet[RegistryCoordinator]):
    """Owns a node's schema parser, and its replica of the schema registry if it has one."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: Clock,
        worker: ComputeWorker,
    ) -> None:
        topic = InternalTopic(SCHEMAS_TOPIC, settings, cluster, partition_count=1)
        super().__init__(topic, cluster, host)
        self._make_coordinator = partial(
            RegistryCoordinator, codec=codec, clock=clock, settings=settings, worker=worker
        )
        self.parser = CachingSchemaParser(worker, self._tasks)

    async def start(self) -> None:
        self._start_once_topic_exists()

    def create_coordinator(self, group: ReplicatedGroup) -> RegistryCoordinator:
        return self._make_coordinator(group, RegistryMachine())

    def on_failure(self, error: BaseException) -> None:
        _log_failure(error)
