"""Recovery epochs let a group continue after permanently losing its majority, and fence old
members.

The upper 32 bits of a term are its recovery epoch, and the lower 32 bits count elections. An
election never changes the recovery epoch. Only a forced recovery (ForceMembership) begins the next
one. That is an operator's decision, and it deliberately breaks one invariant:

- Leader completeness (Raft thesis section 3.6.3) does not hold across a forced recovery. Entries
  that the lost majority committed and the survivor lacks are lost, and cannot be identified.

Four rules preserve all other invariants. The recovery epoch of a log is that of its last entry.

1. The survivor keeps its whole log, including entries that were never known to be committed. It
   appends the configuration of the survivors in the first term of the next recovery epoch. The
   term, the vote and this entry are durable before it counts its own vote. No other replica has an
   entry of that term, because the term encodes this replica's id, and a recovery epoch is reached
   only through a replica that began it.
2. A message from an earlier recovery epoch is neither processed nor answered, unless its sender is
   in the current configuration. Replicas that were left behind therefore never adopt a term of the
   new recovery epoch, and cannot exceed it.
3. A replica campaigns only if its log is in the newest recovery epoch that it knows. It gets a vote
   only if its log is in the newest recovery epoch that the voter knows. The new leader is announced
   to all nodes, and a replica that was left behind stops leading and campaigning when it receives
   the announcement.
4. A follower whose log is in an earlier recovery epoch than its leader's term does not assume that
   its committed entries match. It compares them, and asks for a snapshot install if the logs
   diverge below its commit position or below its start. A replica that rejoins therefore ends up with
   the survivor's log.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from replication.raft.messages import Message
from replication.raft.replica_state import RaftReplicaState
from replication.types import Membership, ReplicaId, Term

TERM_ELECTION_COUNT_BITS: Final = 32
"""The number of low bits of a term that count elections. No group can hold that many elections."""


def recovery_epoch_of(term: Term) -> int:
    """Return the term's recovery epoch: the number of forced recoveries before it, in its upper bits."""
    return term >> TERM_ELECTION_COUNT_BITS


def first_term_of_next_epoch(term: Term, replica_id: ReplicaId) -> Term:
    """Return the term with which this replica would begin a forced recovery after `term`.

    The new term encodes the replica's id. If an operator mistakenly forces two replicas to recover
    independently, they therefore share no term, and Raft's log matching property still holds.
    """
    return Term(
        (recovery_epoch_of(term) + 1) << TERM_ELECTION_COUNT_BITS | (replica_id & 0xFFFF) << 16
    )


def newest_recovery_epoch(state: RaftReplicaState) -> int:
    """Return how many forced recoveries the replica knows of, from its term or from an announcement."""
    return max(recovery_epoch_of(state.term), recovery_epoch_of(state.announced_term))


def has_missed_forced_recovery(state: RaftReplicaState) -> bool:
    """Return whether the replica knows of a forced recovery that its own log does not include yet."""
    return recovery_epoch_of(state.terms.end.term) < newest_recovery_epoch(state)


def is_sender_ignored(state: RaftReplicaState, sender: ReplicaId, term: Term) -> bool:
    """Return whether to ignore a message of this term, because a forced recovery removed its sender."""
    return (
        recovery_epoch_of(term) < recovery_epoch_of(state.term)
        and state.memberships.current.find(sender) is None
    )


def is_message_ignored(state: RaftReplicaState, message: Message) -> bool:
    """Return whether to ignore the message, because a forced recovery has removed its sender."""
    return message.term < state.term and is_sender_ignored(state, message.sender, message.term)


def forced_recovery_refusal(state: RaftReplicaState, survivors: Sequence[ReplicaId]) -> str | None:
    """Return why this replica cannot force a recovery with `survivors`, or None if it can."""
    membership = state.memberships.current
    if state.needs_install and not state.lost:
        return "its log is damaged, and waits for a copy"
    if not state.terms.end.end:
        return "nothing of its log is left" if state.lost else "its log is empty"
    if state.replica_id not in survivors:
        return f"it is replica {state.replica_id}, which is not one of the survivors"
    for survivor in survivors:
        if membership.find(survivor) is None:
            return f"replica {survivor} is not a member"
    if has_missed_forced_recovery(state):
        return "an earlier forced recovery has already left it behind"
    return None


def surviving_membership(state: RaftReplicaState, survivors: Sequence[ReplicaId]) -> Membership:
    """Return the configuration in which the survivors are the voters and the only members."""
    membership = state.memberships.current
    surviving_replicas = (membership.find(survivor) for survivor in sorted(set(survivors)))
    return Membership(
        tuple(replica for replica in surviving_replicas if replica is not None),
        version=membership.version,
    )
