"""Turns a queue's state from a backup into the change that recreates the queue."""

from __future__ import annotations

from copy import deepcopy

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.queue import PRIORITY_LEVELS_MAX
from streamlog.queues.core.definition import check_queue_name, validated_definition
from streamlog.queues.core.state import (
    DEAD,
    IN_TRANSACTION,
    LEASED,
    READY,
    SENDING,
    DeliveryState,
    MessageRange,
)
from streamlog.queues.v1.queues_pb2 import Cursor, QueueChange


def change_from_backup(saved_state: QueueChange) -> QueueChange:
    """Turn a queue's state from a backup into the state change that recreates the queue.

    A message that was leased is ready again, and that delivery does not count as an attempt. An entry
    that is pending for a Redis consumer stays pending, and an unfinished transaction is aborted. Raises
    StreamlogError if the state is not valid.
    """
    check_queue_name(saved_state.head.name)
    validated_definition(saved_state.definition)
    change = deepcopy(saved_state)
    holders = [
        0 if holder == IN_TRANSACTION else holder for holder in saved_state.deliveries.holder
    ]
    change.deliveries.holder[:] = holders if any(holders) else []
    _check_columns(change)
    change.head.revision = 1
    change.ClearField("staged")
    change.ClearField("session_locks")
    for field_name in ("outbox", "reservation", "recipients", "recovery_epochs"):
        change.head.ClearField(field_name)
    for resolved_offsets in change.resolved:
        resolved_offsets.recovery_epoch = 0
    delivery_columns = change.deliveries
    for index, phase in enumerate(delivery_columns.phase):
        delivery_columns.lease[index] = 0
        if phase == LEASED and not (delivery_columns.holder and delivery_columns.holder[index]):
            delivery_columns.phase[index], delivery_columns.attempts[index] = (
                READY,
                max(0, delivery_columns.attempts[index] - 1),
            )
            delivery_columns.until_ms[index] = delivery_columns.duration_ms[index] = 0
        elif phase == SENDING:
            delivery_columns.phase[index] = DEAD
    return change


def _check_columns(saved_state: QueueChange) -> None:
    """Refuse a saved state that the replicas could not replay, which would stop all their queues."""
    message_columns = saved_state.opened
    deliveries = saved_state.deliveries
    message_fields = MessageRange._fields if message_columns.run else MessageRange._fields[:-1]
    delivery_fields = DeliveryState._fields if deliveries.holder else DeliveryState._fields[:-1]
    if not (
        all(
            len(getattr(message_columns, name)) == len(message_columns.id)
            for name in message_fields
        )
        and all(len(getattr(deliveries, name)) == len(deliveries.id) for name in delivery_fields)
        and all(len(cursor.offsets) == PRIORITY_LEVELS_MAX for cursor in saved_state.cursors)
        and all(map(_has_valid_postponed_ranges, saved_state.cursors))
        and max(message_columns.priority, default=0) < PRIORITY_LEVELS_MAX
        and max(deliveries.phase, default=0) <= SENDING
        and frozenset(message_columns.id).issuperset(deliveries.id)
        and not saved_state.deleted
        and _has_valid_stream_consumers(saved_state)
    ):
        error_message = f"the saved state of queue {saved_state.head.name} is not consistent"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)


def _has_valid_postponed_ranges(cursor: Cursor) -> bool:
    """Return whether each range of postponed offsets lies below the read position of its priority."""
    return all(
        postponed_range.priority < PRIORITY_LEVELS_MAX
        and postponed_range.start < postponed_range.end <= cursor.offsets[postponed_range.priority]
        for postponed_range in cursor.postponed
    )


def _has_valid_stream_consumers(saved_state: QueueChange) -> bool:
    """Return whether each pending Redis stream entry is leased once, to a consumer that exists."""
    delivery_columns = saved_state.deliveries
    offsets_by_id = dict(zip(saved_state.opened.id, saved_state.opened.offset, strict=True))
    consumer_ids = {consumer.id for consumer in saved_state.holders if not consumer.deleted}
    pending_indexes = [row for row, holder in enumerate(delivery_columns.holder) if holder]
    return (
        len(consumer_ids)
        == len({consumer.name for consumer in saved_state.holders})
        == len(saved_state.holders)
        and all(
            delivery_columns.holder[row] in consumer_ids and delivery_columns.phase[row] == LEASED
            for row in pending_indexes
        )
        and len({offsets_by_id[delivery_columns.id[row]] for row in pending_indexes})
        == len(pending_indexes)
    )
