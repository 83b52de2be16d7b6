"""Lets a node run transactions of its own, on behalf of the clients of message brokers (ADR 74).

The node is a transactional producer like any other, whose writes add themselves to its transaction.
It reaches the coordinators over the calls between nodes. No method retries.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.model.cluster_version import VERSION_WITH_QUEUE_TRANSACTIONS
from streamlog.model.errors import StreamlogError
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.partition_server import PartitionServer
from streamlog.queues.v1.leader_service_pb2 import AppendRequest
from streamlog.transactions import markers
from streamlog.transactions.coordinator import TransactionCoordinator
from streamlog.transactions.state import Producer
from streamlog.transactions.transactions import TransactionCoordinators, TransactionWriter
from streamlog.transactions.v1 import transactions_pb2 as pb

TIMEOUT_MS_MAX: Final = 160_000
LOST_AFTER_MS: Final = TIMEOUT_MS_MAX + 20_000
"""How long a queue or hub holds a transaction's work without receiving its commit or abort marker.

After this many milliseconds, the node asks the transaction's coordinator to abort it or to report
its outcome.
"""
_INIT_PRODUCER_METHOD = "BeginOwnTransactions"
_COMMIT = "CommitOwnTransaction"


class InternalTransactions(CoordinatorForwarder[TransactionCoordinator]):
    """Begins and commits the transactions that a node runs on behalf of its messaging clients.

    It calls the transaction coordinators, and answers the same calls from other nodes.
    """

    def __init__(
        self,
        view: ClusterView,
        calls: PartitionLeaderCalls,
        transactions: TransactionCoordinators,
        partition_server: PartitionServer,
        clock: Clock,
    ) -> None:
        super().__init__(
            "atomic commits", view, calls, transactions, VERSION_WITH_QUEUE_TRANSACTIONS
        )
        self._transactional_writes = transactions.writes
        self._clock = clock
        self.participants = transactions.markers.participants
        self._first_seen_ms: dict[markers.StagedTransaction, float] = {}
        partition_server.admit_transaction = self._admit_append
        calls.register(_INIT_PRODUCER_METHOD, pb.BeginRequest, self._serve_begin)
        calls.register(_COMMIT, pb.Writer, self._serve_commit)

    async def init_producer(self, transactional_id: str, timeout_ms: int) -> pb.Writer:
        """Return a new producer instance for an id, after aborting any earlier transaction of it."""
        request = pb.BeginRequest(transactional_id=transactional_id, timeout_ms=timeout_ms)
        producer = await self._calls.call(
            await self._partition_of(transactional_id), _INIT_PRODUCER_METHOD, request, pb.Producer
        )
        return pb.Writer(transactional_id=transactional_id, producer=producer)

    async def commit(self, writer: pb.Writer) -> pb.Writer:
        """Commit a producer's transaction, and return the producer id and epoch for its next one."""
        coordinator_partition = await self._partition_of(
            transactional_id := writer.transactional_id
        )
        producer = await self._calls.call(coordinator_partition, _COMMIT, writer, pb.Producer)
        return pb.Writer(transactional_id=transactional_id, producer=producer)

    async def join(self, at: LocalPartition, writer: pb.Writer) -> int:
        """Add the partition of a queue coordinator or a hub to the transaction of `writer`.

        Return the transaction's serial number. The caller must record its work for the transaction before
        its next `await`.
        """
        return await self._transactional_writes.join(
            at, TransactionWriter(writer.transactional_id, _producer_of(writer), True)
        )

    async def end_lost_transactions(self) -> None:
        """End the transactions whose work waits at a queue or hub for a marker that will never come.

        That happens after a forced recovery, for example.
        """
        now_ms = self._clock.monotonic_ms()
        participants = self.participants.values()
        staged_transactions = [
            transaction
            for participant in participants
            for transaction in participant.staged_transactions()
        ]
        self._first_seen_ms = {
            transaction: self._first_seen_ms.get(transaction, now_ms)
            for transaction in staged_transactions
        }
        for partition_id, transactional_id, producer_id, serial in [
            transaction
            for transaction, first_seen_ms in self._first_seen_ms.items()
            if now_ms > first_seen_ms + LOST_AFTER_MS
        ]:
            with suppress(StreamlogError):
                if (
                    response := await self._transactional_writes.request_abort(
                        transactional_id, producer_id, serial
                    )
                ).is_unknown:
                    marker = pb.MarkerRequest(
                        producer_id=producer_id, serial=serial, committed=response.is_committed
                    )
                    await self._calls.call(
                        partition_id, markers.MARKER_METHOD, marker, pb.MarkerResponse
                    )

    async def _admit_append(self, partition: LocalPartition, request: AppendRequest) -> None:
        producer = Producer(request.producer_id, request.epoch)
        await self._transactional_writes.admit(
            partition, TransactionWriter(request.transactional_id, producer, True)
        )

    async def _serve_begin(
        self, partition: LocalPartition, request: pb.BeginRequest
    ) -> pb.Producer:
        producer = await self._local_coordinator(partition).take_over(
            request.transactional_id, request.timeout_ms
        )
        return pb.Producer(producer_id=producer.producer_id, epoch=producer.epoch)

    async def _serve_commit(self, partition: LocalPartition, writer: pb.Writer) -> pb.Producer:
        producer = await self._local_coordinator(partition).end_transaction(
            writer.transactional_id, _producer_of(writer), commit=True, new_epoch=True
        )
        return pb.Producer(producer_id=producer.producer_id, epoch=producer.epoch)


def _producer_of(writer: pb.Writer) -> Producer:
    return Producer(writer.producer.producer_id, writer.producer.epoch)
