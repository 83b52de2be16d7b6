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
from replication.ports import Clock, Worker
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinator import Coordinator
from streamlog.coordinators.coordinators import Coordinators
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.internal_topics import SCHEMAS
from streamlog.model.settings.live import LiveSettings
from streamlog.registry.parsing import Parser
from streamlog.registry.state import Command, RegistryMachine, State
from streamlog.registry.v1.registry_pb2 import RegistryChange

_LOG = logging.getLogger(__name__)


def _log_failure(error: BaseException) -> None:
    defect = None if isinstance(error, ReplicationError) else error
    _LOG.error("schema_registry_failed", exc_info=defect, extra={"reason": str(error)})


class SubjectTurns:
    """Serializes the calls that add versions to the same subject, during one term of a leader.

    Safety does not depend on the locks. They only keep such calls from outdating each other's checks.
    """

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def duties(self) -> Sequence[Coroutine[Any, Any, None]]:
        return []

    def end(self, reason: Exception) -> None:
        pass

    @asynccontextmanager
    async def turn(self, subject: str) -> AsyncIterator[None]:
        """Acquire the subject's lock, and hold it until the block ends."""
        async with self._locks.setdefault(subject, asyncio.Lock()):
            yield


class RegistryCoordinator(Coordinator[State, Command, RegistryChange, SubjectTurns]):
    """A replica of the schema registry. While it is the leader, it answers all calls."""

    async def current(self) -> State:
        """Return a state that includes everything that was committed before the call."""
        return await self.read(lambda state: state)

    def begin(self) -> SubjectTurns:
        return SubjectTurns()

    def follow(
        self, leading: SubjectTurns, records: Sequence[RegistryChange], state: State
    ) -> None:
        pass

    def machine_failed(self, failure: StateMachineFailed) -> None:
        _log_failure(failure)

    def task_failed(self, error: BaseException) -> None:
        _log_failure(error)


class Registry(Coordinators[RegistryCoordinator]):
    """Owns a node's schema parser, and its replica of the schema registry if it has one."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: Clock,
        worker: Worker,
    ) -> None:
        topic = InternalTopic(SCHEMAS, settings, cluster, partition_count=1)
        super().__init__(topic, cluster, host)
        self._make = partial(
            RegistryCoordinator, codec=codec, clock=clock, settings=settings, worker=worker
        )
        self.parser = Parser(worker, self._tasks)

    async def start(self) -> None:
        self._start_once_topic_exists()

    def make(self, group: ReplicatedGroup) -> RegistryCoordinator:
        return self._make(group, RegistryMachine())

    def failed(self, error: BaseException) -> None:
        _log_failure(error)
