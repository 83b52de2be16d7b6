"""Reserves messages ahead, so that they can be delivered before their leases are committed.

While a queue is busy, each change also commits a *reservation*. That names the messages which are
next in turn, and the streams that may get them. If no message is waiting, it gives the next few
offsets of the active partitions their message ids instead. For RESERVATION_WINDOW_MS after that change
was proposed, the coordinator may grant *early leases* on the first delivery of those messages.

The next coordinator *inherits* the reservation. It treats each reserved message as leased to an
unknown worker, until every early lease must have ended. The named workers usually reconnect much
sooner and report what they hold, and the other messages are then released.

Invariant: an early lease is covered by the last change that is known to be committed, and by the
change that is being committed, because either may be the one that the next coordinator finds.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf
from typing import Final, NamedTuple

from streamlog.model.partitioning import PartitionId
from streamlog.queues.core.state import Cursors, MessageRange
from streamlog.queues.v1.queues_pb2 import QueueHead

RESERVATION_WINDOW_MS: Final = 2_000
"""How long a reservation may be used, and how long a queue or a partition counts as active."""
RESERVED_MESSAGES_MIN: Final = 16
"""The fewest waiting messages that are reserved. It is also how many offsets are reserved at a time."""
GROWTH_FACTOR: Final = 2
"""A change reserves this many further messages for each one that it leases."""
LOCAL_WORKER_ID: Final = 1
"""The consumer id of every coordinator's `LocalWorker`.

Its leases end within seconds of a failover. While it is alone, offsets are therefore reserved as
generously as waiting messages, and a busy queue's deliveries never wait for a commit.
"""
PARTITIONS_MAX: Final = 64
CONSUMERS_MAX: Final = 256
"""The most streams that a reservation names. The others get their messages after a commit."""


class _ReservedOffsets(NamedTuple):
    """Consecutive offsets of a partition that have got their message ids in advance."""

    offset: int
    offset_count: int
    first_id: int


class _EarlyLeaseLimits(NamedTuple):
    """The limits within which one commit lets messages be leased before the next commit.

    They name the Consume streams, the longest lease, a deadline, and the highest message id.
    """

    consumers: Mapping[int, int] = {}
    lease_ms: int = 0
    usable_until_ms: float = -inf
    ids_end: int = 0


class LeaseReservation:
    """Reserves a queue's next messages, so that they can be delivered before their leases commit.

    Each commit names the reserved messages, so that the next coordinator knows which may have been
    delivered. All times are monotonic, except for `wall_ms`.
    """

    def __init__(self, head: QueueHead, lasts_until_ms: float) -> None:
        """Take over the reservation that the former coordinator has stored in `head`, if any.

        Every lease that the former coordinator may have granted under it ends by `lasts_until_ms`.
        """
        self.offsets: dict[PartitionId, list[_ReservedOffsets]] = {}
        for stored_range in head.reservation.offsets:
            reserved_range = _ReservedOffsets(
                stored_range.offset, stored_range.length, stored_range.first_id
            )
            self.offsets.setdefault((stored_range.topic_id, stored_range.partition), []).append(
                reserved_range
            )
        self.inherited_until_ms = lasts_until_ms if head.HasField("reservation") else None
        """The end of the former coordinator's early leases, or None once they are accounted for."""
        self.unreported_consumers = dict.fromkeys(head.reservation.consumers)
        """The former coordinator's streams whose workers have not reported what they hold."""
        self._last_read_at_ms: dict[PartitionId, float] = {}
        self._leased_count = 0
        self._last_leased_at_ms = -inf
        self._committed_limits = self._proposed_limits = _EarlyLeaseLimits()

    def reserved_id_for(self, message: MessageRange, now_ms: float) -> tuple[int | None, int]:
        """Return the message id that was reserved for a newly read range's first offset, or None.

        Also return for how many of the range's messages that answer holds.
        """
        partition = message.topic_id, message.partition
        self._last_read_at_ms[partition] = now_ms
        for offset, offset_count, first_id in self.offsets.get(partition, ()):
            if 0 <= (offset_delta := message.offset - offset) < offset_count:
                return first_id + offset_delta, min(message.length, offset_count - offset_delta)
        return None, message.length

    def count_leases(self, count: int, now_ms: float) -> None:
        """Record that messages were leased. The more there are, the more the next commit reserves."""
        self._leased_count = self._leased_count + count
        self._last_leased_at_ms = now_ms

    def id_limit_for_uncommitted_leases(self, consumer: int, lease_ms: int, now_ms: float) -> int:
        """Return the id below which messages may now be leased to a stream without awaiting a commit.

        Return 0 if the reservation does not cover this stream, or leases of this length.
        """
        for terms in (self._committed_limits, self._proposed_limits):
            is_named = consumer in terms.consumers and lease_ms <= terms.lease_ms
            if not is_named or now_ms >= terms.usable_until_ms:
                return 0
        return min(self._committed_limits.ids_end, self._proposed_limits.ids_end)

    def has_unread_reserved_id(self, ids: range, cursors: Cursors) -> bool:
        """Return whether any of these message ids is reserved for an offset that is not read yet."""
        return any(
            max(ids.start, first_id + max(0, min(cursors[partition]) - offset))
            < min(ids.stop, first_id + offset_count)
            for partition, reserved_ranges in self.offsets.items()
            for offset, offset_count, first_id in reserved_ranges
        )

    def forget_partition(self, partition: PartitionId) -> None:
        """Drop a partition's reserved offsets, because they no longer mean the same records."""
        self.offsets.pop(partition, None)
        self._last_read_at_ms.pop(partition, None)

    @property
    def lapses_at_ms(self) -> float:
        """The time at which a commit should remove the reservation unless it is renewed, or infinity."""
        return self._proposed_limits.usable_until_ms if self._proposed_limits.consumers else inf

    def propose(
        self,
        head: QueueHead,
        cursors: Cursors,
        deliverable_rows: Iterable[tuple[int, int]],
        consumers: Mapping[int, int],
        now_ms: float,
        wall_ms: int,
    ) -> None:
        """Renew the reservation, and write it into `head`, which is about to be committed.

        `deliverable_rows` has the first id and the length of each deliverable range of messages, by ascending
        id. `consumers` has the lease length of each Consume stream that should get messages before
        their commit.
        """
        target_count = RESERVED_MESSAGES_MIN + GROWTH_FACTOR * self._leased_count
        self._leased_count = 0
        if self.inherited_until_ms is not None:
            head.reservation.consumers[:] = self.unreported_consumers
            del head.reservation.offsets[:]
        elif consumers and now_ms < self._last_leased_at_ms + RESERVATION_WINDOW_MS:
            ids_end = _id_after(target_count, deliverable_rows)
            offset_count = (
                2 * target_count if consumers.keys() == {LOCAL_WORKER_ID} else RESERVED_MESSAGES_MIN
            )
            self._renew_offsets(head, {} if ids_end else cursors, offset_count, now_ms)
            lease_ms = max(consumers.values())
            ids_end = ids_end or head.next_message_id
            self._proposed_limits = _EarlyLeaseLimits(
                consumers, lease_ms, now_ms + RESERVATION_WINDOW_MS, ids_end
            )
            head.ClearField("reservation")
            head.reservation.consumers[:] = consumers
            head.reservation.ids_end = ids_end
            head.reservation.duration_ms = RESERVATION_WINDOW_MS + lease_ms
            head.reservation.until_ms = wall_ms + RESERVATION_WINDOW_MS + lease_ms
        else:
            self._proposed_limits = _EarlyLeaseLimits()
            self.offsets = {}
            head.ClearField("reservation")
        for (topic_id, number), reserved_ranges in self.offsets.items():
            for reserved_range in reserved_ranges:
                head.reservation.offsets.add(
                    topic_id=topic_id,
                    partition=number,
                    offset=reserved_range.offset,
                    length=reserved_range.offset_count,
                    first_id=reserved_range.first_id,
                )

    def on_committed(self) -> None:
        """Record that the reservation from the last `propose` is committed, so that it may be used."""
        self._committed_limits = self._proposed_limits

    def _renew_offsets(
        self, head: QueueHead, cursors: Cursors, offset_count: int, now_ms: float
    ) -> None:
        self._last_read_at_ms = {
            partition: at_ms
            for partition, at_ms in self._last_read_at_ms.items()
            if now_ms < at_ms + RESERVATION_WINDOW_MS and partition in cursors
        }
        old_offsets = self.offsets
        self.offsets = {}
        for partition in list(self._last_read_at_ms)[:PARTITIONS_MAX]:
            cursor = max(cursors[partition])
            ranges = old_offsets.get(partition, ())
            kept_ranges = [
                reserved_range
                for reserved_range in ranges
                if reserved_range.offset + reserved_range.offset_count > cursor
            ]
            end = kept_ranges[-1].offset + kept_ranges[-1].offset_count if kept_ranges else cursor
            if end - cursor <= offset_count // 2:
                kept_ranges.append(_ReservedOffsets(end, offset_count, head.next_message_id))
                head.next_message_id += offset_count
            self.offsets[partition] = kept_ranges


def _id_after(count: int, rows: Iterable[tuple[int, int]]) -> int:
    """Return the message id that follows the first `count` messages, or 0 if there are fewer.

    `rows` has the first id and the length of each range of messages.
    """
    for id_, message_count in rows:
        if message_count >= count:
            return id_ + count
        count -= message_count
    return 0
