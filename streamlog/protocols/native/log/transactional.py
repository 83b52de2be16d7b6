"""Admits the batches of one Produce stream into their transactions.

A transaction's first batch in a partition needs the consent of the transaction's coordinator. That
batch is set aside meanwhile, together with the partition's later batches, and the stream is read on.

Invariants:
- The batches of a partition are passed on in the order of their arrival.
- A transactional batch is passed on without a refusal only if its producer id has a transaction of
  the request's transactional id open in the partition. Knowing a producer id is therefore not enough.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from replication.errors import ReplicationError
from replication.ports import IncomingCall
from replication.tasks import TaskOwner
from streamlog.access.permit import require_permission
from streamlog.model.access.rules import WRITE_TRANSACTIONS
from streamlog.model.batch import DEDUPLICATE, HAS_PRODUCER, TRANSACTIONAL
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.data_plane import DataPlane, log_task_failure
from streamlog.partitions.partition import LocalPartition
from streamlog.transactions.state import Producer
from streamlog.transactions.transactions import TransactionalWrites, TransactionWriter
from streamlog.v1.log_service_pb2 import ProduceEntry


class ReceivedBatch(NamedTuple):
    """A batch that was read from a Produce stream and is not appended yet.

    Its `size_bytes` are already reserved in the stream's and the node's memory budgets.
    """

    entry: ProduceEntry
    size_bytes: int
    received_ms: float
    transactional_id: str
    """The transactional id of the batch's request, or "" for a batch outside any transaction.

    Such a batch may still have to wait behind a transactional batch of the same partition.
    """
    refusal: StreamlogError | None
    """The error of a batch that is already refused, and only waits to keep the results in order."""


class TransactionalBatchGate:
    """Delays a Produce stream's batches until their partition has been added to their transaction.

    Each batch then goes to the callback `accept`, with an error if it must be rejected, or else None.
    """

    def __init__(
        self,
        call: IncomingCall,
        data: DataPlane,
        writes: TransactionalWrites,
        accept: Callable[[ReceivedBatch, StreamlogError | None], None],
    ) -> None:
        self._call = call
        self._transactional_writes = writes
        self._accept = accept
        self._appender = data.appender
        self._partitions = data.partitions.for_call(call)
        self._waiting_batches: dict[PartitionId, deque[ReceivedBatch]] = {}
        self._tasks = TaskOwner(log_task_failure)

    def add(self, arrival: ReceivedBatch) -> None:
        """Pass a batch to the `accept` callback now, or queue it if its partition is not ready yet.

        The batches of one partition keep their order.
        """
        partition_id = arrival.entry.topic_id, arrival.entry.batch.partition
        if (waiting_batches := self._waiting_batches.get(partition_id)) is not None:
            waiting_batches.append(arrival)
            return
        try:
            partition_and_writer = self._partition_to_add_to_transaction(arrival)
        except StreamlogError as refusal:
            self._accept(arrival, refusal)
            return
        if partition_and_writer is None:
            self._accept(arrival, None)
        else:
            self._waiting_batches[partition_id] = deque([arrival])
            self._tasks.start(
                self._process_waiting_batches(partition_id), "admission to a transaction"
            )

    def abandon(self) -> list[ReceivedBatch]:
        """Remove and return all queued batches because the stream has ended. None will be appended."""
        abandoned_batches = [
            received_batch
            for batches in self._waiting_batches.values()
            for received_batch in batches
        ]
        self._waiting_batches.clear()
        return abandoned_batches

    async def stop(self) -> None:
        """Cancel the pending calls to transaction coordinators.

        Call this right after `abandon`, without an `await` in between.
        """
        await self._tasks.stop()

    async def _process_waiting_batches(self, partition_id: PartitionId) -> None:
        waiting_batches = self._waiting_batches[partition_id]
        last_refused_writer_and_error: tuple[TransactionWriter, StreamlogError] | None = None
        while waiting_batches:
            refusal = None
            try:
                if (
                    partition_and_writer := self._partition_to_add_to_transaction(
                        waiting_batches[0]
                    )
                ) is not None:
                    partition, writer = partition_and_writer
                    # The batches behind a refused one share its answer, which may have been slow.
                    if (
                        last_refused_writer_and_error is None
                        or last_refused_writer_and_error[0] != writer
                    ):
                        last_refused_writer_and_error = await self._add_partition_to_transaction(
                            partition, writer
                        )
                    refusal = (
                        last_refused_writer_and_error[1]
                        if last_refused_writer_and_error is not None
                        else None
                    )
            except StreamlogError as error:
                refusal = error
            if self._waiting_batches.get(partition_id) is not waiting_batches:
                return
            self._accept(waiting_batches.popleft(), refusal)
        del self._waiting_batches[partition_id]

    async def _add_partition_to_transaction(
        self, partition: LocalPartition, writer: TransactionWriter
    ) -> tuple[TransactionWriter, StreamlogError] | None:
        try:
            await self._transactional_writes.admit(partition, writer)
        except (StreamlogError, ReplicationError, TimeoutError) as error:
            return writer, self._partitions.to_client_error(partition, error)
        return None

    def _partition_to_add_to_transaction(
        self, received_batch: ReceivedBatch
    ) -> tuple[LocalPartition, TransactionWriter] | None:
        """Return the partition and the producer if the partition must first be added to the transaction.

        Return None if the batch can be appended now. Raises StreamlogError if it must be rejected.
        """
        entry = received_batch.entry
        batch = received_batch.entry.batch
        transactional_id = received_batch.transactional_id
        if received_batch.refusal is not None:
            raise received_batch.refusal
        if not transactional_id:
            return None
        require_permission(self._call, WRITE_TRANSACTIONS, transactional_id)
        _check_transactional(entry)
        partition = self._partitions.find_leader(entry.topic_id, batch.partition)
        if partition.transactions.is_open(
            transactional_id, batch.producer_id, batch.producer_epoch
        ):
            return None
        self._appender.writable_config_of(entry.topic_id)  # This refuses internal topics.
        producer = Producer(batch.producer_id, batch.producer_epoch)
        return partition, TransactionWriter(transactional_id, producer, adds_itself=True)


def _check_transactional(entry: ProduceEntry) -> None:
    flags = entry.batch.format_and_flags
    required_flags = TRANSACTIONAL | HAS_PRODUCER
    if flags & required_flags != required_flags:
        error_message = (
            f"the request has a transactional id, so each batch needs the flags {required_flags:#x}"
        )
    elif flags & DEDUPLICATE:
        error_message = (
            "a transactional batch cannot have record ids, which an abort would not release"
        )
    elif entry.HasField("expected_end_offset"):
        error_message = "a transactional batch cannot have an expected_end_offset"
    else:
        return
    raise StreamlogError(Reason.INVALID_BATCH, error_message)
