"""Runs a node's transaction coordinators, and admits the transactional writes of every protocol.

A producer sends its requests to initialize, extend and end a transaction to its coordinator, which
`routing` finds. It sends batches and consumer group offsets to the nodes that store them. Those
nodes call `admit` or `stage_offsets`, which first check the transaction with its coordinator.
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
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.coordinators.routing import CoordinatorRouting, LocatedCoordinator
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.groups.groups import GroupCoordinators
from streamlog.model import cluster_version
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import TRANSACTIONS_TOPIC
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.partition import LocalPartition
from streamlog.storage.segments.transactions import OpenTransaction
from streamlog.transactions.coordinator import (
    TransactionCoordinator,
    TransactionCounters,
    report_failure,
)
from streamlog.transactions.markers import TransactionMarkers
from streamlog.transactions.state import Entry, Phase, Producer
from streamlog.transactions.v1 import transactions_pb2 as pb

ID_CHARACTERS_MAX: Final = 249
_JOIN_TRANSACTION_METHOD: Final = "JoinTransaction"
_ABORT_TRANSACTION_METHOD: Final = "AbandonTransaction"


class TransactionWriter(NamedTuple):
    """The transactional id and the producer instance on whose behalf a write is made."""

    transactional_id: str
    producer: Producer
    adds_itself: bool
    """Whether a write adds its partition or group to the transaction, as in KIP-890. Otherwise the
    producer must have done so at its coordinator."""


class TransactionCoordinators(CoordinatorSet[TransactionCoordinator]):
    """Runs this node's coordinators of `__transactions`."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: ClusterClock,
        data: DataPlane,
        groups: GroupCoordinators,
    ) -> None:
        super().__init__(InternalTopic(TRANSACTIONS_TOPIC, settings, cluster), cluster, host)
        self.counters = TransactionCounters()
        self.markers = TransactionMarkers(cluster.view, data.leader_calls, groups, clock)
        self._make = partial(
            TransactionCoordinator,
            codec=codec,
            clock=clock,
            settings=settings,
            counters=self.counters,
            new_producer_id=cluster.allocate_producer_id,
            send_markers=self.markers.send_all,
        )
        self.routing = CoordinatorRouting(self, data.partitions, "transactional id", self.check_id)
        self.writes = TransactionalWrites(cluster, data, self, self.check_id)

    def create_coordinator(self, group: ReplicatedGroup) -> TransactionCoordinator:
        return self._make(group)

    def on_failure(self, error: BaseException) -> None:
        report_failure(error)

    async def start(self) -> None:
        self._start_once_topic_exists()

    async def entry_of(self, transactional_id: str) -> Entry | None:
        """Return the state of a transactional id whose coordinator is on this node.

        Raises StreamlogError.
        """
        return (
            await self.routing.call(transactional_id, TransactionCoordinator.current_state)
        ).get(transactional_id)

    def check_id(self, transactional_id: str) -> None:
        """Raise StreamlogError unless the cluster has transactions and the id is valid."""
        state = self._cluster.view.state
        required_version = cluster_version.VERSION_WITH_TRANSACTIONS
        if (
            current_version := state.cluster_version if state is not None else 0
        ) < required_version:
            error_message = cluster_version.version_needed_message(
                "transactions", required_version, current_version
            )
            raise StreamlogError(Reason.UNSUPPORTED_VERSION, error_message)
        if not (1 <= len(transactional_id) <= ID_CHARACTERS_MAX and transactional_id.isprintable()):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"the transactional id is {transactional_id[:60]!r}, with {len(transactional_id)} characters; it must have 1"
                f" to {ID_CHARACTERS_MAX} printable ones",
            )


class TransactionalWrites(CoordinatorForwarder[TransactionCoordinator]):
    """Lets a transaction write to this node's partitions and consumer groups once its coordinator agrees.

    It also answers those questions for the coordinators on this node. The methods raise StreamlogError,
    a ReplicationError or TimeoutError.
    """

    def __init__(
        self,
        cluster: Cluster,
        data: DataPlane,
        coordinators: TransactionCoordinators,
        check_id: Callable[[str], None],
    ) -> None:
        leader_calls = data.leader_calls
        required_cluster_version = cluster_version.VERSION_WITH_TRANSACTIONS
        super().__init__(
            "transactions", cluster.view, leader_calls, coordinators, required_cluster_version
        )
        self._check_id = check_id
        leader_calls.register(_JOIN_TRANSACTION_METHOD, pb.JoinRequest, self._serve_join)
        leader_calls.register(
            _ABORT_TRANSACTION_METHOD, pb.AbandonRequest, self._serve_abort_request
        )

    async def admit(self, partition: LocalPartition, writer: TransactionWriter) -> None:
        """Open the writer's transaction in a partition, so that it may append batches there.

        Only the transaction's first call for a partition waits for the coordinator.
        """
        transactional_id, producer, _ = writer
        if not partition.transactions.is_open(
            transactional_id, producer.producer_id, producer.epoch
        ):
            topic_partition = pb.TopicPartition(
                topic_id=partition.topic_id, partition=partition.number
            )
            marked_serial = partition.transactions.coordinator_queries.latest_marker_serial(
                producer.producer_id
            )
            request = pb.JoinRequest(partitions=[topic_partition], marked_serial=marked_serial)
            ask_coordinator = partial(self._ask_coordinator, writer, request)
            await partition.transactions.begin(
                transactional_id, producer.producer_id, producer.epoch, ask_coordinator
            )

    async def stage_offsets(
        self,
        located_coordinator: LocatedCoordinator[GroupCoordinator],
        writer: TransactionWriter,
        command: StageOffsets,
        check_offsets: Callable[[], None] | None = None,
    ) -> None:
        """Store consumer group offsets that take effect when the writer's transaction commits.

        `check_offsets` may refuse the offsets by raising an error. It is called after the coordinator has
        confirmed the writer, and no other offsets are stored between that call and these offsets. This
        method may also raise GroupError.
        """
        producer_id = writer.producer.producer_id
        ask_coordinator = partial(
            self._ask_coordinator, writer, pb.JoinRequest(groups=[command.caller.group])
        )
        serial = await located_coordinator.partition.transactions.coordinator_queries.ask(
            producer_id, ask_coordinator
        )
        if check_offsets is not None:
            check_offsets()
        await located_coordinator.coordinator.stage_offsets(
            replace(
                command,
                producer_id=producer_id,
                serial=serial,
                transactional_id=writer.transactional_id,
            )
        )

    async def join(self, at: LocalPartition, writer: TransactionWriter) -> int:
        """Add the partition of a queue coordinator or a hub to the transaction of `writer`.

        Return the transaction's serial number. The caller, a `TransactionParticipant`, must record its
        work for the transaction before its next `await`.
        """
        topic_partition = pb.TopicPartition(topic_id=at.topic_id, partition=at.number)
        ask_coordinator = partial(
            self._ask_coordinator, writer, pb.JoinRequest(partitions=[topic_partition])
        )
        return await at.transactions.coordinator_queries.ask(
            writer.producer.producer_id, ask_coordinator
        )

    async def abort(self, partition: LocalPartition, transaction: OpenTransaction) -> None:
        """Abort a transaction that is open in a partition, for an operator.

        The transaction's coordinator aborts it in all its partitions. If the coordinator sends no
        marker, this partition ends the transaction by itself. If the transaction turns out to be
        committed, this completes the commit, and raises INVALID_TRANSACTION_STATE.
        """
        response = await self.request_abort(
            transaction.transactional_id, transaction.producer_id, transaction.serial
        )
        await partition.transactions.end_abandoned(transaction, commit=response.is_committed)
        if response.is_committed:
            raise StreamlogError(
                Reason.INVALID_TRANSACTION_STATE,
                f"the transaction of {transaction.transactional_id!r} is committed, so it was completed"
                " instead of aborted",
            )

    async def interrupt(self, transactional_id: str, producer_id: int, serial: int) -> bool:
        """Ask a transaction's coordinator to abort it, and return whether abort markers will follow."""
        return not (await self.request_abort(transactional_id, producer_id, serial)).is_unknown

    async def request_abort(
        self, transactional_id: str, producer_id: int, serial: int
    ) -> pb.AbandonResponse:
        """Ask a coordinator to abort a transaction, and return what it knows about the outcome."""
        request = pb.AbandonRequest(
            transactional_id=transactional_id, producer_id=producer_id, serial=serial
        )
        coordinator_partition = await self._partition_of(transactional_id)
        return await self._call_coordinator(
            coordinator_partition, _ABORT_TRANSACTION_METHOD, request, pb.AbandonResponse
        )

    async def _ask_coordinator(self, writer: TransactionWriter, request: pb.JoinRequest) -> int:
        transactional_id, producer, request.add = writer
        self._check_id(transactional_id)
        request.transactional_id = transactional_id
        request.producer.producer_id = producer.producer_id
        request.producer.epoch = producer.epoch
        coordinator_partition = await self._partition_of(transactional_id)
        return (
            await self._call_coordinator(
                coordinator_partition, _JOIN_TRANSACTION_METHOD, request, pb.JoinResponse
            )
        ).serial

    async def _serve_join(
        self, partition: LocalPartition, request: pb.JoinRequest
    ) -> pb.JoinResponse:
        coordinator = self._local_coordinator(partition)
        confirm = partial(
            coordinator.confirm_added_to_transaction, marked_serial=request.marked_serial
        )
        serial = await (coordinator.add_to_transaction if request.add else confirm)(
            request.transactional_id,
            Producer(request.producer.producer_id, request.producer.epoch),
            [
                (topic_partition.topic_id, topic_partition.partition)
                for topic_partition in request.partitions
            ],
            list(request.groups),
        )
        return pb.JoinResponse(serial=serial)

    async def _serve_abort_request(
        self, partition: LocalPartition, request: pb.AbandonRequest
    ) -> pb.AbandonResponse:
        phase = await self._local_coordinator(partition).interrupt(
            request.transactional_id, request.producer_id, request.serial
        )
        return pb.AbandonResponse(
            is_unknown=phase is not Phase.ABORTING, is_committed=phase is Phase.COMMITTED
        )
