"""The read-only view of a replica, which other code may use between steps."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from replication.raft.effects import Role
from replication.raft.leadership import RaftLeadership
from replication.raft.recovery_epochs import (
    forced_recovery_refusal,
    has_missed_forced_recovery,
    is_sender_ignored,
)
from replication.raft.replica_state import RaftReplicaState
from replication.types import LogPosition, Membership, Position, ReplicaId, Term


class ReadableReplica:
    """Exposes a replica's state without changing it. It is the base class of `RaftReplica`."""

    _state: RaftReplicaState
    _leadership: RaftLeadership | None

    @property
    def replica_id(self) -> ReplicaId:
        return self._state.replica_id

    @property
    def role(self) -> Role:
        """The replica's role in `term`."""
        return self._state.role

    @property
    def term(self) -> Term:
        """The highest term that the replica has seen. It may not be durable yet."""
        return self._state.term

    @property
    def vote(self) -> ReplicaId | None:
        """The candidate that this replica voted for in `term`."""
        return self._state.vote

    @property
    def leader(self) -> ReplicaId | None:
        """The leader of `term`, if it is known."""
        return self._state.leader

    @property
    def start(self) -> LogPosition:
        """The first position of the log, and the term of the entry before it."""
        return self._state.terms.start

    @property
    def end(self) -> LogPosition:
        """Exclusive end of the log, durable or not, and its last entry's term."""
        return self._state.terms.end

    @property
    def durable_end(self) -> Position:
        """The exclusive end of the fsynced part of the log."""
        return self._state.writes.durable_end

    @property
    def commit_end(self) -> Position:
        """The exclusive end of the entries that are known to be committed."""
        return self._state.commit_end

    @property
    def terms(self) -> tuple[tuple[Term, Position], ...]:
        """(term, first position) of each term in the log, ascending."""
        return self._state.terms.runs

    @property
    def membership(self) -> Membership:
        """The current configuration, committed or not."""
        return self._state.memberships.current

    @property
    def membership_committed(self) -> bool:
        """Whether the current configuration is known to be committed."""
        return self._state.memberships.is_committed

    @property
    def lost(self) -> bool:
        """Whether the replica may have forgotten its votes. See `ReplicaLog.lost`."""
        return self._state.lost

    @property
    def needs_install(self) -> bool:
        """Whether the log is incomplete. The replica then neither votes nor acknowledges."""
        return self._state.needs_install

    @property
    def is_left_behind_by_recovery(self) -> bool:
        """Whether this replica knows of a forced recovery that its log does not include yet.

        See `recovery_epochs`.
        """
        return has_missed_forced_recovery(self._state)

    def forced_recovery_refusal(self, survivors: Sequence[ReplicaId]) -> str | None:
        """Return why this replica would refuse a forced recovery with these survivors, or None."""
        return forced_recovery_refusal(self._state, survivors)

    def ignores_sender(self, sender: ReplicaId, term: Term) -> bool:
        """Return whether to ignore a message of this term, because a forced recovery removed its sender.

        See `recovery_epochs`.
        """
        return is_sender_ignored(self._state, sender, term)

    @property
    def live_peers(self) -> frozenset[ReplicaId]:
        """The peers whose nodes responded recently, as last reported by the driver."""
        return self._state.live_peers

    @property
    def is_established_leader(self) -> bool:
        """Whether this replica leads and has committed an entry of its own term."""
        leadership = self._leadership
        return leadership is not None and leadership.is_established

    @property
    def accepts_proposals(self) -> bool:
        """Whether this replica accepts new entries: it leads, and is not transferring its leadership."""
        leadership = self._leadership
        return leadership is not None and leadership.accepts_proposals

    @property
    def transfer_target(self) -> ReplicaId | None:
        """The target of the leadership transfer that is in progress, if any."""
        return self._leadership.transfer_target if self._leadership is not None else None

    def match_ends(self) -> Mapping[ReplicaId, Position]:
        """Return each member's match position, which is how far it has fsynced this leader's log.

        The result is empty if this replica is not the leader.
        """
        leadership = self._leadership
        if leadership is None:
            return {}
        member_progress = [*leadership.flow.peers]
        if self.membership.find(self.replica_id) is not None:
            member_progress.append(leadership.own_progress)
        return {
            progress.replica_id: progress.match
            for progress in sorted(member_progress, key=lambda progress: progress.replica_id)
        }
