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
"""How long a committed reservation lets a queue deliver messages before their leases are committed.

It is also how long a queue counts as active after a lease, and a partition after a read.
"""
RESERVED_MESSAGES_MIN: Final = 16
"""The fewest waiting messages that a queue reserves for delivery before their leases are committed.

If too few messages wait, it is also how many future offsets of a partition are reserved at a time.
"""
RESERVED_PER_LEASED_MESSAGE: Final = 2
"""How many more messages a queue's commit reserves for each message leased since the previous commit."""
LOCAL_WORKER_ID: Final = 1
"""The consumer id of `LocalWorker`, with which the messaging protocols consume a queue in process.

Every coordinator uses this id. That worker's leases end within seconds of a failover. While it is
the queue's only consumer, future offsets are therefore reserved as generously as waiting messages,
and a busy queue's deliveries never wait for a commit.
"""
PARTITIONS_MAX: Final = 64
CONSUMERS_MAX: Final = 256
"""The most Consume streams that one reservation lets receive messages before their leases commit.

Further streams get their messages only after a commit.
"""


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
        """The monotonic time by which all leases that the former coordinator granted without a commit end.

        It is None if there are no such leases, or once they are accounted for.
        """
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

    def id_limit_for_uncommitted_leases(
        self, consumer_id: int, lease_ms: int, now_ms: float
    ) -> int:
        """Return the id below which messages may now be leased to a stream without awaiting a commit.

        Return 0 if the reservation does not cover this stream, or leases of this length.
        """
        for lease_limits in (self._committed_limits, self._proposed_limits):
            is_covered = consumer_id in lease_limits.consumers and lease_ms <= lease_limits.lease_ms
            if not is_covered or now_ms >= lease_limits.usable_until_ms:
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
        deliverable_ranges: Iterable[tuple[int, int]],
        lease_ms_by_consumer: Mapping[int, int],
        now_ms: float,
        wall_ms: int,
    ) -> None:
        """Renew the reservation, and write it into `head`, which is about to be committed.

        `deliverable_ranges` has the first id and the length of each deliverable range of messages, by ascending
        id. `lease_ms_by_consumer` has the lease length of each Consume stream that should get messages before
        their commit.
        """
        target_count = RESERVED_MESSAGES_MIN + RESERVED_PER_LEASED_MESSAGE * self._leased_count
        self._leased_count = 0
        if self.inherited_until_ms is not None:
            head.reservation.consumers[:] = self.unreported_consumers
            del head.reservation.offsets[:]
        elif lease_ms_by_consumer and now_ms < self._last_leased_at_ms + RESERVATION_WINDOW_MS:
            ids_end = _id_after(target_count, deliverable_ranges)
            offset_count = (
                2 * target_count
                if lease_ms_by_consumer.keys() == {LOCAL_WORKER_ID}
                else RESERVED_MESSAGES_MIN
            )
            self._renew_offsets(head, {} if ids_end else cursors, offset_count, now_ms)
            lease_ms = max(lease_ms_by_consumer.values())
            ids_end = ids_end or head.next_message_id
            self._proposed_limits = _EarlyLeaseLimits(
                lease_ms_by_consumer, lease_ms, now_ms + RESERVATION_WINDOW_MS, ids_end
            )
            head.ClearField("reservation")
            head.reservation.consumers[:] = lease_ms_by_consumer
            head.reservation.ids_end = ids_end
            head.reservation.duration_ms = RESERVATION_WINDOW_MS + lease_ms
            head.reservation.until_ms = wall_ms + RESERVATION_WINDOW_MS + lease_ms
        else:
            self._proposed_limits = _EarlyLeaseLimits()
            self.offsets = {}
            head.ClearField("reservation")
        for (topic_id, partition_number), reserved_ranges in self.offsets.items():
            for reserved_range in reserved_ranges:
                head.reservation.offsets.add(
                    topic_id=topic_id,
                    partition=partition_number,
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
            partition: read_at_ms
            for partition, read_at_ms in self._last_read_at_ms.items()
            if now_ms < read_at_ms + RESERVATION_WINDOW_MS and partition in cursors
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
            reserved_end_offset = (
                kept_ranges[-1].offset + kept_ranges[-1].offset_count if kept_ranges else cursor
            )
            if reserved_end_offset - cursor <= offset_count // 2:
                kept_ranges.append(
                    _ReservedOffsets(reserved_end_offset, offset_count, head.next_message_id)
                )
                head.next_message_id += offset_count
            self.offsets[partition] = kept_ranges


def _id_after(count: int, range_ids_and_lengths: Iterable[tuple[int, int]]) -> int:
    """Return the message id that follows the first `count` messages, or 0 if there are fewer.

    `range_ids_and_lengths` has the first id and the length of each range of messages.
    """
    for first_id, message_count in range_ids_and_lengths:
        if message_count >= count:
            return first_id + count
        count -= message_count
    return 0
