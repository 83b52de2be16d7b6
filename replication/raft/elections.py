"""Leader election and PreVote (Raft thesis sections 3.4, 3.6.1, 4.2.3 and 9.6).

A candidate's vote requests and its vote for itself wait for the fsync of its new term. That fsync
also covers its log, so a candidate never wins because of entries that it could lose in a crash.
"""

from __future__ import annotations

from replication.raft.effects import Role
from replication.raft.messages import VoteRequest, VoteResponse
from replication.raft.pending_writes import NO_WRITE
from replication.raft.quorum import has_quorum
from replication.raft.recovery_epochs import (
    has_missed_forced_recovery,
    newest_recovery_epoch,
    recovery_epoch_of,
)
from replication.raft.replica_state import RaftReplicaState
from replication.types import ReplicaId, Term, WriteSequence


class Campaign:
    """The votes that a candidate has received in one election or pre-vote round.

    Invariant: all votes are for `term`. In an election, the candidate's own vote counts only once the
    write that stores it (`own_vote_write`) is durable.
    """

    __slots__ = ("_granted_votes", "own_vote_write", "pre_vote", "term")

    def __init__(self, term: Term, *, pre_vote: bool, own_write: WriteSequence) -> None:
        self.term = term
        self.pre_vote = pre_vote
        self.own_vote_write = own_write
        self._granted_votes: dict[ReplicaId, None] = {}

    def record_vote(self, voter: ReplicaId) -> None:
        """Record a granted vote or pre-vote."""
        self._granted_votes[voter] = None

    def is_won(self, state: RaftReplicaState) -> bool:
        """Return whether a majority of each current configuration has granted its vote."""
        return has_quorum(state.memberships.current, self._granted_votes)


def may_campaign(state: RaftReplicaState) -> bool:
    """Return whether the replica may start an election: its log must be intact, and it must be a voter.

    A replica that is being removed counts as a voter until its removal is known to be committed. If it
    alone has the entry that removes it, no other replica can be elected (Raft thesis section 4.2.2).
    """
    memberships = state.memberships
    own_replica_id = state.replica_id
    if state.needs_install or has_missed_forced_recovery(state):
        return False
    return memberships.current.is_voter(own_replica_id) or memberships.before_current.is_voter(
        own_replica_id
    )


def request_pre_votes(state: RaftReplicaState) -> Campaign:
    """Ask the voters whether they would vote for this replica in the next term (Raft's PreVote).

    No replica changes its term or its vote for this.
    """
    state.change_role(Role.PRE_CANDIDATE, None)
    campaign = Campaign(Term(state.term + 1), pre_vote=True, own_write=NO_WRITE)
    campaign.record_vote(state.replica_id)
    _send_vote_requests(state, campaign, transfer=False)
    return campaign


def request_votes(state: RaftReplicaState, *, transfer: bool) -> Campaign:
    """Increment the term, vote for this replica, and request votes once both are durable.

    `transfer` means that the leader asked for this election. Voters then grant their votes even
    though the leader is alive.
    """
    state.persist_hard_state(Term(state.term + 1), state.replica_id)
    state.change_role(Role.CANDIDATE, None)
    campaign = Campaign(state.term, pre_vote=False, own_write=state.hard_state_write)
    _send_vote_requests(state, campaign, transfer=transfer)
    return campaign


def campaign_among_survivors(state: RaftReplicaState) -> Campaign:
    """Start the election that follows a forced recovery, in which only the surviving replicas vote.

    The vote requests and the candidate's own vote wait until the membership entry that lists the
    survivors is durable.
    """
    state.change_role(Role.CANDIDATE, None)
    membership_write = state.writes.write_covering(state.terms.end.end)
    campaign = Campaign(state.term, pre_vote=False, own_write=membership_write)
    _send_vote_requests(state, campaign, transfer=False)
    return campaign


def _send_vote_requests(state: RaftReplicaState, campaign: Campaign, *, transfer: bool) -> None:
    membership = state.memberships.current
    for member in membership.replicas():
        peer = member.replica_id
        if peer != state.replica_id and membership.is_voter(peer):
            request = VoteRequest(
                state.replica_id, peer, campaign.term, state.terms.end, campaign.pre_vote, transfer
            )
            state.send(request, campaign.own_vote_write)


def log_is_up_to_date(state: RaftReplicaState, request: VoteRequest) -> bool:
    """Return whether the candidate's log is at least as up to date as this replica's (section 3.6.1).

    The result is False if this replica's log is damaged, or if the candidate's log predates a forced
    recovery that this replica knows of.
    """
    return (
        not state.needs_install
        and request.last >= state.terms.end
        and recovery_epoch_of(request.last.term) >= newest_recovery_epoch(state)
    )


def answer_pre_vote(state: RaftReplicaState, request: VoteRequest, *, leader_live: bool) -> None:
    """Reply to a pre-vote request with whether this replica would vote for the candidate.

    The replica's term and vote do not change.
    """
    is_granted = request.term > state.term and not leader_live and log_is_up_to_date(state, request)
    term = request.term if is_granted else state.term
    response = VoteResponse(state.replica_id, request.sender, term, is_granted, pre_vote=True)
    state.send(response, NO_WRITE if is_granted else state.hard_state_write)


def answer_vote(state: RaftReplicaState, request: VoteRequest) -> None:
    """Grant or deny a vote. The caller must already have adopted the request's term if it is
    higher.
    """
    is_granted = (
        request.term == state.term
        and (state.vote == request.sender or (state.vote is None and state.leader is None))
        and log_is_up_to_date(state, request)
    )
    if is_granted and state.vote is None:
        state.persist_hard_state(state.term, request.sender)
    response = VoteResponse(
        state.replica_id, request.sender, state.term, is_granted, pre_vote=False
    )
    state.send(response, state.hard_state_write)


def refuse_vote(state: RaftReplicaState, request: VoteRequest) -> None:
    """Deny a vote request without adopting its term, because the current leader is still alive.

    See Raft thesis section 4.2.3.
    """
    response = VoteResponse(state.replica_id, request.sender, state.term, False, request.pre_vote)
    state.send(response, state.hard_state_write)
