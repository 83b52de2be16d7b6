"""The records that a coordinator stores in its partition of `__consumer_offsets`.

Records state results. An assignment is computed once and stored, and replay never recomputes it.
Replicas therefore stay identical even if their versions have different assignors.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from consumer_groups.commands import OffsetToCommit
from consumer_groups.types import (
    NO_MEMBER,
    NO_SERIAL,
    ClassicAssignment,
    Epoch,
    GroupName,
    MemberId,
    MemberInfo,
    PartitionSerial,
    Poller,
    TopicId,
    TopicPartition,
    TopicView,
)


class Cause(Enum):
    """The reason why a group's epoch advanced. The values are those of the protobuf enum."""

    MEMBER_JOINED = 1
    MEMBER_RETURNED = 2
    """A static member returned under a new member id."""
    SUBSCRIPTION_CHANGED = 3
    MEMBER_LEFT = 4
    SESSION_EXPIRED = 5
    REBALANCE_TIMED_OUT = 6
    NO_PROGRESS = 7
    TOPICS_CHANGED = 8
    OFFSETS_RESET = 9


class Forgotten(Enum):
    """The reason why committed offsets were deleted. The values are those of the protobuf enum."""

    DELETED = 1
    EXPIRED = 2
    TOPIC_DELETED = 3


@dataclass(frozen=True, slots=True)
class GroupCreated:
    """A group was created. Its first epoch is above those of deleted groups, so no epoch is reused."""

    group: GroupName
    epoch: Epoch
    at_ms: int
    younger_from: PartitionSerial = NO_SERIAL
    """The lowest creation number (`PartitionSerial`) of any partition that is newer than the group.

    If the record is for an existing group, the group takes this value only if its own is 0 (unknown).
    """
    creator: str = ""
    """The user who created the group. See `Group.creator`."""


@dataclass(frozen=True, slots=True)
class MemberJoined:
    """A new member joined with no partitions, or an existing member changed its details."""

    group: GroupName
    member: MemberInfo
    joined_epoch: Epoch
    """The group epoch at which the member joined, by which members are sorted into their join order.

    A static member that `replaces` an earlier one inherits its value.
    """
    joined_at_ms: int
    replaces: MemberId = NO_MEMBER
    """The earlier member with the same instance id, which this static member replaces, or NO_MEMBER.

    That member is removed. Its partitions become free, and the new member gets its target assignment.
    """


@dataclass(frozen=True, slots=True)
class MemberPolled:
    """A KIP-848 heartbeat changed the member's polling state.

    The state's new epoch also becomes the group epoch and the target epoch.
    """

    group: GroupName
    member_id: MemberId
    poller: Poller


@dataclass(frozen=True, slots=True)
class MemberRemoved:
    """A member was removed, and its partitions are free."""

    group: GroupName
    member_id: MemberId
    at_ms: int


@dataclass(frozen=True, slots=True)
class EpochBumped:
    """The group epoch advanced to `epoch`, for the given cause."""

    group: GroupName
    epoch: Epoch
    cause: Cause
    at_ms: int
    member_id: MemberId = NO_MEMBER
    """The member that caused the change, or empty."""
    detail: str = ""
    """A description, for display only."""


@dataclass(frozen=True, slots=True)
class PatternMatches:
    """The topics that a pattern currently matches."""

    pattern: str
    topic_ids: tuple[TopicId, ...]


@dataclass(frozen=True, slots=True)
class TopicsResolved:
    """The members' subscriptions were matched against the cluster's topics, with this result."""

    group: GroupName
    catalog_version: int
    topics: tuple[TopicView, ...]
    """The topics, sorted by id."""
    patterns: tuple[PatternMatches, ...]
    """The matches of each pattern, sorted by pattern."""


@dataclass(frozen=True, slots=True)
class MemberTarget:
    """The target assignment of one member."""

    member_id: MemberId
    partitions: tuple[TopicPartition, ...]
    """The partitions that the member should own, sorted."""


@dataclass(frozen=True, slots=True)
class TargetAssigned:
    """A target assignment was set at the group epoch. Members not listed keep their target."""

    group: GroupName
    epoch: Epoch
    assignor: str
    changes: tuple[MemberTarget, ...]


@dataclass(frozen=True, slots=True)
class MemberReconciled:
    """A change to the partitions that one member owns."""

    member_id: MemberId
    epoch: Epoch
    """The member's epoch after the change, which is also the epoch of its new grants."""
    granted: tuple[TopicPartition, ...] = ()
    revoking: tuple[TopicPartition, ...] = ()
    """The partitions that the member is asked to release. It owns them until it has done so."""
    released: tuple[TopicPartition, ...] = ()
    """The partitions that the member has released."""


@dataclass(frozen=True, slots=True)
class MembersReconciled:
    """Partitions were granted to, revoked from or released by members, as steps of a rebalance."""

    group: GroupName
    changes: tuple[MemberReconciled, ...]


@dataclass(frozen=True, slots=True)
class PartitionsFenced:
    """These partitions were taken from their owners at once. Those members' commits are now refused."""

    group: GroupName
    partitions: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class OffsetsCommitted:
    """Offsets were committed."""

    group: GroupName
    at_ms: int
    offsets: tuple[OffsetToCommit, ...]
    """The offsets, sorted by partition, with each partition at most once."""
    catalog_version: int = 0
    """The version of the cluster's metadata in which the topics of these offsets were found to exist.

    It is 0 if they were checked only against the topics that the group had already resolved.
    """


@dataclass(frozen=True, slots=True)
class StagedOffsets:
    """The offsets that one open transaction will commit, sorted by partition."""

    producer_id: int
    serial: int
    offsets: tuple[OffsetToCommit, ...]
    catalog_version: int
    transactional_id: str = ""
    staged_at_ms: int = 0
    ranks: tuple[int, ...] = ()
    """The order in which the offsets arrived, as one number for each item of `offsets`.

    A higher number means a later arrival, among all open transactions of the group. An empty tuple
    means that all numbers are 0.
    """


@dataclass(frozen=True, slots=True)
class OffsetsStaged:
    """A transaction's pending offsets were stored. They replace the producer's earlier pending ones."""

    group: GroupName
    staged: StagedOffsets


@dataclass(frozen=True, slots=True)
class StagingEnded:
    """A producer's pending transactional offsets were removed.

    If the transaction committed, an OffsetsCommitted record follows.
    """

    group: GroupName
    producer_id: int


@dataclass(frozen=True, slots=True)
class OffsetsForgotten:
    """The committed offsets of these partitions were deleted."""

    group: GroupName
    partitions: tuple[TopicPartition, ...]
    why: Forgotten


@dataclass(frozen=True, slots=True)
class GroupDeleted:
    """A group and its committed offsets are deleted."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class RebalanceBegan:
    """A rebalance of Kafka's classic protocol began. The group has no leader until all members rejoin."""

    group: GroupName
    protocol_type: str


@dataclass(frozen=True, slots=True)
class ProtocolsOffered:
    """A member has sent its JoinGroup with these protocols, so the rebalance no longer waits for it."""

    group: GroupName
    member_id: MemberId
    protocols: tuple[str, ...]
    metadata: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class GenerationBegan:
    """All members of a classic group have rejoined, so a new generation began.

    Each member gets the group epoch as its generation, and the group waits for its leader's assignments.
    """

    group: GroupName
    protocol: str
    leader: MemberId


@dataclass(frozen=True, slots=True)
class AssignmentsSent:
    """The leader of a classic group sent the assignments. Members not listed get nothing."""

    group: GroupName
    assignments: tuple[ClassicAssignment, ...]


Record = (
    GroupCreated
    | MemberJoined
    | MemberPolled
    | MemberRemoved
    | EpochBumped
    | TopicsResolved
    | TargetAssigned
    | MembersReconciled
    | PartitionsFenced
    | OffsetsCommitted
    | OffsetsForgotten
    | GroupDeleted
    | RebalanceBegan
    | ProtocolsOffered
    | GenerationBegan
    | AssignmentsSent
    | OffsetsStaged
    | StagingEnded
)
