"""The state that all roles share: the term, the vote, the shape of the log and the commit position.

`elections`, `following` and `leadership` all work on this one object, and append their output to
its `effects`. `replica` owns it and dispatches each event to one of them.
"""

from __future__ import annotations

from collections.abc import Iterable

from replication.errors import invariant
from replication.interning import interned
from replication.raft.effects import (
    AppendControl,
    CommitAdvanced,
    ControlBody,
    Effect,
    LogStartCommitted,
    LogStartMoved,
    MembershipChanged,
    PersistHardState,
    Role,
    RoleChanged,
    Send,
    TruncateLog,
)
from replication.raft.limits import RaftLimits
from replication.raft.membership_change import MembershipHistory
from replication.raft.messages import Message
from replication.raft.pending_writes import NO_WRITE, PendingWrites
from replication.raft.term_table import TermTable
from replication.types import (
    HardState,
    Membership,
    Position,
    ReplicaId,
    Term,
    WriteSequence,
)

TRANSITIONS: dict[Role, tuple[Role, ...]] = {
    Role.FOLLOWER: (Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE),
    Role.PRE_CANDIDATE: (Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE),
    Role.CANDIDATE: (Role.FOLLOWER, Role.PRE_CANDIDATE, Role.LEADER),
    Role.LEADER: (Role.FOLLOWER,),
}
"""The roles that may follow each role. A follower skips the pre-vote when it receives TimeoutNow.
"""


class RaftReplicaState:
    """The state of one replica, which all roles share.

    Invariant: the term and the commit position never decrease, except that a log which needs an
    install has lost what it had. `commit_end` lies within the log. At most one leader is known per
    term.
    """

    __slots__ = (
        "_hard_state_write",
        "_last_role_change",
        "_uncommitted_log_starts",
        "announced_term",
        "commit_end",
        "effects",
        "leader",
        "limits",
        "live_peers",
        "lost",
        "memberships",
        "needs_install",
        "replica_id",
        "role",
        "term",
        "terms",
        "vote",
        "writes",
    )

    def __init__(
        self,
        *,
        replica_id: ReplicaId,
        hard_state: HardState,
        terms: TermTable,
        memberships: Iterable[tuple[Position, Membership]],
        log_starts: Iterable[tuple[Position, Position]],
        needs_install: bool,
        lost: bool,
        limits: RaftLimits,
    ) -> None:
        self.replica_id = replica_id
        self.limits = limits
        self.term: Term = hard_state.term
        self.vote: ReplicaId | None = hard_state.vote
        self.role = Role.FOLLOWER
        self.leader: ReplicaId | None = None
        self._last_role_change = RoleChanged(self.role, self.term, self.leader)
        self.live_peers: frozenset[ReplicaId] = interned(frozenset())
        """The peers whose nodes responded recently, as last reported by the driver."""
        self.needs_install = needs_install or lost
        self.lost = lost
        """Whether the replica may have forgotten votes. Only a forced recovery lets it participate
        again.
        """
        self.terms = terms
        """The terms of the log by position. `terms.end` is the end of the log."""
        self.memberships = MembershipHistory(memberships)
        self.writes = PendingWrites(terms.end.end)
        self.commit_end: Position = terms.start.end
        self.memberships.commit(self.commit_end)
        self._uncommitted_log_starts: list[tuple[Position, Position]] = list(log_starts)
        """The uncommitted control entries that will trim the beginning of the log, in log order.

        Each item is (position of the control entry, new start of the log).
        """
        self._hard_state_write = NO_WRITE
        self.announced_term: Term = hard_state.term
        """The term in which another node has announced itself as this group's leader.

        It only serves to detect a forced recovery, so it is updated only for a later recovery epoch.
        """
        self.effects: list[Effect] = []

    # Hard state and role ----------------------------------------------------------------------

    def persist_hard_state(self, term: Term, vote: ReplicaId | None) -> None:
        """Set the term and the vote, and request that they be written."""
        invariant(
            term > self.term or (term == self.term and self.vote in {None, vote}),
            "a term falls, or a vote changes within its term",
            term=self.term,
            vote=self.vote,
            new_term=term,
            new_vote=vote,
        )
        self.term = term
        self.vote = vote
        self._hard_state_write = self.writes.next_write_number()
        self.effects.append(PersistHardState(self._hard_state_write, HardState(term, vote)))

    @property
    def hard_state_write(self) -> WriteSequence:
        """The sequence number of the write that stores the term and the vote, or 0 once it is durable."""
        return self.writes.write_if_pending(self._hard_state_write)

    def change_role(self, role: Role, leader: ReplicaId | None) -> None:
        """Set the replica's role and known leader, and emit RoleChanged if they or the term changed."""
        invariant(
            role in TRANSITIONS[self.role],
            "an illegal change of role",
            was=self.role,
            becomes=role,
            replica_id=self.replica_id,
            term=self.term,
        )
        self.role = role
        self.leader = leader
        role_change = RoleChanged(role, self.term, leader)
        if role_change != self._last_role_change:
            self._last_role_change = role_change
            self.effects.append(role_change)

    def send(self, message: Message, after: WriteSequence = NO_WRITE) -> None:
        """Emit an effect that sends a message once the write with the number `after` is durable."""
        self.effects.append(Send(message, after))

    # The log ----------------------------------------------------------------------------------

    def append_control(self, body: ControlBody) -> Position:
        """Append a control entry in the current term, and return its position."""
        base = self.terms.end.end
        end = Position(base + 1)
        self.terms.append(self.term, end)
        self.effects.append(AppendControl(self.writes.append(end), base, self.term, body))
        if isinstance(body, Membership):
            self.apply_membership(base, body)
        elif isinstance(body, LogStartMoved):
            self.record_pending_log_start(base, body.start)
        return base

    def apply_membership(self, entry_position: Position, membership: Membership) -> None:
        """Switch to the configuration in the membership entry that was just appended at `entry_position`."""
        self.memberships.append(entry_position, membership)
        self.effects.append(MembershipChanged(membership, committed=False))

    def record_pending_log_start(self, entry_position: Position, new_log_start: Position) -> None:
        """Record that the entry just appended at `entry_position` moves the log's start when it commits."""
        self._uncommitted_log_starts.append((entry_position, new_log_start))

    def truncate(self, truncation_position: Position) -> None:
        """Remove the entries from `truncation_position` on, and undo any membership changes among them."""
        invariant(
            truncation_position >= self.commit_end,
            "committed entries would be overwritten",
            cut=truncation_position,
            commit_end=self.commit_end,
            replica_id=self.replica_id,
            term=self.term,
        )
        self.terms.truncate(truncation_position)
        self.effects.append(
            TruncateLog(self.writes.truncate(truncation_position), truncation_position)
        )
        while (
            self._uncommitted_log_starts
            and self._uncommitted_log_starts[-1][0] >= truncation_position
        ):
            self._uncommitted_log_starts.pop()
        if self.memberships.truncate(truncation_position):
            self.effects.append(
                MembershipChanged(self.memberships.current, committed=self.memberships.is_committed)
            )

    def advance_commit(self, end: Position) -> bool:
        """Advance the commit position to `end`. Return whether a membership change thereby committed."""
        invariant(
            self.commit_end < end <= self.terms.end.end,
            "the commit goes back, or beyond the log",
            commit_end=self.commit_end,
            to=end,
            log_end=self.terms.end,
        )
        self.commit_end = end
        self.effects.append(CommitAdvanced(end))
        while self._uncommitted_log_starts and self._uncommitted_log_starts[0][0] < end:
            self._apply_committed_log_start(self._uncommitted_log_starts.pop(0)[1])
        if self.memberships.is_committed or not self.memberships.commit(end):
            return False
        self.effects.append(MembershipChanged(self.memberships.committed, committed=True))
        return True

    def _apply_committed_log_start(self, start: Position) -> None:
        if start > self.terms.start.end:
            self.release_log_below(start)
            self.effects.append(LogStartCommitted(start))

    def release_log_below(self, start: Position) -> None:
        """Trim the log below the committed position `start`, unless it already starts there or later."""
        if start > self.terms.start.end:
            invariant(
                start <= self.commit_end,
                "uncommitted entries are trimmed",
                start=start,
                commit_end=self.commit_end,
            )
            self.terms = self.terms.without_positions_below(start)

    def replace_log(
        self,
        terms: TermTable,
        memberships: Iterable[tuple[Position, Membership]],
        log_starts: Iterable[tuple[Position, Position]],
    ) -> None:
        """Replace the log with an installed copy, which is durable and entirely committed."""
        end = terms.end.end
        invariant(
            end >= self.commit_end or self.needs_install,
            "an installed log ends below the commit",
            end=end,
            commit_end=self.commit_end,
        )
        has_commit_advanced = end > self.commit_end
        self.terms = terms
        self.commit_end = end
        self.memberships = MembershipHistory(memberships)
        self.memberships.commit(end)
        self.writes.replace(end)
        self._uncommitted_log_starts.clear()
        self.needs_install = False
        self.effects.append(MembershipChanged(self.memberships.current, committed=True))
        if has_commit_advanced:
            self.effects.append(CommitAdvanced(end))
        for _, start in log_starts:
            self._apply_committed_log_start(start)
