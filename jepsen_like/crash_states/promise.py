"""A promise states what recovery must find after a crash at some moment, and what it may find.

Each Raft group has a history of its states after each write. A promise bounds that history with two
values. The `floor` was reported as complete, and must be there. The `ceiling` was requested, and
may be there. A Raft group's writes become durable in order, so recovery must find the state after
one of the writes between the two. An incomplete append may leave any number of its whole entries.

A promise is immutable, and the record keeps one with each event.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

from replication.types import GroupCreation, GroupId, HardState, LogPosition, Membership
from streamlog.model.batch import BatchHeader, read_header

PRODUCER_BATCHES_MAX: Final = 5
"""The value in docs/internals/formats.md. It is deliberately not imported from the store."""

Snapshot = tuple[LogPosition, bytes] | None


class Entry(NamedTuple):
    """An entry is one frame of a log, with its offsets and term."""

    base: int
    end: int
    term: int
    frame: bytes
    membership: Membership | None = None


class ProducerBatches(NamedTuple):
    """This holds a producer's epoch and its last batches, as a log records them.

    Each batch is a tuple of the first and last sequence number and the first and last offset.
    """

    epoch: int
    batches: tuple[tuple[int, int, int, int], ...]


class Held:
    """This is a Raft group's state after a write, with all entries from offset 0, even trimmed
    ones.

    The methods derive everything else from the entries, in the simplest possible way.
    """

    def __init__(self, entries: tuple[Entry, ...], hard_state: HardState) -> None:
        self.entries = entries
        self.hard_state = hard_state

    def __repr__(self) -> str:
        return f"[0, {self.end}) in {len(self.entries)} entries, {self.hard_state}"

    @property
    def end(self) -> int:
        """The exclusive end of the log."""
        return self.entries[-1].end if self.entries else 0

    def entries_from(self, start: int) -> tuple[Entry, ...]:
        """Return the entries that begin at or above an offset."""
        return tuple(entry for entry in self.entries if entry.base >= start)

    def term_before(self, offset: int) -> int:
        """Return the term of the entry that ends at an offset, or 0 at the beginning."""
        return next((e.term for e in reversed(self.entries) if e.end <= offset), 0)

    def is_boundary(self, offset: int) -> bool:
        """Return whether some entry begins or ends at this offset."""
        return offset == 0 or any(entry.end == offset for entry in self.entries)

    def terms_from(self, start: int) -> list[tuple[int, int]]:
        """Return each term with its first offset, starting at the term of the entry below `start`."""
        found: list[tuple[int, int]] = []
        for entry in self.entries:
            if not found or found[-1][0] != entry.term:
                found.append((entry.term, entry.base))
        last_below = [index for index, (_, first) in enumerate(found) if first < start][-1:]
        return found[last_below[0] if last_below else 0 :]

    def memberships_from(self, first: Membership, start: int) -> tuple[tuple[int, Membership], ...]:
        """Return the membership in force at `start`, followed by the later ones."""
        in_force = first
        later: list[tuple[int, Membership]] = []
        for entry in self.entries:
            if entry.membership is None:
                continue
            if entry.base < start:
                in_force = entry.membership
            else:
                later.append((entry.base, entry.membership))
        return ((start, in_force), *later)

    @cached_property
    def _headers(self) -> list[BatchHeader]:
        return [read_header(entry.frame) for entry in self.entries]

    @cached_property
    def _folded(self) -> dict[int, tuple[int, dict[int, ProducerBatches]]]:
        return {}

    def folded(self, end: int) -> tuple[int, dict[int, ProducerBatches]]:
        """Return the offset after the last data record below `end`, and the producers up to there."""
        if end not in self._folded:
            self._folded[end] = self._fold(end)
        return self._folded[end]

    def _fold(self, end: int) -> tuple[int, dict[int, ProducerBatches]]:
        data_end = 0
        producers: dict[int, ProducerBatches] = {}
        for header in self._headers:
            if header.end_offset > end or header.control:
                continue
            data_end = header.end_offset
            if not header.has_producer:
                continue
            batch = (
                header.base_sequence,
                header.base_sequence + header.last_offset_delta,
                header.base_offset,
                header.end_offset - 1,
            )
            before = producers.get(header.producer_id)
            known = before.batches if before and before.epoch == header.producer_epoch else ()
            producers[header.producer_id] = ProducerBatches(
                header.producer_epoch, (*known, batch)[-PRODUCER_BATCHES_MAX:]
            )
        return data_end, producers


@dataclass(slots=True, eq=False)
class GroupHistory:
    """This history lists one Raft group's states and snapshots, across all lives of a record.

    Invariant: `states` and `snapshots` only grow.
    """

    creation: GroupCreation
    states: list[Held] = field(default_factory=list)
    snapshots: list[Snapshot] = field(default_factory=lambda: [None])
    _between: dict[int, list[Held]] = field(default_factory=dict)

    def possible(self, floor: int, ceiling: int) -> list[Held]:
        """Return the states from `floor` to `ceiling` inclusive, and the partial appends between
        them.
        """
        found: list[Held] = []
        for index in range(floor, ceiling + 1):
            if index > floor:
                found.extend(self._parts(index))
            found.append(self.states[index])
        return found

    def _parts(self, index: int) -> list[Held]:
        """Return the states that a partial append could leave just before the state `index`."""
        if index not in self._between:
            before, after = self.states[index - 1], self.states[index]
            known = len(before.entries)
            parts: list[Held] = []
            if before.hard_state == after.hard_state and after.entries[:known] == before.entries:
                parts = [
                    Held(after.entries[:count], after.hard_state)
                    for count in range(known + 1, len(after.entries))
                ]
            self._between[index] = parts
        return self._between[index]


@dataclass(frozen=True, slots=True)
class GroupPromise:
    """This promise bounds what recovery may find of one Raft group."""

    history: GroupHistory
    created: bool = False
    """Whether the creation was reported as durable. It was requested as soon as a promise exists.
    """
    delete_asked: bool = False
    deleted: bool = False
    floor: int = 0
    ceiling: int = 0
    """The index in `history.states` of the last requested write. `floor` is the last complete one.
    """
    start_floor: int = 0
    """The log start that readers have seen."""
    start_ceiling: int = 0
    """The highest log start that was requested."""
    snapshot_floor: int = 0
    snapshot_ceiling: int = 0
    """Like `ceiling`, but an index in `history.snapshots`, as is `snapshot_floor`."""


@dataclass(frozen=True, slots=True)
class Promise:
    """This promise covers a whole node: its Raft groups, its identity and its running state."""

    groups: Mapping[GroupId, GroupPromise]
    directory_id: int | None = None
    """The id of the formatted directory, once that was reported as durable."""
    running: bool = False
    """Whether the store was started and not asked to stop. The next start must detect that."""


NOTHING_PROMISED: Final = Promise({})


def between(early: Promise, late: Promise) -> Promise:
    """Return the promise for a disk state that a crash could leave at both moments.

    The later moment determines what must be there, and the earlier one what may be there.
    """
    groups: dict[GroupId, GroupPromise] = {}
    for group_id in sorted({*early.groups, *late.groups}):
        first, last = early.groups.get(group_id), late.groups.get(group_id)
        if first is None or last is None:
            # The Raft group was not requested yet at the early moment, or a recovery found it
            # missing before the late one. In both cases it must not exist.
            continue
        if first.history.creation != last.history.creation:
            # The replicas differ. The new one was not requested yet at the early moment, and the
            # old one was deleted by the late moment.
            if last.created:
                groups[group_id] = last
            continue
        groups[group_id] = GroupPromise(
            history=last.history,
            created=last.created,
            delete_asked=first.delete_asked,
            deleted=last.deleted,
            floor=last.floor,
            ceiling=max(first.ceiling, last.floor),
            start_floor=last.start_floor,
            start_ceiling=max(first.start_ceiling, last.start_floor),
            snapshot_floor=last.snapshot_floor,
            snapshot_ceiling=max(first.snapshot_ceiling, last.snapshot_floor),
        )
    return Promise(groups, late.directory_id, running=early.running and late.running)
