"""Indexes a queue's open messages by delivery order and deadline, and tracks their changes.

Invariant: a message is *offered* for delivery when it is READY. With ordering per key, it must also
be the first message of its key, and no other message of that key may be leased. Dead messages do
not block their key.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Iterator
from math import inf
from typing import Final

from sortedcontainers import SortedList

from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import QueueConfig
from streamlog.queues.core.state import DEAD, LEASED, READY, Delivery, Message, QueueState

NEW: Final = Delivery()
READ_AHEAD: Final = 2_000
READ_AHEAD_BYTES: Final = 8 << 20
"""A priority level stops reading while it offers READ_AHEAD messages or this many bytes."""

Only = frozenset[PartitionId] | None
"""The partitions from which a receiver accepts messages, or None for all partitions."""


class _Level:
    def __init__(self) -> None:
        self.offered: SortedList[int] = SortedList()
        self.offered_bytes = self.open = 0


class OpenMessages:
    """The messages that a queue has read and not finished with.

    Only `open`, `put` and `close` may change them, because these keep the indexes current.
    """

    def __init__(self, stored: QueueState, config: QueueConfig) -> None:
        self.messages = stored.messages.copy()
        self._deliveries = stored.deliveries.copy()
        self._deadlines: dict[int, float] = {}
        self._timers: list[tuple[float, int]] = []
        """A heap of (deadline, id). Entries that differ from `_deadlines` are stale."""
        self._opened: dict[int, Message] = {}
        self._changed: dict[int, Delivery] = {}
        self._closed: list[int] = []
        self._origins: dict[int, PartitionId] = {}
        self.limit = config.max_open
        """How many messages may be open: max.open, or fewer when the node is short of memory."""
        self.arrange(config)

    def arrange(self, config: QueueConfig) -> None:
        """Rebuild the indexes for these settings."""
        self._by_key = config.order == "key"
        self._levels = [_Level() for _ in range(config.priority_levels)]
        self._max_open = config.max_open
        self.limit_to(config.max_open)
        self._offered: dict[int, _Level] = {}
        self._offers: dict[PartitionId, int] = {}
        """The number of offered messages in each partition that has any."""
        self._lines: dict[int, deque[int]] = {}
        self._leased: Counter[int] = Counter()
        """The number of leased messages per key hash. `_lines` has the same keys."""
        self.by_phase: list[dict[int, None]] = [{} for _ in range(5)]
        for id_ in self.messages:
            self._moved(id_, None, self.delivery(id_).phase)

    def limit_to(self, count: int) -> None:
        """Open no more than this many messages, or than max.open if that is lower."""
        self.limit = min(count, self._max_open)
        self._share = max(1, self.limit // len(self._levels))

    def delivery(self, id_: int) -> Delivery:
        """Return the delivery state of an open message."""
        return self._deliveries.get(id_, NEW)

    def has_room(self, level: int, *, is_wanted: bool = False) -> bool:
        """Return whether the priority level may open another message.

        `is_wanted` means that a receiver waits for it, so the read-ahead limit does not apply.
        """
        at = self._levels[level]
        is_wanted |= len(at.offered) < READ_AHEAD and at.offered_bytes < READ_AHEAD_BYTES
        return is_wanted and at.open < self._share

    def is_full(self, message: Message) -> bool:
        """Return whether the message's priority level has used up its share of max.open."""
        return self._level_of(message).open >= self._share

    def is_blocked(self) -> bool:
        """Return whether a priority level is full although it has nothing to deliver."""
        return any(each.open >= self._share and not each.offered for each in self._levels)

    def has_offers(self, only: Only = None) -> bool:
        """Return whether a message of these partitions can be delivered."""
        return bool(self._offers) if only is None else not only.isdisjoint(self._offers)

    def in_turn(self, only: Only, *, several_per_key: bool) -> Iterator[int]:
        """Yield ids in delivery order. The caller must lease each before it takes the next."""
        for level in reversed(self._levels):
            if only is not None:
                yield from (id_ for id_ in list(level.offered) if self._partition_of(id_) in only)
                continue
            while level.offered:
                id_ = level.offered[0]
                line = self._lines.get(self.messages[id_].key_hash) if several_per_key else None
                for each in line or (id_,):
                    if self.delivery(each).phase != READY:
                        break
                    yield each

    def open(self, id_: int, message: Message) -> None:
        """Add a message in the phase READY."""
        self.messages[id_] = self._opened[id_] = message
        self._moved(id_, None, READY)

    def put(self, id_: int, delivery: Delivery) -> None:
        """Replace a message's delivery state and cancel its timer."""
        before = self.delivery(id_).phase
        self._deliveries[id_] = self._changed[id_] = delivery
        self._deadlines.pop(id_, None)
        self._moved(id_, before, delivery.phase)

    def close(self, id_: int) -> None:
        """Remove a message that the queue has finished with."""
        self._deadlines.pop(id_, None)
        self._moved(id_, self._deliveries.pop(id_, NEW).phase, None)
        del self.messages[id_]
        self._origins.pop(id_, None)
        self._closed.append(id_)

    def note_origin(self, id_: int, partition: PartitionId) -> None:
        """Count a leased, redriven message as part of the partition that it first came from."""
        if id_ in self.by_phase[LEASED]:
            self._origins[id_] = partition

    @property
    def has_changes(self) -> bool:
        """Whether there are changes to commit. Newly read messages can be read again, so they do
        not count.
        """
        return bool(self._changed or self._closed)

    def take_changes(self) -> tuple[dict[int, Message], dict[int, Delivery], list[int]]:
        """Return what was opened, put and closed since the last call."""
        changes = self._opened, self._changed, self._closed
        self._opened, self._changed, self._closed = {}, {}, []
        return changes

    def set_timer(self, id_: int, deadline_ms: float) -> None:
        """Set the message's deadline, replacing any earlier one."""
        self._deadlines[id_] = deadline_ms
        heapq.heappush(self._timers, (deadline_ms, id_))
        if len(self._timers) > 2 * len(self._deadlines) + READ_AHEAD:
            self._timers = sorted((at_ms, each) for each, at_ms in self._deadlines.items())

    def next_timer_ms(self) -> float:
        """Return the earliest deadline, or infinity if there is none."""
        while self._timers and self._deadlines.get(self._timers[0][1]) != self._timers[0][0]:
            heapq.heappop(self._timers)
        return self._timers[0][0] if self._timers else inf

    def timed_out(self, now_ms: float) -> Iterator[int]:
        """Yield the ids whose deadlines have passed, earliest first, and clear their timers."""
        while self.next_timer_ms() <= now_ms:
            del self._deadlines[id_ := self._timers[0][1]]
            yield id_

    def _moved(self, id_: int, before: int | None, after: int | None) -> None:
        """Update the indexes after a change of phase. None means that the message is not open."""
        message = self.messages[id_]
        if before is None:
            self._level_of(message).open += 1
        else:
            del self.by_phase[before][id_]
        if after is None:
            self._level_of(message).open -= 1
        else:
            self.by_phase[after][id_] = None
        if not (key := message.key_hash) or not self._by_key:
            self._offer(id_, after == READY)
            return
        line = self._lines.setdefault(key, deque())
        was_in_line, is_in_line = (each is not None and each < DEAD for each in (before, after))
        if is_in_line and not was_in_line:
            line.append(id_)
        elif was_in_line and not is_in_line:
            line.remove(id_)
            self._offer(id_, False)
        self._leased[key] += (after == LEASED) - (before == LEASED)
        if line:
            self._offer(line[0], line[0] in self.by_phase[READY] and not self._leased[key])
        else:
            del self._lines[key], self._leased[key]

    def _offer(self, id_: int, is_offered: bool) -> None:
        if is_offered and id_ not in self._offered:
            level = self._offered[id_] = self._level_of(self.messages[id_])
            level.offered.add(id_)
            level.offered_bytes += self.messages[id_].size_bytes
            partition = self._partition_of(id_)
            self._offers[partition] = self._offers.get(partition, 0) + 1
        elif not is_offered and id_ in self._offered:
            level = self._offered.pop(id_)
            level.offered.remove(id_)
            level.offered_bytes -= self.messages[id_].size_bytes
            if left := self._offers.pop(partition := self._partition_of(id_)) - 1:
                self._offers[partition] = left

    def _partition_of(self, id_: int) -> PartitionId:
        return self._origins.get(id_) or self.messages[id_][:2]

    def _level_of(self, message: Message) -> _Level:
        return self._levels[min(message.priority, len(self._levels) - 1)]
