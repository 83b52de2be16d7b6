"""Lets code at a queue's coordinator lease and settle the queue's messages in process, without gRPC.

`streamlog.messaging` uses this `LocalWorker` on behalf of all its consumers. A queue has at most
one such worker. The worker's methods raise StreamlogError.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from heapq import nsmallest
from itertools import islice
from typing import Final

from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import DURATION_MS_MAX
from streamlog.queues.core.dispatcher import RECEIVE_BYTES_MAX, QueueDispatcher, RowLease
from streamlog.queues.core.open_messages import NEVER_DELIVERED, LeaseOptions
from streamlog.queues.core.reservation import LOCAL_WORKER_ID
from streamlog.queues.core.sessions import StoredSessions
from streamlog.queues.core.state import DELAYED, LEASED, READY, DeliveryState, MessageRange
from streamlog.queues.deliveries import DeliveredRun
from streamlog.queues.intake import TopicIntake
from streamlog.queues.receipts import decode_receipts
from streamlog.queues.receivers import QueueReceiver
from streamlog.queues.recipients import RECIPIENT_GRACE_MS, RecipientNodes
from streamlog.queues.session_index import SessionIndex
from streamlog.queues.topic_access import ExistingRecords, TopicAccess
from streamlog.queues.workers import QueueWorkers
from streamlog.v1 import queue_service_pb2 as pb

_LEASE_OPTIONS: Final = LeaseOptions(
    DURATION_MS_MAX, stream_id=LOCAL_WORKER_ID, grace_ms=RECIPIENT_GRACE_MS
)


class LocalWorker(QueueReceiver):
    """Lets the messaging core lease and settle a queue's messages at the coordinator, without an RPC.

    It takes messages only when asked. Unlike a Receive call or a Consume stream, it never waits for
    them.
    """

    consumer_id = LOCAL_WORKER_ID
    has_session_leases = True

    def __init__(
        self,
        queue: QueueDispatcher,
        workers: QueueWorkers,
        intake: TopicIntake,
        topic_access: TopicAccess,
        wake: Callable[[], None],
    ) -> None:
        """Attach to the queue, which calls `wake` when it offers messages and when it ends."""
        self._dispatcher = queue
        self._workers = workers
        self._intake = intake
        self._topic_access = topic_access
        self.commits = workers.commits
        self._attachment_stack = ExitStack()
        self._attachment_stack.enter_context(workers.attach_local_worker(self, wake))
        self.recipients = RecipientNodes(queue, workers, intake)
        self._appended_end_offsets: dict[PartitionId, int] = {}

    def lease_options(self, queue: QueueDispatcher) -> LeaseOptions:
        return _LEASE_OPTIONS

    def accept_leases(self, leases: Sequence[RowLease], lease_ms: int, now_ms: float) -> None:
        raise AssertionError("a local worker never joins the line")

    def close(self) -> None:
        """Detach from the queue, which ends the worker's leases."""
        self.recipients.close()
        self._attachment_stack.close()

    @property
    def may_have_inherited_leases(self) -> bool:
        """Whether a former coordinator may have leased messages that are not settled."""
        return self._workers.may_have_inherited_leases

    @property
    def ready_count(self) -> int:
        """The number of messages that wait for a worker, whether they have been read or not."""
        queue = self._dispatcher
        counts = self._dispatcher.open_messages.counts
        unread_count = sum(
            [
                queue.unread_count(partition, self._known_end(partition))
                for partition in queue.cursors
            ]
        )
        return counts[READY] + counts[DELAYED] + unread_count

    @property
    def has_deliverable(self) -> bool:
        """Whether a message has been read and waits for a worker."""
        return self._dispatcher.open_messages.has_deliverable()

    def on_appended(self, partition: PartitionId, end: int) -> None:
        """Record a partition's new end, which the queue's readers might learn only later."""
        self._appended_end_offsets[partition] = max(
            end, self._appended_end_offsets.get(partition, 0)
        )

    def _known_end(self, partition: PartitionId) -> int:
        return max(
            self._appended_end_offsets.get(partition, 0), self._intake.ends.get(partition, 0)
        )

    async def lease(self, count: int, *, keeps_order: bool) -> list[DeliveredRun]:
        """Lease up to `count` of the next messages, skipping any whose records were erased.

        With `keeps_order`, no later message overtakes those that cannot be read at the moment.
        """
        deliveries = self._workers.deliveries
        while True:
            previous_dropped_count = deliveries.dropped_count
            if (
                delivered_runs := await self._lease_once(count, keeps_order=keeps_order)
            ) or deliveries.dropped_count == previous_dropped_count:
                return delivered_runs

    async def _lease_once(self, count: int, *, keeps_order: bool) -> list[DeliveredRun]:
        self.commits.check_running()
        queue = self._dispatcher
        workers = self._workers
        now = self._workers.current_time()
        if not queue.open_messages.has_deliverable() or queue.next_delivery_ms > now.monotonic_ms:
            return []
        can_lease_before_commit = self.recipients.are_committed
        if can_lease_before_commit and (
            leases := queue.lease_before_commit(count, _LEASE_OPTIONS, LOCAL_WORKER_ID, now)
        ):
            self._request_commit_if_needed()
        else:
            queue.process_timers(now)
            if leases := queue.lease(count, _LEASE_OPTIONS, now):
                await self.commits.wait_for_commit()
        return await workers.deliveries.load_messages(leases, keeps_order=keeps_order)

    async def peek(self, count: int) -> list[ExistingRecords]:
        """Return the records of up to `count` messages that `lease` would take next."""
        while message_ranges := self._next_message_ranges(count):
            if record_runs := [
                existing_records
                for range_records in await self._topic_access.read_records(message_ranges)
                for existing_records in range_records
            ]:
                return record_runs
            previous_dropped_count = (
                self._workers.deliveries.dropped_count
            )  # The records were erased or trimmed.
            await self._workers.deliveries.drop_messages_without_records(
                [message_range.partition_id for message_range in message_ranges]
            )
            if self._workers.deliveries.dropped_count == previous_dropped_count:
                break
            await asyncio.sleep(0)
        return []

    def _next_message_ranges(self, count: int) -> list[MessageRange]:
        message_ranges = []
        remaining_bytes = RECEIVE_BYTES_MAX
        for message_range in islice(self._dispatcher.open_messages.deliverable_messages(), count):
            taken_count = min(
                count,
                message_range.length,
                max(1, remaining_bytes // max(1, message_range.size_bytes)),
            )
            message_ranges.append(message_range.subrange(0, taken_count))
            count = count - taken_count
            remaining_bytes = remaining_bytes - taken_count * message_range.size_bytes
            if count <= 0 or remaining_bytes <= 0:
                break
        return message_ranges

    def list_unfinished(
        self, partition: PartitionId, start_offset: int, count: int
    ) -> list[tuple[MessageRange, DeliveryState, tuple[int, ...]]]:
        """Describe the first `count` unfinished messages from offset `start_offset` on.

        The queue must read only one partition. Each message comes with its delivery state. A message
        that the queue has not read yet also comes with the partition's read position, which has an
        offset for each priority.
        """
        open_messages = self._dispatcher.open_messages
        cursor = self._dispatcher.cursors.get(partition, (0,))
        unread_offsets = range(max(start_offset, min(cursor)), self._known_end(partition))[:count]
        messages_by_offset = {
            offset: (MessageRange(*partition, offset, 0, 0, 0, 0, 0, 1), NEVER_DELIVERED, cursor)
            for offset in unread_offsets
        }
        offsets_and_range_ids = (
            (message_range.offset, id_)
            for id_, message_range in open_messages.messages.items()
            if message_range.offset + message_range.length > start_offset
        )
        remaining_count = count
        for offset, id_ in nsmallest(count, offsets_and_range_ids):
            row = open_messages.messages[id_]
            for index in range(max(0, start_offset - offset), row.length)[:remaining_count]:
                messages_by_offset[offset + index] = (
                    row.subrange(index, 1),
                    open_messages.delivery_of(id_),
                    (),
                )
                remaining_count -= 1
        return [messages_by_offset[offset] for offset in sorted(messages_by_offset)[:count]]

    def lease_of(self, receipt: bytes) -> RowLease | None:
        """Return the lease of one message, unless it has ended."""
        ((ids, lease_number),), open_messages = (
            decode_receipts([receipt], self._dispatcher.head.queue_id),
            self._dispatcher.open_messages,
        )
        if (range_id := open_messages.row_of(ids.start)) is None:
            return None
        if (
            delivery := open_messages.delivery_of(range_id)
        ).phase != LEASED or delivery.lease != lease_number:
            return None
        return RowLease(
            ids.start,
            open_messages.messages[range_id].subrange(ids.start - range_id, 1),
            delivery,
            True,
        )

    async def read_leased(self, receipt: bytes) -> DeliveredRun | None:
        """Read a leased message again. Return None if its lease has ended."""
        if (lease := self.lease_of(receipt)) is None:
            return None
        await self._topic_access.read_records([lease.message])  # A failure here keeps the lease.
        delivered_runs = await self._workers.deliveries.load_messages([lease])
        return delivered_runs[0] if delivered_runs else None

    def start_session_index(
        self, stored_sessions: StoredSessions, wake: Callable[[], None]
    ) -> SessionIndex:
        """Begin to index the messages by session. The index calls `wake` when one becomes ready."""
        self.commits.wake()  # The readers get more room.
        return SessionIndex(self._dispatcher, stored_sessions, self._topic_access, wake)

    @property
    def is_paused(self) -> bool:
        """Whether the queue is suspended or throttled, or has messages that wait for a retry."""
        is_throttled = self._dispatcher.next_delivery_ms > self._workers.current_time().monotonic_ms
        return is_throttled or bool(self._dispatcher.open_messages.counts[DELAYED])

    async def lease_by_id(self, ids: Sequence[int]) -> list[DeliveredRun]:
        """Lease the ready messages among these ids, up to about 1 MiB."""
        self.commits.check_running()
        if self.is_paused:  # A delayed message must not be overtaken.
            return []
        if leases := self._dispatcher.lease(
            len(ids), _LEASE_OPTIONS._replace(ids=ids), self._workers.current_time()
        ):
            await self.commits.wait_for_commit()
        return await self._workers.deliveries.load_messages(leases)

    async def claim_leases(self, receipts: Sequence[bytes]) -> None:
        """Take over leases that were granted before this worker was attached."""
        leases = decode_receipts(receipts, self._dispatcher.head.queue_id)
        if self._workers.inherited_leases.is_unresolved:
            await self._workers.inherited_leases.read_claimed_messages(leases)
        for ids, lease_number in leases:
            self._dispatcher.take_over_leases(
                ids, lease_number, _LEASE_OPTIONS, self._workers.current_time()
            )

    def settle(
        self, receipts: Sequence[bytes], disposition: pb.Disposition, delay_ms: int = 0
    ) -> None:
        """Acknowledge, reject or requeue messages.

        An acknowledgement takes effect even if the message has been delivered again since.
        """
        queue = self._dispatcher
        now = self._workers.current_time()
        if disposition == pb.DISPOSITION_REJECT and not queue.config.dead_letter_topic:
            disposition = pb.DISPOSITION_ACK
        settlement = pb.Settlement(disposition=disposition, duration_ms=delay_ms)
        for ids, lease_number in decode_receipts(receipts, queue.head.queue_id):
            results = queue.settle(ids, lease_number, settlement, now)
            if disposition == pb.DISPOSITION_ACK and pb.SETTLE_RESULT_LEASE_ENDED in results:
                queue.uncommitted_counter_deltas["acknowledged"] += queue.drop_messages(ids)
        if disposition != pb.DISPOSITION_ACK:
            queue.process_timers(now)
            self.commits.wake()
        self._request_commit_if_needed()

    def _request_commit_if_needed(self) -> None:
        if self._workers.needs_round():
            self.commits.request_commit()

    def purge(self) -> None:
        """Drop the messages that wait for a worker."""
        queue = self._dispatcher
        by_phase = self._dispatcher.open_messages.by_phase
        self._intake.wake_readers()
        for partition_id in list(queue.cursors):
            queue.uncommitted_counter_deltas["purged"] += queue.skip_to(
                partition_id, self._known_end(partition_id)
            )
        queue.uncommitted_counter_deltas["purged"] += queue.drop_message_ranges(
            [*by_phase[READY], *by_phase[DELAYED]]
        )

    def first_unfinished(self, partition: PartitionId) -> int:
        """Return the offset below which the queue has finished with every record."""
        offsets = [
            message_range.offset
            for message_range in self._dispatcher.open_messages.messages.values()
            if (message_range.topic_id, message_range.partition) == partition
        ]
        offsets += (
            postponed_range.start
            for postponed_range in self._dispatcher.postponed.ranges_of(partition)
        )
        return min([*offsets, *self._dispatcher.cursors.get(partition, (0,))])

    def waiting_message_ranges(self) -> list[tuple[MessageRange, tuple[int, ...]]]:
        """Return the ranges of all messages that wait for a worker, including those not read yet.

        Each partition's unread offsets form one range. That range comes with the partition's read
        position, which has an offset for each priority.
        """
        queue = self._dispatcher
        by_phase = self._dispatcher.open_messages.by_phase
        ranges_with_cursors: list[tuple[MessageRange, tuple[int, ...]]]
        ranges_with_cursors = [
            (queue.open_messages.messages[id_], ())
            for id_ in (*by_phase[READY], *by_phase[DELAYED])
        ]
        for partition_id, cursor in queue.cursors.items():
            if (unread_offset_count := self._known_end(partition_id) - min(cursor)) > 0:
                ranges_with_cursors.append(
                    (
                        MessageRange(
                            *partition_id, min(cursor), 0, 0, 0, 0, 0, unread_offset_count
                        ),
                        cursor,
                    )
                )
        return ranges_with_cursors
