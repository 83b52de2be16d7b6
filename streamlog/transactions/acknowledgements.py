"""Makes the acknowledgements of queues part of transactions (ADR 74).

The partition of `__queues` that coordinates a queue joins the transaction. The queue stages the
acknowledgements (`streamlog.queues.core.staging`), and applies the outcome when the marker arrives.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Final

from streamlog.cluster.view import ClusterView
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.model.cluster_version import VERSION_WITH_QUEUE_TRANSACTIONS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import QUEUES_TOPIC
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.coordinator import QueueCoordinator, QueueCoordinators
from streamlog.queues.stream_groups.pages import id_from_proto
from streamlog.queues.v1.queues_pb2 import QueueChange, QueueHead, Staged
from streamlog.transactions.internal import InternalTransactions
from streamlog.transactions.markers import StagedTransaction
from streamlog.transactions.v1 import transactions_pb2 as pb

_METHOD: Final = "AcknowledgeTogether"


class QueueAcknowledgements(CoordinatorForwarder[QueueCoordinator]):
    """Sends a transaction's acknowledgements to their queues, and later its commit or abort.

    It works from any node, is the `TransactionParticipant` for `__queues`, and checks no permissions.
    """

    def __init__(
        self,
        view: ClusterView,
        calls: PartitionLeaderCalls,
        queues: QueueCoordinators,
        own: InternalTransactions,
    ) -> None:
        super().__init__("atomic commits", view, calls, queues, VERSION_WITH_QUEUE_TRANSACTIONS)
        self._internal_transactions = own
        own.participants[QUEUES_TOPIC] = self
        calls.register(_METHOD, pb.AcknowledgeRequest, self._serve_acknowledge)

    async def send(self, request: pb.AcknowledgeRequest) -> pb.AcknowledgeResponse:
        """Send acknowledgements to their queue once. The call may be repeated. Raises StreamlogError."""
        to = await self._partition_of(request.queue)
        return await self._calls.call(to, _METHOD, request, pb.AcknowledgeResponse)

    async def _serve_acknowledge(
        self, at: LocalPartition, request: pb.AcknowledgeRequest
    ) -> pb.AcknowledgeResponse:
        queue = await self._local_coordinator(at).running_queue(request.queue)
        writer = request.writer
        ids = await queue.message_ids_of(request.receipts[:])
        serial = (
            await self._internal_transactions.join(at, writer) if request.HasField("writer") else 0
        )
        group = queue.stream_group
        rows = [
            group.pending.message_id_of(id_from_proto(each)) if group else None
            for each in request.entries
        ]
        ids += [range(row, row + 1) for row in rows if row is not None]
        # Of two clients that acknowledge an entry, the second must be told that it was not pending.
        counted = queue.staging.staged_ids(writer.producer.producer_id) if rows else set()
        were_pending = [row is not None and row not in counted for row in rows]
        try:
            if serial:
                staged = Staged(transactional_id=writer.transactional_id, serial=serial)
                queue.staging.stage(
                    writer.producer.producer_id, staged, ids, queue.workers.current_time()
                )
            else:
                queue.acknowledge(ids)
        finally:  # A deposed coordinator could refuse for no reason.
            await queue.workers.commits.wait_for_commit()
        return pb.AcknowledgeResponse(were_pending=were_pending)

    async def apply_marker(self, at: LocalPartition, marker: pb.MarkerRequest) -> None:
        coordinator = self._local_coordinator(at)
        if not (names := _queues_awaiting_marker(coordinator, marker)):
            # This change is refused, but only after a majority has all the earlier ones.
            await coordinator.execute(QueueChange(head=QueueHead(revision=2)))
        while names := names or _queues_awaiting_marker(coordinator, marker):
            ended = (_apply_marker(coordinator, name, marker) for name in names)
            for failure in await asyncio.gather(*ended, return_exceptions=True):
                if failure is not None:
                    raise failure
            names = []

    def staged_transactions(self) -> Iterator[StagedTransaction]:
        for each in self._coordinators.coordinators():
            at = each.group.creation.topic_id, each.group.creation.partition
            for queue in each.leader_state().running.values() if each.is_leading else ():
                for producer_id, staged in queue.staging.by_producer.items():
                    yield StagedTransaction(at, staged.transactional_id, producer_id, staged.serial)


def _queues_awaiting_marker(coordinator: QueueCoordinator, marker: pb.MarkerRequest) -> list[str]:
    """Return the queues that hold acknowledgements of the marker's transaction, or of an earlier one.

    Only transactions of the marker's producer count. Acknowledgements that a queue has not committed
    yet are included.
    """
    key = marker.producer_id
    running = coordinator.leader_state().running.values()
    found = [(q.name, q.staging.by_producer[key]) for q in running if key in q.staging.by_producer]
    found += [
        (name, Staged.FromString(stored.staged[key]))
        for name, stored in coordinator.state.items()
        if key in stored.staged
    ]
    return sorted({name for name, staged in found if staged.serial <= marker.serial})


async def _apply_marker(coordinator: QueueCoordinator, name: str, marker: pb.MarkerRequest) -> None:
    try:
        queue = await coordinator.running_queue(name)
        now = queue.workers.current_time()
        queue.staging.apply_outcome(marker.producer_id, marker.serial, now, commit=marker.committed)
        await queue.workers.commits.wait_for_commit()
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_QUEUE:
            raise
