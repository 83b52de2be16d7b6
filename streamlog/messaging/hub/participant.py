"""Lets hubs take part in transactions, for the destinations without a log of their own (ADR 74)."""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.messaging.hub.seat import Seat
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import MESSAGING, SESSIONS
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.partitions.partition import Partition
from streamlog.transactions.markers import Unfinished
from streamlog.transactions.own import OwnTransactions
from streamlog.transactions.v1.transactions_pb2 import MarkerRequest


class HubParticipant:
    """Passes staged messages and markers to a hub, in the order of their arrival."""

    def __init__(self, seat: Seat, calls: LeaderCalls, transactions: OwnTransactions) -> None:
        self._seat, self._transactions = seat, transactions
        transactions.participants[MESSAGING] = transactions.participants[SESSIONS] = self
        calls.register("StageAtHub", pb.StageRequest, self._stage)

    async def _stage(self, at: Partition, request: pb.StageRequest) -> pb.Result:
        hub = self._seat.running(at)
        serial = await self._transactions.join(at, request.writer)
        outcome = await hub.do(hub.state.commits.stage(request, serial), confirms=True)
        if isinstance(outcome, StreamlogError):
            raise outcome
        return pb.Result(number=outcome)

    async def end(self, at: Partition, marker: MarkerRequest) -> None:
        hub = self._seat.running(at)
        work = hub.state.commits.end(marker.producer_id, marker.serial, commit=marker.committed)
        await hub.do(work, confirms=True)

    def unfinished(self) -> Iterator[Unfinished]:
        for hub in self._seat.hubs.values():
            at = self._seat.directory.known_partition_of(hub.number)
            assert at is not None
            for producer_id, (name, row) in hub.state.commits.staged.items():
                yield Unfinished(at, name, producer_id, row.serial)
