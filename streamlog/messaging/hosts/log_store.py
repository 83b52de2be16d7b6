"""Keeps the messages of a stored queue in a native queue, and trims that queue's own topic."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Final

from streamlog.messaging.hosts.store import MessageStore, TakenMessage
from streamlog.messaging.v1.links_pb2 import Browsed, Publish
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.queues.core.dispatcher import RECEIVE_BYTES_MAX
from streamlog.queues.core.state import LEASED
from streamlog.queues.deliveries import DeliveredRun
from streamlog.queues.queue import RunningQueue
from streamlog.queues.receipts import message_key_of
from streamlog.queues.rows import enumerate_records, priority_of
from streamlog.queues.session_index import SessionIndex
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.leader_service_pb2 import AppendRequest
from streamlog.v1.queue_service_pb2 import DISPOSITION_NACK, DISPOSITION_RELEASE, Disposition
from streamlog.v1.record_pb2 import Record

TRIM_INTERVAL_S: Final = 5.0
"""Settled messages are deleted from the topic after this time."""
SMALL_TRIM_BYTES: Final = 1 << 20
SMALL_TRIMS_MAX: Final = 50
"""How many trims that free less than SMALL_TRIM_BYTES a node may make per TRIM_INTERVAL_S.

A trim deletes settled messages from a queue's topic, and replaces a file on every replica.
"""
SIZE_SCAN_CHUNK_RECORDS: Final = 32


class TrimRateLimiter:
    """Limits how often one node trims a queue's topic when the trim frees only a few bytes."""

    def __init__(self) -> None:
        self._recent_trim_times_s: deque[float] = deque(maxlen=SMALL_TRIMS_MAX)

    def try_acquire(self, size_bytes: int) -> bool:
        """Return whether a topic may be trimmed now to free about `size_bytes`.

        A large trim is always allowed. A small one that is allowed counts against the rate limit.
        """
        if size_bytes >= SMALL_TRIM_BYTES:
            return True
        now_s = asyncio.get_running_loop().time()
        if (
            len(self._recent_trim_times_s) == SMALL_TRIMS_MAX
            and now_s < self._recent_trim_times_s[0] + TRIM_INTERVAL_S
        ):
            return False
        self._recent_trim_times_s.append(now_s)
        return True


class NativeQueueStore(MessageStore):
    """A store that keeps its messages in a running native queue.

    `own_partition` is the partition of the queue's own topic. It is None if the queue reads other topics.
    """

    def __init__(
        self,
        queue: RunningQueue,
        topic_access: TopicAccess,
        pace: TrimRateLimiter,
        own_partition: PartitionId | None,
        wake: Callable[[], None],
    ) -> None:
        self._queue = queue
        self._topic_access = topic_access
        self._own_partition = own_partition
        self._worker = queue.attach_local_worker(wake)
        self.topics = queue.topics
        self.recipients = self._worker.recipients
        self._trim_limiter = pace
        self._bytes_taken_since_trim = 0
        self._trimmed_to_offset = 0
        self._is_trim_due = False
        self._transactional_appends = 1
        """How often a transactional append has started or ended since transactions were last seen closed.

        At 0, `wait_for_transactions` has nothing to wait for. It starts at 1, so that the first call checks
        the topic.
        """
        self._redelivered_receipts: set[bytes] = set()
        """The receipts of the taken messages that a client may have had before."""
        self._unseen_message_keys: set[bytes] = set()
        """The keys of the messages that were requeued before any client saw them.

        The native queue marks them as redelivered, and this store clears that flag on their next delivery.
        """
        self._schedule_trim()

    @property
    def ready_count(self) -> int:
        return self._worker.ready_count

    @property
    def has_deliverable(self) -> bool:
        return self._worker.has_deliverable

    @property
    def has_leases(self) -> bool:
        return self._worker.may_have_inherited_leases

    @property
    def is_recovering(self) -> bool:
        if self._own_partition is None:  # A queue that native workers share has no order to keep.
            return False
        return (
            self._worker.recipients.are_awaited
            or self._queue.workers.inherited_leases.is_unresolved
        )

    @property
    def has_ended(self) -> bool:
        is_deleted = self._own_partition is not None and not self._topic_access.view.topic_by_id(
            self._own_partition[0]
        )
        return self._worker.commits.has_ended or is_deleted or self._queue.topics != self.topics

    async def append(self, records: Sequence[Record], batch: Publish) -> int:
        assert self._own_partition is not None  # No message is routed to any other queue.
        request = AppendRequest(
            producer_id=batch.producer_id, epoch=batch.epoch, records={"records": records}
        )
        if batch.transactional_id:
            request.transactional_id = batch.transactional_id
            request.sequence = batch.sequence
            self._transactional_appends += 1
        try:
            append_result = await self._topic_access.send_append(self._own_partition, request)
        finally:
            if batch.transactional_id:
                self._transactional_appends += 1
        self._worker.on_appended(self._own_partition, append_result.end)
        if batch.transactional_id:
            return len(records)
        return append_result.record_count or len(records)

    async def wait_for_transactions(self) -> bool:
        if self._own_partition is None or not (seen_append_count := self._transactional_appends):
            return True
        bounds = await self._topic_access.bounds(self._own_partition)
        if bounds.HasField("held_at") and bounds.held_at < bounds.end:
            return False
        await self._queue.catch_up()  # This passes over the aborted records.
        self._transactional_appends -= seen_append_count
        return True

    async def take(self, count: int) -> list[TakenMessage]:
        keeps_order = self._own_partition is not None
        return self._to_taken_messages(await self._worker.lease(count, keeps_order=keeps_order))

    def start_session_index(self, wake: Callable[[], None]) -> SessionIndex:
        """Create and return an index of the queue's messages by message session."""
        return self._worker.start_session_index(self._queue.sessions, wake)

    @property
    def is_paused(self) -> bool:
        """Whether the queue cannot deliver for now, so that `take_by_id` would return nothing."""
        return self._worker.is_paused

    async def take_by_id(self, ids: Sequence[int]) -> list[TakenMessage]:
        """Take specific messages, named by their ids in the index of message sessions.

        The deliveries are committed before the call returns, so that delivery counts are exact.
        """
        taken_messages = self._to_taken_messages(await self._worker.lease_by_id(ids))
        return [message._replace(redelivered=message.deliveries > 1) for message in taken_messages]

    def _to_taken_messages(self, runs: Sequence[DeliveredRun]) -> list[TakenMessage]:
        self._bytes_taken_since_trim += sum(
            [len(run.records) * run.records[0].ByteSize() for run in runs]
        )
        taken_messages = [message for run in runs for message in _messages_of_run(run)]
        return [
            self._with_true_redelivered_flag(message) if message.redelivered else message
            for message in taken_messages
        ]

    def _with_true_redelivered_flag(self, taken_message: TakenMessage) -> TakenMessage:
        """Clear the redelivered flag of a message that has never reached a client."""
        was_unseen = (
            message_key := message_key_of(taken_message.receipt)
        ) in self._unseen_message_keys
        self._unseen_message_keys.discard(message_key)
        if was_unseen and taken_message.deliveries == 1:
            return taken_message._replace(redelivered=False)
        self._redelivered_receipts.add(taken_message.receipt)
        return taken_message

    async def peek(self, count: int) -> list[tuple[Record, int]]:
        return [
            record_and_time
            for _, record_and_time in enumerate_records(await self._worker.peek(count))
        ]

    async def browse(self, first_sequence_number: int, count: int) -> tuple[list[Browsed], int]:
        browsed_messages = list[Browsed]()
        remaining_bytes = RECEIVE_BYTES_MAX
        sequence_number = 0
        messages = (
            self._worker.list_unfinished(self._own_partition, first_sequence_number - 1, count)
            if self._own_partition
            else []
        )
        for message, delivery, offsets_by_priority in messages:  # Unread records may have any size.
            sequence_number = message.offset + 1
            is_taken = delivery.phase == LEASED
            for _, (record, enqueued_at_ms) in enumerate_records(
                (await self._topic_access.read_records([message]))[0]
            ):
                remaining_bytes -= record.ByteSize()
                if (
                    not offsets_by_priority
                    or message.offset >= offsets_by_priority[priority_of(record)]
                ):
                    browsed_message = Browsed(
                        record=record,
                        sequence_number=sequence_number,
                        enqueued_at_ms=enqueued_at_ms,
                    )
                    browsed_message.failures = (
                        max(0, delivery.attempts - 1) if is_taken else delivery.attempts
                    )
                    browsed_message.is_taken = is_taken
                    browsed_messages.append(browsed_message)
            if remaining_bytes <= 0:
                break
        return browsed_messages, sequence_number + 1 if remaining_bytes <= 0 or len(
            messages
        ) == count else 0

    def is_taken(self, receipt: bytes) -> bool:
        return self._worker.lease_of(receipt) is not None

    async def get_taken(self, receipt: bytes) -> TakenMessage | None:
        leased_run = await self._worker.read_leased(receipt)
        return leased_run and next(iter(_messages_of_run(leased_run)))

    def settle(self, receipts: Sequence[bytes], how: Disposition) -> None:
        if how == DISPOSITION_RELEASE and self._own_partition is not None:
            self._unseen_message_keys.update(
                message_key_of(receipt)
                for receipt in receipts
                if receipt not in self._redelivered_receipts
            )
        if self._redelivered_receipts:
            self._redelivered_receipts.difference_update(receipts)
        self._worker.settle(receipts, how)
        self._schedule_trim()

    def requeue_with_delay(
        self, receipts: Sequence[bytes], delay_ms: int, *, has_failed: bool
    ) -> None:
        self._redelivered_receipts.difference_update(receipts)
        disposition = DISPOSITION_NACK if has_failed else DISPOSITION_RELEASE
        self._worker.settle(receipts, disposition, delay_ms)

    def purge(self) -> None:
        self._unseen_message_keys.clear()
        self._worker.purge()
        self._bytes_taken_since_trim += SMALL_TRIM_BYTES
        self._schedule_trim()

    async def ready_bytes(self) -> int:
        total_bytes = 0
        for message_range, offsets_by_priority in self._worker.waiting_message_ranges():
            for chunk_start in range(0, message_range.length, SIZE_SCAN_CHUNK_RECORDS):
                chunk_range = message_range.subrange(
                    chunk_start, min(SIZE_SCAN_CHUNK_RECORDS, message_range.length - chunk_start)
                )
                for index, (record, _) in enumerate_records(
                    (await self._topic_access.read_records([chunk_range]))[0]
                ):
                    if (
                        not offsets_by_priority
                        or chunk_range.offset + index >= offsets_by_priority[priority_of(record)]
                    ):
                        total_bytes += len(record.value)
                await asyncio.sleep(0)
        return total_bytes

    def close(self) -> None:
        self._worker.close()

    def call_when_committed(self, callback: Callable[[], None], *, at_once: bool = False) -> None:
        commits = self._worker.commits
        commits.call_when_committed(commits.next_revision, callback)
        commits.request_commit(at_once=at_once)

    async def claim_inherited(self, receipts: Sequence[bytes]) -> None:
        self._redelivered_receipts.update(receipts)
        await self._worker.claim_leases(receipts)

    async def catch_up(self) -> None:
        if self._own_partition is not None:
            self._worker.on_appended(
                self._own_partition, await self._topic_access.end_offset(self._own_partition)
            )
        await self._queue.catch_up()

    def _schedule_trim(self) -> None:
        if self._own_partition is not None and not self._is_trim_due:
            self._is_trim_due = True
            self._queue.workers.start_task(self._trim(self._own_partition), "trim a stored queue")

    def _has_records_to_trim(self, partition: PartitionId) -> bool:
        return self._worker.first_unfinished(partition) > self._trimmed_to_offset

    async def _trim(self, partition: PartitionId) -> None:
        """Delete the records below the oldest message that is not settled."""
        await asyncio.sleep(TRIM_INTERVAL_S)
        while self._queue.staging.by_producer and not self._has_records_to_trim(partition):
            await asyncio.sleep(
                TRIM_INTERVAL_S
            )  # The node of that transaction may never settle again.
        while (trim_offset := self._worker.first_unfinished(partition)) > self._trimmed_to_offset:
            if not self._trim_limiter.try_acquire(self._bytes_taken_since_trim):
                await asyncio.sleep(TRIM_INTERVAL_S)
                continue
            self._bytes_taken_since_trim = 0
            with suppress(StreamlogError):
                await (
                    self._worker.commits.wait_for_commit()
                )  # The next coordinator must not miss them.
                await self._topic_access.trim(partition, trim_offset)
                self._trimmed_to_offset = trim_offset
            await asyncio.sleep(TRIM_INTERVAL_S)
        self._is_trim_due = False


def _messages_of_run(run: DeliveredRun) -> Iterable[TakenMessage]:
    delivery_columns = repeat(run.deliveries), repeat(run.redelivered)
    sequence_numbers = range(run.offset + 1, run.offset + 1 + len(run.records))
    return map(
        TakenMessage,
        run.receipts,
        run.records,
        run.timestamps_ms,
        *delivery_columns,
        sequence_numbers,
    )
