"""Keeps a list of erasures in the internal topic `__erasures`, from which backups learn of them.

A partition forgets an erasure once it has carried it out, but older backups still hold the records.
The list has salted digests of the keys, and never the keys themselves.
"""

from __future__ import annotations

import logging
from collections.abc import Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from replication.errors import ReplicationError, StateMachineFailed
from replication.group import GroupHost, ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Clock
from replication.runtime.machine import Decision, StateMachine
from replication.types import Position
from streamlog.backup.v1.leaders_pb2 import Done
from streamlog.backup.v1.state_pb2 import Erasure, State
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.coordinator import Coordinator
from streamlog.coordinators.coordinators import Coordinators
from streamlog.coordinators.forwarding import Forwarding
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.cluster_version import RESTORE
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import ERASURES
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.partitions.partition import Partition
from streamlog.storage.segments import orders

ENTRIES_MAX: Final = 20_000
BYTES_MAX: Final = 16 << 20
"""The size limit of the erasure list, which suffices for 400,000 keys.

Beyond this limit or `ENTRIES_MAX`, the oldest entries are forgotten.
"""
_METHOD: Final = "RecordErasure"

_LOG = logging.getLogger(__name__)


class Erasures(NamedTuple):
    """The list of the newest key erasures. Each entry is a serialized `State` with one erasure."""

    entries: tuple[bytes, ...] = ()
    size_bytes: int = 0
    last_number: int = 0


class ErasureMachine(StateMachine[Erasures, Erasure, Erasure]):
    """The state machine of `__erasures`. A command is the record to append, apart from its number."""

    def initial(self) -> Erasures:
        return Erasures()

    def decide(self, state: Erasures, command: Erasure) -> Decision[Erasure]:
        record = Erasure()
        record.CopyFrom(command)
        record.number = state.last_number + 1
        return Decision((record,), None)

    def replay(self, state: Erasures, record: Erasure, offset: Position) -> Erasures:
        entries = (*state.entries, _entry(record))
        size_bytes, first = state.size_bytes + len(entries[-1]), 0
        while size_bytes > BYTES_MAX or len(entries) - first > ENTRIES_MAX:
            size_bytes, first = size_bytes - len(entries[first]), first + 1
        return Erasures(entries[first:], size_bytes, record.number)

    def encode(self, record: Erasure) -> bytes:
        return record.SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> Erasure:
        return Erasure.FromString(data)

    def snapshot(self, state: Erasures) -> bytes:
        return b"".join(state.entries)

    def restore(self, data: bytes) -> Erasures:
        erasures = State.FromString(data).erasures
        last_number = erasures[-1].number if erasures else 0
        return Erasures(tuple(map(_entry, erasures)), len(data), last_number)


def _entry(erasure: Erasure) -> bytes:
    return State(erasures=[erasure]).SerializeToString(deterministic=True)


def _log_failure(error: BaseException) -> None:
    defect = None if isinstance(error, ReplicationError) else error
    _LOG.error("erasure_list_failed", exc_info=defect, extra={"reason": str(error)})


class _NoDuties:
    def duties(self) -> Sequence[Coroutine[Any, Any, None]]:
        return []

    def end(self, reason: Exception) -> None:
        pass


class _Replica(Coordinator[Erasures, Erasure, Erasure, _NoDuties]):
    def begin(self) -> _NoDuties:
        return _NoDuties()

    def follow(self, leading: _NoDuties, records: Sequence[Erasure], state: Erasures) -> None:
        pass

    def machine_failed(self, failure: StateMachineFailed) -> None:
        _log_failure(failure)

    def task_failed(self, error: BaseException) -> None:
        _log_failure(error)


class ErasureList(Coordinators[_Replica]):
    """Runs a node's replica of the list of key erasures in `__erasures`, if it has one."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: Clock,
    ) -> None:
        super().__init__(
            InternalTopic(ERASURES, settings, cluster, partition_count=1), cluster, host
        )
        self._make = partial(_Replica, codec=codec, clock=clock, settings=settings)

    async def start(self) -> None:
        self._start_once_topic_exists()

    def make(self, group: ReplicatedGroup) -> _Replica:
        return self._make(group, ErasureMachine())

    def failed(self, error: BaseException) -> None:
        _log_failure(error)


class ErasureRecorder(Forwarding[_Replica]):
    """Adds the key erasures that this node has ordered to the list in `__erasures`."""

    def __init__(
        self, view: ClusterView, calls: LeaderCalls, replicas: ErasureList, clock: Clock
    ) -> None:
        super().__init__("backups", view, calls, replicas, RESTORE)
        self._clock = clock
        calls.register(_METHOD, Erasure, self._serve)

    async def record(
        self, topic: str, topic_id: int, keys: Sequence[bytes], before_offsets: Mapping[int, int]
    ) -> None:
        """Add an erasure to the list, and return once it is committed. Raises StreamlogError.

        A cluster of an older version has no backups, and so needs no list.
        """
        assert self._view.state is not None
        if self._view.state.cluster_version < RESTORE or not before_offsets:
            return
        cluster_id = f"{self._view.cluster_id:032x}"
        # With one salt for a topic, a restore hashes each key once, however many erasures there are.
        salt = f"{cluster_id}/{topic_id}/".encode()
        erasure = Erasure(
            cluster_id=cluster_id,
            topic=topic,
            topic_id=topic_id,
            before_offsets=before_offsets,
            ordered_at_ms=self._clock.wall_ms(),
            salt=salt,
            digests=sorted(orders.Erasure.of(keys, salt).digests),
        )
        try:
            await self._ask(await self._partition_of(""), _METHOD, erasure, Done)
        except StreamlogError as error:
            why = "the erasure has begun, but repeat it later so that backups learn of it"
            raise StreamlogError(
                error.reason, f"{why}: {error.message}", error.metadata, retry_after_ms=1_000
            ) from error

    async def _serve(self, partition: Partition, erasure: Erasure) -> Done:
        await self._coordinator(partition).execute(erasure)
        return Done()
