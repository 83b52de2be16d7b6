"""The leader's logic for one term: commits, reads, leadership transfer and membership changes.

A leader first appends a no-op entry (LeaderNoOp), because only entries of the current term are
committed by counting replicas (Raft thesis section 3.6.2). Leadership ends when the term ends, when
the driver sees no live quorum (section 6.2), or when a configuration without the leader commits
(section 4.2.2).
"""

from __future__ import annotations

from replication.raft.effects import (
    AppendProposal,
    LeaderNoOp,
    LeadershipEstablished,
    LogStartMoved,
    MembershipChangeRejected,
    ReadReady,
    ReadRefused,
)
from replication.raft.events import Propose
from replication.raft.membership_change import (
    change_refusal_reason,
    first_step_towards_membership,
    leave_joint_consensus,
)
from replication.raft.messages import (
    AppendEntriesResponse,
    LeadershipEcho,
    LeadershipProbe,
    TimeoutNow,
)
from replication.raft.progress import REPLICATE, PeerProgress
from replication.raft.quorum import has_quorum, joint_majority_end
from replication.raft.reads import PendingReads
from replication.raft.replica_state import RaftReplicaState
from replication.raft.replication_flow import ReplicationFlow
from replication.types import LogPosition, Membership, Position, ReplicaId


class RaftLeadership:
    """The state and logic that a Raft replica has only while it is the leader.

    Invariant: `is_established` is true exactly when an entry of the leader's term is committed.
    `own_progress.match` is the durable end of the leader's own log, which counts towards a majority
    like a follower's.
    """

    __slots__ = (
        "_old_voters",
        "_pending_reads",
        "_state",
        "_timeout_now_sent",
        "_voters",
        "first_position",
        "flow",
        "is_established",
        "must_step_down",
        "own_progress",
        "transfer_target",
    )

    def __init__(self, state: RaftReplicaState) -> None:
        self._state = state
        self.first_position: Position = state.terms.end.end
        """Position of the term's first entry."""
        self.is_established = False
        self.must_step_down = False
        """Whether a configuration without this voter has committed, so that it must step down."""
        self.transfer_target: ReplicaId | None = None
        self._timeout_now_sent = False
        self._pending_reads = PendingReads(state.limits.pending_reads_max)
        self.flow = ReplicationFlow(state)
        self.own_progress = PeerProgress(state.replica_id, state.terms.end)
        self.own_progress.match = state.writes.durable_end
        self._voters: tuple[PeerProgress, ...] = ()
        self._old_voters: tuple[PeerProgress, ...] = ()
        self._update_members(state.terms.end)

    def _update_members(self, next_position: LogPosition) -> None:
        """Update the tracked peers and voters after a change of the configuration."""
        membership = self._state.memberships.current
        flow = self.flow
        flow.set_members(membership, next_position)
        self._voters = tuple(
            flow.find_peer(voter.replica_id) or self.own_progress for voter in membership.voters
        )
        self._old_voters = tuple(
            flow.find_peer(voter.replica_id) or self.own_progress for voter in membership.old_voters
        )

    def append_no_op(self) -> None:
        """Append the empty entry with which a new leader begins its term."""
        self._state.append_control(LeaderNoOp())

    @property
    def accepts_proposals(self) -> bool:
        """Whether proposals are accepted, which they are except during a leadership transfer."""
        return self.transfer_target is None

    # Entries and their commit -----------------------------------------------------------------

    def propose(self, event: Propose) -> None:
        """Append a client's entries and replicate them."""
        state = self._state
        base = state.terms.end.end
        end = Position(base + event.span)
        state.terms.append(state.term, end)
        peers_to_send_to = self.flow.choose_peers_for_proposal(base, event)
        write_sequence = state.writes.append(end)
        state.effects.append(
            AppendProposal(write_sequence, event.token, base, end, state.term, peers_to_send_to)
        )
        self.flow.send_new_entries()

    def propose_log_start(self, start: Position) -> None:
        """Append an entry that trims the log below `start`.

        Nothing is appended unless `start` is committed and lies beyond the log's present start.
        """
        if self._state.terms.start.end < start <= self._state.commit_end:
            self._state.append_control(LogStartMoved(start))
            self.flow.send_new_entries()

    def on_own_writes_durable(self) -> None:
        """Update the leader's own match position after an fsync, and try to commit."""
        self.own_progress.match = self._state.writes.durable_end
        self.commit_if_quorum()

    def on_append_response(self, response: AppendEntriesResponse) -> None:
        """Handle a peer's response to an AppendEntries of this term."""
        peer = self.flow.find_peer(response.sender)
        if peer is None:
            return
        if not response.accepted:
            self.flow.on_append_rejected(peer, response)
            return
        if self.flow.on_append_accepted(peer, response.match_end):
            self._hand_over_if_ready(peer)
            self.commit_if_quorum()

    def commit_if_quorum(self) -> None:
        """Commit the entries that a majority has fsynced, if the last of them is from the current term.

        See Raft thesis section 3.6.2.
        """
        state = self._state
        majority_end = joint_majority_end(
            [voter.match for voter in self._voters], [voter.match for voter in self._old_voters]
        )
        if majority_end <= state.commit_end or majority_end <= self.first_position:
            return
        previous_log_start = state.terms.start.end
        did_membership_commit = state.advance_commit(majority_end)
        if not self.is_established:
            self._mark_established()
        self.flow.begin_waiting_installs()
        if state.terms.start.end != previous_log_start:
            self.flow.on_log_trimmed()
        memberships = state.memberships
        if memberships.is_committed and memberships.current.joint:
            self._append_membership(leave_joint_consensus(memberships.current))
        if (
            did_membership_commit
            and memberships.is_committed
            and not memberships.current.is_voter(state.replica_id)
        ):
            self._hand_over_after_removal()
        else:
            self.flow.request_commit_flush()

    def _mark_established(self) -> None:
        state = self._state
        self.is_established = True
        state.effects.append(LeadershipEstablished(state.term))
        for read_id in self._pending_reads.take_deferred_reads():
            self.begin_read(read_id)

    def _hand_over_after_removal(self) -> None:
        """Hand over leadership, because this leader's removal from the group has committed.

        The followers get the final commit position, and the most up-to-date voter is asked to start an
        election (Raft thesis section 4.2.2).
        """
        self.must_step_down = True
        self.flow.send_commit_position(stepping_down=True)
        replicating_voters = [
            voter
            for voter in self._voters
            if voter is not self.own_progress and voter.state is REPLICATE
        ]
        if replicating_voters:
            successor = max(replicating_voters, key=lambda voter: (voter.match, -voter.replica_id))
            self._send_timeout_now(successor.replica_id)

    # Members ----------------------------------------------------------------------------------

    def change_membership(self, target: Membership) -> None:
        """Start a membership change, or reject it with a reason."""
        state = self._state
        reason = self._membership_change_refusal(target)
        if reason is not None:
            state.effects.append(MembershipChangeRejected(reason))
            return
        self._append_membership(first_step_towards_membership(state.memberships.current, target))

    def _membership_change_refusal(self, target: Membership) -> str | None:
        memberships = self._state.memberships
        if not self.is_established:
            return "no entry of the leader's term is committed yet"
        if not memberships.is_committed or memberships.current.joint:
            return "another change is under way"
        if self.transfer_target is not None:
            return f"leadership is being handed over to replica {self.transfer_target}"
        replicating_ids = [peer.replica_id for peer in self.flow.peers if peer.state is REPLICATE]
        return change_refusal_reason(memberships.current, target, replicating_ids)

    def _append_membership(self, membership: Membership) -> None:
        previous_end = self._state.terms.end
        self._state.append_control(membership)
        self._update_members(previous_end)
        if self.transfer_target is not None and not membership.is_voter(self.transfer_target):
            self.abort_transfer()
        self.flow.send_new_entries()

    # Leadership transfer (section 3.10) -------------------------------------------------------

    def begin_transfer(self, target_replica: ReplicaId) -> None:
        """Stop accepting proposals, and transfer leadership once the target has the whole log."""
        peer = self.flow.find_peer(target_replica)
        if (
            peer is None
            or not any(voter is peer for voter in self._voters)
            or target_replica == self.transfer_target
        ):
            return
        self.transfer_target = target_replica
        self._timeout_now_sent = False
        self._hand_over_if_ready(peer)

    def abort_transfer(self) -> None:
        """Give up a leadership transfer, and accept proposals again.

        The transfer's target may still win an election and depose this leader.
        """
        self.transfer_target = None

    def _hand_over_if_ready(self, peer: PeerProgress) -> None:
        if (
            peer.replica_id == self.transfer_target
            and not self._timeout_now_sent
            and peer.match == self._state.terms.end.end
        ):
            self._timeout_now_sent = True
            self._send_timeout_now(peer.replica_id)

    def _send_timeout_now(self, target_replica: ReplicaId) -> None:
        self._state.send(TimeoutNow(self._state.replica_id, target_replica, self._state.term))

    # Reads (section 6.4) ----------------------------------------------------------------------

    def begin_read(self, read_id: int) -> None:
        """Ask the voters to confirm that this replica still leads, for a linearizable read.

        The request is deferred until an entry of the leader's term has committed.
        """
        state = self._state
        if not self.is_established:
            self._refuse_read(self._pending_reads.defer_until_first_commit(read_id))
            return
        if has_quorum(state.memberships.current, (state.replica_id,)):
            state.effects.append(ReadReady(read_id, state.commit_end))
            return
        self._refuse_read(self._pending_reads.begin(read_id, state.commit_end))
        for peer in self.flow.peers:
            self._send_leadership_probe(peer.replica_id, read_id)

    def _send_leadership_probe(self, target_replica: ReplicaId, read_id: int) -> None:
        state = self._state
        if state.memberships.current.is_voter(target_replica):
            state.send(LeadershipProbe(state.replica_id, target_replica, state.term, read_id))

    def _refuse_read(self, read_id: int | None) -> None:
        if read_id is not None:
            self._state.effects.append(ReadRefused(read_id))

    def on_leadership_echo(self, echo: LeadershipEcho) -> None:
        """Count a voter's confirmation of this leader, and release the reads that now have a majority."""
        state = self._state
        for read_id, commit_end in self._pending_reads.record_confirmation(
            echo.sender, echo.context, state.replica_id, state.memberships.current
        ):
            state.effects.append(ReadReady(read_id, commit_end))

    def refuse_reads(self) -> None:
        """Refuse all pending reads, because leadership has ended."""
        for read_id in self._pending_reads.drain():
            self._refuse_read(read_id)

    # Liveness of peers ------------------------------------------------------------------------

    def has_live_quorum(self) -> bool:
        """Return whether a majority of each configuration is live (CheckQuorum, section 6.2)."""
        state = self._state
        return has_quorum(state.memberships.current, state.live_peers | {state.replica_id})

    def probe_newly_live_peers(self, previous_live_peers: frozenset[ReplicaId]) -> None:
        """Probe the peers that are live again, because messages to them may have been lost."""
        live_peers = self._state.live_peers
        newest_read_id = self._pending_reads.newest
        for peer in self.flow.peers:
            if peer.replica_id in live_peers and peer.replica_id not in previous_live_peers:
                self.flow.on_messages_lost(peer, driver_forgot=False)
                if newest_read_id is not None:
                    self._send_leadership_probe(peer.replica_id, newest_read_id)
