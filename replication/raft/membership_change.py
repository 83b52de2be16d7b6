"""Validates membership changes, and tracks which configuration is in effect.

A configuration takes effect as soon as its entry is appended, even before it commits (Raft thesis
section 4.1), so a truncation may revert it. Voters always change through a joint configuration
(section 4.3). Learners (section 4.2.1) are added and removed with a single entry. A new voter must
first be a learner that is replicating the log, so that a change does not cost the group its quorum.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from replication.errors import invariant
from replication.types import Membership, Position, ReplicaId


def change_refusal_reason(
    current_membership: Membership, target: Membership, replicating_ids: Container[ReplicaId]
) -> str | None:
    """Return why the change is not allowed, or None if it is allowed.

    Args:
        current_membership: The current configuration, which is committed.
        target: The requested configuration. Its `old_voters` must be empty.
        replicating_ids: The replicas that are replicating the leader's log.
    """
    if target.old_voters:
        return "the target names old voters"
    if not target.voters:
        return "the target has no voters"
    if target.version < current_membership.version:
        return f"version {current_membership.version} is in force, {target.version} is older"
    for role_name, members in (("voters", target.voters), ("learners", target.learners)):
        replica_ids = [member.replica_id for member in members]
        if replica_ids != sorted(set(replica_ids)):
            return f"the target's {role_name} are not sorted, or contain a duplicate: {replica_ids}"
    for learner in target.learners:
        if any(voter.replica_id == learner.replica_id for voter in target.voters):
            return f"replica {learner.replica_id} is both a voter and a learner"
    for member in (*target.voters, *target.learners):
        existing_member = current_membership.find(member.replica_id)
        if existing_member is not None and existing_member != member:
            return f"replica {member.replica_id} is {existing_member}, not {member}: ids are never reused"
    for voter in target.voters:
        if (
            not current_membership.is_voter(voter.replica_id)
            and voter.replica_id not in replicating_ids
        ):
            return f"replica {voter.replica_id} must be a learner that follows the log first"
    if target == current_membership:
        return "the target is in force"
    return None


def first_step_towards_membership(current_membership: Membership, target: Membership) -> Membership:
    """Return the first configuration to append on the way from `current_membership` to `target`.

    That is a joint configuration of both if the voters change, and otherwise `target` itself.
    """
    if target.voters == current_membership.voters:
        return target
    return Membership(target.voters, current_membership.voters, target.learners, target.version)


def leave_joint_consensus(joint_membership: Membership) -> Membership:
    """Return the configuration that ends a joint consensus, in which the old voters no longer count."""
    invariant(
        joint_membership.joint, "a configuration to leave is not joint", membership=joint_membership
    )
    return Membership(
        joint_membership.voters, (), joint_membership.learners, joint_membership.version
    )


class MembershipHistory:
    """The committed configuration and those appended since, with the positions of their entries.

    Invariant: the history is never empty, and its positions ascend. A truncation may revert every
    configuration but the first.
    """

    __slots__ = ("_history", "current")

    def __init__(self, memberships: Iterable[tuple[Position, Membership]]) -> None:
        self._history = list(memberships)
        invariant(self._history, "a log has no membership")
        self.current = self._history[-1][1]
        """The configuration that is in effect, committed or not."""

    @property
    def is_committed(self) -> bool:
        """Whether the current configuration is committed."""
        return len(self._history) == 1

    @property
    def before_current(self) -> Membership:
        """The configuration before the current one while that is uncommitted, else the current one."""
        return self._history[-2][1] if len(self._history) > 1 else self.current

    def append(self, offset: Position, membership: Membership) -> None:
        """Record that the entry at `offset` puts `membership` into effect."""
        self._history.append((offset, membership))
        self.current = membership

    def truncate(self, truncation_position: Position) -> bool:
        """Forget the configurations from the log position `truncation_position` on. Return whether there were any."""
        previous_length = len(self._history)
        while len(self._history) > 1 and self._history[-1][0] >= truncation_position:
            self._history.pop()
        self.current = self._history[-1][1]
        return len(self._history) < previous_length

    def commit(self, end: Position) -> bool:
        """Note that the log is committed below `end`. Return whether a new configuration is committed."""
        history = self._history
        previous_length = len(history)
        while len(history) > 1 and history[1][0] < end:
            del history[0]
        return len(history) < previous_length

    @property
    def committed(self) -> Membership:
        """The newest configuration that is known to be committed."""
        return self._history[0][1]
