"""Decides what happens to a queue's messages, before those decisions are committed.

| from | to | when |
|---|---|---|
| READY | LEASED | A worker receives the message. |
| READY | closed, or DEAD | The message expires. |
| READY, LEASED, DELAYED | closed | The holder of the newest lease acknowledges it. |
| LEASED | DELAYED | The worker nacks or releases it, or the lease expires. |
| LEASED | DEAD | The worker rejects it, or its last delivery fails. |
| DELAYED | READY | The delay ends. |
| DEAD | SENDING, closed | The message is stored as a dead letter. |
| DEAD | READY | The queue no longer has a dead-letter topic. |

Invariant: leases and delays run on the monotonic clock. A new dispatcher restarts each one at its
full length, but grants at most CLOCK_MARGIN_MS more than remains by the wall clock.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from copy import deepcopy
from math import inf
from typing import Final, NamedTuple

from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import DURATION_MS_MAX, QueueConfig
from streamlog.queues.core.open_messages import Only, OpenMessages
from streamlog.queues.core.state import (
    DEAD,
    DELAYED,
    LEASED,
    READY,
    SENDING,
    Delivery,
    Message,
    QueueState,
    Resolved,
    add_definition,
    add_resolved,
    change_of,
    key_of,
)
from streamlog.queues.core.throttle import Throttle
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange
from streamlog.v1 import queue_service_pb2 as pb

CLOCK_MARGIN_MS: Final = 60_000
RECEIVE_BYTES: Final = 1 << 20
ERROR_BYTES_MAX: Final = 256


class Now(NamedTuple):
    """The same moment on the monotonic clock and on the wall clock."""

    monotonic_ms: float
    wall_ms: int


Lease = tuple[int, Message, Delivery]


class Dispatcher:
    """Holds the in-memory state of one queue and makes all decisions about its messages.

    It runs ahead of the log, so it must be discarded if one of its changes fails to commit.
    """

    def __init__(self, stored: QueueState, now: Now, random: Callable[[], float]) -> None:
        self.head, self.definition = deepcopy(stored.head), stored.definition
        self.owner = stored.owner
        self.held = ""
        """Why the queue may neither read nor deliver, or "" if it may."""
        self.config = QueueConfig.from_overrides(self.definition.settings)
        self.cursors, self.resolved = dict(stored.cursors), dict(stored.resolved)
        self.open, self.throttle = OpenMessages(stored, self.config), Throttle(self.config)
        self.counted: Counter[str] = Counter()
        """The increments since the last change, keyed by the field names of QueueTotals."""
        self._random = random
        self._moved: dict[PartitionId, tuple[int, ...]] = {}
        self._newly_resolved: dict[PartitionId, Resolved] = {}
        self._is_redefined = False
        for id_ in stored.messages:
            delivery = self.open.delivery(id_)
            if delivery.phase in (LEASED, DELAYED):
                left_ms = max(0, delivery.until_ms - now.wall_ms) + CLOCK_MARGIN_MS
                self.open.set_timer(id_, now.monotonic_ms + min(left_ms, delivery.duration_ms))
            elif delivery.phase == READY:
                self._watch_expiry(id_, now)

    def next_change(self) -> QueueChange:
        """Start a new revision and return all decisions since the previous one as a record."""
        self.head.revision += 1
        self.head.totals.CopyFrom(self.totals())
        opened, deliveries, closed = self.open.take_changes()
        change = change_of(self.head, self._moved, opened, deliveries)
        change.closed.extend(closed)
        add_resolved(change, self._newly_resolved)
        self._newly_resolved.clear()
        if self._is_redefined:
            add_definition(change, self.definition, self.owner)
        self._moved, self.counted, self._is_redefined = {}, Counter(), False
        # A protobuf message keeps the memory of all that it ever held.
        self.head = deepcopy(self.head)
        return change

    def totals(self) -> pb.QueueTotals:
        """Return the totals, including what was counted since the last change."""
        totals = deepcopy(self.head.totals)
        for name, count in self.counted.items():
            setattr(totals, name, getattr(totals, name) + count)
        return totals

    @property
    def next_delivery_ms(self) -> float:
        """The monotonic time from which a message may be delivered."""
        return inf if self.held else self.throttle.next_ms

    @property
    def has_read(self) -> bool:
        """Whether a cursor has moved since the last change."""
        return bool(self._moved)

    def redefine(self, definition: pb.QueueDefinition, owner: Owner) -> None:
        """Replace the definition and the owner. Running leases and delays keep their deadlines."""
        self.definition, self.owner, self._is_redefined = definition, owner, True
        self.config = QueueConfig.from_overrides(definition.settings)
        self.open.arrange(self.config)
        self.throttle = Throttle(self.config)

    def move(self, partition: PartitionId, offsets: tuple[int, ...]) -> None:
        """Set a partition's cursor, or remove it if `offsets` is empty."""
        self.cursors[partition] = self._moved[partition] = offsets
        if not offsets:
            del self.cursors[partition]
        if len(set(offsets)) <= 1 and self.head.passed_over:
            self.head.passed_over.pop(key_of(partition), None)

    def advance(self, partition: PartitionId, offsets: tuple[int, ...], seen: int) -> int:
        """Move a cursor forward, and return how many offsets it has left behind unseen.

        The caller has dealt with `seen` offsets. The others that the highest priority passes over
        wait for a lower one. They are left behind once they no longer fit between the two cursors.
        """
        before, key = self.cursors[partition], key_of(partition)
        passed_over = self._passed_over(partition) + max(offsets) - max(before) - seen
        between = max(offsets) - min(offsets)
        is_exact = min(before) == max(before) or key in self.head.passed_over
        self.move(partition, offsets)
        if is_exact and between:
            self.head.passed_over[key] = max(0, min(passed_over, between))
        return max(0, passed_over - between) if is_exact or not seen else 0

    def skip_to(self, partition: PartitionId, offset: int) -> int:
        """Read nothing below the offset, and return how many unread offsets that leaves out."""
        cursor = self.cursors[partition]
        if min(cursor) >= offset:
            return 0
        return self.advance(partition, tuple(max(each, offset) for each in cursor), 0)

    def unread(self, partition: PartitionId, end: int) -> int:
        """Return how many offsets below the end of the log have not been dealt with."""
        return max(0, end - max(self.cursors[partition])) + self._passed_over(partition)

    def _passed_over(self, partition: PartitionId) -> int:
        cursor = self.cursors[partition]
        if between := max(cursor) - min(cursor):
            return self.head.passed_over.get(key_of(partition), between)
        return 0

    def rewind(self, partition: PartitionId, end: int) -> int:
        """Forget the offsets from `end` on, which the log lost. Return how many messages close."""
        if partition in self.cursors:
            self.move(partition, tuple(min(each, end) for each in self.cursors[partition]))
        lost = [i for i, m in self.open.messages.items() if m[:2] == partition and m.offset >= end]
        for id_ in lost:
            self.open.close(id_)
        return len(lost)

    def admit(self, message: Message, now: Now) -> None:
        """Give a newly read message its id and make it ready."""
        self.head.next_message_id = (id_ := self.head.next_message_id) + 1
        self.open.open(id_, message)
        self._watch_expiry(id_, now)

    def resolve(self, partition: PartitionId, resolved: Resolved) -> None:
        """Replace the resolved offsets of a partition of the dead-letter topic."""
        self.resolved[partition] = self._newly_resolved[partition] = resolved
        if not resolved.bounds:
            del self.resolved[partition]

    def drop(self, ids: Iterable[int]) -> int:
        """Close these messages and return how many were closed.

        Messages in SENDING are skipped, because they may already be stored as dead letters.
        """
        held = self.open
        dropped = [i for i in ids if i in held.messages and i not in held.by_phase[SENDING]]
        for id_ in dropped:
            held.close(id_)
        return len(dropped)

    def drop_waiting(self, partition: PartitionId, start: int) -> int:
        """Drop the messages below the log's start that no worker has, and return their number."""
        waiting = (*self.open.by_phase[READY], *self.open.by_phase[DELAYED])
        messages = ((id_, self.open.messages[id_]) for id_ in waiting)
        return self.drop(id_ for id_, m in messages if m[:2] == partition and m.offset < start)

    def revive(self, now: Now) -> None:
        """Make the dead messages ready again, because there is no topic to store them in."""
        for id_ in list(self.open.by_phase[DEAD]):
            self._put(id_, READY)
            self._watch_expiry(id_, now)
        self.open.arrange(self.config)  # They go back before the later messages of their keys.

    def tick(self, now: Now) -> None:
        """Process the leases, delays and message expiries that are due."""
        ended: set[int] = set()
        for id_ in self.open.timed_out(now.monotonic_ms):
            delivery = self.open.delivery(id_)
            if delivery.phase == LEASED:
                if delivery.lease not in ended:  # One dead worker must not trip the breaker.
                    ended.add(delivery.lease)
                    self.throttle.ended(id_, now.monotonic_ms, failed=True)
                self._failed(id_, 0, f"its lease of {delivery.duration_ms} ms ended", now)
                continue
            if delivery.phase == DELAYED:
                self._put(id_, READY)
            self._watch_expiry(id_, now)

    def lease(
        self, count: int, lease_ms: int, now: Now, only: Only = None, *, several_per_key: bool
    ) -> list[Lease]:
        """Lease up to `count` messages.

        Call `tick` first, and call `next_change` before the next `tick`. A lease is identified by
        its revision, so one revision must not lease the same message twice.
        """
        leases: list[Lease] = []
        held, room, revision = self.open, RECEIVE_BYTES, self.head.revision + 1
        until_ms = now.wall_ms + lease_ms
        for id_ in held.in_turn(only, several_per_key=several_per_key):
            message, before = held.messages[id_], held.delivery(id_)
            room -= message.size_bytes
            is_full = len(leases) == count or (leases and room < 0)
            if is_full or self.throttle.next_ms > now.monotonic_ms:
                break
            first_at_ms = before.first_at_ms or now.wall_ms
            leased = Delivery(
                LEASED, before.attempts + 1, revision, first_at_ms, until_ms, lease_ms
            )
            held.put(id_, leased)
            held.set_timer(id_, now.monotonic_ms + lease_ms)
            self.throttle.delivered(now.monotonic_ms)
            self.counted["redeliveries"] += before.attempts > 0
            leases.append((id_, message, leased))
        self.counted["deliveries"] += len(leases)
        return leases

    def settle(self, id_: int, lease: int, how: pb.Settlement, now: Now) -> pb.SettleResult:
        """Apply a worker's settlement of one lease, and return the result for that worker."""
        if id_ not in self.open.messages:
            return pb.SETTLE_RESULT_GONE
        delivery, disposition = self.open.delivery(id_), how.disposition
        if not lease or delivery.lease != lease or delivery.phase >= DEAD:
            return pb.SETTLE_RESULT_LEASE_ENDED
        if disposition == pb.DISPOSITION_ACK:
            self.open.close(id_)
            self.counted["acknowledged"] += 1
            self.throttle.ended(id_, now.monotonic_ms, failed=False)
            return pb.SETTLE_RESULT_OK
        if delivery.phase != LEASED:
            return pb.SETTLE_RESULT_LEASE_ENDED
        if disposition in (pb.DISPOSITION_NACK, pb.DISPOSITION_REJECT):
            self.throttle.ended(id_, now.monotonic_ms, failed=True)
        is_timed = how.HasField("duration_ms")
        if disposition == pb.DISPOSITION_EXTEND:
            self._wait(id_, LEASED, how.duration_ms if is_timed else delivery.duration_ms, now)
        elif disposition == pb.DISPOSITION_RELEASE:
            self.open.put(id_, delivery._replace(attempts=delivery.attempts - 1))
            self._wait(id_, DELAYED, how.duration_ms, now)
        elif disposition == pb.DISPOSITION_NACK:
            delay_ms = how.duration_ms if is_timed else self._backoff_ms(delivery.attempts)
            self._failed(id_, delay_ms, how.error or "its last delivery failed", now)
        else:
            self._failed(id_, None, how.error or "rejected", now)
        return pb.SETTLE_RESULT_OK

    def is_last(self, delivery: Delivery) -> bool:
        """Return whether the message becomes a dead letter if this delivery fails."""
        config = self.config
        return 0 < config.max_deliveries <= delivery.attempts and bool(config.dead_letter_topic)

    def _failed(self, id_: int, delay_ms: int | None, error: str, now: Now) -> None:
        """Retry the message after the delay. It dies if there is no delay or no attempt is left."""
        if delay_ms is None or self.is_last(self.open.delivery(id_)):
            self._put(id_, DEAD, error)
        else:
            self._wait(id_, DELAYED, delay_ms, now)

    def _backoff_ms(self, attempts: int) -> int:
        config = self.config
        delay_ms = config.backoff_ms
        if config.backoff == "exponential":
            delay_ms = max(delay_ms, min(delay_ms << min(attempts - 1, 32), config.backoff_max_ms))
        jitter = self._random() * config.backoff_jitter_percent / 100
        return min(int(delay_ms * (1 + jitter)), DURATION_MS_MAX)

    def _watch_expiry(self, id_: int, now: Now) -> None:
        if not (expires_at_ms := self.open.messages[id_].expires_at_ms):
            return
        if (left_ms := expires_at_ms - now.wall_ms) > 0:
            self.open.set_timer(id_, now.monotonic_ms + min(left_ms, DURATION_MS_MAX))
            return
        if self.config.dead_letter_expired:
            self._put(id_, DEAD, "expired")
        else:
            self.counted["expired"] += 1
            self.open.close(id_)

    def _wait(self, id_: int, phase: int, duration_ms: int, now: Now) -> None:
        before, until_ms = self.open.delivery(id_), now.wall_ms + duration_ms
        self.open.put(id_, before._replace(phase=phase, until_ms=until_ms, duration_ms=duration_ms))
        self.open.set_timer(id_, now.monotonic_ms + duration_ms)

    def _put(self, id_: int, phase: int, error: str = "") -> None:
        kept = error[:ERROR_BYTES_MAX].encode()[:ERROR_BYTES_MAX].decode(errors="ignore")
        self.open.put(id_, self.open.delivery(id_)._replace(phase=phase, error=kept))
