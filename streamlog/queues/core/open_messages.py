"""Indexes a queue's open messages by delivery order and deadline, and tracks their changes.

The messages are kept in *rows*. A row is one message or a run of them, and has the id of its first
message. A run is split when only some of its messages change their state.

Invariant: a message is *offered* for delivery when it is READY. With ordering per key, it must also
be the first message of its key, and no other message of that key may be leased. Dead messages do
not block their key.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, insort
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from math import inf
from typing import Final, NamedTuple

from sortedcontainers import SortedList

from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import QueueConfig
from streamlog.queues.core.state import DEAD, LEASED, READY, DeliveryState, MessageRange, QueueState

NEVER_DELIVERED: Final = DeliveryState()
"""The delivery state of a message that was never leased. It is compared by identity."""
READ_AHEAD_MESSAGES: Final = 2_000
READ_AHEAD_BYTES: Final = 8 << 20
"""The most bytes of deliverable messages that one priority level of a queue reads ahead.

The level also stops reading when it has READ_AHEAD_MESSAGES deliverable messages.
"""
CROWDED_KEYS_PER_LEVEL: Final = 200
"""The divisor that sets how many unfinished messages one key may have before more are postponed.

A key reaches that limit when it holds 1 / CROWDED_KEYS_PER_LEVEL of its priority level's capacity.
"""
SESSION_GRACE_MS: Final = 30_000
"""How long a lease that is tied to a Consume stream stays valid after the queue's coordinator fails.

The worker needs this time to reconnect, and keepalives may take 15 s to notice the failure.
"""

PartitionFilter = frozenset[PartitionId] | None
"""The partitions from which a receiver accepts messages, or None for all partitions."""


class LeaseOptions(NamedTuple):
    """The options with which one worker leases messages."""

    lease_ms: int
    partitions: PartitionFilter = None
    several_per_key: bool = False
    stream_id: int = 0
    """The id of the Consume stream whose closing ends these leases, or 0 if they end only by timing out."""
    grace_ms: int = SESSION_GRACE_MS
    ids: Sequence[int] = ()
    """The ids of specific messages to lease. If there are none, the next messages are leased."""

    @property
    def stored_lease_ms(self) -> int:
        """The lease length that is stored, which a new coordinator honours after a failover."""
        return min(self.lease_ms, self.grace_ms) if self.stream_id else self.lease_ms


class _PriorityLevel:
    """The deliverable messages of one priority level, and its count of all unfinished messages."""

    def __init__(self) -> None:
        self.offered: SortedList[int] = SortedList()
        self.deliverable_count = self.deliverable_bytes = self.open = 0


class OpenMessages:
    """The messages that a queue has read and not finished with, indexed for delivery and timeouts.

    Consecutive messages in the same state share one `MessageRange`, or *row*, which has the id of its
    first message. Change the rows only through the methods of this class, which keep the indexes
    current.
    """

    def __init__(self, stored: QueueState, config: QueueConfig) -> None:
        self.messages = stored.messages.copy()
        self._deliveries = stored.deliveries.copy()
        self.runs = sorted(id_ for id_, message_range in self.messages.items() if message_range.run)
        """The first ids of the message ranges that are stored as runs, in ascending order."""
        self.stream_leases: dict[int, LeaseOptions] = {}
        """The lease options of each message range whose lease ends when its worker's Consume stream closes.

        The key is the id of the range's first message.
        """
        self._deadlines: dict[int, float] = {}
        self._timers: list[tuple[float, int]] = []
        """A heap of (deadline, id). Entries that differ from `_deadlines` are stale."""
        self._uncommitted_ranges_by_id: dict[int, MessageRange] = {}
        self._changed: dict[int, DeliveryState] = {}
        self._newly_closed_ids: list[int] = []
        self._redriven_origins: dict[int, PartitionId] = {}
        self.on_pending_entry_closed: Callable[[MessageRange, DeliveryState], None] | None = None
        """A callback for each removed message that a Redis consumer or an open transaction was holding."""
        self.on_phase_change: Callable[[range, int | None, int | None], None] | None = None
        """A callback with the message ids, old phase and new phase whenever messages change their phase.

        A phase is READY, LEASED and so on, or None before a message is read and after it is finished. An
        index of all messages uses this callback. Setting it lifts the read-ahead limit.
        """
        self.postponed_keys: Sized = ()
        """The keys that have postponed messages."""
        self.limit = config.max_open
        """The most unfinished messages that the queue may keep in memory.

        It is the setting max.open, or less when the node is short of memory.
        """
        self.rebuild_indexes(config)

    def rebuild_indexes(self, config: QueueConfig) -> None:
        """Rebuild the indexes for these settings."""
        self._is_ordered_by_key = config.order == "key"
        self._levels = [_PriorityLevel() for _ in range(config.priority_levels)]
        self._max_open = config.max_open
        self.set_limit(config.max_open)
        self._level_by_deliverable_id: dict[int, _PriorityLevel] = {}
        self._deliverable_by_partition: dict[PartitionId, int] = {}
        """The number of message ranges that can be delivered now, for each partition that has any."""
        self._ids_by_key: dict[int, deque[int]] = {}
        self._leased_by_key: Counter[int] = Counter()
        """The number of leased messages per key hash. `_ids_by_key` has the same keys."""
        self.by_phase: list[dict[int, None]] = [{} for _ in range(5)]
        self.counts = [0] * 5
        """The number of unfinished messages in each phase, indexed by READY, LEASED and so on.

        `by_phase` has the first ids of their message ranges.
        """
        for id_ in sorted(self.messages):
            self._update_indexes(id_, None, self.delivery_of(id_).phase)

    def set_limit(self, count: int) -> None:
        """Limit the number of unfinished messages to `count`, or to the setting max.open if lower."""
        self.limit = min(count, self._max_open)
        self._open_limit_per_priority_level = max(1, self.limit // len(self._levels))
        self._key_backlog_threshold = max(
            1, self._open_limit_per_priority_level // CROWDED_KEYS_PER_LEVEL
        )

    @property
    def count(self) -> int:
        """The number of messages that the queue has read and not finished with."""
        return sum(self.counts)

    def delivery_of(self, id_: int) -> DeliveryState:
        """Return the delivery state of the message, or range of messages, that begins with this id."""
        return self._deliveries.get(id_, NEVER_DELIVERED)

    def row_of(self, id_: int) -> int | None:
        """Return the first id of the range that contains a message, or None if the queue has none."""
        if id_ in self.messages:
            return id_
        if index := bisect_left(self.runs, id_):
            first_id = self.runs[index - 1]
            return first_id if id_ < first_id + self.messages[first_id].run else None
        return None

    def room(self, level: int, *, is_wanted: bool = False) -> int:
        """Return how many more messages the queue may read into memory for a priority level.

        With `is_wanted`, a receiver is waiting for them, so the limit on reading ahead does not apply.
        """
        level_state = self._levels[level]
        free_count = self._open_limit_per_priority_level - level_state.open
        if self.postponed_keys and level_state.offered and not is_wanted:
            return 0  # Postponed messages are read twice, so read on only when workers need more.
        if not (is_wanted or self.on_phase_change):
            if level_state.deliverable_bytes >= READ_AHEAD_BYTES:
                return 0
            free_count = min(free_count, READ_AHEAD_MESSAGES - level_state.deliverable_count)
        return max(0, free_count)

    def is_full(self, message: MessageRange) -> bool:
        """Return whether the message's priority level has used up its share of max.open."""
        return self._priority_level_of(message).open >= self._open_limit_per_priority_level

    def is_key_crowded(self, message: MessageRange) -> bool:
        """Return whether a message's key has so many unfinished messages that it should be postponed.

        That is never the case while the message's priority level is less than half full.
        """
        has_long_backlog = (
            len(self._ids_by_key.get(message.key_hash, ())) >= self._key_backlog_threshold
        )
        return (
            has_long_backlog
            and 2 * self._priority_level_of(message).open >= self._open_limit_per_priority_level
        )

    def needs_more_of_key(self, key_hash: int, priorities: Iterable[int]) -> bool:
        """Return whether the queue should read more of a key's postponed messages.

        It should if few of the key's messages are left in memory, and these priorities have room for
        more.
        """
        top_level = len(self._levels) - 1
        return len(self._ids_by_key.get(key_hash, ())) <= self._key_backlog_threshold // 2 and all(
            self._levels[min(priority, top_level)].open < self._open_limit_per_priority_level
            for priority in priorities
        )

    def is_blocked(self) -> bool:
        """Return whether a priority level has reached its share of max.open, yet can deliver nothing."""
        return any(
            level.open >= self._open_limit_per_priority_level and not level.offered
            for level in self._levels
        )

    def has_deliverable(self, partition_filter: PartitionFilter = None) -> bool:
        """Return whether a message can be delivered now from the partitions in `partition_filter`, or from any."""
        return (
            bool(self._deliverable_by_partition)
            if partition_filter is None
            else not partition_filter.isdisjoint(self._deliverable_by_partition)
        )

    def deliverable_range_lengths(self) -> Iterator[tuple[int, int]]:
        """Yield the first id and the length of each deliverable range of the lowest priority, by id."""
        return ((id_, self.messages[id_].length) for id_ in self._levels[0].offered)

    def deliverable_messages(self) -> Iterator[MessageRange]:
        """Yield the messages that can be delivered now, as ranges in delivery order."""
        return (self.messages[id_] for level in reversed(self._levels) for id_ in level.offered)

    def in_delivery_order(
        self, partition_filter: PartitionFilter, *, several_per_key: bool
    ) -> Iterator[int]:
        """Yield the ids of the deliverable message ranges, in delivery order.

        The caller must lease each range before it asks for the next.
        """
        for level in reversed(self._levels):
            if partition_filter is not None:
                yield from (
                    id_
                    for id_ in list(level.offered)
                    if self._partition_of(id_) in partition_filter
                )
                continue
            while level.offered:
                id_ = level.offered[0]
                ids_of_key = (
                    self._ids_by_key.get(self.messages[id_].key_hash) if several_per_key else None
                )
                for range_id in ids_of_key or (id_,):
                    if self.delivery_of(range_id).phase != READY:
                        break
                    yield range_id

    def ready_among(self, ids: Iterable[int]) -> Iterator[int]:
        """Yield those of the ids whose messages are ready, after splitting each off its range."""
        for message_id in ids:
            if (range_id := self.row_of(message_id)) is not None and range_id in self.by_phase[
                READY
            ]:
                self.split_out_range(range_id, message_id, 1)
                yield message_id

    def add_ready_range(self, id_: int, message: MessageRange) -> None:
        """Add a newly read message, or range of messages, as ready for delivery."""
        self.messages[id_] = self._uncommitted_ranges_by_id[id_] = message
        if message.run:
            insort(self.runs, id_)
        self._update_indexes(id_, None, READY)

    def split(self, id_: int, length: int) -> None:
        """Split a range of messages after its first `length`. Both parts keep the delivery state."""
        original_range = self.messages[id_]
        if length >= original_range.length:
            return
        second_range_id = id_ + length
        delivery = self.delivery_of(id_)
        self.messages[id_] = self._uncommitted_ranges_by_id[id_] = original_range.subrange(
            0, length
        )
        self.messages[second_range_id] = self._uncommitted_ranges_by_id[second_range_id] = (
            original_range.subrange(length, original_range.run - length)
        )
        insort(self.runs, second_range_id)
        self.by_phase[delivery.phase][second_range_id] = None
        if delivery is not NEVER_DELIVERED:
            self._deliveries[second_range_id] = self._changed[second_range_id] = delivery
        if id_ in self._deadlines:
            self.set_timer(second_range_id, self._deadlines[id_])
        if id_ in self.stream_leases:
            self.stream_leases[second_range_id] = self.stream_leases[id_]
        if level := self._level_by_deliverable_id.get(id_):
            self._level_by_deliverable_id[second_range_id] = level
            level.offered.add(second_range_id)
            self._deliverable_by_partition[original_range.topic_id, original_range.partition] += 1

    def split_out_range(self, range_id: int, first_id: int, length: int) -> None:
        """Split the range `range_id`, so that `length` messages from `first_id` on form a range of their own."""
        if first_id > range_id:
            self.split(range_id, first_id - range_id)
        self.split(first_id, length)

    def replace_with_message(self, id_: int, message: MessageRange) -> None:
        """Replace a range of one message by a description that also has its key and priority.

        Call `rebuild_indexes` before the queue relies on the key for ordering.
        """
        phase = self.delivery_of(id_).phase
        self._update_indexes(id_, phase, None)
        if self.messages[id_].run:
            del self.runs[bisect_left(self.runs, id_)]
        self.messages[id_] = self._uncommitted_ranges_by_id[id_] = message
        self._update_indexes(id_, None, phase)

    def set_delivery(self, id_: int, delivery: DeliveryState, *, keeps_timer: bool = False) -> None:
        """Set the delivery state of a range of messages. Cancel its timer unless `keeps_timer`."""
        old_phase = self.delivery_of(id_).phase
        self._deliveries[id_] = self._changed[id_] = delivery
        if not keeps_timer:
            self._deadlines.pop(id_, None)
        if delivery.phase != LEASED:
            self.stream_leases.pop(id_, None)
        self._update_indexes(id_, old_phase, delivery.phase)

    def remove_finished_range(self, range_id: int) -> int:
        """Remove a range of messages that the queue has finished with, and return its length."""
        self._update_indexes(
            range_id, (delivery := self._deliveries.pop(range_id, NEVER_DELIVERED)).phase, None
        )
        if delivery.holder and self.on_pending_entry_closed:
            self.on_pending_entry_closed(self.messages[range_id], delivery)
        if (message := self.messages.pop(range_id)).run:
            del self.runs[bisect_left(self.runs, range_id)]
        for values_by_range_id in (
            self._deadlines,
            self._redriven_origins,
            self.stream_leases,
            self._uncommitted_ranges_by_id,
            self._changed,
        ):
            values_by_range_id.pop(range_id, None)
        self._newly_closed_ids.append(range_id)
        return message.length

    def set_origin(self, id_: int, partition: PartitionId) -> None:
        """Record the partition that a leased, redriven dead letter originally came from.

        Receivers that accept only certain partitions then see the message as part of that partition.
        """
        if id_ in self.by_phase[LEASED] and not self.messages[id_].run:
            self._redriven_origins[id_] = partition

    @property
    def has_changes(self) -> bool:
        """Whether a message has changed its delivery state, or was finished, since `take_changes`.

        Newly read messages do not count, because they can be read again after a failure.
        """
        return bool(self._changed or self._newly_closed_ids)

    def take_changes(self) -> tuple[dict[int, MessageRange], dict[int, DeliveryState], list[int]]:
        """Return and forget the uncommitted changes: new messages, delivery states and finished ids."""
        changes = self._uncommitted_ranges_by_id, self._changed, self._newly_closed_ids
        self._uncommitted_ranges_by_id = {}
        self._changed = {}
        self._newly_closed_ids = []
        return changes

    def set_timer(self, id_: int, deadline_ms: float) -> None:
        """Set the message's deadline, replacing any earlier one."""
        self._deadlines[id_] = deadline_ms
        heapq.heappush(self._timers, (deadline_ms, id_))
        if len(self._timers) > 2 * len(self._deadlines) + READ_AHEAD_MESSAGES:
            self._timers = sorted((at_ms, range_id) for range_id, at_ms in self._deadlines.items())

    def next_timer_ms(self) -> float:
        """Return the earliest deadline, or infinity if there is none."""
        while self._timers and self._deadlines.get(self._timers[0][1]) != self._timers[0][0]:
            heapq.heappop(self._timers)
        return self._timers[0][0] if self._timers else inf

    def pop_timed_out(self, now_ms: float) -> Iterator[int]:
        """Yield the ids whose deadlines have passed, earliest first, and clear their timers."""
        while self.next_timer_ms() <= now_ms:
            del self._deadlines[id_ := self._timers[0][1]]
            yield id_

    def _update_indexes(self, id_: int, old_phase: int | None, new_phase: int | None) -> None:
        """Update the indexes when messages change their phase, for example from READY to LEASED.

        `old_phase` is None for new messages, and `new_phase` is None for finished ones.
        """
        message = self.messages[id_]
        message_count = message.run or 1
        if self.on_phase_change:
            self.on_phase_change(range(id_, id_ + message_count), old_phase, new_phase)
        if old_phase is None:
            self._priority_level_of(message).open += message_count
        else:
            del self.by_phase[old_phase][id_]
            self.counts[old_phase] -= message_count
        if new_phase is None:
            self._priority_level_of(message).open -= message_count
        else:
            self.by_phase[new_phase][id_] = None
            self.counts[new_phase] += message_count
        if not (key_hash := message.key_hash) or not self._is_ordered_by_key:
            self._set_deliverable(id_, new_phase == READY)
            return
        ids_of_key = self._ids_by_key.setdefault(key_hash, deque())
        was_in_key_order, is_in_key_order = (
            phase is not None and phase < DEAD for phase in (old_phase, new_phase)
        )
        if is_in_key_order and not was_in_key_order:
            ids_of_key.append(id_)
        elif was_in_key_order and not is_in_key_order:
            ids_of_key.remove(id_)
            self._set_deliverable(id_, False)
        self._leased_by_key[key_hash] += (1 if new_phase == LEASED else 0) - (
            1 if old_phase == LEASED else 0
        )
        if ids_of_key:
            self._set_deliverable(
                ids_of_key[0],
                ids_of_key[0] in self.by_phase[READY] and not self._leased_by_key[key_hash],
            )
        else:
            del self._ids_by_key[key_hash], self._leased_by_key[key_hash]

    def _set_deliverable(self, id_: int, is_deliverable: bool) -> None:
        if is_deliverable == (id_ in self._level_by_deliverable_id):
            return
        message = self.messages[id_]
        partition = self._partition_of(id_)
        if is_deliverable:
            level = self._priority_level_of(message)
            count_change = message.run or 1
            self._level_by_deliverable_id[id_] = level
            level.offered.add(id_)
            self._deliverable_by_partition[partition] = (
                self._deliverable_by_partition.get(partition, 0) + 1
            )
        else:
            level = self._level_by_deliverable_id.pop(id_)
            count_change = -(message.run or 1)
            level.offered.remove(id_)
            if remaining_count := self._deliverable_by_partition.pop(partition) - 1:
                self._deliverable_by_partition[partition] = remaining_count
        level.deliverable_count += count_change
        level.deliverable_bytes += count_change * message.size_bytes

    def _partition_of(self, id_: int) -> PartitionId:
        message = self.messages[id_]
        return self._redriven_origins.get(id_) or (message.topic_id, message.partition)

    def _priority_level_of(self, message: MessageRange) -> _PriorityLevel:
        return self._levels[min(message.priority, len(self._levels) - 1)]
