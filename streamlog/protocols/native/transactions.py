"""Serves TransactionService. Each transaction has its own epoch, which fences its late requests.

`log.transactional` handles the batches of a transaction.
"""

from __future__ import annotations

from consumer_groups.commands import StageOffsets
from consumer_groups.types import ClassicCaller, Epoch, GroupName, MemberId
from replication.group import GroupHost
from replication.ports import Call, Clock, Service
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.routing import CoordinatorRouting
from streamlog.groups.catalogs import Catalogs
from streamlog.groups.codec import offsets_of
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leaders import known_leader
from streamlog.serving.handlers import Handlers
from streamlog.transactions.machine import EPOCH_MAX
from streamlog.transactions.state import Producer
from streamlog.transactions.transactions import Transactions, Writer
from streamlog.v1 import transaction_service_pb2 as pb


class TransactionService:
    """Answers transactional producers with the coordinators on this node."""

    def __init__(
        self,
        node_id: int,
        view: ClusterView,
        host: GroupHost,
        clock: Clock,
        transactions: Transactions,
        groups: CoordinatorRouting[GroupCoordinator],
        catalogs: Catalogs,
    ) -> None:
        self._node_id, self._view, self._host, self._clock = node_id, view, host, clock
        self._routing, self._writes = transactions.routing, transactions.writes
        self._groups, self._catalogs = groups, catalogs

    def service(self, handlers: Handlers) -> Service:
        """Return TransactionService for the listeners."""
        unary = handlers.with_call
        return Service(
            "streamlog.v1.TransactionService",
            unary={
                "FindTransactionCoordinator": unary(
                    pb.FindTransactionCoordinatorRequest, self._find_coordinator
                ),
                "InitTransactions": unary(pb.InitTransactionsRequest, self._init),
                "StageOffsets": unary(pb.StageOffsetsRequest, self._stage_offsets),
                "EndTransaction": unary(pb.EndTransactionRequest, self._end),
            },
            streams={},
        )

    async def _find_coordinator(
        self, call: Call, request: pb.FindTransactionCoordinatorRequest
    ) -> pb.FindTransactionCoordinatorResponse:
        _, number, group_id = await self._routing.locate(request.transactional_id)
        response = pb.FindTransactionCoordinatorResponse(partition=number)
        leader = known_leader(self._host, self._node_id, group_id)
        if leader is not None and (address := self._view.address_of(leader.node_id, call.listener)):
            response.leader_node_id, response.leader_term = leader.node_id, leader.term
            response.leader_address = address
        return response

    async def _init(
        self, call: Call, request: pb.InitTransactionsRequest
    ) -> pb.InitTransactionsResponse:
        name, user = request.transactional_id, call.principal.user
        resumes = _producer(request.resumes) if request.HasField("resumes") else None
        producer = await self._routing.at(call.listener).call(
            name, lambda at: at.init(name, request.timeout_ms, user, resumes)
        )
        return pb.InitTransactionsResponse(next=_epoch(producer))

    async def _stage_offsets(
        self, call: Call, request: pb.StageOffsetsRequest
    ) -> pb.StageOffsetsResponse:
        writer = Writer(request.transactional_id, _required_producer(request), adds_itself=True)
        epoch = Epoch(request.member_epoch if request.member_id else -1)
        caller = ClassicCaller(
            GroupName(request.group), MemberId(request.member_id), generation=epoch
        )
        groups = self._groups.at(call.listener)
        found = await groups.of(request.group)
        command = StageOffsets(
            caller,
            tuple(offsets_of(request.offsets)),
            self._catalogs.current(),
            self._clock.wall_ms(),
            call.principal.user,
        )
        try:
            await self._writes.stage_offsets(found, writer, command)
        except Exception as error:
            raise groups.explain(found, error) from error
        return pb.StageOffsetsResponse()

    async def _end(
        self, call: Call, request: pb.EndTransactionRequest
    ) -> pb.EndTransactionResponse:
        name, producer = request.transactional_id, _required_producer(request)
        successor = await self._routing.at(call.listener).call(
            name, lambda at: at.end(name, producer, commit=request.commit, new_epoch=True)
        )
        # A producer that was replaced still learns its outcome, but gets no other epoch.
        return pb.EndTransactionResponse(next=None if successor == producer else _epoch(successor))


def _required_producer(request: pb.StageOffsetsRequest | pb.EndTransactionRequest) -> Producer:
    if not request.HasField("epoch"):
        why = "the request has no epoch: give the one that the coordinator returned last"
        raise StreamlogError(Reason.INVALID_REQUEST, why)
    return _producer(request.epoch)


def _producer(epoch: pb.TransactionEpoch) -> Producer:
    if epoch.producer_epoch > EPOCH_MAX:
        why = f"producer_epoch is {epoch.producer_epoch}, it must be 0 to {EPOCH_MAX}"
        raise StreamlogError(Reason.INVALID_REQUEST, why)
    return Producer(epoch.producer_id, epoch.producer_epoch)


def _epoch(producer: Producer) -> pb.TransactionEpoch:
    return pb.TransactionEpoch(producer_id=producer.producer_id, producer_epoch=producer.epoch)
