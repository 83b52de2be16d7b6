"""The state machine of one Raft replica. It turns events into effects, without I/O, clock or
randomness.

The table shows how each role reacts to each event. A dash means that the event is ignored. "Adopt"
means that the replica adopts the higher term and becomes a follower.

| event              | follower        | pre-candidate   | candidate       | leader            |
|---|---|---|---|---|
| ElectionTimeout    | pre-candidate   | pre-candidate   | pre-candidate   | –                 |
| pre-vote majority  | –               | candidate       | –               | –                 |
| vote majority      | –               | –               | leader          | –                 |
| TimeoutNow         | candidate       | candidate       | adopt, candidate| –                 |
| AppendEntries, LeadershipProbe, LeaderHeartbeatReceived of its term | process | follower | follower | violation |
| any higher term    | adopt           | adopt           | adopt           | adopt             |
| LivePeersChanged   | recorded        | recorded        | recorded        | no quorum: follower |
| own removal commits| –               | –               | –               | follower          |
| ForceMembership    | candidate       | candidate       | candidate       | candidate         |
| InstallRequested         | ask the leader  | –               | –               | –                 |
| LeaderAnnounced in a later recovery epoch | recorded | follower   | follower        | follower          |

A higher term is adopted from every message, with two exceptions: a pre-vote request or granted
pre-vote, and a VoteRequest that arrives while the leader is alive. A replica campaigns while it is
a voter, or while its removal is not known to be committed. It never campaigns if it needs an
install or was left behind by a forced recovery (`recovery_epochs`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, ClassVar

from replication.errors import invariant
from replication.raft.effects import Effect, MembershipChangeRejected, ReadRefused, Role
from replication.raft.elections import (
    Campaign,
    answer_pre_vote,
    answer_vote,
    campaign_among_survivors,
    log_is_up_to_date,
    may_campaign,
    refuse_vote,
    request_pre_votes,
    request_votes,
)
from replication.raft.events import (
    ChangeMembership,
    CommitFlush,
    ElectionTimeout,
    EntriesSent,
    Event,
    ForceMembership,
    HigherTermSeen,
    InstallFailed,
    InstallRequested,
    InstallSucceeded,
    LeaderAnnounced,
    LeaderHeartbeatReceived,
    LivePeersChanged,
    LogInstalled,
    LogReleased,
    MessageReceived,
    PeerDisconnected,
    Propose,
    ProposeLogStart,
    ReadRequested,
    TransferExpired,
    TransferLeadership,
    WriteCompleted,
)
from replication.raft.following import receive_entries, request_install
from replication.raft.leadership import RaftLeadership
from replication.raft.limits import RaftLimits
from replication.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    LeadershipEcho,
    LeadershipProbe,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from replication.raft.readable import ReadableReplica
from replication.raft.recovery_epochs import (
    first_term_of_next_epoch,
    forced_recovery_refusal,
    has_missed_forced_recovery,
    is_message_ignored,
    recovery_epoch_of,
    surviving_membership,
)
from replication.raft.replica_state import RaftReplicaState
from replication.raft.term_table import TermTable
from replication.types import (
    HardState,
    LogPosition,
    Membership,
    Position,
    ReplicaId,
    Term,
)


class RaftReplica(ReadableReplica):
    """One replica of a Raft group. Call `step` with one event at a time, and run its effects in
    order.

    Invariant: `_leadership` is set exactly while the role is LEADER, and `_campaign` exactly while
    it is PRE_CANDIDATE or CANDIDATE.
    """

    def __init__(
        self,
        replica_id: ReplicaId,
        hard_state: HardState,
        start: LogPosition,
        end: LogPosition,
        terms: Iterable[tuple[Term, Position]],
        memberships: Iterable[tuple[Position, Membership]],
        needs_install: bool = False,
        limits: RaftLimits | None = None,
        log_starts: Iterable[tuple[Position, Position]] = (),
        lost: bool = False,
    ) -> None:
        """Start as a follower from recovered, durable state. The commit position begins at `start`.

        Args:
            replica_id: This replica's id within the group.
            hard_state: The term and vote that were last made durable.
            start: The first position of the log, with the term of the entry before it.
            end: The exclusive end of the durable log, with its last entry's term.
            terms: (term, first position) of each term in the log, ascending.
            memberships: The configuration in effect at `start`, then each later one with the position
                of its entry.
            needs_install: The log was damaged, so the replica must not vote or acknowledge before a
                snapshot install.
            limits: The limits, or None for the defaults of RaftLimits.
            log_starts: (entry position, new start) of each LogStartMoved entry in the log.
            lost: Votes may have been forgotten, so the replica must not participate again except
                through a forced recovery.
        """
        self._state = RaftReplicaState(
            replica_id=replica_id,
            hard_state=hard_state,
            terms=TermTable(start, end, terms),
            memberships=memberships,
            log_starts=log_starts,
            needs_install=needs_install,
            lost=lost,
            limits=limits or RaftLimits(),
        )
        self._leadership: RaftLeadership | None = None
        self._campaign: Campaign | None = None

    def step(self, event: Event) -> list[Effect]:
        """Process one event, and return the effects to carry out, in order, before the next step.

        Raises:
            InvariantViolation: An invariant is broken. The replica must not be used again.
        """
        state = self._state
        effects: list[Effect] = []
        state.effects = effects
        self._event_handlers[type(event)](self, event)
        return effects

    # Roles and terms --------------------------------------------------------------------------

    def _become_follower(
        self, term: Term, leader: ReplicaId | None, vote: ReplicaId | None = None
    ) -> None:
        """Become a follower of `leader` in `term`. If the term is new, store it together with `vote`."""
        state = self._state
        self._campaign = None
        leadership = self._leadership
        self._leadership = None
        if term > state.term:
            state.persist_hard_state(term, vote)
        state.change_role(Role.FOLLOWER, leader)
        if leadership is not None:
            leadership.refuse_reads()

    def _accept_leader(self, term: Term, leader: ReplicaId) -> bool:
        """Become the follower of a leader that has made contact. Return False if its term is outdated."""
        state = self._state
        if term < state.term:
            return False
        if term > state.term or state.role is not Role.FOLLOWER or state.leader != leader:
            invariant(
                term > state.term or state.leader is None,
                "two leaders in one term",
                term=term,
                known=state.leader,
                other=leader,
                replica_id=state.replica_id,
            )
            self._become_follower(term, leader)
        return True

    def _advance_if_election_won(self) -> None:
        state = self._state
        campaign = self._campaign
        if campaign is None or not campaign.is_won(state):
            return
        if campaign.pre_vote:
            self._campaign = request_votes(state, transfer=False)
            return
        self._campaign = None
        # Append the no-op before observers learn of the new role and can propose.
        self._leadership = leadership = RaftLeadership(state)
        leadership.append_no_op()
        state.change_role(Role.LEADER, state.replica_id)
        leadership.flow.send_new_entries()

    def _step_down_if_removed(self, leadership: RaftLeadership) -> None:
        if leadership.must_step_down:
            self._become_follower(self._state.term, None)

    # Events -----------------------------------------------------------------------------------

    def _on_election_timeout(self, _: ElectionTimeout) -> None:
        state = self._state
        if state.role is not Role.LEADER and may_campaign(state):
            self._campaign = request_pre_votes(state)
            self._advance_if_election_won()

    def _on_leader_heartbeat(self, event: LeaderHeartbeatReceived) -> None:
        self._accept_leader(event.term, event.leader)

    def _on_higher_term_seen(self, event: HigherTermSeen) -> None:
        if event.term > self._state.term and self._state.role is not Role.FOLLOWER:
            self._become_follower(event.term, None)

    def _on_live_peers_changed(self, event: LivePeersChanged) -> None:
        previous_live_peers = self._state.live_peers
        self._state.live_peers = event.live
        leadership = self._leadership
        if leadership is None:
            return
        if not leadership.has_live_quorum():
            self._become_follower(self._state.term, None)
            return
        leadership.probe_newly_live_peers(previous_live_peers)

    def _on_write_completed(self, event: WriteCompleted) -> None:
        has_durable_end_moved = self._state.writes.complete(event.write)
        leadership = self._leadership
        campaign = self._campaign
        if leadership is not None:
            if has_durable_end_moved:
                leadership.on_own_writes_durable()
                self._step_down_if_removed(leadership)
        elif (
            campaign is not None
            and not campaign.pre_vote
            and campaign.own_vote_write <= event.write
        ):
            campaign.record_vote(self._state.replica_id)
            self._advance_if_election_won()

    def _on_propose(self, event: Propose) -> None:
        leadership = self._leadership
        if leadership is not None and leadership.transfer_target is None:
            leadership.propose(event)

    def _on_propose_log_start(self, event: ProposeLogStart) -> None:
        if self._leadership is not None and self._leadership.accepts_proposals:
            self._leadership.propose_log_start(event.start)

    def _on_entries_sent(self, event: EntriesSent) -> None:
        if self._leadership is not None:
            self._leadership.flow.on_entries_sent(event)

    def _on_peer_disconnected(self, event: PeerDisconnected) -> None:
        leadership = self._leadership
        peer = None if leadership is None else leadership.flow.find_peer(event.peer)
        if leadership is not None and peer is not None:
            leadership.flow.on_messages_lost(peer, driver_forgot=True)

    def _on_commit_flush(self, _: CommitFlush) -> None:
        if self._leadership is not None:
            self._leadership.flow.send_commit_position()

    def _on_read_requested(self, event: ReadRequested) -> None:
        if self._leadership is None:
            self._state.effects.append(ReadRefused(event.context))
        else:
            self._leadership.begin_read(event.context)

    def _on_transfer_leadership(self, event: TransferLeadership) -> None:
        if self._leadership is not None:
            self._leadership.begin_transfer(event.to)

    def _on_transfer_expired(self, _: TransferExpired) -> None:
        if self._leadership is not None:
            self._leadership.abort_transfer()

    def _on_change_membership(self, event: ChangeMembership) -> None:
        if self._leadership is not None:
            self._leadership.change_membership(event.target)

    def _on_force_membership(self, event: ForceMembership) -> None:
        state = self._state
        reason = forced_recovery_refusal(state, event.survivors)
        if reason is not None:
            state.effects.append(MembershipChangeRejected(reason))
            return
        membership = surviving_membership(state, event.survivors)
        # Any forgotten votes belong to the recovery epoch that ends here.
        state.needs_install = state.lost = False
        self._become_follower(
            first_term_of_next_epoch(state.term, state.replica_id), None, vote=state.replica_id
        )
        state.append_control(membership)
        self._campaign = campaign_among_survivors(state)

    def _on_leader_announced(self, event: LeaderAnnounced) -> None:
        state = self._state
        if recovery_epoch_of(event.term) > recovery_epoch_of(state.announced_term):
            state.announced_term = event.term
            if state.role is not Role.FOLLOWER and has_missed_forced_recovery(state):
                self._become_follower(state.term, None)

    def _on_install_succeeded(self, event: InstallSucceeded) -> None:
        leadership = self._leadership
        peer = None if leadership is None else leadership.flow.find_peer(event.peer)
        if leadership is not None and peer is not None:
            leadership.flow.on_install_succeeded(peer, event.end)

    def _on_install_failed(self, event: InstallFailed) -> None:
        leadership = self._leadership
        peer = None if leadership is None else leadership.flow.find_peer(event.peer)
        if leadership is not None and peer is not None:
            leadership.flow.on_install_failed(peer)

    def _on_log_installed(self, event: LogInstalled) -> None:
        invariant(self._leadership is None, "a leader's log was replaced", event=event)
        state = self._state
        invariant(not state.lost, "a lost replica took a copy", event=event)
        term_table = TermTable(event.start, event.end, event.terms)
        may_have_lost_vote = state.needs_install
        state.replace_log(term_table, event.memberships, event.log_starts)
        if may_have_lost_vote and state.vote is None and state.leader is not None:
            # The replica may have lost a vote of this term along with its log. Record a vote for
            # the leader, so that it cannot vote a second time.
            state.persist_hard_state(state.term, state.leader)

    def _on_install_requested(self, _: InstallRequested) -> None:
        if self._state.role is Role.FOLLOWER:
            request_install(self._state)

    def _on_log_released(self, event: LogReleased) -> None:
        new_log_start = event.start.end
        if new_log_start > self._state.commit_end:
            # A snapshot covers it: it was known to be committed before this process began.
            self._state.advance_commit(new_log_start)
        self._state.release_log_below(new_log_start)
        if self._leadership is not None:
            self._leadership.flow.on_log_trimmed()

    # Messages ---------------------------------------------------------------------------------

    def _on_message_received(self, event: MessageReceived) -> None:
        message = event.message
        if message.to != self._state.replica_id or is_message_ignored(self._state, message):
            return
        if isinstance(message, VoteRequest):
            self._on_vote_request(message, leader_live=event.leader_live)
        else:
            self._message_handlers[type(message)](self, message)

    def _on_vote_request(self, request: VoteRequest, *, leader_live: bool) -> None:
        state = self._state
        # A leader counts itself as live, because it steps down when it loses its quorum.
        has_live_leader = (
            leader_live or state.role is Role.LEADER
        ) and not request.leadership_transfer
        if request.pre_vote:
            answer_pre_vote(state, request, leader_live=has_live_leader)
        elif request.term > state.term and has_live_leader:
            refuse_vote(state, request)
        else:
            if request.term > state.term:
                vote = request.sender if log_is_up_to_date(state, request) else None
                self._become_follower(request.term, None, vote)
            answer_vote(state, request)

    def _on_vote_response(self, response: VoteResponse) -> None:
        state = self._state
        campaign = self._campaign
        if response.term > state.term and not (response.pre_vote and response.granted):
            self._become_follower(response.term, None)
        elif (
            campaign is not None
            and response.granted
            and response.pre_vote == campaign.pre_vote
            and response.term == campaign.term
        ):
            campaign.record_vote(response.sender)
            self._advance_if_election_won()

    def _on_append_entries(self, message: AppendEntries) -> None:
        state = self._state
        if message.term < state.term:
            # The response tells a deposed leader about the newer term.
            state.send(
                AppendEntriesResponse(state.replica_id, message.sender, state.term, False),
                state.hard_state_write,
            )
            return
        if message.term > state.term or state.leader != message.sender:
            self._accept_leader(message.term, message.sender)
        receive_entries(state, message)

    def _on_append_response(self, response: AppendEntriesResponse) -> None:
        leadership = self._leadership
        term = self._state.term
        if response.term != term:
            if response.term > term:
                self._become_follower(response.term, None)
        elif leadership is not None:
            leadership.on_append_response(response)
            self._step_down_if_removed(leadership)

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        if self._accept_leader(message.term, message.sender) and may_campaign(self._state):
            self._campaign = request_votes(self._state, transfer=True)

    def _on_leadership_probe(self, probe: LeadershipProbe) -> None:
        state = self._state
        self._accept_leader(probe.term, probe.sender)
        if not state.needs_install:
            state.send(
                LeadershipEcho(state.replica_id, probe.sender, state.term, probe.context),
                state.hard_state_write,
            )

    def _on_leadership_echo(self, echo: LeadershipEcho) -> None:
        leadership = self._leadership
        term = self._state.term
        if echo.term > term:
            self._become_follower(echo.term, None)
        elif echo.term == term and leadership is not None:
            leadership.on_leadership_echo(echo)

    # Handlers by exact type: the unions are closed, and a test compares their members.
    _event_handlers: ClassVar[dict[type[Any], Callable[[RaftReplica, Any], None]]] = {
        MessageReceived: _on_message_received,
        ElectionTimeout: _on_election_timeout,
        LeaderHeartbeatReceived: _on_leader_heartbeat,
        HigherTermSeen: _on_higher_term_seen,
        LivePeersChanged: _on_live_peers_changed,
        WriteCompleted: _on_write_completed,
        Propose: _on_propose,
        ProposeLogStart: _on_propose_log_start,
        EntriesSent: _on_entries_sent,
        PeerDisconnected: _on_peer_disconnected,
        CommitFlush: _on_commit_flush,
        ReadRequested: _on_read_requested,
        TransferLeadership: _on_transfer_leadership,
        TransferExpired: _on_transfer_expired,
        ChangeMembership: _on_change_membership,
        ForceMembership: _on_force_membership,
        LeaderAnnounced: _on_leader_announced,
        InstallSucceeded: _on_install_succeeded,
        InstallFailed: _on_install_failed,
        LogInstalled: _on_log_installed,
        InstallRequested: _on_install_requested,
        LogReleased: _on_log_released,
    }
    _message_handlers: ClassVar[dict[type[Any], Callable[[RaftReplica, Any], None]]] = {
        VoteResponse: _on_vote_response,
        AppendEntries: _on_append_entries,
        AppendEntriesResponse: _on_append_response,
        TimeoutNow: _on_timeout_now,
        LeadershipProbe: _on_leadership_probe,
        LeadershipEcho: _on_leadership_echo,
    }
