"""Decides in memory how a queue's messages change their phase, before those changes are committed.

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

A closed message has left the queue. A "row" is a `MessageRange`: one message, or a run of
consecutive messages in the same state. Each decision applies to a whole row, so its cost does not
depend on the length of a run.

Invariant: a queue that is ordered per key, or that has priority levels, has no runs.
Invariant: a leased row with no attempts was reserved by the former coordinator. It may or may not
have been delivered.
Invariant: leases and delays run on the monotonic clock. A new dispatcher restarts each one at its
full length, but grants at most CLOCK_MARGIN_MS more than remains by the wall clock.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from copy import deepcopy
from math import ceil, inf
from typing import Final, NamedTuple

from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import DURATION_MS_MAX, PRIORITY_LEVELS_MAX, QueueConfig
from streamlog.queues.core.definition import bound_topics
from streamlog.queues.core.open_messages import NEVER_DELIVERED, LeaseOptions, OpenMessages
from streamlog.queues.core.postponed import PostponedKeys
from streamlog.queues.core.reservation import LeaseReservation
from streamlog.queues.core.state import (
    DEAD,
    DELAYED,
    LEASED,
    PRECOMMIT_LEASE_NUMBER,
    READY,
    SENDING,
    DeliveryState,
    MessageRange,
    QueueState,
    ResolvedOffsets,
    add_definition,
    add_postponed_ranges,
    add_resolved_dead_letters,
    build_change,
    partition_map_key,
)
from streamlog.queues.core.throttle import DeliveryThrottle
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange
from streamlog.v1 import queue_service_pb2 as pb

CLOCK_MARGIN_MS: Final = 60_000
RECEIVE_BYTES_MAX: Final = 1 << 20
ERROR_BYTES_MAX: Final = 256
MESSAGE_ID_UPPER_BOUND: Final = 1 << 64


class ClockReading(NamedTuple):
    """The same moment on the monotonic clock and on the wall clock."""

    monotonic_ms: float
    wall_ms: int


class RowLease(NamedTuple):
    """A message, or a run of messages, that was leased to a worker."""

    id: int
    message: MessageRange
    delivery: DeliveryState
    is_redelivery: bool


def allows_message_runs(config: QueueConfig) -> bool:
    """Return whether a queue with these settings may track consecutive messages as one range.

    Such a range, or *run*, has no keys or priorities, so the queue must need neither.
    """
    return config.order == "none" and config.priority_levels == 1


class QueueDispatcher:
    """Holds the in-memory state of one queue, and makes all decisions about its messages.

    Its state includes decisions that are not committed yet, so it must be discarded if a commit fails.
    """

    def __init__(self, stored: QueueState, now: ClockReading, random: Callable[[], float]) -> None:
        self.head = stored.head
        self.definition = stored.definition
        self.owner = stored.owner
        self.topics = bound_topics(self.definition)
        self.held_reason = ""
        """Why the queue is suspended, so that it may neither read nor deliver, or "" if it is not."""
        self.config = QueueConfig.from_overrides(self.definition.settings)
        self.cursors = dict(stored.cursors)
        self.resolved = dict(stored.resolved)
        self.open_messages = OpenMessages(stored, self.config)
        self.throttle = DeliveryThrottle(self.config)
        self.postponed = PostponedKeys(stored.postponed, self.open_messages)
        self.uncommitted_counter_deltas: Counter[str] = Counter()
        """The uncommitted amounts to add to the queue's counters, keyed by the field names of QueueTotals."""
        self._random = random
        self._moved_cursors: dict[PartitionId, tuple[int, ...]] = {}
        self._changed_resolved_offsets: dict[PartitionId, ResolvedOffsets] = {}
        self._is_redefined = False
        reservation = self.head.reservation
        inherited_leases_deadline_ms = _restarted_deadline_ms(
            reservation.duration_ms, reservation.until_ms, now
        )
        self.reservation = LeaseReservation(self.head, inherited_leases_deadline_ms)
        for message_id in sorted(stored.messages):
            delivery = self.open_messages.delivery_of(message_id)
            if delivery.phase in (LEASED, DELAYED) and not delivery.holder:
                self.open_messages.set_timer(
                    message_id, _restarted_deadline_ms(delivery.duration_ms, delivery.until_ms, now)
                )
            elif delivery is NEVER_DELIVERED and message_id < reservation.ids_end:
                self.open_messages.split(message_id, reservation.ids_end - message_id)
                self._lease_to_unknown_worker(message_id, inherited_leases_deadline_ms, now)
            elif delivery.phase == READY:
                self._schedule_expiry(message_id, now)

    def next_change(
        self, now: ClockReading, lease_ms_by_consumer: Mapping[int, int]
    ) -> QueueChange:
        """Return the record that commits all changes to the queue since the last call, as a new revision.

        `lease_ms_by_consumer` maps each Consume stream that may get messages before their commit to the lease
        length that is stored for it.
        """
        lease_ms_by_consumer = lease_ms_by_consumer if self.may_use_runs else {}
        self.reservation.propose(
            self.head,
            self.cursors,
            self.open_messages.deliverable_range_lengths(),
            lease_ms_by_consumer,
            *now,
        )
        self.head.revision += 1
        self.head.totals.CopyFrom(self.totals())
        opened_ranges, deliveries, closed_ids = self.open_messages.take_changes()
        while self.postponed.changed_partitions:  # A partition's ranges are stored with its cursor.
            partition, _ = self.postponed.changed_partitions.popitem()
            self._moved_cursors[partition] = self.cursors.get(partition, ())
        change = build_change(self.head, self._moved_cursors, opened_ranges, deliveries)
        if self.postponed:
            add_postponed_ranges(
                change,
                {
                    partition: self.postponed.ranges_of(partition)
                    for partition in self._moved_cursors
                },
            )
        change.closed.extend(closed_ids)
        add_resolved_dead_letters(change, self._changed_resolved_offsets)
        self._changed_resolved_offsets.clear()
        if self._is_redefined:
            add_definition(change, self.definition, self.owner)
        self._moved_cursors = {}
        self.uncommitted_counter_deltas = Counter()
        self._is_redefined = False
        # A protobuf message keeps the memory of all that it ever held.
        self.head = deepcopy(self.head)
        return change

    def totals(self) -> pb.QueueTotals:
        """Return the queue's counters, such as of deliveries, including their uncommitted increments."""
        totals = deepcopy(self.head.totals)
        for counter_name, increment in self.uncommitted_counter_deltas.items():
            setattr(totals, counter_name, getattr(totals, counter_name) + increment)
        return totals

    @property
    def next_delivery_ms(self) -> float:
        """The earliest monotonic time at which the queue may deliver, given its pause and rate limit."""
        return inf if self.held_reason else self.throttle.next_delivery_ms

    @property
    def has_moved_cursors(self) -> bool:
        """Whether the queue's read position in any partition has changed since the last `next_change`."""
        return bool(self._moved_cursors or self.postponed.changed_partitions)

    @property
    def may_use_runs(self) -> bool:
        """Whether new messages may be tracked as ranges of offsets, without looking at their keys."""
        return allows_message_runs(self.config) and not self.postponed

    def redefine(self, definition: pb.QueueDefinition, owner: Owner) -> None:
        """Replace the definition and the owner. Running leases and delays keep their deadlines."""
        self.definition = definition
        self.owner = owner
        self._is_redefined = True
        self.topics = bound_topics(definition)
        self.config = QueueConfig.from_overrides(definition.settings)
        self.open_messages.rebuild_indexes(self.config)
        self.throttle = DeliveryThrottle(self.config)

    def set_cursor(self, partition: PartitionId, offsets: tuple[int, ...]) -> None:
        """Set the queue's read position in a partition, which has an offset for each priority.

        If `offsets` is empty, the queue forgets the partition.
        """
        self.cursors[partition] = self._moved_cursors[partition] = offsets
        if not offsets:
            del self.cursors[partition]
            self.postponed.keep_only_offsets(partition, end=0)
            self.reservation.forget_partition(partition)
        if len(set(offsets)) <= 1 and self.head.passed_over:
            self.head.passed_over.pop(partition_map_key(partition), None)

    def advance_cursor(
        self, partition: PartitionId, offsets: tuple[int, ...], processed_count: int
    ) -> int:
        """Advance the queue's read position in a partition, and return how many offsets will never be read.

        The position, `offsets`, has one offset for each priority, because each priority level reads the
        partition separately. `processed_count` is how many of the offsets that it moves past the caller
        has processed. Any other offsets that the furthest reader has passed are remembered as left for the
        other levels. They count as never read once there are more of them than fit between the lowest and
        the highest of `offsets`.
        """
        old_offsets = self.cursors[partition]
        partition_key = partition_map_key(partition)
        passed_over_count = (
            self._passed_over_count(partition) + max(offsets) - max(old_offsets) - processed_count
        )
        offset_spread = max(offsets) - min(offsets)
        is_passed_over_count_known = (
            min(old_offsets) == max(old_offsets) or partition_key in self.head.passed_over
        )
        self.set_cursor(partition, offsets)
        if is_passed_over_count_known and offset_spread:
            self.head.passed_over[partition_key] = max(0, min(passed_over_count, offset_spread))
        return (
            max(0, passed_over_count - offset_spread)
            if is_passed_over_count_known or not processed_count
            else 0
        )

    def skip_to(self, partition: PartitionId, offset: int) -> int:
        """Advance a partition's read position to `offset`, and return the count of skipped offsets."""
        cursor = self.cursors[partition]
        skipped_count = (
            self.postponed.keep_only_offsets(partition, start=offset) if self.postponed else 0
        )
        if min(cursor) >= offset:
            return skipped_count
        return skipped_count + self.advance_cursor(
            partition, tuple(max(cursor_offset, offset) for cursor_offset in cursor), 0
        )

    def unread_count(self, partition: PartitionId, log_end_offset: int) -> int:
        """Return how many offsets below the end of the log the queue has not processed."""
        unread_count = max(
            0, log_end_offset - max(self.cursors[partition])
        ) + self._passed_over_count(partition)
        if self.postponed:
            unread_count += sum(
                postponed_range.messages for postponed_range in self.postponed.ranges_of(partition)
            )
        return unread_count

    def _passed_over_count(self, partition: PartitionId) -> int:
        """Return how many offsets the top priority's reader has passed and left to lower priorities."""
        cursor = self.cursors[partition]
        if offset_spread := max(cursor) - min(cursor):
            return self.head.passed_over.get(partition_map_key(partition), offset_spread)
        return 0

    def truncate_partition(self, partition: PartitionId, end: int) -> int:
        """Forget a partition's messages from offset `end` on, because a forced recovery has lost them.

        Return the number of unfinished messages that this removes.
        """
        if partition in self.cursors:
            self.set_cursor(
                partition, tuple(min(offset, end) for offset in self.cursors[partition])
            )
        self.reservation.forget_partition(partition)
        self._split_ranges_at(partition, end)
        lost_ids = [
            range_id
            for range_id, message_range in self.open_messages.messages.items()
            if message_range.partition_id == partition and message_range.offset >= end
        ]
        return sum(
            map(self.open_messages.remove_finished_range, lost_ids)
        ) + self.postponed.keep_only_offsets(partition, end=end)

    def restart_at(self, offsets: Mapping[PartitionId, int]) -> None:
        """Drop the unfinished messages of these partitions, and read on from these offsets instead.

        Messages that wait to be dead-lettered are kept, so that each failure still leaves its dead
        letter. So are those that a Redis consumer or a transaction holds.
        """
        for range_id, message_range in list(self.open_messages.messages.items()):
            delivery = self.open_messages.delivery_of(range_id)
            if (
                message_range.partition_id in offsets
                and delivery.phase < DEAD
                and not delivery.holder
            ):
                skipped_count = max(0, offsets[message_range.partition_id] - message_range.offset)
                self.uncommitted_counter_deltas["purged"] += min(
                    message_range.length, skipped_count
                )
                self.open_messages.remove_finished_range(range_id)
        for partition, offset in offsets.items():
            if partition in self.cursors:
                self.uncommitted_counter_deltas["purged"] += self.skip_to(partition, offset)
            self.postponed.keep_only_offsets(partition, end=0)
            self.set_cursor(partition, (offset,) * PRIORITY_LEVELS_MAX)
            self.reservation.forget_partition(
                partition
            )  # Old receipts must not fit the new messages.

    def admit_or_postpone(self, message_ranges: Iterable[MessageRange], now: ClockReading) -> None:
        """Add newly read messages to the queue, except those whose key has too many unfinished ones.

        The queue stores only the offsets of such messages, and reads them again later.
        """
        may_postpone_new_key = not self.reservation.offsets  # A worker may hold a reserved message.
        for message_range in message_ranges:
            if message_range.run or not self.postponed.postpone_if_crowded(
                message_range, may_begin=may_postpone_new_key
            ):
                self.admit(message_range, now)

    def admit(self, message: MessageRange, now: ClockReading) -> None:
        """Give newly read messages their ids, and add them to the queue's unfinished messages.

        They become ready, unless the former coordinator may have leased them.
        """
        first_message_id, admitted_count = self.reservation.reserved_id_for(
            message, now.monotonic_ms
        )
        inherited_lease_until_ms = (
            None if first_message_id is None else self.reservation.inherited_until_ms
        )
        if first_message_id is None:
            self.head.next_message_id = (
                first_message_id := self.head.next_message_id
            ) + admitted_count
        self.open_messages.add_ready_range(first_message_id, message.subrange(0, admitted_count))
        if inherited_lease_until_ms is None:
            self._schedule_expiry(first_message_id, now)
        else:
            self._lease_to_unknown_worker(first_message_id, inherited_lease_until_ms, now)
        if admitted_count < message.length:
            self.admit(message.subrange(admitted_count, message.length - admitted_count), now)

    def set_resolved_dead_letters(
        self, partition: PartitionId, resolved_offsets: ResolvedOffsets
    ) -> None:
        """Record which offsets of a dead-letter partition have been redriven or purged."""
        self.resolved[partition] = self._changed_resolved_offsets[partition] = resolved_offsets
        if not resolved_offsets.bounds:
            del self.resolved[partition]

    def drop_message_ranges(self, range_ids: Iterable[int]) -> int:
        """Remove the message ranges with these ids from the queue, and return how many messages they had.

        Messages that are being sent to the dead-letter topic are kept, because they may already be
        stored there.
        """
        open_messages = self.open_messages
        droppable_ids = [
            range_id
            for range_id in range_ids
            if range_id in open_messages.messages
            and range_id not in open_messages.by_phase[SENDING]
        ]
        return sum(map(open_messages.remove_finished_range, droppable_ids))

    def drop_messages(self, ids: range) -> int:
        """Remove the unfinished messages among these ids from the queue, and return their number."""
        return self.drop_message_ranges(
            [
                first_id
                for first_id, _, range_id in self.isolate_message_ranges(ids)
                if range_id is not None
            ]
        )

    def drop_waiting_below(self, partition: PartitionId, start_offset: int) -> int:
        """Drop a partition's ready and delayed messages below offset `start_offset`, and return their number."""
        self._split_ranges_at(partition, start_offset)
        waiting_ids = (*self.open_messages.by_phase[READY], *self.open_messages.by_phase[DELAYED])
        messages = ((range_id, self.open_messages.messages[range_id]) for range_id in waiting_ids)
        return self.drop_message_ranges(
            id_
            for id_, message_range in messages
            if message_range.offset < start_offset and message_range.partition_id == partition
        )

    def revive_dead_messages(self, now: ClockReading) -> None:
        """Requeue the messages that wait to be dead-lettered, as the queue has no dead-letter topic."""
        for id_ in list(self.open_messages.by_phase[DEAD]):
            self._set_phase(id_, READY)
            self._schedule_expiry(id_, now)
        self.open_messages.rebuild_indexes(
            self.config
        )  # Revived messages go before the later ones of their keys.

    def process_timers(self, now: ClockReading) -> None:
        """Process the leases, delays and message expiries that are due."""
        expired_lease_numbers: set[int] = set()
        for range_id in self.open_messages.pop_timed_out(now.monotonic_ms):
            delivery = self.open_messages.delivery_of(range_id)
            if delivery.phase == LEASED:
                if (
                    delivery.lease not in expired_lease_numbers
                ):  # One dead worker must not trip the breaker.
                    expired_lease_numbers.add(delivery.lease)
                    self.throttle.record_outcomes(
                        range(range_id, range_id + 1), now.monotonic_ms, failed=True
                    )
                self._retry_or_mark_dead(
                    range_id, 0, f"its lease of {delivery.duration_ms} ms ended", now
                )
                continue
            if delivery.phase == DELAYED:
                self._set_phase(range_id, READY)
            self._schedule_expiry(range_id, now)

    def lease(self, count: int, lease_options: LeaseOptions, now: ClockReading) -> list[RowLease]:
        """Lease up to `count` messages to a worker. They may be sent only after the next commit.

        Call `process_timers` before this, and `next_change` before the next `process_timers`. A lease
        is identified by the revision that commits it, so one revision must not lease the same message
        twice.
        """
        return self._lease_messages(
            count, lease_options, now, self.head.revision + 1, MESSAGE_ID_UPPER_BOUND
        )

    def lease_before_commit(
        self, count: int, lease_options: LeaseOptions, consumer_id: int, now: ClockReading
    ) -> list[RowLease]:
        """Lease up to `count` messages that may be sent to a Consume stream without awaiting a commit.

        Only messages that an earlier commit has reserved for this stream qualify.
        """
        ids_end = self.reservation.id_limit_for_uncommitted_leases(
            consumer_id, lease_options.stored_lease_ms, now.monotonic_ms
        )
        is_timer_due = (
            self.open_messages.next_timer_ms() <= now.monotonic_ms
        )  # A message may have expired.
        if not ids_end or is_timer_due or self.held_reason or not allows_message_runs(self.config):
            return []
        return self._lease_messages(count, lease_options, now, PRECOMMIT_LEASE_NUMBER, ids_end)

    def _lease_messages(
        self,
        count: int,
        lease_options: LeaseOptions,
        now: ClockReading,
        lease_number: int,
        ids_end: int,
    ) -> list[RowLease]:
        """Lease up to `count` of the next messages with ids below `ids_end`.

        `lease_number` identifies the lease in the messages' receipts.
        """
        leases: list[RowLease] = []
        open_messages = self.open_messages
        remaining_bytes = RECEIVE_BYTES_MAX
        lease_times_ms = now.wall_ms + lease_options.lease_ms, lease_options.stored_lease_ms
        remaining_count = count = self.throttle.allowed_now(count, now.monotonic_ms)
        ordered_ids = open_messages.in_delivery_order(
            lease_options.partitions, several_per_key=lease_options.several_per_key
        )
        for range_id in (
            open_messages.ready_among(lease_options.ids) if lease_options.ids else ordered_ids
        ):
            size_bytes = open_messages.messages[range_id].size_bytes
            old_delivery = open_messages.delivery_of(range_id)
            fitting_count = max(remaining_bytes // max(1, size_bytes), 0 if leases else 1)
            lease_count = min(remaining_count, ids_end - range_id, fitting_count)
            if lease_count <= 0 or (
                lease_number == PRECOMMIT_LEASE_NUMBER and old_delivery is not NEVER_DELIVERED
            ):
                break
            open_messages.split(range_id, lease_count)
            message = open_messages.messages[range_id]
            first_delivered_at_ms = old_delivery.first_at_ms or now.wall_ms
            new_delivery = DeliveryState(
                LEASED,
                old_delivery.attempts + 1,
                lease_number,
                first_delivered_at_ms,
                *lease_times_ms,
            )
            open_messages.set_delivery(range_id, new_delivery)
            open_messages.set_timer(range_id, now.monotonic_ms + lease_options.lease_ms)
            if lease_options.stream_id:
                open_messages.stream_leases[range_id] = lease_options
            remaining_count = remaining_count - message.length
            remaining_bytes = remaining_bytes - message.length * size_bytes
            if old_delivery.attempts > 0:
                self.uncommitted_counter_deltas["redeliveries"] += message.length
            leases.append(RowLease(range_id, message, new_delivery, bool(old_delivery.first_at_ms)))
            if not remaining_count:
                break
        if leases:
            if not lease_options.ids:
                self.reservation.count_leases(count - remaining_count, now.monotonic_ms)
            self.throttle.charge_deliveries(count - remaining_count, now.monotonic_ms)
            self.uncommitted_counter_deltas["deliveries"] += count - remaining_count
        return leases

    def settle(
        self, ids: range, lease: int, how: pb.Settlement, now: ClockReading
    ) -> list[pb.SettleResult]:
        """Apply a worker's settlement of one lease, and return the result for each message."""
        results: list[pb.SettleResult] = []
        is_ack = how.disposition == pb.DISPOSITION_ACK
        for first_id, message_count, range_id in self.isolate_message_ranges(ids):
            if (
                result := self._check_receipt(range_id, lease, is_late_ok=is_ack)
            ) == pb.SETTLE_RESULT_OK:
                self._settle(range(first_id, first_id + message_count), how, now)
            results += [result] * message_count
        return results

    def take_over_leases(
        self, ids: range, lease_number: int, lease_options: LeaseOptions, now: ClockReading
    ) -> list[pb.SettleResult]:
        """Give these leases to a worker that has reconnected, and return the result for each message."""
        results: list[pb.SettleResult] = []
        for first_id, message_count, range_id in self.isolate_message_ranges(ids):
            result = self._check_receipt(range_id, lease_number, is_late_ok=False)
            if result == pb.SETTLE_RESULT_OK and (
                lease_options.stream_id or first_id in self.open_messages.stream_leases
            ):
                self.open_messages.stream_leases.pop(first_id, None)
                if lease_options.stream_id:
                    self.open_messages.stream_leases[first_id] = lease_options
                self._set_timed_phase(first_id, LEASED, lease_options.lease_ms, now)
            results += [result] * message_count
        return results

    def end_stream_leases(self, stream_id: int, now: ClockReading) -> None:
        """End the leases of a Consume stream that has closed, so that its messages are delivered next."""
        for id_ in [
            id_
            for id_, lease_options in self.open_messages.stream_leases.items()
            if lease_options.stream_id == stream_id
        ]:
            self._retry_or_mark_dead(id_, 0, "its worker disconnected", now)

    def end_leases_of_absent_workers(self, grace_ms: int, now: ClockReading) -> None:
        """End the leases of workers that have not reconnected after a failover of the coordinator.

        These are the leases that the failover shortened to `grace_ms`, and that no new stream has taken
        over.
        """
        for id_ in list(self.open_messages.by_phase[LEASED]):
            delivery = self.open_messages.delivery_of(id_)
            was_shortened = delivery.until_ms > now.wall_ms + grace_ms + CLOCK_MARGIN_MS
            if (
                was_shortened
                and delivery.duration_ms == grace_ms
                and id_ not in self.open_messages.stream_leases
            ):
                self._retry_or_mark_dead(id_, 0, "its worker disconnected", now)
        self.process_timers(now)

    def unclaimed_range_ids(self) -> list[int]:
        """Return the ids of the message ranges that the former coordinator may have delivered.

        It had reserved them for delivery before a commit, and no worker has claimed them since.
        """
        leased_ranges = (
            (id_, self.open_messages.delivery_of(id_))
            for id_ in self.open_messages.by_phase[LEASED]
        )
        return [
            id_ for id_, delivery in leased_ranges if not (delivery.attempts or delivery.holder)
        ]

    def release_unclaimed_messages(self, now: ClockReading) -> None:
        """Requeue the messages that the former coordinator reserved, now that no worker can have them."""
        # A time marks the next delivery as a redelivery.
        first_delivered_at_ms = now.wall_ms if self.reservation.unreported_consumers else 0
        for id_ in self.unclaimed_range_ids():
            self.open_messages.set_delivery(id_, DeliveryState(first_at_ms=first_delivered_at_ms))
            self._schedule_expiry(id_, now)
        self.reservation.inherited_until_ms = None

    def _lease_to_unknown_worker(self, id_: int, until_ms: float, now: ClockReading) -> None:
        """Mark messages as leased to an unknown worker, as the former coordinator may have sent them."""
        self.open_messages.set_delivery(
            id_, DeliveryState(LEASED, 0, PRECOMMIT_LEASE_NUMBER, now.wall_ms)
        )
        self._set_timed_phase(id_, LEASED, max(0, ceil(until_ms - now.monotonic_ms)), now)

    def isolate_message_ranges(self, ids: range) -> Iterator[tuple[int, int, int | None]]:
        """Split the queue's message ranges so that none crosses either end of `ids`.

        Yield the first id, the length and the range's id for each range within `ids`. For an id that is
        not an unfinished message, the length is 1 and the range's id is None.
        """
        id_ = ids.start
        while id_ < ids.stop:
            message_count = 1
            if (range_id := self.open_messages.row_of(id_)) is not None:
                message_count = (
                    min(ids.stop, range_id + self.open_messages.messages[range_id].length) - id_
                )
                self.open_messages.split_out_range(range_id, id_, message_count)
            yield id_, message_count, None if range_id is None else id_
            id_ += message_count

    def _check_receipt(
        self, range_id: int | None, lease_number: int, *, is_late_ok: bool
    ) -> pb.SettleResult:
        """Return whether a worker's receipt is still valid for these messages, as a `SettleResult`.

        If the receipt proves an uncommitted delivery by the former coordinator, that delivery is
        counted now.
        """
        if range_id is None:
            return pb.SETTLE_RESULT_GONE
        delivery = self.open_messages.delivery_of(range_id)
        can_be_settled = delivery.phase < DEAD if is_late_ok else delivery.phase == LEASED
        if (
            not (lease_number and delivery.lease == lease_number and can_be_settled)
            or delivery.holder
        ):
            return pb.SETTLE_RESULT_LEASE_ENDED
        if delivery.phase == LEASED and not delivery.attempts:
            self.open_messages.set_delivery(
                range_id, delivery._replace(attempts=1), keeps_timer=True
            )
            self.uncommitted_counter_deltas["deliveries"] += self.open_messages.messages[
                range_id
            ].length
        return pb.SETTLE_RESULT_OK

    def _settle(self, ids: range, how: pb.Settlement, now: ClockReading) -> None:
        range_id = ids.start
        disposition = how.disposition
        if disposition == pb.DISPOSITION_ACK:
            self.uncommitted_counter_deltas["acknowledged"] += (
                self.open_messages.remove_finished_range(range_id)
            )
            self.throttle.record_outcomes(ids, now.monotonic_ms, failed=False)
            return
        delivery = self.open_messages.delivery_of(range_id)
        has_duration = how.HasField("duration_ms")
        if disposition in (pb.DISPOSITION_NACK, pb.DISPOSITION_REJECT):
            self.throttle.record_outcomes(ids, now.monotonic_ms, failed=True)
        if disposition == pb.DISPOSITION_EXTEND:
            lease_options = self.open_messages.stream_leases.get(range_id)
            default_lease_ms = lease_options.lease_ms if lease_options else delivery.duration_ms
            self._set_timed_phase(
                range_id, LEASED, how.duration_ms if has_duration else default_lease_ms, now
            )
        elif disposition == pb.DISPOSITION_RELEASE:
            self.open_messages.set_delivery(
                range_id, delivery._replace(attempts=delivery.attempts - 1)
            )
            self._set_timed_phase(range_id, DELAYED, how.duration_ms, now)
        elif disposition == pb.DISPOSITION_NACK and has_duration:
            self._retry_or_mark_dead(
                range_id, how.duration_ms, how.error or "its last delivery failed", now
            )
        elif disposition == pb.DISPOSITION_NACK:
            for message_id in ids:  # Each message gets its own jitter.
                self.open_messages.split(message_id, 1)
                delay_ms = self._backoff_ms(delivery.attempts)
                self._retry_or_mark_dead(
                    message_id, delay_ms, how.error or "its last delivery failed", now
                )
        else:
            self._retry_or_mark_dead(range_id, None, how.error or "rejected", now)

    def _split_ranges_at(self, partition: PartitionId, offset: int) -> None:
        """Split the range of messages that extends across this offset of a partition, if there is one."""
        for id_ in list(self.open_messages.runs):
            message = self.open_messages.messages[id_]
            if message.offset < offset and message.partition_id == partition:
                self.open_messages.split(id_, offset - message.offset)

    def is_last_attempt(self, delivery: DeliveryState) -> bool:
        """Return whether the message becomes a dead letter if this delivery fails."""
        config = self.config
        return 0 < config.max_deliveries <= delivery.attempts and bool(config.dead_letter_topic)

    def _retry_or_mark_dead(
        self, id_: int, delay_ms: int | None, error: str, now: ClockReading
    ) -> None:
        """Retry a failed message after a delay, or mark it for the dead-letter topic.

        It is marked if `delay_ms` is None, or if it has no attempt left.
        """
        if delay_ms is None or self.is_last_attempt(self.open_messages.delivery_of(id_)):
            self._set_phase(id_, DEAD, error)
        else:
            self._set_timed_phase(id_, DELAYED, delay_ms, now)

    def _backoff_ms(self, attempts: int) -> int:
        config = self.config
        delay_ms = config.backoff_ms
        if config.backoff == "exponential":
            delay_ms = max(delay_ms, min(delay_ms << min(attempts - 1, 32), config.backoff_max_ms))
        jitter = self._random() * config.backoff_jitter_percent / 100
        return min(int(delay_ms * (1 + jitter)), DURATION_MS_MAX)

    def _schedule_expiry(self, id_: int, now: ClockReading) -> None:
        """Set a ready message's expiry timer, or expire it now if its time has passed."""
        if not (expires_at_ms := self.open_messages.messages[id_].expires_at_ms):
            return
        if (left_ms := expires_at_ms - now.wall_ms) > 0:
            self.open_messages.set_timer(id_, now.monotonic_ms + min(left_ms, DURATION_MS_MAX))
            return
        if self.config.dead_letter_expired:
            self._set_phase(id_, DEAD, "expired")
        else:
            self.uncommitted_counter_deltas["expired"] += 1
            self.open_messages.remove_finished_range(id_)

    def _set_timed_phase(self, id_: int, phase: int, duration_ms: int, now: ClockReading) -> None:
        """Mark messages as LEASED or DELAYED, and set the timer that ends this after `duration_ms`."""
        old_delivery = self.open_messages.delivery_of(id_)
        until_ms = now.wall_ms + duration_ms
        lease_options = self.open_messages.stream_leases.get(id_) if phase == LEASED else None
        stored_duration_ms = (
            min(duration_ms, lease_options.grace_ms) if lease_options else duration_ms
        )
        self.open_messages.set_delivery(
            id_,
            old_delivery._replace(phase=phase, until_ms=until_ms, duration_ms=stored_duration_ms),
        )
        self.open_messages.set_timer(id_, now.monotonic_ms + duration_ms)

    def _set_phase(self, id_: int, phase: int, error: str = "") -> None:
        truncated_error = error[:ERROR_BYTES_MAX].encode()[:ERROR_BYTES_MAX].decode(errors="ignore")
        self.open_messages.set_delivery(
            id_, self.open_messages.delivery_of(id_)._replace(phase=phase, error=truncated_error)
        )


def _restarted_deadline_ms(duration_ms: int, until_ms: int, now: ClockReading) -> float:
    """Return the monotonic time at which a stored lease or delay ends, after a change of coordinator.

    It gets its full duration again, but at most CLOCK_MARGIN_MS more than remains by the wall clock.
    """
    left_ms = max(0, until_ms - now.wall_ms) + CLOCK_MARGIN_MS
    return now.monotonic_ms + min(left_ms, duration_ms)
