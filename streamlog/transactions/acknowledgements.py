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
        """Send acknowledgements to the coordinator of their queue, without retrying.

        It is safe for the caller to repeat the call. Raises StreamlogError.
        """
        coordinator_partition = await self._partition_of(request.queue)
        return await self._calls.call(
            coordinator_partition, _METHOD, request, pb.AcknowledgeResponse
        )

    async def _serve_acknowledge(
        self, partition: LocalPartition, request: pb.AcknowledgeRequest
    ) -> pb.AcknowledgeResponse:
        queue = await self._local_coordinator(partition).running_queue(request.queue)
        writer = request.writer
        message_ids = await queue.message_ids_of(request.receipts[:])
        transaction_serial = (
            await self._internal_transactions.join(partition, writer)
            if request.HasField("writer")
            else 0
        )
        stream_group = queue.stream_group
        entry_message_ids = [
            stream_group.pending.message_id_of(id_from_proto(entry_id)) if stream_group else None
            for entry_id in request.entries
        ]
        message_ids += [
            range(message_id, message_id + 1)
            for message_id in entry_message_ids
            if message_id is not None
        ]
        # Of two clients that acknowledge an entry, the second must be told that it was not pending.
        ids_staged_by_others = (
            queue.staging.staged_ids(writer.producer.producer_id) if entry_message_ids else set()
        )
        were_pending = [
            message_id is not None and message_id not in ids_staged_by_others
            for message_id in entry_message_ids
        ]
        try:
            if transaction_serial:
                staged_acks = Staged(
                    transactional_id=writer.transactional_id, serial=transaction_serial
                )
                queue.staging.stage(
                    writer.producer.producer_id,
                    staged_acks,
                    message_ids,
                    queue.workers.current_time(),
                )
            else:
                queue.acknowledge(message_ids)
        finally:  # A deposed coordinator could refuse for no reason.
            await queue.workers.commits.wait_for_commit()
        return pb.AcknowledgeResponse(were_pending=were_pending)

    async def apply_marker(self, partition: LocalPartition, marker: pb.MarkerRequest) -> None:
        coordinator = self._local_coordinator(partition)
        if not (queue_names := _queues_awaiting_marker(coordinator, marker)):
            # This change is refused, but only after a majority has all the earlier ones.
            await coordinator.execute(QueueChange(head=QueueHead(revision=2)))
        while queue_names := queue_names or _queues_awaiting_marker(coordinator, marker):
            marker_calls = (_apply_marker(coordinator, name, marker) for name in queue_names)
            for failure in await asyncio.gather(*marker_calls, return_exceptions=True):
                if failure is not None:
                    raise failure
            queue_names = []

    def staged_transactions(self) -> Iterator[StagedTransaction]:
        for coordinator in self._coordinators.coordinators():
            partition_id = coordinator.group.creation.topic_id, coordinator.group.creation.partition
            for queue in (
                coordinator.leader_state().running.values() if coordinator.is_leading else ()
            ):
                for producer_id, staged_acks in queue.staging.by_producer.items():
                    yield StagedTransaction(
                        partition_id, staged_acks.transactional_id, producer_id, staged_acks.serial
                    )


def _queues_awaiting_marker(coordinator: QueueCoordinator, marker: pb.MarkerRequest) -> list[str]:
    """Return the names of the queues at which acknowledgements wait for this transaction marker.

    The acknowledgements belong to the marker's transaction, or to an earlier transaction of the same
    producer. Those that a queue has not written to its replicated log yet are included.
    """
    producer_id = marker.producer_id
    running_queues = coordinator.leader_state().running.values()
    acks_per_queue = [
        (queue.name, queue.staging.by_producer[producer_id])
        for queue in running_queues
        if producer_id in queue.staging.by_producer
    ]
    acks_per_queue += [
        (name, Staged.FromString(stored_queue.staged[producer_id]))
        for name, stored_queue in coordinator.state.items()
        if producer_id in stored_queue.staged
    ]
    return sorted(
        {name for name, staged_acks in acks_per_queue if staged_acks.serial <= marker.serial}
    )


async def _apply_marker(
    coordinator: QueueCoordinator, queue_name: str, marker: pb.MarkerRequest
) -> None:
    try:
        queue = await coordinator.running_queue(queue_name)
        now = queue.workers.current_time()
        queue.staging.apply_outcome(marker.producer_id, marker.serial, now, commit=marker.committed)
        await queue.workers.commits.wait_for_commit()
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_QUEUE:
            raise
