"""Lets hubs take part in transactions, for the destinations without a log of their own (ADR 74)."""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.messaging.hub.runner import HubRunner
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import MESSAGING_TOPIC, SESSIONS_TOPIC
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.transactions.internal import InternalTransactions
from streamlog.transactions.markers import StagedTransaction
from streamlog.transactions.v1.transactions_pb2 import MarkerRequest


class HubParticipant:
    """Lets this node's MQTT hubs take part in transactions.

    It passes a transaction's messages, and later its commit or abort marker, to the hub in the order of
    their arrival.
    """

    def __init__(
        self, runner: HubRunner, calls: PartitionLeaderCalls, transactions: InternalTransactions
    ) -> None:
        self._hub_runner = runner
        self._transactions = transactions
        transactions.participants[MESSAGING_TOPIC] = transactions.participants[SESSIONS_TOPIC] = (
            self
        )
        calls.register("StageAtHub", pb.StageRequest, self._serve_stage_request)

    async def _serve_stage_request(
        self, partition: LocalPartition, request: pb.StageRequest
    ) -> pb.Result:
        hub = self._hub_runner.running_hub(partition)
        serial = await self._transactions.join(partition, request.writer)
        outcome = await hub.run_in_round(
            hub.state.transactions.stage(request, serial), confirms=True
        )
        if isinstance(outcome, StreamlogError):
            raise outcome
        return pb.Result(number=outcome)

    async def apply_marker(self, partition: LocalPartition, marker: MarkerRequest) -> None:
        hub = self._hub_runner.running_hub(partition)
        work = hub.state.transactions.end(
            marker.producer_id, marker.serial, commit=marker.committed
        )
        await hub.run_in_round(work, confirms=True)

    def staged_transactions(self) -> Iterator[StagedTransaction]:
        for hub in self._hub_runner.hubs.values():
            partition = self._hub_runner.directory.known_partition_of(hub.number)
            assert partition is not None
            for producer_id, (
                transactional_id,
                transaction,
            ) in hub.state.transactions.staged.items():
                yield StagedTransaction(
                    partition, transactional_id, producer_id, transaction.serial
                )
