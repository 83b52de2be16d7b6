"""The immutable, replicated state of scheduled messages, and its state machine."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from operator import attrgetter
from sys import intern
from typing import Final, NamedTuple

from replication.runtime.machine import Decision, StateMachine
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


class Entry(NamedTuple):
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
    def of(cls, stored: bytes) -> Entry:
        """Build an entry from a serialized ScheduleEntry."""
        parsed = ScheduleEntry.FromString(stored)
        owner, user = parsed.owner.SerializeToString(deterministic=True), intern(parsed.owner.user)
        return cls(parsed.time_ms, parsed.sequence, parsed.id, parsed.state, stored, owner, user)

    def parsed(self) -> ScheduleEntry:
        """Return a parsed copy that the caller may change."""
        return ScheduleEntry.FromString(self.stored)


class Holding(NamedTuple):
    """How much of a coordinator's limits the messages of one user take."""

    pending: int = 0
    pending_bytes: int = 0
    ended: int = 0

    def plus(self, other: Holding) -> Holding:
        """Return the sum of two usages."""
        return Holding(
            self.pending + other.pending,
            self.pending_bytes + other.pending_bytes,
            self.ended + other.ended,
        )


class Schedule(NamedTuple):
    """The scheduled messages of one topic.

    Invariant: each entry is in `by_id`, and in one of `pending` and `ended`.
    Invariant: `by_owner` and `holdings` follow from the entries, and have no empty values.
    """

    by_id: SortedItems[Entry]
    pending: SortedItems[Entry]
    """The unsent messages, including the round's. This and `ended` are sorted by BY_TIME."""
    ended: SortedItems[Entry]
    pending_bytes: int
    round: ScheduleRound | None
    by_owner: Mapping[bytes, SortedItems[Entry]]
    """`pending`, divided by `Entry.owner`, so that a round never has to scan held messages."""
    holdings: Mapping[str, Holding]
    """The usage of the limits, by user name."""

    def entry(self, id_: str) -> Entry:
        """Return the entry with this id, which must exist."""
        entry = self.by_id.get(id_)
        assert entry is not None
        return entry

    def state_of(self, id_: str) -> pb.ScheduleState:
        """Return the state that clients see, which is SENDING for a message in the round."""
        if self.round is not None and id_ in self.round.ids:
            return pb.SCHEDULE_STATE_SENDING
        entry = self.by_id.get(id_)
        return entry.state if entry else pb.SCHEDULE_STATE_UNSPECIFIED


BY_TIME: Final = attrgetter("time_ms", "sequence")
"""The order in which messages are sent."""
_NO_ENTRIES: Final[SortedItems[Entry]] = SortedItems.of(BY_TIME, ())
_NOTHING: Final = Holding()


def _counted(
    before: Mapping[str, Holding], entries: Iterable[Entry], sign: int
) -> dict[str, Holding]:
    """Return the holdings with these entries added (`sign` is 1) or removed (-1)."""
    after = dict(before)
    for entry in entries:
        pending, size_bytes, ended = after.pop(entry.user, _NOTHING)
        if entry.state == PENDING:
            holding = Holding(pending + sign, size_bytes + sign * len(entry.stored), ended)
        else:
            holding = Holding(pending, size_bytes, ended + sign)
        if holding != _NOTHING:
            after[entry.user] = holding
    return after


def _restored(stored: StoredSchedule) -> Schedule:
    entries = list(map(Entry.of, stored.entries))
    pending = sorted((each for each in entries if each.state == PENDING), key=BY_TIME)
    by_owner: dict[bytes, list[Entry]] = {}
    for each in pending:
        by_owner.setdefault(each.owner, []).append(each)
    return Schedule(
        SortedItems.of(attrgetter("id"), entries),
        SortedItems.of(BY_TIME, pending),
        SortedItems.of(BY_TIME, (each for each in entries if each.state != PENDING)),
        sum(len(each.stored) for each in pending),
        stored.round if stored.HasField("round") else None,
        {owner: SortedItems.of(BY_TIME, owned) for owner, owned in by_owner.items()},
        _counted({}, entries, 1),
    )


EMPTY: Final = _restored(StoredSchedule())
State = Mapping[int, Schedule]
"""The schedules by topic id. Empty schedules are removed."""
Command = Callable[[State], Decision[ScheduleChange]]
"""A function of `decisions` with all arguments bound except the state."""


class ScheduleMachine(StateMachine[State, Command, ScheduleChange]):
    """The state machine of one partition of `__schedules`."""

    def initial(self) -> State:
        return {}

    def decide(self, state: State, command: Command) -> Decision[ScheduleChange]:
        return command(state)

    def replay(self, state: State, record: ScheduleChange, offset: Position) -> State:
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


def _changed(schedule: Schedule, change: ScheduleChange, offset: Position) -> Schedule:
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
            forgotten = list(islice(schedule.ended, change.forgotten))
            schedule = schedule._replace(holdings=_counted(schedule.holdings, forgotten, -1))
            for entry in forgotten:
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
        if after.HasField("owner"):
            after.owner.ClearField("given_roles")
    by_owner = dict(schedule.by_owner)
    if rest := by_owner.pop(before.owner).without(before):
        by_owner[before.owner] = rest
    schedule = schedule._replace(
        pending=schedule.pending.without(before),
        pending_bytes=schedule.pending_bytes - len(before.stored),
        by_owner=by_owner,
        holdings=_counted(schedule.holdings, [before], -1),
    )
    return _with(schedule, after)


def _with(schedule: Schedule, parsed: ScheduleEntry) -> Schedule:
    entry = Entry.of(parsed.SerializeToString(deterministic=True))
    by_id, holdings = schedule.by_id.with_item(entry), _counted(schedule.holdings, [entry], 1)
    if entry.state != PENDING:
        ended = schedule.ended.with_item(entry)
        return schedule._replace(by_id=by_id, ended=ended, holdings=holdings)
    owned = schedule.by_owner.get(entry.owner, _NO_ENTRIES).with_item(entry)
    return schedule._replace(
        by_id=by_id,
        pending=schedule.pending.with_item(entry),
        pending_bytes=schedule.pending_bytes + len(entry.stored),
        by_owner={**schedule.by_owner, entry.owner: owned},
        holdings=holdings,
    )
