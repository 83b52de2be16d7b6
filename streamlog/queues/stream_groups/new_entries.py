"""Delivers a group's entries for the first time, and lets its consumers wait for them.

Waiting and taking are separate calls. A consumer that leaves while it waits has therefore taken
nothing, and one that waits for several streams takes only what it returns.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Final

from replication.wakeup import Wakeup
from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.core.dispatcher import QueueDispatcher, RowLease
from streamlog.queues.core.pending import PendingEntryList, PendingId
from streamlog.queues.core.state import READY
from streamlog.queues.intake import TopicIntake
from streamlog.queues.receivers import QueueReceiver
from streamlog.queues.rows import enumerate_records
from streamlog.queues.stream_groups.pages import EntryPage, id_from_proto, id_to_proto
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.stream_groups_pb2 import GroupRequest, GroupResponse
from streamlog.queues.workers import QueueWorkers

WOKEN_CONSUMER_HEAD_START_MS: Final = 50
"""How long a woken consumer has to take the new entries before the next one is woken."""


class _Waiter(QueueReceiver):
    """A waiting Redis consumer. It counts against the queue's limit of receivers, but gets no leases."""

    def accept_leases(self, leases: Sequence[RowLease], lease_ms: int, now_ms: float) -> None:
        raise NotImplementedError


class NewEntryDelivery:
    """Delivers the stream entries that a Redis consumer group has not delivered before.

    The caller commits the resulting changes to the queue.
    """

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        pending: PendingEntryList,
        workers: QueueWorkers,
        intake: TopicIntake,
        topic_access: TopicAccess,
    ) -> None:
        self._dispatcher = dispatcher
        self._pending_entries = pending
        self._workers = workers
        self._intake = intake
        self._topic_access = topic_access
        self._partition = dispatcher.head.group.topic_id, 0
        self._waiter_lock = asyncio.Lock()
        self._changed = Wakeup()
        self._turn_ends_ms = -inf
        self.notify = self._changed.notify
        """Wakes the waiting consumers. The queue calls it whenever there may be something to take."""
        self.waiting_count = 0

    async def wait_for_entries(self, user: str) -> None:
        """Block a Redis consumer until the group has new entries, and the consumers before it had their turn.

        Raises StreamlogError if the group cannot deliver, for example because its queue is suspended.
        """
        self.waiting_count += 1
        try:
            with self._workers.attach_receiver(_Waiter(), user, self.notify):
                async with self._waiter_lock:
                    while (left_ms := self._wait_ms()) > 0:
                        with suppress(TimeoutError):
                            async with asyncio.timeout(left_ms / 1_000 if left_ms < inf else None):
                                await self._changed.wait()
                    self._turn_ends_ms = (
                        self._workers.current_time().monotonic_ms + WOKEN_CONSUMER_HEAD_START_MS
                    )
        finally:
            self.waiting_count -= 1

    def _wait_ms(self) -> float:
        """Return how long the first waiting consumer must still wait, which may be infinity."""
        self._workers.commits.check_running()
        self._check_not_stuck()
        if not self._dispatcher.open_messages.has_deliverable():
            return inf
        due_ms = max(self._dispatcher.next_delivery_ms, self._turn_ends_ms)
        left_ms = due_ms - self._workers.current_time().monotonic_ms
        return max(1, left_ms) if left_ms > 0 else 0

    def _check_not_stuck(self) -> None:
        """Raise an error if the group cannot deliver, because it would otherwise look empty."""
        queue = self._dispatcher
        if queue.held_reason:
            error_message = (
                f"the group's queue {queue.head.name} delivers nothing, because {queue.held_reason}"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        if queue.open_messages.is_blocked() and self._intake.unread_count():
            error_message = (
                f"the group has reached its limit of {queue.open_messages.limit:,} pending entries."
            )
            raise StreamlogError(
                Reason.INVALID_REQUEST, error_message + " Acknowledge some with XACK."
            )

    def entries_from_earlier_attempts(self, request: GroupRequest) -> list[PendingId]:
        """Return the ids of the entries that earlier attempts of this call gave to the consumer."""
        pending_entries = self._pending_entries
        ids = (
            pending_entries.ids(consumer.id)
            if (consumer := pending_entries.holders.get(request.holder))
            else ()
        )
        return [
            entry_id
            for entry_id in ids
            if pending_entries.delivery(entry_id).lease == request.call_id
        ]

    async def take(
        self, request: GroupRequest, readable_offsets: range, check_current: Callable[[], None]
    ) -> GroupResponse:
        """Deliver the group's next entries to the requesting consumer, and mark them as pending.

        The callback `check_current` raises an error if the caller no longer waits for this attempt.
        """
        queue = self._dispatcher
        page = EntryPage(request.count)
        if request.is_repeated and (ids := self.entries_from_earlier_attempts(request)):
            records_per_range = await self._topic_access.read_records(
                list(map(self._pending_entries.message, ids))
            )
            for entry_id, record_runs in zip(ids, records_per_range, strict=True):
                page.add(entry_id, record_runs[0].records[0] if record_runs else None)
        while page.room and queue.next_delivery_ms <= self._workers.current_time().monotonic_ms:
            if queue.open_messages.has_deliverable():
                await self._take_from_first_range(request, readable_offsets, page, check_current)
                continue
            is_behind = min(queue.cursors.get(self._partition, (inf,))) < readable_offsets.stop
            if not (
                is_behind and await self._intake.read_from_partitions(frozenset([self._partition]))
            ):
                break
            await asyncio.sleep(0)
        self._turn_ends_ms = -inf
        self.notify()
        if not (page.response.entries or request.has_entries):
            self._check_not_stuck()
        return page.response

    async def _take_from_first_range(
        self,
        request: GroupRequest,
        readable_offsets: range,
        page: EntryPage,
        check_current: Callable[[], None],
    ) -> None:
        queue = self._dispatcher
        open_messages = self._dispatcher.open_messages
        first_message_id, entry_count = next(open_messages.deliverable_range_lengths())
        message_range = open_messages.messages[first_message_id]
        entry_count = min(entry_count, page.room_for(message_range.size_bytes))
        (record_runs,) = await self._topic_access.read_records(
            [message_range.subrange(0, entry_count)]
        )
        check_current()
        if (
            open_messages.messages.get(first_message_id) is not message_range
            or first_message_id not in open_messages.by_phase[READY]
        ):
            return  # Another consumer was faster.
        now = self._workers.current_time()
        records_by_index = dict(enumerate_records(record_runs))
        group = queue.head.group
        start_after_id = id_from_proto(group.after)
        last_delivered_id = id_from_proto(group.last_delivered)
        consumer_id = 0
        if request.fixed_time_ms not in (
            0,
            start_after_id[0],
        ):  # No entry could ever reach that time.
            start_after_id = 0, 0
        entry_count = queue.throttle.allowed_now(entry_count, now.monotonic_ms)
        for index in range(entry_count):
            record, timestamp_ms = records_by_index.get(index, (None, 0))
            entry_id = request.fixed_time_ms or max(1, timestamp_ms), message_range.offset + index
            is_deleted = record is None or entry_id[1] < readable_offsets.start
            if is_deleted or entry_id <= start_after_id:
                dropped_count = queue.drop_messages(
                    range(first_message_id + index, first_message_id + index + 1)
                )
                queue.uncommitted_counter_deltas["deleted" if is_deleted else "filtered"] += (
                    dropped_count
                )
                continue
            consumer_id = consumer_id or self._pending_entries.touch_consumer(
                request.holder, now.wall_ms, is_active=True
            )
            self._pending_entries.add(
                first_message_id + index, entry_id[0], consumer_id, request.call_id, now.wall_ms
            )
            page.add(entry_id, record)
            last_delivered_id = max(last_delivered_id, entry_id)
        group.last_delivered.CopyFrom(id_to_proto(last_delivered_id))
        queue.throttle.charge_deliveries(entry_count, now.monotonic_ms)
