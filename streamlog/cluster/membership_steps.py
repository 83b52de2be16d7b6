"""Changes a Raft group that this node leads to its desired members, one safe step at a time.

1. Missing replicas join as learners, which does not affect the group's quorum.
2. When the future voters have everything that the log had about a second ago (`RecentLogEnds`), the
voters change by joint consensus. A limit on the lag in offsets alone would not be enough. A blank
replica of a short log of large records would vote at once, the group would wait for it, and it
would be copied to at an unlimited rate.
3. A leader that is not a desired voter hands over first, so that nobody waits for an election. It
hands over to a voter that stays. If none stays, it hands over to a new voter, after a change that
includes both.

Each step is derived from the actual and the desired members, so any leader can continue where
another stopped. Every step carries the version of the desired members (`Membership.version`).
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Final

from replication.errors import ReplicationError
from replication.group import ReplicatedGroup
from replication.types import Membership, NodeId, Position, Replica, ReplicaId

LAG_OFFSETS_MAX: Final = 20_000
"""The most offsets by which a replica may lag behind the leader and still become a voter or leader.

The value is larger than the lag that a few batches in flight cause.
"""
STEP_TIMEOUT_MS: Final = 10_000
LAG_ROUNDS_MAX: Final = 5
"""How many of its recent log ends a leader remembers, one for about every 200 ms.

A new replica must reach the oldest of them before it becomes a voter. Such a replica keeps up with
the log, and lags only because of batches in flight and slow disks.
"""

_log = logging.getLogger(__name__)


class RecentLogEnds:
    """A leader's log end offsets over about the last second, to tell if a new replica has caught up."""

    def __init__(self) -> None:
        self._log_ends: deque[Position] = deque(maxlen=LAG_ROUNDS_MAX)

    def record_end(self, log_end: Position) -> Position:
        """Remember the log's current end offset, and return the oldest remembered one.

        A new replica must reach the returned offset before it may become a voter.
        """
        self._log_ends.append(log_end)
        return self._log_ends[0]


@dataclass(frozen=True, slots=True)
class ChangeMembers:
    """A reconfiguration step: change the Raft group's members to `membership`."""

    membership: Membership


@dataclass(frozen=True, slots=True)
class HandOverLeadership:
    """A reconfiguration step: transfer the Raft group's leadership to one of the `successors`."""

    successors: tuple[Replica, ...]


@dataclass(frozen=True, slots=True)
class WaitForReplicas:
    """A reconfiguration step: wait for replicas to catch up, or for a membership change to finish."""


@dataclass(frozen=True, slots=True)
class MembershipChangeDone:
    """The final reconfiguration step: the Raft group already has its desired members."""


MembershipStep = ChangeMembers | HandOverLeadership | WaitForReplicas | MembershipChangeDone


def next_membership_step(
    current_membership: Membership,
    target: Membership,
    own_replica_id: ReplicaId,
    is_ready: Callable[[Replica], bool],
) -> MembershipStep:
    """Choose the next safe step in changing a Raft group's members from `current_membership` to `target`.

    Args:
        current_membership: the membership in force.
        target: the desired membership, which must not be a joint configuration.
        own_replica_id: this node's replica, which is the leader.
        is_ready: returns whether a replica is alive and nearly caught up.
    """
    if current_membership.joint:
        return WaitForReplicas()
    if current_membership == target:
        return MembershipChangeDone()
    desired_replicas = (*target.voters, *target.learners)
    missing_replicas = [
        replica
        for replica in desired_replicas
        if current_membership.find(replica.replica_id) is None
    ]
    if missing_replicas:
        staying_learners = [
            learner for learner in current_membership.learners if learner in desired_replicas
        ]
        learners = tuple(sorted((*staying_learners, *missing_replicas)))
        return ChangeMembers(Membership(current_membership.voters, (), learners, target.version))
    new_voters = [
        voter for voter in target.voters if not current_membership.is_voter(voter.replica_id)
    ]
    if not all(is_ready(new_voter) for new_voter in new_voters):
        return WaitForReplicas()
    if any(voter.replica_id == own_replica_id for voter in target.voters):
        return ChangeMembers(target)
    successors = tuple(
        voter
        for voter in target.voters
        if current_membership.is_voter(voter.replica_id) and is_ready(voter)
    )
    if successors:
        return HandOverLeadership(successors)
    if not new_voters:
        return WaitForReplicas()
    leader = current_membership.find(own_replica_id)
    assert leader is not None
    other_learners = tuple(learner for learner in target.learners if learner != leader)
    voters = tuple(sorted((*target.voters, leader)))
    return ChangeMembers(Membership(voters, (), other_learners, target.version))


async def take_membership_step(
    group: ReplicatedGroup,
    target: Membership,
    live_node_ids: Collection[NodeId],
    recent_log_ends: RecentLogEnds,
    *,
    may_begin: bool = True,
) -> bool:
    """Take one step in changing a Raft group's members to `target`. Return True once that is committed.

    Pass the same `recent_log_ends` in each call for the group. Without `may_begin`, no replicas are added, so no
    copying of the log begins. Raises ReplicationError if the step failed, and the caller should retry.
    """
    if not group.is_established_leader:
        return False
    match_positions = group.replica_progress()
    log_end = group.log.end.end
    catch_up_position = recent_log_ends.record_end(log_end)

    def ready(replica: Replica) -> bool:
        match_position = match_positions.get(replica.replica_id, Position(0))
        may_vote = match_position >= catch_up_position or group.membership.is_voter(
            replica.replica_id
        )
        lag = group.creation.offsets_between(match_position, log_end)
        return replica.node_id in live_node_ids and lag <= LAG_OFFSETS_MAX and may_vote

    step = next_membership_step(group.membership, target, group.creation.local_replica_id, ready)
    try:
        async with asyncio.timeout(STEP_TIMEOUT_MS / 1_000):
            match step:
                case MembershipChangeDone():
                    await group.change_membership(target)  # returns when it is committed
                    return True
                case ChangeMembers(step_target):
                    find_replica = group.membership.find
                    has_new_replicas = any(
                        find_replica(replica.replica_id) is None
                        for replica in step_target.replicas()
                    )
                    if may_begin or not has_new_replicas:
                        await group.change_membership(step_target)
                case HandOverLeadership(step_target):
                    ranked_successors = sorted(
                        step_target,
                        key=lambda replica: match_positions.get(replica.replica_id, 0),
                        reverse=True,
                    )
                    await transfer_leadership(
                        group, [replica.node_id for replica in ranked_successors]
                    )
                case WaitForReplicas():
                    pass
    except TimeoutError:
        pass
    return False


async def transfer_leadership(group: ReplicatedGroup, candidate_node_ids: Sequence[NodeId]) -> bool:
    """Offer a Raft group's leadership to each target in turn. Return whether this node gave it up."""
    for candidate_node_id in candidate_node_ids:
        if not group.is_established_leader:
            return True
        try:
            await group.transfer_leadership(candidate_node_id)
        except ReplicationError as error:
            _log.debug(
                "leadership_not_taken",
                extra={
                    "group": group.creation.group_id,
                    "target": candidate_node_id,
                    "reason": str(error),
                },
            )
        else:
            return True
    return False
