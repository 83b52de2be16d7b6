"""Keeps a list of erasures in the internal topic `__erasures`, from which backups learn of them.

An erasure is a request to remove the records with certain keys from a topic. A partition forgets an
erasure once it has carried it out, but older backups still hold the records. The list has salted
digests of the keys, and never the keys themselves.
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
from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.backup.v1.leaders_pb2 import Done
from streamlog.backup.v1.state_pb2 import Erasure, State
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.cluster_version import VERSION_WITH_RESTORE
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import ERASURES_TOPIC
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.storage.segments import orders

ENTRIES_MAX: Final = 20_000
BYTES_MAX: Final = 16 << 20
"""The size limit of the list of erased record keys, which suffices for 400,000 keys.

Beyond this limit or `ENTRIES_MAX`, the oldest entries are forgotten.
"""
_METHOD: Final = "RecordErasure"

_LOG = logging.getLogger(__name__)


class ErasureListState(NamedTuple):
    """The most recent requests to erase record keys, which a restore must apply again.

    Each entry is a serialized `State` message with one erasure.
    """

    entries: tuple[bytes, ...] = ()
    size_bytes: int = 0
    last_number: int = 0


class ErasureMachine(StateMachine[ErasureListState, Erasure, Erasure]):
    """The state machine of the topic `__erasures`, which numbers and lists erasures of record keys."""

    def initial(self) -> ErasureListState:
        return ErasureListState()

    def decide(self, state: ErasureListState, command: Erasure) -> CommandDecision[Erasure]:
        record = Erasure()
        record.CopyFrom(command)
        record.number = state.last_number + 1
        return CommandDecision((record,), None)

    def replay(
        self, state: ErasureListState, record: Erasure, offset: Position
    ) -> ErasureListState:
        entries = (*state.entries, _serialize_entry(record))
        size_bytes = state.size_bytes + len(entries[-1])
        first_kept_index = 0
        while size_bytes > BYTES_MAX or len(entries) - first_kept_index > ENTRIES_MAX:
            size_bytes = size_bytes - len(entries[first_kept_index])
            first_kept_index = first_kept_index + 1
        return ErasureListState(entries[first_kept_index:], size_bytes, record.number)

    def encode(self, record: Erasure) -> bytes:
        return record.SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> Erasure:
        return Erasure.FromString(data)

    def snapshot(self, state: ErasureListState) -> bytes:
        return b"".join(state.entries)

    def restore(self, data: bytes) -> ErasureListState:
        erasures = State.FromString(data).erasures
        last_number = erasures[-1].number if erasures else 0
        return ErasureListState(tuple(map(_serialize_entry, erasures)), len(data), last_number)


def _serialize_entry(erasure: Erasure) -> bytes:
    return State(erasures=[erasure]).SerializeToString(deterministic=True)


def _log_failure(error: BaseException) -> None:
    defect = None if isinstance(error, ReplicationError) else error
    _LOG.error("erasure_list_failed", exc_info=defect, extra={"reason": str(error)})


class _NoLeaderState:
    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        return []

    def end(self, reason: Exception) -> None:
        pass


class _ErasureCoordinator(PartitionCoordinator[ErasureListState, Erasure, Erasure, _NoLeaderState]):
    def create_leader_state(self) -> _NoLeaderState:
        return _NoLeaderState()

    def update_leader_state(
        self, leader_state: _NoLeaderState, records: Sequence[Erasure], state: ErasureListState
    ) -> None:
        pass

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        _log_failure(failure)

    def on_task_failed(self, error: BaseException) -> None:
        _log_failure(error)


class ErasureCoordinators(CoordinatorSet[_ErasureCoordinator]):
    """Runs this node's replica of `__erasures`, the list of erased record keys, if it has one."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: Clock,
    ) -> None:
        super().__init__(
            InternalTopic(ERASURES_TOPIC, settings, cluster, partition_count=1), cluster, host
        )
        self._make_coordinator = partial(
            _ErasureCoordinator, codec=codec, clock=clock, settings=settings
        )

    async def start(self) -> None:
        self._start_once_topic_exists()

    def create_coordinator(self, group: ReplicatedGroup) -> _ErasureCoordinator:
        return self._make_coordinator(group, ErasureMachine())

    def on_failure(self, error: BaseException) -> None:
        _log_failure(error)


class ErasureRecorder(CoordinatorForwarder[_ErasureCoordinator]):
    """Records in `__erasures` which record keys were erased, so that a restore can erase them again."""

    def __init__(
        self,
        view: ClusterView,
        calls: PartitionLeaderCalls,
        replicas: ErasureCoordinators,
        clock: Clock,
    ) -> None:
        super().__init__("backups", view, calls, replicas, VERSION_WITH_RESTORE)
        self._clock = clock
        calls.register(_METHOD, Erasure, self._serve_record_erasure)

    async def record(
        self, topic: str, topic_id: int, keys: Sequence[bytes], before_offsets: Mapping[int, int]
    ) -> None:
        """Add hashes of a topic's erased keys to `__erasures`, and return once that is committed.

        Do nothing if the cluster version is too old for backups. Raises StreamlogError.
        """
        assert self._view.state is not None
        if self._view.state.cluster_version < VERSION_WITH_RESTORE or not before_offsets:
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
            digests=sorted(orders.Erasure.from_keys(keys, salt).digests),
        )
        try:
            await self._call_coordinator(await self._partition_of(""), _METHOD, erasure, Done)
        except StreamlogError as error:
            retry_advice = "the erasure has begun, but repeat it later so that backups learn of it"
            raise StreamlogError(
                error.reason,
                f"{retry_advice}: {error.message}",
                error.metadata,
                retry_after_ms=1_000,
            ) from error

    async def _serve_record_erasure(self, partition: LocalPartition, erasure: Erasure) -> Done:
        await self._local_coordinator(partition).execute(erasure)
        return Done()
