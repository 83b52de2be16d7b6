"""The responses to commands: what the caller returns to its client, and pushes to other members."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from consumer_groups.errors import GroupError
from consumer_groups.types import (
    NO_EPOCH,
    NO_MEMBER,
    Commit,
    Epoch,
    GroupName,
    MemberId,
    TopicPartition,
)


class PartitionGrant(NamedTuple):
    """A partition that a member owns."""

    partition: TopicPartition
    epoch: Epoch
    """The epoch of the grant.

    If the member holds the partition under another epoch, the partition was lost and granted again.
    The member must then drop its state and restart at `commit`.
    """
    commit: Commit | None
    """The last committed offset, or None if there is none."""
    from_start: bool = False
    """Whether the member must read the partition from its start.

    This is so if it was reset to its start, or if it has no committed offset and was created after
    the group.
    """


@dataclass(frozen=True, slots=True)
class MemberAssignment:
    """A member's complete current assignment.

    If the member still reads a partition that is not listed, it must drop that partition immediately,
    without committing.
    """

    group: GroupName
    member_id: MemberId
    member_epoch: Epoch
    group_epoch: Epoch
    assigned: tuple[PartitionGrant, ...]
    """The partitions to read, sorted."""
    revoking: tuple[TopicPartition, ...]
    """The partitions to release, sorted. The member stops reading, commits and acknowledges."""


@dataclass(frozen=True, slots=True)
class MemberNotifications:
    """The new assignments and the removals that the coordinator must send to members after a change."""

    group: GroupName
    group_epoch: Epoch
    pushes: tuple[MemberAssignment, ...] = ()
    """The assignments that changed, sorted by member id."""
    removed: tuple[MemberId, ...] = ()
    """The members that were removed. Their streams end with UNKNOWN_MEMBER."""


@dataclass(frozen=True, slots=True)
class JoinResult:
    """The response to Join."""

    assignment: MemberAssignment
    notifications: MemberNotifications
    """The notifications for the other members."""
    resumed: bool
    """Whether the member was already in the group."""
    replaced: MemberId = NO_MEMBER
    """The predecessor that a static member replaced, if any."""


@dataclass(frozen=True, slots=True)
class PollResult:
    """The response to a `PollingHeartbeat`, which is one heartbeat of a Kafka KIP-848 consumer."""

    member_epoch: Epoch
    assigned: tuple[TopicPartition, ...]
    """The partitions to send to the member as its assignment, sorted."""
    is_reconciled: bool
    """Whether the member has confirmed all partitions of its target assignment, and holds no others."""
    member_count: int
    """The number of members in the group."""


@dataclass(frozen=True, slots=True)
class AcknowledgementResult:
    """The response to AcknowledgeRevocation."""

    assignment: MemberAssignment
    """The member's assignment after the acknowledgement."""
    notifications: MemberNotifications
    """The notifications for the other members."""


@dataclass(frozen=True, slots=True)
class MemberExpiryResult:
    """The response to ExpireMember."""

    expired: bool
    """Whether the member was removed. It is False if the timer was stale or the member unknown."""
    notifications: MemberNotifications
    member_epoch: Epoch = NO_EPOCH
    """The member's epoch if it stays in the group, and otherwise 0."""


@dataclass(frozen=True, slots=True)
class OffsetsStored:
    """The response to a command that commits offsets, with the group and the number of offsets."""

    group: GroupName
    count: int


@dataclass(frozen=True, slots=True)
class BatchedCommitsResult:
    """The response to BatchedCommits."""

    refusals: tuple[GroupError | None, ...]
    """The refusal of each commit, or None if it was accepted."""
    merged_commits: int
    """How many accepted commits have no record of their own, because they were merged with another."""
    merged_offsets: int
    """How many accepted offsets the records omit, because a later commit replaced them."""


@dataclass(frozen=True, slots=True)
class OffsetsRemoved:
    """The response to DeleteOffsets, ExpireOffsets and DeleteGroup."""

    group: GroupName
    count: int
    """The number of committed offsets that were deleted."""
    group_deleted: bool = False


Response = (
    MemberNotifications
    | JoinResult
    | PollResult
    | AcknowledgementResult
    | MemberExpiryResult
    | OffsetsStored
    | BatchedCommitsResult
    | OffsetsRemoved
)
