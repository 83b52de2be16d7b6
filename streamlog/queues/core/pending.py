"""Keeps the pending entries of a queue that is the consumer group of a Redis stream.

An entry is *pending* from its delivery to a named consumer, its *holder*, until it is acknowledged.
The queue's dispatcher sees it as a leased message without a timer. Its lease number is the id of
the call that delivered it, so a call that is repeated after a failover finds its entries again.

Invariant: a pending entry is a `MessageRange` of one message, so the dispatcher never splits it.
Its timestamp is the time part of its stream id, so that id is known even after the record is gone.
Invariant: an offset is pending at most once.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from sortedcontainers import SortedList

from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.core.dispatcher import QueueDispatcher
from streamlog.queues.core.state import (
    LEASED,
    DeliveryState,
    MessageRange,
    QueueState,
    StreamConsumer,
    add_stream_consumers,
)
from streamlog.queues.v1.queues_pb2 import QueueChange

HOLDERS_MAX: Final = 10_000
"""The most consumers that one Redis consumer group may have.

At this limit, a new consumer replaces the longest idle consumer that has no pending entries.
"""
DELETED_AT_ONCE: Final = 1_000
ANY_HOLDER: Final = 0
"""The special consumer id that selects the pending entries of all consumers of a Redis group."""

PendingId = tuple[int, int]
"""The id of a stream entry, as a pair of its time and its offset."""


class _PendingIndex:
    """Indexes a Redis consumer group's pending entries by their offset and by their consumer.

    The dispatcher refers to this index, so the index must not refer back, which would be a cycle.
    """

    def __init__(self) -> None:
        self.rows: dict[int, int] = {}
        """The queue's message id for each pending entry, by the entry's offset."""
        self.ids: dict[int, SortedList[PendingId]] = {}
        """The sorted ids of each consumer's pending entries, by consumer id. ANY_HOLDER maps to all of them.

        A consumer without pending entries is left out.
        """

    def add(self, row: int, message: MessageRange, delivery: DeliveryState) -> None:
        self.rows[message.offset] = row
        for consumer_id in (ANY_HOLDER, delivery.holder):
            if consumer_id not in self.ids:
                self.ids[consumer_id] = SortedList()
            self.ids[consumer_id].add((message.timestamp_ms, message.offset))

    def remove(self, message: MessageRange, delivery: DeliveryState) -> None:
        del self.rows[message.offset]
        for consumer_id in (ANY_HOLDER, delivery.holder):
            self.ids[consumer_id].remove((message.timestamp_ms, message.offset))
            if not self.ids[consumer_id]:
                del self.ids[consumer_id]


class PendingEntryList:
    """The consumers of one Redis consumer group and their unacknowledged entries.

    Like the dispatcher, it includes changes that are not committed yet.
    """

    def __init__(self, dispatcher: QueueDispatcher, stored: QueueState) -> None:
        self._dispatcher = dispatcher
        self._open_messages = dispatcher.open_messages
        self._index = _PendingIndex()
        self.holders = dict(stored.holders)
        self.consumer_names = {consumer.id: name for name, consumer in self.holders.items()}
        self._changed: dict[bytes, StreamConsumer | None] = {}
        self.must_commit = False
        """Whether the queue must commit, because its consumers have changed or a call's result was stored.

        If only the consumers' last-seen and last-active times have changed, they wait for another commit.
        """
        self._open_messages.on_pending_entry_closed = self._index.remove
        for message_id, delivery in stored.deliveries.items():
            if delivery.holder:
                self._index.add(message_id, stored.messages[message_id], delivery)

    def add_changes(self, change: QueueChange) -> None:
        """Write the consumers that were added, changed or deleted into the queue's next commit record."""
        add_stream_consumers(change, self._changed)
        self._changed = {}
        self.must_commit = False

    def touch_consumer(self, name: bytes, now_ms: int, *, is_active: bool = False) -> int:
        """Record that a Redis consumer was seen now, create it if it is new, and return its id.

        `is_active` says that the consumer has got entries, and not only asked for them.
        """
        if (consumer := self.holders.get(name)) is None:
            self._evict_idle_consumer()
            consumer = StreamConsumer(max(self.consumer_names, default=0) + 1, now_ms)
            self.consumer_names[consumer.id] = name
            self.must_commit = True
        active_at_ms = now_ms if is_active else consumer.active_at_ms
        self.holders[name] = self._changed[name] = StreamConsumer(consumer.id, now_ms, active_at_ms)
        return consumer.id

    def delete_consumer(self, name: bytes) -> int:
        """Delete a Redis consumer with its pending entries, and return how many entries were deleted.

        If the result is DELETED_AT_ONCE, the consumer still exists and may have more entries, so call
        this again.
        """
        if (consumer := self.holders.get(name)) is None:
            return 0
        if len(ids := list(islice(self.ids(consumer.id), DELETED_AT_ONCE))) < DELETED_AT_ONCE:
            del self.holders[name], self.consumer_names[consumer.id]
            self._changed[name] = None
            self.must_commit = True
        return sum(self.close(pending_id, "purged") for pending_id in ids)

    def _evict_idle_consumer(self) -> None:
        if len(self.holders) < HOLDERS_MAX:
            return
        idle_consumers = [
            (consumer.seen_at_ms, name)
            for name, consumer in self.holders.items()
            if not self.count(consumer.id)
        ]
        if not idle_consumers:
            error_message = (
                f"the group has {HOLDERS_MAX:,} consumers with pending entries, which is its limit"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        self.delete_consumer(min(idle_consumers)[1])

    def count(self, holder: int = ANY_HOLDER) -> int:
        """Return the number of one consumer's pending entries, or by default of the whole group's."""
        return len(self._index.ids.get(holder, ()))

    def ids(
        self,
        holder: int = ANY_HOLDER,
        first: PendingId | None = None,
        last: PendingId | None = None,
    ) -> Iterator[PendingId]:
        """Iterate in order over the ids of a consumer's pending entries, between inclusive bounds."""
        ids = self._index.ids.get(holder)
        return iter(()) if ids is None else ids.irange(first, last)

    def lowest_and_highest(self) -> list[PendingId]:
        """Return the lowest and the highest pending id, or nothing if no entry is pending."""
        ids = self._index.ids.get(ANY_HOLDER)
        return [ids[0], ids[-1]] if ids else []

    def __contains__(self, entry_id: PendingId) -> bool:
        return (
            entry_id[1] in self._index.rows and self.message(entry_id).timestamp_ms == entry_id[0]
        )

    def message_id_of(self, entry_id: PendingId) -> int | None:
        """Return the queue's message id for a stream entry, or None if the entry is not pending."""
        return self._index.rows[entry_id[1]] if entry_id in self else None

    def message(self, id_: PendingId) -> MessageRange:
        """Return the queue's description of a pending entry, such as its offset and its size."""
        return self._open_messages.messages[self._index.rows[id_[1]]]

    def delivery(self, entry_id: PendingId) -> DeliveryState:
        """Return the delivery state of a pending entry."""
        return self._open_messages.delivery_of(self._index.rows[entry_id[1]])

    def add(self, row: int, time_ms: int, holder: int, call_id: int, now_ms: int) -> None:
        """Deliver the first message of the ready range `row` to a consumer, as a pending entry.

        `time_ms` is the time part of the entry's stream id.
        """
        self._open_messages.split(row, 1)
        first_message = self._open_messages.messages[row]
        message = MessageRange(
            first_message.topic_id,
            first_message.partition,
            first_message.offset,
            first_message.size_bytes,
            first_message.key_hash,
            first_message.priority,
            timestamp_ms=time_ms,
            expires_at_ms=0,
        )
        if message.offset in self._index.rows:  # The group was set back to an earlier id.
            self._open_messages.remove_finished_range(self._index.rows[message.offset])
        self._open_messages.replace_with_message(row, message)
        self._set_delivery(row, DeliveryState(LEASED, 1, call_id, now_ms, now_ms, holder=holder))

    def redeliver(
        self,
        entry_id: PendingId,
        consumer_id: int,
        call_id: int,
        delivered_at_ms: int,
        delivery_count: int,
    ) -> None:
        """Record another delivery of a pending entry, to the same consumer or to another."""
        message_id = self._index.rows[entry_id[1]]
        old_delivery = self.delivery(entry_id)
        self._index.remove(self.message(entry_id), old_delivery)
        self._dispatcher.uncommitted_counter_deltas["redeliveries"] += 1
        self._set_delivery(
            message_id,
            old_delivery._replace(
                attempts=delivery_count, lease=call_id, until_ms=delivered_at_ms, holder=consumer_id
            ),
        )

    def release(self, entry_id: PendingId) -> None:
        """Make an entry ready again, because its consumer has never received it."""
        message_id = self._index.rows[entry_id[1]]
        self._index.remove(self.message(entry_id), self.delivery(entry_id))
        self._open_messages.set_delivery(message_id, DeliveryState())

    def close(self, id_: PendingId, total: str) -> bool:
        """Remove a pending entry from the group, and return whether it was pending.

        `total` names the counter of `QueueTotals` to increment, such as "purged".
        """
        if is_pending := id_ in self:
            self._dispatcher.uncommitted_counter_deltas[total] += (
                self._open_messages.remove_finished_range(self._index.rows[id_[1]])
            )
        return is_pending

    def _set_delivery(self, message_id: int, delivery: DeliveryState) -> None:
        self._open_messages.set_delivery(message_id, delivery)
        self._index.add(message_id, self._open_messages.messages[message_id], delivery)
        self._dispatcher.uncommitted_counter_deltas["deliveries"] += 1
