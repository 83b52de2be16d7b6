"""What is replicated of scheduled messages, and how changes are replayed. A state is never changed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import islice
from operator import attrgetter
from typing import Final, NamedTuple

from replication.runtime.machine import Decision, StateMachine
from replication.types import Offset
from streamlog.queues.schedule.sorted_items import SortedItems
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


class Entry(NamedTuple):
    """A ScheduleEntry. It stays serialized, so that a snapshot only copies bytes."""

    time_ms: int
    sequence: int
    id: str
    state: pb.ScheduleState
    stored: bytes

    @classmethod
    def of(cls, stored: bytes) -> Entry:
        """Of a serialized one."""
        parsed = ScheduleEntry.FromString(stored)
        return cls(parsed.time_ms, parsed.sequence, parsed.id, parsed.state, stored)

    def parsed(self) -> ScheduleEntry:
        """A copy for the caller."""
        return ScheduleEntry.FromString(self.stored)


class Schedule(NamedTuple):
    """Of one topic. Invariant: each entry is in `by_id`, and in one of `pending` and `ended`."""

    by_id: SortedItems[Entry]
    pending: SortedItems[Entry]
    """By time and sequence, as is `ended`. Those of the round are among them."""
    ended: SortedItems[Entry]
    pending_bytes: int
    round: ScheduleRound | None

    def entry(self, id_: str) -> Entry:
        """One that is known."""
        entry = self.by_id.get(id_)
        assert entry is not None
        return entry

    def state_of(self, id_: str) -> pb.ScheduleState:
        """As clients are told."""
        if self.round is not None and id_ in self.round.ids:
            return pb.SCHEDULE_STATE_SENDING
        entry = self.by_id.get(id_)
        return entry.state if entry else pb.SCHEDULE_STATE_UNSPECIFIED


def _restored(stored: StoredSchedule) -> Schedule:
    entries, by_time = list(map(Entry.of, stored.entries)), attrgetter("time_ms", "sequence")
    pending = [each for each in entries if each.state == PENDING]
    return Schedule(
        SortedItems.of(attrgetter("id"), entries),
        SortedItems.of(by_time, pending),
        SortedItems.of(by_time, (each for each in entries if each.state != PENDING)),
        sum(len(each.stored) for each in pending),
        stored.round if stored.HasField("round") else None,
    )


EMPTY: Final = _restored(StoredSchedule())
State = Mapping[int, Schedule]
"""By topic id; none is empty."""
Command = Callable[[State], Decision[ScheduleChange]]
"""A function of `decisions`, with its other arguments."""


class ScheduleMachine(StateMachine[State, Command, ScheduleChange]):
    """Of one partition of `__schedules`."""

    def initial(self) -> State:
        return {}

    def decide(self, state: State, command: Command) -> Decision[ScheduleChange]:
        return command(state)

    def replay(self, state: State, record: ScheduleChange, offset: Offset) -> State:
        after = dict(state)
        schedule = _changed(after.pop(record.topic_id, EMPTY), record, offset)
        if schedule.by_id:
            after[record.topic_id] = schedule
        return after

    def encode(self, record: ScheduleChange) -> bytes:
        return record.SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> ScheduleChange:
        return ScheduleChange.FromString(data)

    def snapshot(self, state: State) -> bytes:
        snapshot = SchedulesSnapshot()
        for topic_id, schedule in sorted(state.items()):
            stored = snapshot.schedules.add(topic_id=topic_id, round=schedule.round)
            stored.entries.extend(map(attrgetter("stored"), schedule.by_id))
        return snapshot.SerializeToString(deterministic=True)

    def restore(self, data: bytes) -> State:
        schedules = SchedulesSnapshot.FromString(data).schedules
        return {each.topic_id: _restored(each) for each in schedules}


def _changed(schedule: Schedule, change: ScheduleChange, offset: Offset) -> Schedule:
    match change.WhichOneof("kind"):
        case "added":
            added = ScheduleEntry(sequence=offset)
            added.MergeFrom(change.added)
            schedule = _with(schedule, added)
        case "moved":
            schedule = _updated(schedule, change.moved, PENDING, change.time_ms)
        case "cancelled":
            schedule = _updated(schedule, change.cancelled, CANCELLED, change.time_ms)
        case "began":
            schedule = schedule._replace(round=change.began)
        case "sent":
            assert schedule.round is not None
            for id_ in schedule.round.ids:
                schedule = _updated(schedule, id_, SENT, change.time_ms)
            schedule = schedule._replace(round=None)
        case "forgotten":
            for entry in islice(schedule.ended, change.forgotten):
                by_id, ended = schedule.by_id.without(entry), schedule.ended.without(entry)
                schedule = schedule._replace(by_id=by_id, ended=ended)
        case "dropped":
            schedule = EMPTY
        case _:
            raise ValueError(f"the change at offset {offset} is of a newer version")
    return schedule


def _updated(schedule: Schedule, id_: str, state: pb.ScheduleState, time_ms: int) -> Schedule:
    before = schedule.entry(id_)
    after = before.parsed()
    after.state, after.time_ms = state, time_ms
    if state != PENDING:
        after.ClearField("record")
    pending, size_bytes = (
        schedule.pending.without(before),
        schedule.pending_bytes - len(before.stored),
    )
    return _with(schedule._replace(pending=pending, pending_bytes=size_bytes), after)


def _with(schedule: Schedule, parsed: ScheduleEntry) -> Schedule:
    entry = Entry.of(parsed.SerializeToString(deterministic=True))
    by_id = schedule.by_id.with_item(entry)
    if entry.state != PENDING:
        return schedule._replace(by_id=by_id, ended=schedule.ended.with_item(entry))
    pending, size_bytes = (
        schedule.pending.with_item(entry),
        schedule.pending_bytes + len(entry.stored),
    )
    return schedule._replace(by_id=by_id, pending=pending, pending_bytes=size_bytes)
