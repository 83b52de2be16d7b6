"""A node's transaction coordinators, and the way in which every protocol writes in a transaction.

A producer sends `init`, `add` and `end` to its coordinator, which `routing` finds. It sends batches
and offsets to other nodes, which call `admit` or `stage_offsets`. Those ask the coordinator first.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from consumer_groups.commands import StageOffsets
from replication.cluster_clock import ClusterClock
from replication.group import GroupHost, ReplicatedGroup
from replication.log import EntryCodec
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinators import Coordinators
from streamlog.coordinators.forwarding import Forwarding
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.coordinators.routing import Coordination, CoordinatorRouting
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.groups.groups import Groups
from streamlog.model import cluster_version
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import TRANSACTIONS
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.partition import Partition
from streamlog.storage.segments.transactions import OpenTransaction
from streamlog.transactions.coordinator import Counters, TransactionCoordinator, report_failure
from streamlog.transactions.markers import Markers
from streamlog.transactions.state import Entry, Phase, Producer
from streamlog.transactions.v1 import transactions_pb2 as pb

ID_CHARACTERS_MAX: Final = 249
_JOIN: Final = "JoinTransaction"
_ABANDON: Final = "AbandonTransaction"


class Writer(NamedTuple):
    """The transactional id and the producer instance on whose behalf a write is made."""

    transactional_id: str
    producer: Producer
    adds_itself: bool
    """Whether a write adds its partition or group to the transaction, as in KIP-890. Otherwise the
    producer must have done so at its coordinator."""


class Transactions(Coordinators[TransactionCoordinator]):
    """Runs this node's coordinators of `__transactions`."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: ClusterClock,
        data: DataPlane,
        groups: Groups,
    ) -> None:
        super().__init__(InternalTopic(TRANSACTIONS, settings, cluster), cluster, host)
        self.counters, self.markers = (
            Counters(),
            Markers(cluster.view, data.leader_calls, groups, clock),
        )
        self._make = partial(
            TransactionCoordinator,
            codec=codec,
            clock=clock,
            settings=settings,
            counters=self.counters,
            new_producer_id=cluster.allocate_producer_id,
            send_markers=self.markers.send,
        )
        self.routing = CoordinatorRouting(self, data.partitions, "transactional id", self.check_id)
        self.writes = TransactionalWrites(cluster, data, self, self.check_id)

    def make(self, group: ReplicatedGroup) -> TransactionCoordinator:
        return self._make(group)

    def failed(self, error: BaseException) -> None:
        report_failure(error)

    async def start(self) -> None:
        self._start_once_topic_exists()

    async def entry_of(self, name: str) -> Entry | None:
        """Return the state of a transactional id whose coordinator is on this node.

        Raises StreamlogError.
        """
        return (await self.routing.call(name, TransactionCoordinator.inspect)).get(name)

    def check_id(self, name: str) -> None:
        """Raise StreamlogError unless the cluster has transactions and the id is valid."""
        state, needed = self._cluster.view.state, cluster_version.TRANSACTIONS
        if (has := state.cluster_version if state is not None else 0) < needed:
            why = cluster_version.version_needed("transactions", needed, has)
            raise StreamlogError(Reason.UNSUPPORTED_VERSION, why)
        if not (1 <= len(name) <= ID_CHARACTERS_MAX and name.isprintable()):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"the transactional id is {name[:60]!r}, with {len(name)} characters; it must have 1"
                f" to {ID_CHARACTERS_MAX} printable ones",
            )


class TransactionalWrites(Forwarding[TransactionCoordinator]):
    """Admits transactional writes to this node's partitions and groups, after asking their coordinators.

    It also answers such requests from other nodes.

    The methods raise StreamlogError, a ReplicationError or TimeoutError.
    """

    def __init__(
        self,
        cluster: Cluster,
        data: DataPlane,
        coordinators: Transactions,
        check_id: Callable[[str], None],
    ) -> None:
        calls, version = data.leader_calls, cluster_version.TRANSACTIONS
        super().__init__("transactions", cluster.view, calls, coordinators, version)
        self._check_id = check_id
        calls.register(_JOIN, pb.JoinRequest, self._serve_join)
        calls.register(_ABANDON, pb.AbandonRequest, self._serve_abandon)

    async def admit(self, partition: Partition, writer: Writer) -> None:
        """Let the writer append transactional batches. Only the first call for a partition waits."""
        name, producer, _ = writer
        if not partition.transactions.is_open(name, producer.producer_id, producer.epoch):
            asker = pb.TopicPartition(topic_id=partition.topic_id, partition=partition.number)
            marked = partition.transactions.questions.marked_serial(producer.producer_id)
            request = pb.JoinRequest(partitions=[asker], marked_serial=marked)
            question = partial(self._join, writer, request)
            await partition.transactions.begin(name, producer.producer_id, producer.epoch, question)

    async def stage_offsets(
        self,
        at: Coordination[GroupCoordinator],
        writer: Writer,
        command: StageOffsets,
        check: Callable[[], None] | None = None,
    ) -> None:
        """Store offsets that count once the writer's transaction commits. Also raises GroupError.

        `check` may refuse the offsets by raising. It is called once the writer is confirmed, and no
        other offsets are staged between it and these.
        """
        producer_id = writer.producer.producer_id
        question = partial(self._join, writer, pb.JoinRequest(groups=[command.caller.group]))
        serial = await at.partition.transactions.questions.ask(producer_id, question)
        if check is not None:
            check()
        await at.coordinator.stage(
            replace(
                command,
                producer_id=producer_id,
                serial=serial,
                transactional_id=writer.transactional_id,
            )
        )

    async def join(self, at: Partition, writer: Writer) -> int:
        """Add a `Participant` to the transaction, and return its serial.

        The caller must stage its work before it next awaits.
        """
        asker = pb.TopicPartition(topic_id=at.topic_id, partition=at.number)
        question = partial(self._join, writer, pb.JoinRequest(partitions=[asker]))
        return await at.transactions.questions.ask(writer.producer.producer_id, question)

    async def abort(self, partition: Partition, found: OpenTransaction) -> None:
        """Abort a transaction that is open in a partition, for an operator.

        Its coordinator aborts it everywhere. If no marker comes, the partition acts alone. If the
        transaction is committed, this completes the commit, and raises INVALID_TRANSACTION_STATE.
        """
        answer = await self.abandon(found.transactional_id, found.producer_id, found.serial)
        await partition.transactions.end_abandoned(found, commit=answer.is_committed)
        if answer.is_committed:
            raise StreamlogError(
                Reason.INVALID_TRANSACTION_STATE,
                f"the transaction of {found.transactional_id!r} is committed, so it was completed"
                " instead of aborted",
            )

    async def interrupt(self, name: str, producer_id: int, serial: int) -> bool:
        """Have a coordinator abort a transaction. Return False if it will send no marker for it."""
        return not (await self.abandon(name, producer_id, serial)).is_unknown

    async def abandon(self, name: str, producer_id: int, serial: int) -> pb.AbandonResponse:
        """Ask a coordinator to abort a transaction, and return what it knows about the outcome."""
        request = pb.AbandonRequest(transactional_id=name, producer_id=producer_id, serial=serial)
        to = await self._partition_of(name)
        return await self._ask(to, _ABANDON, request, pb.AbandonResponse)

    async def _join(self, writer: Writer, request: pb.JoinRequest) -> int:
        name, producer, request.add = writer
        self._check_id(name)
        request.transactional_id = name
        request.producer.producer_id, request.producer.epoch = producer.producer_id, producer.epoch
        to = await self._partition_of(name)
        return (await self._ask(to, _JOIN, request, pb.JoinResponse)).serial

    async def _serve_join(self, partition: Partition, request: pb.JoinRequest) -> pb.JoinResponse:
        coordinator = self._coordinator(partition)
        confirm = partial(coordinator.confirm, marked_serial=request.marked_serial)
        serial = await (coordinator.add if request.add else confirm)(
            request.transactional_id,
            Producer(request.producer.producer_id, request.producer.epoch),
            [(each.topic_id, each.partition) for each in request.partitions],
            list(request.groups),
        )
        return pb.JoinResponse(serial=serial)

    async def _serve_abandon(
        self, partition: Partition, request: pb.AbandonRequest
    ) -> pb.AbandonResponse:
        phase = await self._coordinator(partition).interrupt(
            request.transactional_id, request.producer_id, request.serial
        )
        return pb.AbandonResponse(
            is_unknown=phase is not Phase.ABORTING, is_committed=phase is Phase.COMMITTED
        )
