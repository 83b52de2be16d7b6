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


def change_from_backup(saved: QueueChange) -> QueueChange:
    """Turn a queue's state from a backup into the state change that recreates the queue.

    A message that was leased is ready again, and that delivery does not count as an attempt. An entry
    that is pending for a Redis consumer stays pending, and an unfinished transaction is aborted. Raises
    StreamlogError if the state is not valid.
    """
    check_queue_name(saved.head.name)
    validated_definition(saved.definition)
    change = deepcopy(saved)
    holders = [0 if each == IN_TRANSACTION else each for each in saved.deliveries.holder]
    change.deliveries.holder[:] = holders if any(holders) else []
    _check_columns(change)
    change.head.revision = 1
    change.ClearField("staged")
    change.ClearField("session_locks")
    for name in ("outbox", "reservation", "recipients", "recovery_epochs"):
        change.head.ClearField(name)
    for resolved in change.resolved:
        resolved.recovery_epoch = 0
    rows = change.deliveries
    for row, phase in enumerate(rows.phase):
        rows.lease[row] = 0
        if phase == LEASED and not (rows.holder and rows.holder[row]):
            rows.phase[row], rows.attempts[row] = READY, max(0, rows.attempts[row] - 1)
            rows.until_ms[row] = rows.duration_ms[row] = 0
        elif phase == SENDING:
            rows.phase[row] = DEAD
    return change


def _check_columns(saved: QueueChange) -> None:
    """Refuse a saved state that the replicas could not replay, which would stop all their queues."""
    opened = saved.opened
    deliveries = saved.deliveries
    names = MessageRange._fields if opened.run else MessageRange._fields[:-1]
    states = DeliveryState._fields if deliveries.holder else DeliveryState._fields[:-1]
    if not (
        all(len(getattr(opened, name)) == len(opened.id) for name in names)
        and all(len(getattr(deliveries, name)) == len(deliveries.id) for name in states)
        and all(len(cursor.offsets) == PRIORITY_LEVELS_MAX for cursor in saved.cursors)
        and all(map(_has_valid_postponed_ranges, saved.cursors))
        and max(opened.priority, default=0) < PRIORITY_LEVELS_MAX
        and max(deliveries.phase, default=0) <= SENDING
        and frozenset(opened.id).issuperset(deliveries.id)
        and not saved.deleted
        and _has_valid_stream_consumers(saved)
    ):
        why = f"the saved state of queue {saved.head.name} is not consistent"
        raise StreamlogError(Reason.INVALID_REQUEST, why)


def _has_valid_postponed_ranges(cursor: Cursor) -> bool:
    """Return whether each range of postponed offsets lies below the read position of its priority."""
    return all(
        each.priority < PRIORITY_LEVELS_MAX
        and each.start < each.end <= cursor.offsets[each.priority]
        for each in cursor.postponed
    )


def _has_valid_stream_consumers(saved: QueueChange) -> bool:
    """Return whether each pending Redis stream entry is leased once, to a consumer that exists."""
    rows = saved.deliveries
    offsets = dict(zip(saved.opened.id, saved.opened.offset, strict=True))
    ids = {each.id for each in saved.holders if not each.deleted}
    pending = [row for row, holder in enumerate(rows.holder) if holder]
    return (
        len(ids) == len({each.name for each in saved.holders}) == len(saved.holders)
        and all(rows.holder[row] in ids and rows.phase[row] == LEASED for row in pending)
        and len({offsets[rows.id[row]] for row in pending}) == len(pending)
    )
