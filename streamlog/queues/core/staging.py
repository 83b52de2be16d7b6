"""Keeps the acknowledgements made in transactions until the queue learns their outcomes (ADR 74).

A message that an open transaction has acknowledged is *staged*. It has a lease that never ends, so
no worker gets it. A commit removes it from the queue, and an abort requeues it. The pending entries
of a Redis stream have such leases already, and keep them.

Invariant: at most one transaction commits the acknowledgement of a message. That transaction need
not hold the newest lease, because a failure may have redelivered the message while its first worker
was still processing it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.staged_outcome import StagedOutcome, staged_outcome
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.state import (
    DEAD,
    DELAYED,
    IN_TRANSACTION,
    LEASED,
    DeliveryState,
    QueueState,
)
from streamlog.queues.v1.queues_pb2 import QueueChange, Staged


class StagedAcknowledgements:
    """Holds the acknowledgements that transactions make on one queue, until they commit or abort.

    The state includes changes that the queue has not committed yet.
    """

    __slots__ = ("_changed", "_queue", "by_producer")

    def __init__(self, dispatcher: QueueDispatcher, stored: QueueState) -> None:
        self._queue = dispatcher
        self.by_producer = {key: Staged.FromString(data) for key, data in stored.staged.items()}
        self._changed: dict[int, bytes] = {}

    def stage(
        self, producer_id: int, staged_acks: Staged, id_ranges: Sequence[range], now: ClockReading
    ) -> None:
        """Record that a transaction acknowledges these messages, and keep them from other workers.

        A repeated call does nothing. Raises CONDITION_FAILED, and records nothing, if somebody else has
        settled one of the messages.
        """
        if (
            existing_acks := self.by_producer.get(producer_id)
        ) and existing_acks.serial == staged_acks.serial:
            return
        self.apply_outcome(producer_id, staged_acks.serial, now, commit=False)
        open_messages = self._queue.open_messages
        if not self._queue.head.HasField("group"):
            self._check_still_unsettled(id_ranges)
            for range_id in self._unfinished_range_ids(id_ranges):
                old_delivery = open_messages.delivery_of(range_id)
                attempts_lease_and_first_time = (
                    max(1, old_delivery.attempts),
                    old_delivery.lease,
                    old_delivery.first_at_ms or now.wall_ms,
                )
                open_messages.set_delivery(
                    range_id,
                    DeliveryState(LEASED, *attempts_lease_and_first_time, holder=IN_TRANSACTION),
                )
                open_messages.stream_leases.pop(range_id, None)
        staged_acks.bounds.extend(
            bound for id_range in id_ranges for bound in (id_range.start, id_range.stop)
        )
        self.by_producer[producer_id] = staged_acks
        self._changed[producer_id] = staged_acks.SerializeToString()

    def staged_ids(self, except_producer: int = 0) -> set[int]:
        """Return the ids of the messages that open transactions have acknowledged.

        The transaction of `except_producer` is left out.
        """
        bounds_of_others = (
            staged_acks.bounds
            for producer_id, staged_acks in self.by_producer.items()
            if producer_id != except_producer
        )
        return {
            id_
            for bounds in bounds_of_others
            for id_range in map(range, bounds[::2], bounds[1::2])
            for id_ in id_range
        }

    def _check_still_unsettled(self, id_ranges: Sequence[range]) -> None:
        queue = self._queue
        for _, _, range_id in [
            isolated_range
            for id_range in id_ranges
            for isolated_range in queue.isolate_message_ranges(id_range)
        ]:
            if (
                range_id is None
                or (delivery := queue.open_messages.delivery_of(range_id)).phase >= DEAD
                or delivery.holder
            ):
                raise StreamlogError(
                    Reason.CONDITION_FAILED,
                    f"a message that the transaction acknowledges has left the queue {queue.head.name},"
                    " for example because another consumer got it after a failure",
                )

    def apply_outcome(
        self, producer_id: int, transaction_serial: int, now: ClockReading, *, commit: bool
    ) -> None:
        """Remove the messages that a transaction acknowledged if it committed, or else requeue them.

        An earlier transaction of the same producer is treated as aborted, because the marker with its
        outcome was lost.
        """
        if (staged_acks := self.by_producer.get(producer_id)) is None:
            return
        outcome = staged_outcome(staged_acks.serial, transaction_serial, commit=commit)
        if outcome is StagedOutcome.PENDING:
            return
        queue = self._queue
        open_messages = self._queue.open_messages
        bounds = staged_acks.bounds
        del self.by_producer[producer_id]
        self._changed[producer_id] = b""
        for range_id in self._unfinished_range_ids(map(range, bounds[::2], bounds[1::2])):
            if outcome is StagedOutcome.COMMITTED:
                queue.uncommitted_counter_deltas["acknowledged"] += queue.drop_message_ranges(
                    [range_id]
                )
            elif (delivery := open_messages.delivery_of(range_id)).holder == IN_TRANSACTION:
                open_messages.set_delivery(range_id, delivery._replace(phase=DELAYED, holder=0))
                open_messages.set_timer(range_id, now.monotonic_ms)

    def _unfinished_range_ids(self, id_ranges: Iterable[range]) -> Iterator[int]:
        return (
            range_id
            for id_range in id_ranges
            for _, _, range_id in self._queue.isolate_message_ranges(id_range)
            if range_id is not None
        )

    def add_changes(self, change: QueueChange) -> None:
        """Write the transactions that changed since the last call into the queue's next commit."""
        if self._changed:
            change.staged.update(self._changed)
            self._changed = {}
