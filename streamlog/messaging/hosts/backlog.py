"""Applies a queue's arguments to its messages: length limits, expiry, delivery limit, dead letters.

As in RabbitMQ, the length limits count only the messages that are ready for delivery, and an
expired message is removed only when it reaches the head of the queue.

Invariant: a message that is being dead-lettered or forwarded stays unacknowledged in its queue
until all its destinations have stored it. So a failure can duplicate it, but cannot lose it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from itertools import accumulate, takewhile
from math import inf
from typing import Final, Literal, TypeAlias

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.messaging.hosts.confirmed_settlements import ConfirmedSettlements
from streamlog.messaging.hosts.forwarding import FORWARDED, MessageForwarder
from streamlog.messaging.hosts.store import MessageStore, TakenMessage
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.deaths import DELIVERY_LIMIT, EXPIRED, MAX_LENGTH_REACHED, REJECTED
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.model.messaging.envelope import Envelope, expiration_ms, group_id
from streamlog.queues.core.dispatcher import RECEIVE_BYTES_MAX
from streamlog.serving.error_mapping import to_proto
from streamlog.v1.queue_service_pb2 import (
    DISPOSITION_ACK,
    DISPOSITION_NACK,
    DISPOSITION_REJECT,
    DISPOSITION_RELEASE,
    Disposition,
)
from streamlog.v1.record_pb2 import Record

STEP_MESSAGES: Final = 250
"""The most messages that are settled, expired, dropped or forwarded at a time."""
SEARCH_STEP_MESSAGES: Final = 1_000
"""The most messages that one browse call examines when it looks for a message group."""
RETRY_MS: Final = 1_000
OVERFLOW_MESSAGES_MAX: Final = 1_000
"""Publishers are slowed down while this many messages wait to be dropped or dead-lettered."""
OVERFLOW_POLL_MS: Final = 10
RETURN: Final = "return"
"""The settlement that requeues a message which a client has seen, without counting its delivery."""
Settlement: TypeAlias = "Disposition | Literal['return']"

MessageSource = Callable[[int], Awaitable[list[TakenMessage]]]
"""A function that takes specific messages from the store, instead of the next ones in order.

Its argument is the most messages that it may return.
"""


class QueueBacklog:
    """One queue's messages, with its limits, expiry and dead-lettering applied.

    Only `publish` may run at the same time as another method.
    """

    def __init__(
        self,
        queue: CatalogQueue,
        store: MessageStore,
        forwarder: MessageForwarder,
        clock: Clock,
        tasks: TaskOwner,
        wake: Callable[[], None],
    ) -> None:
        self._queue = queue
        self.store = store
        self._forwarder = forwarder
        self._clock = clock
        self._tasks = tasks
        self._wake = wake
        self._options = options = queue_options(queue.arguments)
        self._length_max = inf if options.max_length is None else options.max_length
        self._bytes_max = inf if options.max_length_bytes is None else options.max_length_bytes
        self._ttl_ms = inf if options.message_ttl_ms is None else options.message_ttl_ms
        self.has_length_limit = min(self._length_max, self._bytes_max) < inf
        self._drops_head = self.has_length_limit and options.overflow == "drop-head"
        self._ready_bytes = self._ready_count = 0
        """The size and the number of the ready messages. They are tracked only if the size is limited."""
        self._length_limit_lock = asyncio.Lock()
        self.confirmed_settlements = ConfirmedSettlements(store)
        self.to_forward: list[tuple[bytes, str]] = []
        """The receipt of each message that waits to be dead-lettered or forwarded, and the reason."""
        self.forwarding_problem = ""
        """Why the messages in `to_forward` cannot be forwarded now, or ""."""

    def close(self) -> None:
        """Close the message store, and drop the callback that wakes the queue's host."""
        self.store.close()
        self._wake = lambda: None

    async def measure_usage(self) -> None:
        """Find out how many messages and bytes count against the queue's length limits."""
        if self.has_length_limit:
            await self.store.catch_up()
        await self._recount_ready_bytes()

    async def _recount_ready_bytes(self) -> None:
        """Recalculate the total size of the ready messages, if their tracked count is out of date.

        The count goes out of date after a repeated batch, a late acknowledgement, or a delivery to a
        worker of the native queue.
        """
        if self._bytes_max < inf and self._ready_count != self.store.ready_count:
            async with self._length_limit_lock:
                if self._ready_count != (ready_count := self.store.ready_count):
                    self._ready_bytes = await self.store.ready_bytes()
                    self._ready_count = ready_count

    async def publish(self, batch: pb.Publish) -> pb.CarryResponse:
        """Store a published batch, or as many of its first records as the queue's length limits allow.

        The response has the number of stored records. For a repeated batch, that is the number that the
        earlier attempt stored.
        """
        records = list(map(Record.FromString, batch.records))
        now_ms = self._clock.wall_ms()
        for record in records:
            record.timestamp_delta_ms = now_ms
        if not self.has_length_limit:
            await self.store.append(records, batch)
            return pb.CarryResponse(messages=len(records))
        # The wait is bounded, because the queue's own dead letters may be among these records.
        for _ in range(RETRY_MS // OVERFLOW_POLL_MS):
            excess_count = (self.store.ready_count - self._length_max) if self._drops_head else 0
            if len(self.to_forward) + max(0, excess_count) < OVERFLOW_MESSAGES_MAX:
                break
            await asyncio.sleep(OVERFLOW_POLL_MS / 1_000)
        async with self._length_limit_lock:
            admitted_count = self._count_records_that_fit(records)
            joined_indexes = set(batch.joined)
            if batch.transactional_id and admitted_count < len(records):
                admitted_count = 0
            while admitted_count in joined_indexes:
                admitted_count -= 1
            if admitted_count or batch.may_be_repeated:
                admitted_count = await self.store.append(records[:admitted_count], batch)
                self._ready_bytes += sum([len(record.value) for record in records[:admitted_count]])
                self._ready_count += admitted_count
        if admitted_count == len(records):
            return pb.CarryResponse(messages=admitted_count)
        is_dead_lettered = (
            self._options.overflow == "reject-publish-dlx" and not batch.transactional_id
        )
        if is_dead_lettered:
            self._forwarder.dead_letter_overflow(self._queue, records[admitted_count:])
        error_message = (
            f"queue {self._queue.name!r} has reached its x-max-length or x-max-length-bytes"
        )
        retry_after_ms = 0 if is_dead_lettered else RETRY_MS
        queue_full_error = StreamlogError(
            Reason.QUEUE_FULL, error_message, retry_after_ms=retry_after_ms
        )
        return pb.CarryResponse(messages=admitted_count, refusal=to_proto(queue_full_error))

    def _count_records_that_fit(self, records: Sequence[Record]) -> int:
        if self._drops_head:
            return len(records)
        cumulative_sizes = accumulate(len(record.value) for record in records)
        fitting_count = sum(
            self._ready_bytes + size <= self._bytes_max for size in cumulative_sizes
        )
        return int(max(0, min(fitting_count, self._length_max - self.store.ready_count)))

    async def take(
        self, count: int, expiry_cutoff_ms: int, source: MessageSource | None = None
    ) -> list[TakenMessage]:
        """Take up to `count` messages for consumers, and dead-letter or drop any that have expired.

        A message that was never delivered has expired if its time ran out before `expiry_cutoff_ms`. A
        redelivered message is compared with the current time.
        """
        while taken_messages := await self._take_from_store(count, source):
            unexpired_messages = list[TakenMessage]()
            expired_receipts = list[bytes]()
            now_ms = self._clock.wall_ms()
            for message in taken_messages:
                evaluated_at_ms = now_ms if message.redelivered else expiry_cutoff_ms
                if self._expiry_ms(message.record, message.stored_at_ms) < evaluated_at_ms:
                    expired_receipts.append(message.receipt)
                else:
                    unexpired_messages.append(
                        message
                        if message.deliveries < 2
                        else self._with_delivery_count_header(message)
                    )
            self._dead_letter_or_drop(expired_receipts, EXPIRED)
            if unexpired_messages:
                return unexpired_messages
            await asyncio.sleep(0)
        return []

    async def _take_from_store(
        self, count: int, source: MessageSource | None = None
    ) -> list[TakenMessage]:
        taken_messages = (
            await (source or self.store.take)(count) if self.store.has_deliverable else []
        )
        if self._bytes_max < inf:
            self._ready_bytes -= sum([len(message.record.value) for message in taken_messages])
            self._ready_count -= len(taken_messages)
        return taken_messages

    async def browse(self, browse_request: pb.Browse) -> pb.CarryResponse:
        """Return a page of messages without taking them.

        Expired ones appear only while a consumer has them.
        """
        is_group_search = browse_request.HasField("group_id")
        now_ms = self._clock.wall_ms()
        browsed_messages, next_sequence_number = await self.store.browse(
            browse_request.first,
            SEARCH_STEP_MESSAGES if is_group_search else max(browse_request.count, STEP_MESSAGES),
        )
        visible_messages = [
            message
            for message in browsed_messages
            if not is_group_search or group_id(message.record) == browse_request.group_id
            if message.is_taken or self._expiry_ms(message.record, message.enqueued_at_ms) >= now_ms
        ]
        if len(visible_messages) > browse_request.count:
            next_sequence_number = visible_messages[browse_request.count].sequence_number
        return pb.CarryResponse(
            browsed=visible_messages[: browse_request.count], next_number=next_sequence_number
        )

    def _expiry_ms(self, record: Record, stored_at_ms: int) -> float:
        message_ttl_ms = expiration_ms(record)
        return stored_at_ms + (
            self._ttl_ms if message_ttl_ms is None else min(message_ttl_ms, self._ttl_ms)
        )

    def _with_delivery_count_header(self, taken_message: TakenMessage) -> TakenMessage:
        if self._options.type != "quorum":
            return taken_message
        envelope = Envelope.from_record(taken_message.record)
        headers = {**(envelope.headers or {}), "x-delivery-count": taken_message.deliveries - 1}
        encoded_record = replace(envelope, headers=headers).serialize_record(
            taken_message.record.value
        )
        return taken_message._replace(record=Record.FromString(encoded_record))

    async def settle(self, receipts: Sequence[bytes], how: Settlement) -> None:
        """Acknowledge, reject or requeue the delivered messages with these receipts, as `how` says.

        The queue's dead-lettering, delivery limit and retry delay apply. The call may be repeated after an
        error.
        """
        options = self._options
        is_simple_requeue = (
            options.delivery_limit < 0 and self._bytes_max == inf and not options.retry_type
        )
        for chunk_start in range(0, len(receipts), STEP_MESSAGES):
            if chunk_start:
                await asyncio.sleep(0)
            chunk_receipts = receipts[chunk_start : chunk_start + STEP_MESSAGES]
            if how == DISPOSITION_REJECT:
                self._dead_letter_or_drop(chunk_receipts, REJECTED)
            elif how != RETURN and (how == DISPOSITION_ACK or is_simple_requeue):
                self.store.settle(chunk_receipts, how)
            else:
                await self._requeue(chunk_receipts, how)

    async def _requeue(self, receipts: Sequence[bytes], settlement: Settlement) -> None:
        """Requeue messages, applying the queue's retry delay, delivery limit and size accounting."""
        options = self._options
        has_failed = settlement == DISPOSITION_NACK
        exhausted_receipts = []
        sizes_by_receipt = {}
        receipts_by_delay_ms = dict[int, list[bytes]]()
        for receipt in dict.fromkeys(receipts):
            taken_message = await self.store.get_taken(receipt)
            if (
                taken_message
                and has_failed
                and 0 <= options.delivery_limit < taken_message.deliveries
            ):
                exhausted_receipts.append(receipt)
            elif taken_message:
                sizes_by_receipt[receipt] = len(taken_message.record.value)
                failure_count = (
                    taken_message.deliveries if has_failed else taken_message.deliveries - 1
                )
                delay_ms = options.retry_delay_ms(failure_count, has_failed=has_failed)
                receipts_by_delay_ms.setdefault(delay_ms, []).append(receipt)
        self._dead_letter_or_drop(exhausted_receipts, DELIVERY_LIMIT)
        self._ready_bytes += sum(sizes_by_receipt.values())
        self._ready_count += len(sizes_by_receipt)
        if settlement == DISPOSITION_RELEASE:
            self.store.settle(list(sizes_by_receipt), DISPOSITION_RELEASE)
            return
        for delay_ms, delayed_receipts in receipts_by_delay_ms.items():
            self.store.requeue_with_delay(delayed_receipts, delay_ms, has_failed=has_failed)

    async def remove_excess_and_expired(self) -> float:
        """Remove the overflowing and expired messages, and return the wall-clock time of the next check.

        An internal queue that only passes its messages on to an exchange (one with `forward_to`) instead
        begins to forward its next messages.
        """
        store = self.store
        if self._queue.forward_to:
            if len(self.to_forward) < STEP_MESSAGES:
                self._dead_letter_or_drop(
                    [message.receipt for message in await self._take_from_store(STEP_MESSAGES)],
                    FORWARDED,
                )
            return inf
        await self._recount_ready_bytes()
        while store.has_deliverable:
            now_ms = self._clock.wall_ms()
            reason = MAX_LENGTH_REACHED
            if not (removal_count := self._drops_head and await self._count_to_drop()):
                if not (head_messages := await store.peek(1)):
                    break
                if (next_expiry_ms := self._expiry_ms(*head_messages[0])) > now_ms:
                    return next_expiry_ms
                times_to_expiry_ms = [
                    self._expiry_ms(*record_and_time) - now_ms
                    for record_and_time in await store.peek(STEP_MESSAGES)
                ]
                removal_count = len(
                    list(takewhile(lambda remaining_ms: remaining_ms <= 0, times_to_expiry_ms))
                )
                reason = EXPIRED
            if not (taken_messages := await self._take_from_store(removal_count)):
                return now_ms + RETRY_MS  # The native queue is paused.
            dropped_receipts = list[bytes]()
            spared_receipts = list[bytes]()
            for (
                message
            ) in taken_messages:  # A message of a higher priority may have arrived since the peek.
                is_unexpired = self._expiry_ms(message.record, message.stored_at_ms) > now_ms
                (
                    spared_receipts if reason == EXPIRED and is_unexpired else dropped_receipts
                ).append(message.receipt)
            self._dead_letter_or_drop(dropped_receipts, reason)
            await self.settle(spared_receipts, DISPOSITION_RELEASE)
            await asyncio.sleep(0)
        return inf

    async def _count_to_drop(self) -> int:
        """Return how many of the oldest messages must be dropped to meet the queue's length limits.

        No message is dropped to make room for a message whose transaction may still abort.
        """
        count = await self._count_above_limits()
        return (
            min(count, await self._count_above_limits())
            if count and await self.store.wait_for_transactions()
            else 0
        )

    async def _count_above_limits(self) -> int:
        await self._recount_ready_bytes()
        excess_count = int(max(0, min(self.store.ready_count - self._length_max, STEP_MESSAGES)))
        if (excess_bytes := self._ready_bytes - self._bytes_max) > 0:
            cumulative_sizes = accumulate(
                len(record.value) for record, _ in await self.store.peek(STEP_MESSAGES)
            )
            excess_count = max(
                excess_count, 1 + sum(size < excess_bytes for size in cumulative_sizes)
            )
        return excess_count

    def purge(self) -> int:
        """Drop all messages that are ready for delivery, and return how many were dropped."""
        count = self.store.ready_count
        self._ready_bytes = 0
        self._ready_count = 0
        self.store.purge()
        return count

    def _dead_letter_or_drop(self, receipts: Sequence[bytes], reason: str) -> None:
        """Start dead-lettering or forwarding the messages with these receipts, in the background.

        They are dropped instead if the queue has no dead-letter exchange, or if they have expired and the
        queue does not dead-letter expired messages.
        """
        if not receipts:
            return
        self._forwarder.counters[reason] += len(receipts)
        is_dropped = reason == EXPIRED and not self._options.dead_letter_expired
        if is_dropped or (reason != FORWARDED and self._options.dead_letter_exchange is None):
            self.store.settle(receipts, DISPOSITION_REJECT)
            return
        if not self.to_forward:
            self._tasks.start(self._forward_all(), "forward a queue's messages")
        self.to_forward += [(receipt, reason) for receipt in receipts]

    async def _forward_all(self) -> None:
        while self.to_forward:
            try:
                await self._forward_batch()
                self.forwarding_problem = ""
            except StreamlogError as error:
                self._set_forwarding_problem(error)
                await asyncio.sleep(RETRY_MS / 1_000)
            self._wake()

    async def _forward_batch(self) -> None:
        records_and_reasons_by_receipt: dict[bytes, tuple[Record, str]] = {}
        handled_count = 0
        remaining_bytes = RECEIVE_BYTES_MAX
        for receipt, reason in self.to_forward[:STEP_MESSAGES]:
            handled_count += 1
            if taken_message := await self.store.get_taken(receipt):
                records_and_reasons_by_receipt[receipt] = (
                    self.confirmed_settlements.dead_letter_record(taken_message),
                    reason,
                )
                if (
                    remaining_bytes := remaining_bytes
                    - records_and_reasons_by_receipt[receipt][0].ByteSize()
                ) <= 0:
                    break
        await self._forwarder.forward(
            self._queue, list(records_and_reasons_by_receipt.values()), self._set_forwarding_problem
        )
        self.store.settle(list(records_and_reasons_by_receipt), DISPOSITION_ACK)
        handled_receipts = [receipt for receipt, _ in self.to_forward[:handled_count]]
        self.confirmed_settlements.confirm(
            handled_receipts, lost=handled_receipts - records_and_reasons_by_receipt.keys()
        )
        del self.to_forward[:handled_count]

    def _set_forwarding_problem(self, error: StreamlogError) -> None:
        self.forwarding_problem = error.message
