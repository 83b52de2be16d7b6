"""Turns leases into the messages that a worker gets, by adding their records.

A leased message is not delivered if its record was deleted, or cannot be read at the moment.
Compaction can remove the records of many waiting messages at once. When that empties a delivery,
the other waiting messages are checked too, so that no worker has to lease them one by one.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final, NamedTuple

from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher, RowLease
from streamlog.queues.core.open_messages import PartitionFilter
from streamlog.queues.core.state import READY
from streamlog.queues.receipts import encode_receipts
from streamlog.queues.redrive import original_record_of
from streamlog.queues.rows import drop_messages_missing_records
from streamlog.queues.topic_access import ExistingRecords, TopicAccess
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

UNREADABLE_DELAY_MS: Final = 1_000
"""The redelivery delay of messages whose records cannot be read at the moment."""
RANGES_CHECKED_FOR_DELETION_MAX: Final = 2_000
"""The most ranges of ready messages that are checked for deleted records after a delivery was empty."""


class DeliveredRun(NamedTuple):
    """Consecutive messages of one lease, with their records, ready to be sent to a worker.

    The fields are those of `pb.DeliveredMessages`.
    """

    topic: str
    partition: int
    offset: int
    records: Sequence[Record]
    timestamps_ms: Sequence[int]
    receipts: Sequence[bytes]
    deliveries: int
    first_delivered_at_ms: int
    last_delivery: bool
    redelivered: bool


class DeliveryBuilder:
    """Reads the records of one queue's leased messages, so that they can be sent to a worker.

    It calls `on_change` when it drops a message whose record is gone, or releases a lease that it
    cannot deliver.
    """

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        topic_access: TopicAccess,
        now: Callable[[], ClockReading],
        on_change: Callable[[], None],
    ) -> None:
        self._dispatcher = dispatcher
        self._topic_access = topic_access
        self._now = now
        self._on_change = on_change
        self.dropped_count = 0
        """The number of messages so far that were removed from the queue because they could not be delivered.
        """

    async def load_messages(
        self,
        leases: Sequence[RowLease],
        partition_filter: PartitionFilter = None,
        *,
        keeps_order: bool = False,
    ) -> list[DeliveredRun]:
        """Read and return the messages of these leases. Raises StreamlogError if none can be read.

        Messages that cannot be read are released with a redelivery delay, so later messages overtake them.
        With `keeps_order`, they are released without a delay and keep their position instead, and the
        caller must pause before it leases again.
        """
        previous_dropped_count = self.dropped_count
        records_by_lease_id = await self._read_records(
            leases, 0 if keeps_order else UNREADABLE_DELAY_MS
        )
        delivered_runs = list[DeliveredRun]()
        for lease in leases:
            if (record_runs := records_by_lease_id.get(lease.id)) is None:
                continue
            message = lease.message
            next_id = lease.id
            end_id = lease.id + message.length
            if (topic := self._topic_access.view.topic_by_id(message.topic_id)) is None:
                self._drop_and_count(range(next_id, end_id), "deleted")
                continue
            for existing_records in record_runs:
                if next_id < (first_id := lease.id + existing_records.skipped):
                    self._drop_missing(range(next_id, first_id))
                next_id = first_id + len(existing_records.records)
                if (
                    message.run
                    or (message.topic_id, message.partition) not in self._dispatcher.resolved
                ):
                    record_location = (
                        topic.name,
                        message.partition,
                        message.offset + existing_records.skipped,
                    )
                    ids = range(first_id, next_id)
                    delivered_runs.append(
                        self._build_delivered_run(lease, ids, record_location, existing_records)
                    )
                elif redriven_run := self._build_redriven_delivery(
                    lease, topic.name, existing_records, partition_filter
                ):
                    delivered_runs.append(redriven_run)
            if next_id < end_id:
                self._drop_missing(range(next_id, end_id))
        if not delivered_runs and self.dropped_count > previous_dropped_count:
            with suppress(StreamlogError):  # A later delivery checks the rest.
                await self.drop_messages_without_records(
                    {lease.message.partition_id: None for lease in leases}
                )
        return delivered_runs

    async def drop_messages_without_records(self, partitions: Container[PartitionId]) -> None:
        """Drop the waiting messages of these partitions whose records no longer exist."""
        open_messages = self._dispatcher.open_messages
        ready_ids = (
            id_
            for id_ in open_messages.by_phase[READY]
            if open_messages.messages[id_].partition_id in partitions
        )
        for id_ in list(islice(ready_ids, RANGES_CHECKED_FOR_DELETION_MAX)):
            if (message := open_messages.messages.get(id_)) is None:
                continue
            (record_runs,) = await self._topic_access.read_records([message])
            if (
                open_messages.messages.get(id_) is not message
                or id_ not in open_messages.by_phase[READY]
            ):
                continue  # It was leased or closed meanwhile.
            next_id = id_
            for existing_records in (*record_runs, ExistingRecords(message.length, [], [])):
                if next_id < (first_id := id_ + existing_records.skipped):
                    self._drop_missing(range(next_id, first_id))
                next_id = first_id + len(existing_records.records)

    def release(self, leases: Iterable[RowLease], delay_ms: int = 0) -> None:
        """Release leases whose messages were never sent to their worker."""
        settlement = pb.Settlement(disposition=pb.DISPOSITION_RELEASE, duration_ms=delay_ms)
        for id_, message, delivery, _ in leases:
            self._dispatcher.settle(
                range(id_, id_ + message.length), delivery.lease, settlement, self._now()
            )
            self._on_change()

    async def _read_records(
        self, leases: Iterable[RowLease], unreadable_delay_ms: int
    ) -> dict[int, list[ExistingRecords]]:
        """Read the records of leased messages, and return them by the first message id of each lease.

        Leases in an unreadable partition are released with `unreadable_delay_ms`. A lease
        whose last message has left the queue meanwhile is released too, because its offset may have
        been reused.
        """
        leases_by_partition: dict[PartitionId, list[RowLease]] = {}
        for lease in leases:
            partition = lease.message.topic_id, lease.message.partition
            leases_by_partition.setdefault(partition, []).append(lease)
        records_by_lease_id: dict[int, list[ExistingRecords]] = {}
        failure = None
        for partition_leases in leases_by_partition.values():
            open_leases: list[RowLease] = []
            for lease in partition_leases:
                if (
                    self._dispatcher.open_messages.row_of(lease.id + lease.message.length - 1)
                    is None
                ):
                    self.release([lease])
                else:
                    open_leases.append(lease)
            try:
                records_per_lease = await self._topic_access.read_records(
                    [lease.message for lease in open_leases]
                )
                records_by_lease_id.update(
                    zip([lease.id for lease in open_leases], records_per_lease, strict=True)
                )
            except StreamlogError as error:
                failure = error
                self.release(partition_leases, unreadable_delay_ms)
        if failure and not records_by_lease_id:
            raise failure
        return records_by_lease_id

    def _build_redriven_delivery(
        self,
        lease: RowLease,
        topic: str,
        existing_records: ExistingRecords,
        partition_filter: PartitionFilter,
    ) -> DeliveredRun | None:
        """Build the delivery of a message that may be a redriven dead letter, from its original record.

        Return None if the queue no longer reads the original topic, or the worker does not accept the
        original partition.
        """
        (record,) = existing_records.records
        original_topic_name, partition, offset, original_record = original_record_of(
            self._dispatcher, topic, lease.message, record
        )
        if original_record is not record and original_topic_name not in self._dispatcher.topics:
            # Its topic was unbound since the redrive.
            self._drop_and_count(range(lease.id, lease.id + 1), "purged")
            return None
        if original_record is not record and partition_filter is not None:
            source_topic = self._topic_access.view.topic(original_topic_name)
            original_partition_id = source_topic.topic_id if source_topic else 0, partition
            if original_partition_id not in partition_filter:
                self._dispatcher.open_messages.set_origin(lease.id, original_partition_id)
                self.release([lease])
                return None
        record_location = (original_topic_name, partition, offset)
        ids = range(lease.id, lease.id + 1)
        return self._build_delivered_run(
            lease, ids, record_location, existing_records._replace(records=[original_record])
        )

    def _build_delivered_run(
        self,
        lease: RowLease,
        ids: range,
        record_location: tuple[str, int, int],
        existing_records: ExistingRecords,
    ) -> DeliveredRun:
        delivery = lease.delivery
        return DeliveredRun(
            *record_location,
            existing_records.records,
            existing_records.timestamps_ms,
            encode_receipts(self._dispatcher.head.queue_id, ids, delivery.lease),
            delivery.attempts,
            delivery.first_at_ms,
            self._dispatcher.is_last_attempt(delivery),
            lease.is_redelivery,
        )

    def _drop_missing(self, ids: range) -> None:
        self.dropped_count += drop_messages_missing_records(
            self._dispatcher, self._topic_access, ids
        )
        self._on_change()

    def _drop_and_count(self, ids: range, counter_name: str) -> None:
        count = self._dispatcher.drop_messages(ids)
        self._dispatcher.uncommitted_counter_deltas[counter_name] += count
        self.dropped_count += count
        self._on_change()


def to_queue_messages(delivered_runs: Iterable[DeliveredRun]) -> Iterator[pb.QueueMessage]:
    """Yield the messages in the form that Receive returns."""
    for run in delivered_runs:
        message_fields = zip(run.receipts, run.timestamps_ms, run.records, strict=True)
        for offset, (receipt, timestamp_ms, record) in enumerate(message_fields, run.offset):
            yield pb.QueueMessage(
                receipt=receipt,
                topic=run.topic,
                partition=run.partition,
                offset=offset,
                timestamp_ms=timestamp_ms,
                record=record,
                deliveries=run.deliveries,
                first_delivered_at_ms=run.first_delivered_at_ms,
                last_delivery=run.last_delivery,
                redelivered=run.redelivered,
            )
