"""This module checks Raft's invariants after every turn in which a node's Raft group changed.

| invariant | how it is checked |
|---|---|
| election safety | Only the first process that leads a term may ever lead that term. |
| leader completeness | A new leader's log holds the furthest commit seen so far, with its term. |
| log matching and state machine safety | A running checksum of the committed bytes is equal on all replicas at equal offsets. |
| commits do not move back | The commit never decreases during the life of a process. |
| terms do not move back | The term never decreases during the life of a process, and a node never forgets a term that it led. |
| state machines are equal at equal offsets | `state_machines` compares the metadata and the coordinators of all replicas, as far as they have applied their logs. |
| fsynced entries survive | When a node dies, the check remembers what its leader counts as fsynced there, and looks for it after the restart. |

The checks see Raft groups only through `replication.group.ReplicatedGroup`. Observers merely note
that something changed. The checks run after the turn, so they never disturb node code.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from jepsen_like.sim.checks.state_machines import Applied, StateMachines
from jepsen_like.sim.ports.disk import SimDisk
from jepsen_like.sim.ports.loop import SimLoop
from jepsen_like.sim.trace import Trace
from replication.errors import LogCorrupt, OffsetOutOfRange
from replication.group import ReplicatedGroup
from replication.raft.effects import Role
from replication.types import GroupId, Membership, NodeId, Position, ReplicaId, Term
from streamlog.model.batch import read_size_and_positions
from streamlog.storage.group.group_log import GroupLog

READ_BYTES_MAX: Final = 1 << 24


class InvariantBroken(AssertionError):
    """The simulation found a violation."""


@dataclass(slots=True)
class _Canon:
    """The canon holds what is known about one Raft group across all its replicas."""

    leaders: dict[Term, tuple[NodeId, int]] = field(default_factory=dict)
    """The node and life that led each term."""
    checksums: dict[Position, int] = field(default_factory=lambda: {Position(0): 0})
    """The checksum of all bytes below each committed end."""
    commit_end: Position = Position(0)
    commit_term: Term = Term(0)
    read_end: Position = Position(0)
    """The offset below which all entries were passed to `on_committed`."""


_Key: TypeAlias = tuple[NodeId, GroupId, ReplicaId]
"""Identifies a replica across its node's lives. A lost replica's replacement has a new id."""


@dataclass(frozen=True, slots=True)
class _Claim:
    """A claim records how far a node was known to have fsynced a log when it died."""

    end: Position
    term: Term


class _GroupWatch:
    """A watch observes one Raft group in one process, as a `replication.group.GroupObserver`."""

    def __init__(self, process: WatchedProcess, group_id: GroupId, group: ReplicatedGroup) -> None:
        self.process, self.group_id, self.group = process, group_id, group
        self.roles: list[tuple[Role, Term]] = [(group.role, group.term)]
        self.commit_end = group.commit_end
        self.moved_back: tuple[Position, Position] | None = None
        """The old and the new offset of a commit that moved back."""
        self.term = Term(0)
        self.checked_end: Position | None = Position(0)
        """The end of the committed bytes in `checksum`, or None if there is no known starting
        point.
        """
        self.checksum = 0
        self.dirty = False
        self.histories_installed = 0
        """The number of installs with a history since the last check."""
        replica_id = group.log.creation.local_replica_id
        self.key: _Key = (process.node_id, group_id, replica_id)
        self._mark()

    def _mark(self) -> None:
        if not self.dirty:
            self.dirty = True
            self.process.dirty.append(self)

    def on_role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        self.roles.append((role, term))
        self._mark()

    def on_leadership_established(self, term: Term) -> None:
        self._mark()

    def on_commit_advanced(self, end: Position) -> None:
        if end < self.commit_end:
            self.moved_back = (self.commit_end, end)
        self.commit_end = end
        self._mark()

    def on_log_replaced(self) -> None:
        """Schedule a check. The log was replaced, but its committed bytes must be the same."""
        log = self.group.log
        if isinstance(log, GroupLog) and log.orders and log.records.history.files:
            self.histories_installed += 1
        self._mark()

    def on_membership_changed(self, membership: Membership, committed: bool) -> None:
        self._mark()


class WatchedProcess:
    """A watched process gives the checks access to one life of a node."""

    def __init__(
        self,
        node_id: NodeId,
        life: int,
        disk: SimDisk,
        groups: Callable[[], Mapping[GroupId, ReplicatedGroup]],
        applied: Callable[[GroupId], Applied | None] = lambda _: None,
    ) -> None:
        self.node_id, self.life, self.disk = node_id, life, disk
        self.groups = groups
        """Returns the node's Raft groups, which may be none yet."""
        self.applied = applied
        """Returns a Raft group's applied offset and state, or None if it has no state machine."""
        self.known: Mapping[GroupId, ReplicatedGroup] = {}
        """The mapping that `groups` returned last. A node that starts over has a new mapping."""
        self.watches: dict[GroupId, _GroupWatch] = {}
        self.dirty: list[_GroupWatch] = []


OnCommitted: TypeAlias = Callable[[ReplicatedGroup, Position, Position, bytes], None]
"""A callback that receives a Raft group and a committed entry's base, end and bytes."""


class Invariants:
    """This class watches the Raft groups of all running nodes, and checks their invariants.

    `on_committed` receives every committed entry that some node could read, once and in order.
    """

    def __init__(self, trace: Trace, on_committed: OnCommitted | None = None) -> None:
        self.on_committed = on_committed
        self.on_commit_end: Callable[[ReplicatedGroup, Position], None] | None = None
        """Called when a commit first reaches a position, which may be before its entries are read."""
        self.checks = 0
        self.elections = 0
        self.histories_installed = 0
        self.machines = StateMachines()
        self._trace = trace
        self._processes: dict[SimLoop, WatchedProcess] = {}
        self._canons: dict[GroupId, _Canon] = {}
        self._claims: dict[_Key, _Claim] = {}
        self.commit_ends: dict[tuple[int, int], int] = {}
        """The highest commit that any replica knew, by topic id and partition."""
        self._led: dict[_Key, Term] = {}

    def watch(self, loop: SimLoop, process: WatchedProcess) -> None:
        """Start to check the process that runs on `loop`."""
        self._processes[loop] = process

    def after_turn(self, loop: SimLoop) -> None:
        """Check the Raft groups that changed in the loop's turn. Raises InvariantBroken."""
        process = self._processes.get(loop)
        if process is None:
            return
        groups = process.groups()
        if groups is not process.known or len(groups) != len(process.watches):
            process.known = groups
            if groups or process.watches:
                self._discover(process, groups)
        while process.dirty:
            watch = process.dirty.pop()
            watch.dirty = False
            self._check(watch)

    def settle(self) -> None:
        """Check all Raft groups, including entries that were unreadable when they were committed."""
        for loop in list(self._processes):
            process = self._processes[loop]
            for watch in process.watches.values():
                self._check(watch)

    def leaders(self) -> list[NodeId]:
        """Return the node of each current leader, once per Raft group that it leads."""
        return [
            process.node_id
            for process in self._processes.values()
            for watch in process.watches.values()
            if watch.group.role is Role.LEADER
        ]

    def process_dies(self, loop: SimLoop) -> None:
        """Stop watching a process, and remember what its logs must contain after the restart."""
        process = self._processes.pop(loop, None)
        if process is None:
            return
        for watch in process.watches.values():
            claim = self._claim(process, watch)
            if claim is not None:
                self._claims[watch.key] = claim

    def disk_replaced(self, node_id: NodeId) -> None:
        """Forget what a node fsynced and led, because it will start on an older directory.

        The node may run for a moment before its peers notify it of that.
        """
        for known in (self._claims, self._led):
            for key in [key for key in known if key[0] == node_id]:
                del known[key]

    def _claim(self, process: WatchedProcess, watch: _GroupWatch) -> _Claim | None:
        log = watch.group.log
        for other in self._processes.values():
            leading = other.watches.get(watch.group_id)
            if (
                leading is not None
                and leading.group.role is Role.LEADER
                and leading.group.term == watch.group.term
            ):
                match = leading.group.replica_progress().get(log.creation.local_replica_id)
                return self._claim_at(watch, match)
        if watch.group.role is Role.LEADER:
            match = watch.group.replica_progress().get(log.creation.local_replica_id)
            return self._claim_at(watch, match)
        return None

    def _claim_at(self, watch: _GroupWatch, end: Position | None) -> _Claim | None:
        log = watch.group.log
        if end is None or not log.start.end < end <= log.end.end:
            return None
        term = log.term_at(end)
        return None if term is None else _Claim(end, term)

    def _discover(self, process: WatchedProcess, groups: Mapping[GroupId, ReplicatedGroup]) -> None:
        for group_id, watch in list(process.watches.items()):
            if groups.get(group_id) is not watch.group:
                del process.watches[group_id]
        for group_id, group in groups.items():
            if group_id in process.watches:
                continue
            watch = _GroupWatch(process, group_id, group)
            process.watches[group_id] = watch
            group.add_observer(watch)
            self._check_recovered(process, watch)

    def _check_recovered(self, process: WatchedProcess, watch: _GroupWatch) -> None:
        key = watch.key
        log = watch.group.log
        if log.needs_install:
            self._claims.pop(key, None)  # The replica knows that corruption cost it its log.
            return
        claim = self._claims.pop(key, None)
        if claim is not None and claim.end > log.start.end:
            found = log.term_at(claim.end)
            if found != claim.term:
                self._broken(
                    watch,
                    f"had fsynced its log up to {claim.end} in term {claim.term} before it died;"
                    f" now the log is {log.start} to {log.end} with term {found} there",
                )
        led = self._led.get(key, Term(0))
        if log.hard_state.term < led:
            self._broken(watch, f"led term {led} and recovered with {log.hard_state}")

    def _check(self, watch: _GroupWatch) -> None:
        self.checks += 1
        self.histories_installed += watch.histories_installed
        watch.histories_installed = 0
        canon = self._canons.get(watch.group_id)
        if canon is None:
            canon = self._canons[watch.group_id] = _Canon()
        roles, watch.roles = watch.roles, []
        for role, term in roles:
            self._check_role(watch, canon, role, term)
        if watch.moved_back is not None:
            self._broken(
                watch, f"moved its commit back from {watch.moved_back[0]} to {watch.moved_back[1]}"
            )
        self._check_committed(watch, canon)
        if (creation := watch.group.creation).kind == "partition":
            place = creation.topic_id, creation.partition
            self.commit_ends[place] = max(
                creation.offset_at(watch.commit_end), self.commit_ends.get(place, 0)
            )
        applied = watch.process.applied(watch.group_id)
        wrong = None if applied is None else self.machines.wrong(watch.group_id, applied)
        if wrong is not None:
            self._broken(watch, wrong)

    def _check_role(self, watch: _GroupWatch, canon: _Canon, role: Role, term: Term) -> None:
        process = watch.process
        if term < watch.term:
            self._broken(watch, f"went from term {watch.term} to {term}")
        watch.term = term
        if role is not Role.LEADER:
            return
        me = (process.node_id, process.life)
        owner = canon.leaders.setdefault(term, me)
        if owner != me:
            self._broken(watch, f"leads term {term}, which node {owner[0]} led (life {owner[1]})")
        self._led[watch.key] = term
        self.elections += 1
        self._trace.add(f"node {process.node_id}", f"leads group {watch.group_id} in term {term}")
        log = watch.group.log
        if canon.commit_term > term:
            # This leader was elected by delayed votes, after a later term had begun. Raft allows
            # that, and such a leader cannot commit anything.
            return
        if canon.commit_end > log.start.end and watch.group.role is Role.LEADER:
            found = log.term_at(canon.commit_end)
            if found != canon.commit_term:
                self._broken(
                    watch,
                    f"leads term {term} with a log of {log.start} to {log.end}, but"
                    f" {canon.commit_end} in term {canon.commit_term} was committed; it has"
                    f" term {found} there",
                )

    def _check_committed(self, watch: _GroupWatch, canon: _Canon) -> None:
        log = watch.group.log
        end = watch.commit_end
        if watch.checked_end is None or watch.checked_end < log.start.end:
            known = canon.checksums.get(log.start.end)
            watch.checked_end = log.start.end if known is not None else None
            watch.checksum = known or 0
        if end > canon.commit_end:
            term = log.term_at(end)
            if term is None:
                self._broken(watch, f"committed {end} beyond its log, {log.start} to {log.end}")
            else:
                canon.commit_end, canon.commit_term = end, term
                if self.on_commit_end is not None:
                    self.on_commit_end(watch.group, end)
        if watch.checked_end is None or watch.checked_end >= end:
            return
        frames = self._read(watch, end)
        position = 0
        while position < len(frames):
            length, base, frame_end = read_size_and_positions(frames, position)
            frame = memoryview(frames)[position : position + length]
            watch.checksum = zlib.crc32(frame, watch.checksum)
            watch.checked_end = Position(frame_end)
            position += length
            known = canon.checksums.setdefault(watch.checked_end, watch.checksum)
            if known != watch.checksum:
                self._broken(
                    watch, f"committed other bytes below {frame_end} than another replica did"
                )
            if self.on_committed is not None and base == canon.read_end:
                canon.read_end = watch.checked_end
                self.on_committed(watch.group, Position(base), canon.read_end, bytes(frame))
        if watch.checked_end < end and frames:
            watch.dirty = True
            watch.process.dirty.append(watch)

    def _read(self, watch: _GroupWatch, end: Position) -> bytes:
        """Return the committed frames from `checked_end` on, or no bytes if they are unreadable."""
        assert watch.checked_end is not None
        faults = watch.process.disk.faults
        cold, faults.cold_read_probability = faults.cold_read_probability, 0.0
        try:
            return watch.group.log.read_nowait(watch.checked_end, end, READ_BYTES_MAX) or b""
        except (OffsetOutOfRange, LogCorrupt):
            return b""  # trimmed, or damaged and to be repaired
        finally:
            faults.cold_read_probability = cold

    def _broken(self, watch: _GroupWatch, message: str) -> None:
        raise InvariantBroken(
            f"node {watch.process.node_id} (life {watch.process.life}), group {watch.group_id}:"
            f" {message}"
        )
