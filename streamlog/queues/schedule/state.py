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
    def from_serialized(cls, stored: bytes) -> ScheduledMessageEntry:
        """Build an entry from a serialized ScheduleEntry."""
        parsed = ScheduleEntry.FromString(stored)
        owner = parsed.owner.SerializeToString(deterministic=True)
        user = intern(parsed.owner.user)
        return cls(parsed.time_ms, parsed.sequence, parsed.id, parsed.state, stored, owner, user)

    def parsed(self) -> ScheduleEntry:
        """Return a parsed copy that the caller may change."""
        return ScheduleEntry.FromString(self.stored)


class ScheduleUsage(NamedTuple):
    """How much of a coordinator's limits the messages of one user take."""

    pending: int = 0
    pending_bytes: int = 0
    ended: int = 0

    def plus(self, other: ScheduleUsage) -> ScheduleUsage:
        """Return the sum of two usages."""
        return ScheduleUsage(
            self.pending + other.pending,
            self.pending_bytes + other.pending_bytes,
            self.ended + other.ended,
        )


class TopicSchedule(NamedTuple):
    """The scheduled messages of one topic.

    Invariant: each entry is in `by_id`, and in one of `pending` and `ended`.
    Invariant: `by_owner` and `usage_by_user` follow from the entries, and have no empty values.
    """

    by_id: SortedItems[ScheduledMessageEntry]
    pending: SortedItems[ScheduledMessageEntry]
    """The unsent messages, including the round's. This and `ended` are sorted by BY_TIME."""
    ended: SortedItems[ScheduledMessageEntry]
    pending_bytes: int
    round: ScheduleRound | None
    by_owner: Mapping[bytes, SortedItems[ScheduledMessageEntry]]
    """`pending`, divided by `ScheduledMessageEntry.owner`, so that a round never has to scan held messages."""
    usage_by_user: Mapping[str, ScheduleUsage]
    """The usage of the limits, by user name."""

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
    before: Mapping[str, ScheduleUsage], entries: Iterable[ScheduledMessageEntry], sign: int
) -> dict[str, ScheduleUsage]:
    """Return each user's usage of the schedule after adding (`sign` 1) or removing (-1) these entries."""
    after = dict(before)
    for entry in entries:
        pending, size_bytes, ended = after.pop(entry.user, _NO_USAGE)
        if entry.state == PENDING:
            holding = ScheduleUsage(pending + sign, size_bytes + sign * len(entry.stored), ended)
        else:
            holding = ScheduleUsage(pending, size_bytes, ended + sign)
        if holding != _NO_USAGE:
            after[entry.user] = holding
    return after


def _restore_schedule(stored: StoredSchedule) -> TopicSchedule:
    entries = list(map(ScheduledMessageEntry.from_serialized, stored.entries))
    pending = sorted((each for each in entries if each.state == PENDING), key=BY_TIME)
    by_owner: dict[bytes, list[ScheduledMessageEntry]] = {}
    for each in pending:
        by_owner.setdefault(each.owner, []).append(each)
    return TopicSchedule(
        SortedItems.of(attrgetter("id"), entries),
        SortedItems.of(BY_TIME, pending),
        SortedItems.of(BY_TIME, (each for each in entries if each.state != PENDING)),
        sum(len(each.stored) for each in pending),
        stored.round if stored.HasField("round") else None,
        {owner: SortedItems.of(BY_TIME, owned) for owner, owned in by_owner.items()},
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
        after = dict(state)
        schedule = _apply_change(after.pop(record.topic_id, EMPTY_SCHEDULE), record, offset)
        if schedule.by_id:
            after[record.topic_id] = schedule
        return after

    def encode(self, record: ScheduleChange) -> bytes:
        return record.SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> ScheduleChange:
        return ScheduleChange.FromString(data)

    def snapshot(self, state: ScheduleStates) -> bytes:
        snapshot = SchedulesSnapshot()
        for topic_id, schedule in sorted(state.items()):
            stored = snapshot.schedules.add(topic_id=topic_id, round=schedule.round)
            stored.entries.extend(map(attrgetter("stored"), schedule.by_id))
        return snapshot.SerializeToString(deterministic=True)

    def restore(self, data: bytes) -> ScheduleStates:
        schedules = SchedulesSnapshot.FromString(data).schedules
        return {each.topic_id: _restore_schedule(each) for each in schedules}


def _apply_change(
    schedule: TopicSchedule, change: ScheduleChange, offset: Position
) -> TopicSchedule:
    match change.WhichOneof("kind"):
        case "added":
            added = ScheduleEntry(sequence=offset)
            added.MergeFrom(change.added)
            schedule = _with_entry(schedule, added)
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
            forgotten = list(islice(schedule.ended, change.forgotten))
            schedule = schedule._replace(
                usage_by_user=_adjusted_usage(schedule.usage_by_user, forgotten, -1)
            )
            for entry in forgotten:
                by_id = schedule.by_id.without(entry)
                ended = schedule.ended.without(entry)
                schedule = schedule._replace(by_id=by_id, ended=ended)
        case "dropped":
            schedule = EMPTY_SCHEDULE
        case _:
            raise ValueError(f"the change at offset {offset} is of a newer version")
    return schedule


def _with_updated_entry(
    schedule: TopicSchedule, id_: str, state: pb.ScheduleState, time_ms: int
) -> TopicSchedule:
    before = schedule.entry(id_)
    after = before.parsed()
    after.state = state
    after.time_ms = time_ms
    if state != PENDING:
        after.ClearField("record")
        if after.HasField("owner"):
            after.owner.ClearField("given_roles")
    by_owner = dict(schedule.by_owner)
    if rest := by_owner.pop(before.owner).without(before):
        by_owner[before.owner] = rest
    schedule = schedule._replace(
        pending=schedule.pending.without(before),
        pending_bytes=schedule.pending_bytes - len(before.stored),
        by_owner=by_owner,
        usage_by_user=_adjusted_usage(schedule.usage_by_user, [before], -1),
    )
    return _with_entry(schedule, after)


def _with_entry(schedule: TopicSchedule, parsed: ScheduleEntry) -> TopicSchedule:
    entry = ScheduledMessageEntry.from_serialized(parsed.SerializeToString(deterministic=True))
    by_id = schedule.by_id.with_item(entry)
    holdings = _adjusted_usage(schedule.usage_by_user, [entry], 1)
    if entry.state != PENDING:
        ended = schedule.ended.with_item(entry)
        return schedule._replace(by_id=by_id, ended=ended, usage_by_user=holdings)
    owned = schedule.by_owner.get(entry.owner, _NO_ENTRIES).with_item(entry)
    return schedule._replace(
        by_id=by_id,
        pending=schedule.pending.with_item(entry),
        pending_bytes=schedule.pending_bytes + len(entry.stored),
        by_owner={**schedule.by_owner, entry.owner: owned},
        usage_by_user=holdings,
    )
