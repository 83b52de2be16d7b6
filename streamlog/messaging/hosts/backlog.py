"""Applies a queue's arguments to its messages: length limits, expiry, delivery limit, dead letters.

As in RabbitMQ, limits count the ready messages only, and a message expires when it is the next one.

Invariant: a dead or forwarded message stays taken until all its destinations have stored it, so a
failure can repeat it but cannot lose it.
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
OVERFLOW_MAX: Final = 1_000
"""Publishers are slowed down while this many messages wait to be dropped or dead-lettered."""
OVERFLOW_POLL_MS: Final = 10
RETURN: Final = "return"
"""The settlement that requeues a message which a client has seen, without counting its delivery."""
Settlement: TypeAlias = "Disposition | Literal['return']"

MessageSource = Callable[[int], Awaitable[list[TakenMessage]]]
"""A function that takes specific messages from the store, instead of the next ones in order."""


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
        """Close the store, and drop the reference to the host."""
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
                if self._ready_count != (ready := self.store.ready_count):
                    self._ready_bytes = await self.store.ready_bytes()
                    self._ready_count = ready

    async def publish(self, batch: pb.Publish) -> pb.CarryResponse:
        """Store a published batch, or as many of its first records as the queue's length limits allow.

        The response has the number of stored records. For a repeated batch, that is the number that the
        earlier attempt stored.
        """
        records = list(map(Record.FromString, batch.records))
        now_ms = self._clock.wall_ms()
        for each in records:
            each.timestamp_delta_ms = now_ms
        if not self.has_length_limit:
            await self.store.append(records, batch)
            return pb.CarryResponse(messages=len(records))
        # The wait is bounded, because the queue's own dead letters may be among these records.
        for _ in range(RETRY_MS // OVERFLOW_POLL_MS):
            excess = (self.store.ready_count - self._length_max) if self._drops_head else 0
            if len(self.to_forward) + max(0, excess) < OVERFLOW_MAX:
                break
            await asyncio.sleep(OVERFLOW_POLL_MS / 1_000)
        async with self._length_limit_lock:
            count = self._count_records_that_fit(records)
            joined = set(batch.joined)
            if batch.transactional_id and count < len(records):
                count = 0
            while count in joined:
                count -= 1
            if count or batch.may_be_repeated:
                count = await self.store.append(records[:count], batch)
                self._ready_bytes += sum([len(each.value) for each in records[:count]])
                self._ready_count += count
        if count == len(records):
            return pb.CarryResponse(messages=count)
        is_passed_on = self._options.overflow == "reject-publish-dlx" and not batch.transactional_id
        if is_passed_on:
            self._forwarder.dead_letter_overflow(self._queue, records[count:])
        why = f"queue {self._queue.name!r} has reached its x-max-length or x-max-length-bytes"
        retry_after_ms = 0 if is_passed_on else RETRY_MS
        full = StreamlogError(Reason.QUEUE_FULL, why, retry_after_ms=retry_after_ms)
        return pb.CarryResponse(messages=count, refusal=to_proto(full))

    def _count_records_that_fit(self, records: Sequence[Record]) -> int:
        if self._drops_head:
            return len(records)
        sizes = accumulate(len(each.value) for each in records)
        fitting = sum(self._ready_bytes + size <= self._bytes_max for size in sizes)
        return int(max(0, min(fitting, self._length_max - self.store.ready_count)))

    async def take(
        self, count: int, as_of_ms: int, source: MessageSource | None = None
    ) -> list[TakenMessage]:
        """Take up to `count` messages for consumers, and dead-letter or drop any that have expired.

        A message that was never delivered has expired if its time ran out before `as_of_ms`. A
        redelivered message is compared with the current time.
        """
        while taken := await self._take_from_store(count, source):
            alive = list[TakenMessage]()
            expired = list[bytes]()
            now_ms = self._clock.wall_ms()
            for each in taken:
                evaluated_at_ms = now_ms if each.redelivered else as_of_ms
                if self._expiry_ms(each.record, each.stored_at_ms) < evaluated_at_ms:
                    expired.append(each.receipt)
                else:
                    alive.append(
                        each if each.deliveries < 2 else self._with_delivery_count_header(each)
                    )
            self._dead_letter_or_drop(expired, EXPIRED)
            if alive:
                return alive
            await asyncio.sleep(0)
        return []

    async def _take_from_store(
        self, count: int, source: MessageSource | None = None
    ) -> list[TakenMessage]:
        taken = await (source or self.store.take)(count) if self.store.has_deliverable else []
        if self._bytes_max < inf:
            self._ready_bytes -= sum([len(each.record.value) for each in taken])
            self._ready_count -= len(taken)
        return taken

    async def browse(self, page: pb.Browse) -> pb.CarryResponse:
        """Return a page of messages without taking them.

        Expired ones appear only while a consumer has them.
        """
        is_search = page.HasField("group_id")
        now_ms = self._clock.wall_ms()
        found, next_number = await self.store.browse(
            page.first, SEARCH_STEP_MESSAGES if is_search else max(page.count, STEP_MESSAGES)
        )
        shown = [
            each
            for each in found
            if not is_search or group_id(each.record) == page.group_id
            if each.is_taken or self._expiry_ms(each.record, each.enqueued_at_ms) >= now_ms
        ]
        if len(shown) > page.count:
            next_number = shown[page.count].sequence_number
        return pb.CarryResponse(browsed=shown[: page.count], next_number=next_number)

    def _expiry_ms(self, record: Record, stored_at_ms: int) -> float:
        own_ms = expiration_ms(record)
        return stored_at_ms + (self._ttl_ms if own_ms is None else min(own_ms, self._ttl_ms))

    def _with_delivery_count_header(self, taken: TakenMessage) -> TakenMessage:
        if self._options.type != "quorum":
            return taken
        envelope = Envelope.from_record(taken.record)
        headers = {**(envelope.headers or {}), "x-delivery-count": taken.deliveries - 1}
        data = replace(envelope, headers=headers).serialize_record(taken.record.value)
        return taken._replace(record=Record.FromString(data))

    async def settle(self, receipts: Sequence[bytes], how: Settlement) -> None:
        """Apply a consumer's settlement. It may be repeated after an error."""
        options = self._options
        is_plain = options.delivery_limit < 0 and self._bytes_max == inf and not options.retry_type
        for first in range(0, len(receipts), STEP_MESSAGES):
            if first:
                await asyncio.sleep(0)
            part = receipts[first : first + STEP_MESSAGES]
            if how == DISPOSITION_REJECT:
                self._dead_letter_or_drop(part, REJECTED)
            elif how != RETURN and (how == DISPOSITION_ACK or is_plain):
                self.store.settle(part, how)
            else:
                await self._requeue(part, how)

    async def _requeue(self, receipts: Sequence[bytes], how: Settlement) -> None:
        """Requeue messages, applying the queue's retry delay, delivery limit and size accounting."""
        options = self._options
        has_failed = how == DISPOSITION_NACK
        spent = []
        sizes = {}
        by_delay_ms = dict[int, list[bytes]]()
        for receipt in dict.fromkeys(receipts):
            taken = await self.store.get_taken(receipt)
            if taken and has_failed and 0 <= options.delivery_limit < taken.deliveries:
                spent.append(receipt)
            elif taken:
                sizes[receipt] = len(taken.record.value)
                failures = taken.deliveries if has_failed else taken.deliveries - 1
                delay_ms = options.retry_delay_ms(failures, has_failed=has_failed)
                by_delay_ms.setdefault(delay_ms, []).append(receipt)
        self._dead_letter_or_drop(spent, DELIVERY_LIMIT)
        self._ready_bytes += sum(sizes.values())
        self._ready_count += len(sizes)
        if how == DISPOSITION_RELEASE:
            self.store.settle(list(sizes), DISPOSITION_RELEASE)
            return
        for delay_ms, delayed in by_delay_ms.items():
            self.store.requeue_with_delay(delayed, delay_ms, has_failed=has_failed)

    async def remove_excess_and_expired(self) -> float:
        """Remove the overflowing and expired messages, and return the wall-clock time of the next check.

        For a forwarding queue, begin to forward the next messages instead.
        """
        store = self.store
        if self._queue.forward_to:
            if len(self.to_forward) < STEP_MESSAGES:
                self._dead_letter_or_drop(
                    [each.receipt for each in await self._take_from_store(STEP_MESSAGES)], FORWARDED
                )
            return inf
        await self._recount_ready_bytes()
        while store.has_deliverable:
            now_ms = self._clock.wall_ms()
            reason = MAX_LENGTH_REACHED
            if not (count := self._drops_head and await self._count_to_drop()):
                if not (first := await store.peek(1)):
                    break
                if (next_ms := self._expiry_ms(*first[0])) > now_ms:
                    return next_ms
                times = [
                    self._expiry_ms(*each) - now_ms for each in await store.peek(STEP_MESSAGES)
                ]
                count = len(list(takewhile(lambda ms: ms <= 0, times)))
                reason = EXPIRED
            if not (taken := await self._take_from_store(count)):
                return now_ms + RETRY_MS  # The native queue is paused.
            gone = list[bytes]()
            spared = list[bytes]()
            for each in taken:  # A message of a higher priority may have arrived since the peek.
                is_alive = self._expiry_ms(each.record, each.stored_at_ms) > now_ms
                (spared if reason == EXPIRED and is_alive else gone).append(each.receipt)
            self._dead_letter_or_drop(gone, reason)
            await self.settle(spared, DISPOSITION_RELEASE)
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
        count = int(max(0, min(self.store.ready_count - self._length_max, STEP_MESSAGES)))
        if (excess_bytes := self._ready_bytes - self._bytes_max) > 0:
            sizes = accumulate(
                len(record.value) for record, _ in await self.store.peek(STEP_MESSAGES)
            )
            count = max(count, 1 + sum(size < excess_bytes for size in sizes))
        return count

    def purge(self) -> int:
        """Drop the ready messages, and return their number."""
        count = self.store.ready_count
        self._ready_bytes = 0
        self._ready_count = 0
        self.store.purge()
        return count

    def _dead_letter_or_drop(self, receipts: Sequence[bytes], reason: str) -> None:
        """Queue these messages for dead-lettering or forwarding, or drop them if they have no target."""
        if not receipts:
            return
        self._forwarder.counters[reason] += len(receipts)
        is_dropped = reason == EXPIRED and not self._options.dead_letter_expired
        if is_dropped or (reason != FORWARDED and self._options.dead_letter_exchange is None):
            self.store.settle(receipts, DISPOSITION_REJECT)
            return
        if not self.to_forward:
            self._tasks.start(self._forward_all(), "forward a queue's messages")
        self.to_forward += [(each, reason) for each in receipts]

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
        letters: dict[bytes, tuple[Record, str]] = {}
        count = 0
        room = RECEIVE_BYTES_MAX
        for receipt, reason in self.to_forward[:STEP_MESSAGES]:
            count += 1
            if taken := await self.store.get_taken(receipt):
                letters[receipt] = self.confirmed_settlements.dead_letter_record(taken), reason
                if (room := room - letters[receipt][0].ByteSize()) <= 0:
                    break
        await self._forwarder.forward(
            self._queue, list(letters.values()), self._set_forwarding_problem
        )
        self.store.settle(list(letters), DISPOSITION_ACK)
        gone = [receipt for receipt, _ in self.to_forward[:count]]
        self.confirmed_settlements.confirm(gone, lost=gone - letters.keys())
        del self.to_forward[:count]

    def _set_forwarding_problem(self, error: StreamlogError) -> None:
        self.forwarding_problem = error.message
