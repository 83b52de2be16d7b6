"""The immutable, replicated state of scheduled messages, and its state machine."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from operator import attrgetter
from sys import intern
from typing import Final, NamedTuple

from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.model.sorted_items import SortedItems
from streamlog.queues.v1.schedules_pb2 import (
    ScheduleChange,
    ScheduleEntry,
    ScheduleRound,
    SchedulesSnapshot,
    StoredSchedule,
)
from streamlog.v1 import schedule_service_pb2 as pb

PENDING: Final = pb.SCHEDULE_STATE_PENDING
SENT: Final = pb.SCHEDULE_STATE_SENT
CANCELLED: Final = pb.SCHEDULE_STATE_CANCELLED


class ScheduledMessageEntry(NamedTuple):
    """One scheduled message. Its ScheduleEntry stays serialized, so that a snapshot only copies bytes."""

    time_ms: int
    sequence: int
    id: str
    state: pb.ScheduleState
    stored: bytes
    owner: bytes
    """The serialized Owner, or empty if the message has none."""
    user: str
    """The name of the message's owner."""

    @classmethod
    def from_serialized(cls, serialized_entry: bytes) -> ScheduledMessageEntry:
        """Build an entry from a serialized ScheduleEntry."""
        proto_entry = ScheduleEntry.FromString(serialized_entry)
        owner = proto_entry.owner.SerializeToString(deterministic=True)
        user = intern(proto_entry.owner.user)
        return cls(
            proto_entry.time_ms,
            proto_entry.sequence,
            proto_entry.id,
            proto_entry.state,
            serialized_entry,
            owner,
            user,
        )

    def parsed(self) -> ScheduleEntry:
        """Return a parsed copy that the caller may change."""
        return ScheduleEntry.FromString(self.stored)


class ScheduleUsage(NamedTuple):
    """How much of a coordinator's limits the messages of one user take."""

    pending: int = 0
    pending_bytes: int = 0
    ended: int = 0

    def plus(self, other_usage: ScheduleUsage) -> ScheduleUsage:
        """Return the sum of two usages."""
        return ScheduleUsage(
            self.pending + other_usage.pending,
            self.pending_bytes + other_usage.pending_bytes,
            self.ended + other_usage.ended,
        )


class TopicSchedule(NamedTuple):
    """The scheduled messages of one topic.

    Invariant: each entry is in `by_id`, and in one of `pending` and `ended`.
    Invariant: `by_owner` and `usage_by_user` follow from the entries, and have no empty values.
    """

    by_id: SortedItems[ScheduledMessageEntry]
    pending: SortedItems[ScheduledMessageEntry]
    """The topic's unsent scheduled messages, including those in the batch that is being sent.

    This and `ended` are sorted by BY_TIME.
    """
    ended: SortedItems[ScheduledMessageEntry]
    pending_bytes: int
    round: ScheduleRound | None
    by_owner: Mapping[bytes, SortedItems[ScheduledMessageEntry]]
    """The unsent messages of `pending`, grouped by `ScheduledMessageEntry.owner`.

    Choosing the next batch then never has to scan the messages of owners who lack permission.
    """
    usage_by_user: Mapping[str, ScheduleUsage]
    """Each user's count and bytes of pending messages, and count of remembered ids, by user name."""

    def entry(self, id_: str) -> ScheduledMessageEntry:
        """Return the entry with this id, which must exist."""
        entry = self.by_id.get(id_)
        assert entry is not None
        return entry

    def state_of(self, id_: str) -> pb.ScheduleState:
        """Return the state of a scheduled message as clients see it, such as PENDING or SENDING."""
        if self.round is not None and id_ in self.round.ids:
            return pb.SCHEDULE_STATE_SENDING
        entry = self.by_id.get(id_)
        return entry.state if entry else pb.SCHEDULE_STATE_UNSPECIFIED


BY_TIME: Final = attrgetter("time_ms", "sequence")
"""The order in which messages are sent."""
_NO_ENTRIES: Final[SortedItems[ScheduledMessageEntry]] = SortedItems.of(BY_TIME, ())
_NO_USAGE: Final = ScheduleUsage()


def _adjusted_usage(
    old_usage_by_user: Mapping[str, ScheduleUsage],
    entries: Iterable[ScheduledMessageEntry],
    sign: int,
) -> dict[str, ScheduleUsage]:
    """Return each user's usage of the schedule after adding (`sign` 1) or removing (-1) these entries."""
    usage_by_user = dict(old_usage_by_user)
    for entry in entries:
        pending_count, size_bytes, ended_count = usage_by_user.pop(entry.user, _NO_USAGE)
        if entry.state == PENDING:
            usage = ScheduleUsage(
                pending_count + sign, size_bytes + sign * len(entry.stored), ended_count
            )
        else:
            usage = ScheduleUsage(pending_count, size_bytes, ended_count + sign)
        if usage != _NO_USAGE:
            usage_by_user[entry.user] = usage
    return usage_by_user


def _restore_schedule(stored_schedule: StoredSchedule) -> TopicSchedule:
    entries = list(map(ScheduledMessageEntry.from_serialized, stored_schedule.entries))
    pending_entries = sorted((entry for entry in entries if entry.state == PENDING), key=BY_TIME)
    entries_by_owner: dict[bytes, list[ScheduledMessageEntry]] = {}
    for entry in pending_entries:
        entries_by_owner.setdefault(entry.owner, []).append(entry)
    return TopicSchedule(
        SortedItems.of(attrgetter("id"), entries),
        SortedItems.of(BY_TIME, pending_entries),
        SortedItems.of(BY_TIME, (entry for entry in entries if entry.state != PENDING)),
        sum(len(entry.stored) for entry in pending_entries),
        stored_schedule.round if stored_schedule.HasField("round") else None,
        {
            owner: SortedItems.of(BY_TIME, owner_entries)
            for owner, owner_entries in entries_by_owner.items()
        },
        _adjusted_usage({}, entries, 1),
    )


EMPTY_SCHEDULE: Final = _restore_schedule(StoredSchedule())
ScheduleStates = Mapping[int, TopicSchedule]
"""The schedules by topic id. Empty schedules are removed."""
ScheduleCommand = Callable[[ScheduleStates], CommandDecision[ScheduleChange]]
"""A function of `decisions` with all arguments bound except the state."""


class ScheduleMachine(StateMachine[ScheduleStates, ScheduleCommand, ScheduleChange]):
    """The state machine of one partition of `__schedules`."""

    def initial(self) -> ScheduleStates:
        return {}

    def decide(
        self, state: ScheduleStates, command: ScheduleCommand
    ) -> CommandDecision[ScheduleChange]:
        return command(state)

    def replay(
        self, state: ScheduleStates, record: ScheduleChange, offset: Position
    ) -> ScheduleStates:
        new_state = dict(state)
        schedule = _apply_change(new_state.pop(record.topic_id, EMPTY_SCHEDULE), record, offset)
        if schedule.by_id:
            new_state[record.topic_id] = schedule
        return new_state

    def encode(self, record: ScheduleChange) -> bytes:
        return record.SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> ScheduleChange:
        return ScheduleChange.FromString(data)

    def snapshot(self, state: ScheduleStates) -> bytes:
        snapshot = SchedulesSnapshot()
        for topic_id, schedule in sorted(state.items()):
            stored_schedule = snapshot.schedules.add(topic_id=topic_id, round=schedule.round)
            stored_schedule.entries.extend(map(attrgetter("stored"), schedule.by_id))
        return snapshot.SerializeToString(deterministic=True)

    def restore(self, data: bytes) -> ScheduleStates:
        schedules = SchedulesSnapshot.FromString(data).schedules
        return {
            stored_schedule.topic_id: _restore_schedule(stored_schedule)
            for stored_schedule in schedules
        }


def _apply_change(
    schedule: TopicSchedule, change: ScheduleChange, offset: Position
) -> TopicSchedule:
    match change.WhichOneof("kind"):
        case "added":
            added_entry = ScheduleEntry(sequence=offset)
            added_entry.MergeFrom(change.added)
            schedule = _with_entry(schedule, added_entry)
        case "moved":
            schedule = _with_updated_entry(schedule, change.moved, PENDING, change.time_ms)
        case "cancelled":
            schedule = _with_updated_entry(schedule, change.cancelled, CANCELLED, change.time_ms)
        case "began":
            schedule = schedule._replace(round=change.began)
        case "sent":
            assert schedule.round is not None
            for id_ in schedule.round.ids:
                schedule = _with_updated_entry(schedule, id_, SENT, change.time_ms)
            schedule = schedule._replace(round=None)
        case "forgotten":
            forgotten_entries = list(islice(schedule.ended, change.forgotten))
            schedule = schedule._replace(
                usage_by_user=_adjusted_usage(schedule.usage_by_user, forgotten_entries, -1)
            )
            for entry in forgotten_entries:
                entries_by_id = schedule.by_id.without(entry)
                ended_entries = schedule.ended.without(entry)
                schedule = schedule._replace(by_id=entries_by_id, ended=ended_entries)
        case "dropped":
            schedule = EMPTY_SCHEDULE
        case _:
            raise ValueError(f"the change at offset {offset} is of a newer version")
    return schedule


def _with_updated_entry(
    schedule: TopicSchedule, id_: str, state: pb.ScheduleState, time_ms: int
) -> TopicSchedule:
    old_entry = schedule.entry(id_)
    new_entry = old_entry.parsed()
    new_entry.state = state
    new_entry.time_ms = time_ms
    if state != PENDING:
        new_entry.ClearField("record")
        if new_entry.HasField("owner"):
            new_entry.owner.ClearField("given_roles")
    entries_by_owner = dict(schedule.by_owner)
    if remaining_entries := entries_by_owner.pop(old_entry.owner).without(old_entry):
        entries_by_owner[old_entry.owner] = remaining_entries
    schedule = schedule._replace(
        pending=schedule.pending.without(old_entry),
        pending_bytes=schedule.pending_bytes - len(old_entry.stored),
        by_owner=entries_by_owner,
        usage_by_user=_adjusted_usage(schedule.usage_by_user, [old_entry], -1),
    )
    return _with_entry(schedule, new_entry)


def _with_entry(schedule: TopicSchedule, proto_entry: ScheduleEntry) -> TopicSchedule:
    entry = ScheduledMessageEntry.from_serialized(proto_entry.SerializeToString(deterministic=True))
    entries_by_id = schedule.by_id.with_item(entry)
    usage_by_user = _adjusted_usage(schedule.usage_by_user, [entry], 1)
    if entry.state != PENDING:
        ended_entries = schedule.ended.with_item(entry)
        return schedule._replace(
            by_id=entries_by_id, ended=ended_entries, usage_by_user=usage_by_user
        )
    owner_entries = schedule.by_owner.get(entry.owner, _NO_ENTRIES).with_item(entry)
    return schedule._replace(
        by_id=entries_by_id,
        pending=schedule.pending.with_item(entry),
        pending_bytes=schedule.pending_bytes + len(entry.stored),
        by_owner={**schedule.by_owner, entry.owner: owner_entries},
        usage_by_user=usage_by_user,
    )
