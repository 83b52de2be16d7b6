"""Decides how a call or the passing of time changes a topic's scheduled messages.

Each decision is safe to repeat.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from heapq import merge
from itertools import islice, takewhile
from typing import Final

from replication.runtime.machine import CommandDecision
from streamlog.cluster.metadata.state import Topic
from streamlog.model import shares
from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.schedule.state import (
    BY_TIME,
    CANCELLED,
    EMPTY_SCHEDULE,
    PENDING,
    ScheduledMessageEntry,
    ScheduleStates,
    ScheduleUsage,
)
from streamlog.queues.v1.queues_pb2 import Outbox
from streamlog.queues.v1.schedules_pb2 import ScheduleChange, ScheduleEntry, ScheduleRound
from streamlog.v1 import schedule_service_pb2 as pb

PENDING_MAX: Final = 100_000
PENDING_BYTES_MAX: Final = 32 << 20
ENDED_MAX: Final = 200_000
"""The most ids of sent or cancelled messages that are remembered.

Like PENDING_MAX and PENDING_BYTES_MAX, it applies to each coordinator, and is divided among its
users.
"""
ID_RETENTION_MS: Final = 300_000
"""How long the id of a sent or cancelled message is remembered."""
STEP_ENTRIES: Final = 250
"""The most scheduled messages that one committed change sends, or whose ids it forgets."""
ROUND_BYTES_MAX: Final = 512 << 10

ScheduleDecision = CommandDecision[ScheduleChange]


def add_message(
    topic_id: int, entry: ScheduleEntry, state: ScheduleStates, *, same: tuple[int, ...] = ()
) -> ScheduleDecision:
    """Add a message to a topic's schedule, unless the same message is already there under its id.

    `same` has other fingerprints by which an earlier attempt may have stored this message. Raises
    SCHEDULE_ID_IN_USE, SCHEDULE_FULL or OVERLOADED.
    """
    existing_entry = state.get(topic_id, EMPTY_SCHEDULE).by_id.get(entry.id)
    if existing_entry is None:
        _check_room(state, entry.owner.user, entry.ByteSize())
        change = ScheduleChange(topic_id=topic_id, added=entry)
        return CommandDecision((change,), pb.ScheduleResponse(created=True))
    if existing_entry.state != CANCELLED and existing_entry.parsed().fingerprint in (
        entry.fingerprint,
        *same,
    ):
        return CommandDecision((), pb.ScheduleResponse())
    conflict_phrase = (
        "that was cancelled" if existing_entry.state == CANCELLED else "with another record or time"
    )
    error_message = f"id {entry.id!r} belongs to a message {conflict_phrase}; choose another id"
    raise StreamlogError(Reason.SCHEDULE_ID_IN_USE, error_message)


def _check_room(state: ScheduleStates, user: str, size_bytes: int) -> None:
    """Raise unless the user may add a message of this size; see `streamlog.model.shares`."""
    pending_count = sum(len(schedule.pending) for schedule in state.values())
    used_bytes = sum(schedule.pending_bytes for schedule in state.values())
    ended_count = sum(len(schedule.ended) for schedule in state.values())
    if (
        pending_count < PENDING_MAX
        and used_bytes + size_bytes <= PENDING_BYTES_MAX
        and ended_count < ENDED_MAX
    ):
        return
    usage_by_user = _usage_by_user(state)
    user_usage = usage_by_user.get(user, ScheduleUsage())
    if not shares.available_to_user(PENDING_MAX, pending_count, user_usage.pending):
        raise _schedule_full_error(
            pending_count, used_bytes, shares.describe_user_share(user, user_usage.pending)
        )
    if size_bytes > shares.available_to_user(
        PENDING_BYTES_MAX, used_bytes, user_usage.pending_bytes
    ):
        raise _schedule_full_error(
            pending_count, used_bytes, shares.describe_user_share(user, user_usage.pending_bytes)
        )
    # Pending messages end whether or not there is room, so a user can exceed this limit.
    ended_count = shares.total_capped_per_user(
        ENDED_MAX, (usage.ended for usage in usage_by_user.values())
    )
    if not shares.available_to_user(ENDED_MAX, ended_count, user_usage.ended):
        error_message = (
            f"the topic's coordinator remembers {ENDED_MAX:,} recent ids, which is its limit"
        )
        error_message += shares.describe_user_share(user, user_usage.ended)
        raise StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=1_000)


def _usage_by_user(state: ScheduleStates) -> dict[str, ScheduleUsage]:
    """Return each user's counts and bytes of scheduled messages, over all of a coordinator's topics."""
    usage_by_user: dict[str, ScheduleUsage] = {}
    for schedule in state.values():
        for user, usage in schedule.usage_by_user.items():
            usage_by_user[user] = (
                usage.plus(usage_by_user[user]) if user in usage_by_user else usage
            )
    return usage_by_user


def _schedule_full_error(
    pending_count: int, used_bytes: int, user_share_text: str
) -> StreamlogError:
    return StreamlogError(
        Reason.SCHEDULE_FULL,
        f"the topic's coordinator holds {pending_count:,} scheduled messages of {used_bytes:,} bytes, and"
        f" takes {PENDING_MAX:,} or {PENDING_BYTES_MAX:,} bytes{user_share_text}; cancel some, or wait until"
        " they are due",
    )


def cancel(topic_id: int, id_: str, now_ms: int, state: ScheduleStates) -> ScheduleDecision:
    """Cancel a scheduled message, if it is still pending."""
    if (message_state := state.get(topic_id, EMPTY_SCHEDULE).state_of(id_)) != PENDING:
        return CommandDecision((), pb.CancelScheduledResponse(state=message_state))
    change = ScheduleChange(topic_id=topic_id, cancelled=id_, time_ms=now_ms)
    return CommandDecision((change,), pb.CancelScheduledResponse(state=CANCELLED))


def move(topic_id: int, id_: str, due_ms: int, state: ScheduleStates) -> ScheduleDecision:
    """Change the due time of a scheduled message, if it is still pending."""
    message_state = state.get(topic_id, EMPTY_SCHEDULE).state_of(id_)
    change = ScheduleChange(topic_id=topic_id, moved=id_, time_ms=due_ms)
    return CommandDecision(
        (change,) if message_state == PENDING else (), pb.RescheduleResponse(state=message_state)
    )


def begin_round(
    topic: Topic, fenced_append: Outbox, owners: Iterable[bytes], now_ms: int, state: ScheduleStates
) -> ScheduleDecision:
    """Choose the next due messages of these owners as the batch, or *round*, to send to a topic.

    Nothing changes if the topic already has a round that is being sent.
    """
    schedule = state.get(topic.topic_id, EMPTY_SCHEDULE)
    room_bytes = min(ROUND_BYTES_MAX, topic.config.max_batch_bytes)
    pending_entries = merge(*(schedule.by_owner.get(owner, ()) for owner in owners), key=BY_TIME)
    ids = [
        entry.id for entry in entries_that_fit(_entries_before(pending_entries, now_ms), room_bytes)
    ]
    new_round = ScheduleRound(outbox=fenced_append, partition_count=len(topic.partitions), ids=ids)
    change = ScheduleChange(topic_id=topic.topic_id, began=new_round)
    return CommandDecision((change,) if ids and schedule.round is None else (), None)


def withdraw_from_round(
    topic_id: int, round_: ScheduleRound, ids: Collection[str], state: ScheduleStates
) -> ScheduleDecision:
    """Take messages out of the batch that is being sent, so that they are pending again.

    The caller must know that the topic has never stored these messages.
    """
    remaining_ids = [id_ for id_ in round_.ids if id_ not in ids]
    new_round = ScheduleRound(
        outbox=round_.outbox, partition_count=round_.partition_count, ids=remaining_ids
    )
    change = ScheduleChange(topic_id=topic_id, began=new_round)
    return CommandDecision(
        (change,) if state.get(topic_id, EMPTY_SCHEDULE).round == round_ else (), None
    )


def end_round(
    topic_id: int, sent_round: ScheduleRound, now_ms: int, state: ScheduleStates
) -> ScheduleDecision:
    """Mark a batch of due messages as sent, once the topic has stored all of them."""
    change = ScheduleChange(topic_id=topic_id, sent=True, time_ms=now_ms)
    return CommandDecision(
        (change,) if state.get(topic_id, EMPTY_SCHEDULE).round == sent_round else (), None
    )


def forget_old_ids(topic_id: int, now_ms: int, state: ScheduleStates) -> ScheduleDecision:
    """Forget the ids of the messages that were sent or cancelled more than ID_RETENTION_MS ago."""
    expired_entries = list(
        _entries_before(state.get(topic_id, EMPTY_SCHEDULE).ended, now_ms - ID_RETENTION_MS)
    )
    return CommandDecision(
        (ScheduleChange(topic_id=topic_id, forgotten=len(expired_entries)),)
        if expired_entries
        else (),
        None,
    )


def drop_schedule(topic_id: int, _: ScheduleStates) -> ScheduleDecision:
    """Drop the schedule of a deleted topic."""
    return CommandDecision((ScheduleChange(topic_id=topic_id, dropped=True),), None)


def entries_that_fit(
    entries: Iterable[ScheduledMessageEntry], room_bytes: int
) -> Iterator[ScheduledMessageEntry]:
    """Yield the first entry, and as many more as fit into `room_bytes`."""
    for index, entry in enumerate(entries):
        if (room_bytes := room_bytes - len(entry.stored)) < 0 and index:
            return
        yield entry


def _entries_before(
    entries: Iterable[ScheduledMessageEntry], time_ms: int
) -> Iterator[ScheduledMessageEntry]:
    """Return the first entries whose time is before `time_ms`.

    The bound is exclusive, because a delay may have begun late in its first millisecond.
    """
    return takewhile(lambda entry: entry.time_ms < time_ms, islice(entries, STEP_ENTRIES))
