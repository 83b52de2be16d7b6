"""Serves the gRPC TransactionService, with which native producers commit and abort transactions.

Each transaction gets a new producer epoch, so late requests of an earlier one are refused.
The `log.transactional` module handles the batches that are produced within a transaction.
"""

from __future__ import annotations

from consumer_groups.commands import StageOffsets
from consumer_groups.types import ClassicCaller, Epoch, GroupName, MemberId
from replication.group import GroupHost
from replication.ports import Clock, IncomingCall, Service
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.routing import CoordinatorRouting
from streamlog.groups.catalogs import TopicCatalogCache
from streamlog.groups.codec import offsets_from_proto
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leaders import known_leader
from streamlog.serving.handlers import HandlerFactory
from streamlog.transactions.machine import EPOCH_MAX
from streamlog.transactions.state import Producer
from streamlog.transactions.transactions import TransactionCoordinators, TransactionWriter
from streamlog.v1 import transaction_service_pb2 as pb


class TransactionService:
    """The gRPC service with which native producers initialize, commit and abort transactions."""

    def __init__(
        self,
        node_id: int,
        view: ClusterView,
        host: GroupHost,
        clock: Clock,
        transactions: TransactionCoordinators,
        groups: CoordinatorRouting[GroupCoordinator],
        catalogs: TopicCatalogCache,
    ) -> None:
        self._node_id = node_id
        self._view = view
        self._host = host
        self._clock = clock
        self._transaction_coordinator_routing = transactions.routing
        self._transactional_writes = transactions.writes
        self._group_coordinator_routing = groups
        self._topic_catalog_cache = catalogs

    def service(self, handlers: HandlerFactory) -> Service:
        """Return the gRPC `Service` that maps each TransactionService method to its handler."""
        unary = handlers.unary_with_call
        return Service(
            "streamlog.v1.TransactionService",
            unary={
                "FindTransactionCoordinator": unary(
                    pb.FindTransactionCoordinatorRequest, self._find_coordinator
                ),
                "InitTransactions": unary(pb.InitTransactionsRequest, self._init_transactions),
                "StageOffsets": unary(pb.StageOffsetsRequest, self._add_offsets_to_transaction),
                "EndTransaction": unary(pb.EndTransactionRequest, self._end_transaction),
            },
            streams={},
        )

    async def _find_coordinator(
        self, call: IncomingCall, request: pb.FindTransactionCoordinatorRequest
    ) -> pb.FindTransactionCoordinatorResponse:
        _, partition_number, group_id = await self._transaction_coordinator_routing.locate(
            request.transactional_id
        )
        response = pb.FindTransactionCoordinatorResponse(partition=partition_number)
        leader = known_leader(self._host, self._node_id, group_id)
        if leader is not None and (address := self._view.address_of(leader.node_id, call.listener)):
            response.leader_node_id, response.leader_term = leader.node_id, leader.term
            response.leader_address = address
        return response

    async def _init_transactions(
        self, call: IncomingCall, request: pb.InitTransactionsRequest
    ) -> pb.InitTransactionsResponse:
        transactional_id = request.transactional_id
        user = call.principal.user
        resumed_producer = (
            _producer_from_proto(request.resumes) if request.HasField("resumes") else None
        )
        producer = await self._transaction_coordinator_routing.for_listener(call.listener).call(
            transactional_id,
            lambda coordinator: coordinator.init_producer(
                transactional_id, request.timeout_ms, user, resumed_producer
            ),
        )
        return pb.InitTransactionsResponse(next=_epoch_to_proto(producer))

    async def _add_offsets_to_transaction(
        self, call: IncomingCall, request: pb.StageOffsetsRequest
    ) -> pb.StageOffsetsResponse:
        writer = TransactionWriter(
            request.transactional_id, _required_producer(request), adds_itself=True
        )
        epoch = Epoch(request.member_epoch if request.member_id else -1)
        caller = ClassicCaller(
            GroupName(request.group), MemberId(request.member_id), generation=epoch
        )
        group_coordinators = self._group_coordinator_routing.for_listener(call.listener)
        located_coordinator = await group_coordinators.find_coordinator(request.group)
        command = StageOffsets(
            caller,
            tuple(offsets_from_proto(request.offsets)),
            self._topic_catalog_cache.current(),
            self._clock.wall_ms(),
            call.principal.user,
        )
        try:
            await self._transactional_writes.stage_offsets(located_coordinator, writer, command)
        except Exception as error:
            raise group_coordinators.translate_error(located_coordinator, error) from error
        return pb.StageOffsetsResponse()

    async def _end_transaction(
        self, call: IncomingCall, request: pb.EndTransactionRequest
    ) -> pb.EndTransactionResponse:
        transactional_id = request.transactional_id
        producer = _required_producer(request)
        producer_with_next_epoch = await self._transaction_coordinator_routing.for_listener(
            call.listener
        ).call(
            transactional_id,
            lambda coordinator: coordinator.end_transaction(
                transactional_id, producer, commit=request.commit, new_epoch=True
            ),
        )
        # A producer that was replaced still learns its outcome, but gets no other epoch.
        return pb.EndTransactionResponse(
            next=None
            if producer_with_next_epoch == producer
            else _epoch_to_proto(producer_with_next_epoch)
        )


def _required_producer(request: pb.StageOffsetsRequest | pb.EndTransactionRequest) -> Producer:
    if not request.HasField("epoch"):
        error_message = "the request has no epoch: give the one that the coordinator returned last"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return _producer_from_proto(request.epoch)


def _producer_from_proto(epoch: pb.TransactionEpoch) -> Producer:
    if epoch.producer_epoch > EPOCH_MAX:
        error_message = f"producer_epoch is {epoch.producer_epoch}, it must be 0 to {EPOCH_MAX}"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return Producer(epoch.producer_id, epoch.producer_epoch)


def _epoch_to_proto(producer: Producer) -> pb.TransactionEpoch:
    return pb.TransactionEpoch(producer_id=producer.producer_id, producer_epoch=producer.epoch)
