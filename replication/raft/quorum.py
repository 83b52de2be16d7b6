"""Quorum calculations for simple and joint configurations (Raft thesis section 4.3)."""

from __future__ import annotations

from collections.abc import Container

from replication.errors import invariant
from replication.types import Membership, Position, Replica


def end_reached_by_majority(match_ends: list[Position]) -> Position:
    """Return the highest log position that a majority of the voters has reached.

    `match_ends` has the position of each voter, and is sorted in place.
    """
    invariant(match_ends, "a configuration has no voters")
    match_ends.sort()
    # The voters at and above this index are a majority: n - (n - 1) // 2 == n // 2 + 1.
    return match_ends[(len(match_ends) - 1) // 2]


def joint_majority_end(
    voter_match_ends: list[Position], old_voter_match_ends: list[Position]
) -> Position:
    """Return the highest log position that majorities of both the new and the old voters have reached.

    `old_voter_match_ends` is empty unless the group is in joint consensus.
    """
    end = end_reached_by_majority(voter_match_ends)
    return min(end, end_reached_by_majority(old_voter_match_ends)) if old_voter_match_ends else end


def has_quorum(membership: Membership, agreeing_replica_ids: Container[int]) -> bool:
    """Return whether the replica ids in `agreeing_replica_ids` include a majority of each configuration."""
    return _has_majority(membership.voters, agreeing_replica_ids) and (
        not membership.old_voters or _has_majority(membership.old_voters, agreeing_replica_ids)
    )


def _has_majority(voters: tuple[Replica, ...], agreeing_replica_ids: Container[int]) -> bool:
    return 2 * sum(voter.replica_id in agreeing_replica_ids for voter in voters) > len(voters)
