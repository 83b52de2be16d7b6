"""The commands that a group coordinator accepts.

`decide` is pure, so each command carries the time, any random ids, and the facts that only the
caller knows, such as which topics exist and whether a member is connected. `now_ms` is the leader's
wall clock in Unix milliseconds.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from consumer_groups.types import (
    NO_EPOCH,
    ClassicAssignment,
    ClassicCaller,
    CommittedOffset,
    Epoch,
    GroupName,
    MemberId,
    MemberInfo,
    Subscription,
    TopicCatalog,
    TopicPartition,
)


class OffsetToCommit(NamedTuple):
    """An offset to commit for one partition. `Commit` describes the fields."""

    partition: TopicPartition
    offset: CommittedOffset
    leader_term: int = 0
    metadata: str = ""


class ExpiryCause(Enum):
    """The reason why the coordinator evicts a member."""

    SESSION = "session"
    """The member sent no heartbeat within its session timeout."""
    REBALANCE = "rebalance"
    """The member did not acknowledge a revocation within its rebalance timeout."""
    NO_PROGRESS = "no progress"
    """The member is alive but processes no records. This applies only if the operator enabled it.
    """


@dataclass(frozen=True, slots=True)
class Join:
    """Command for a member that joins its group, reconnects, or changes its subscription.

    A `member_epoch` of 0 means that the member holds no partitions. Any other value is the last epoch
    that the member saw. The member then keeps its partitions, and must already be in the group. The
    command is idempotent.
    """

    group: GroupName
    member: MemberInfo
    catalog: TopicCatalog
    now_ms: int
    member_epoch: Epoch = NO_EPOCH
    holder_connected: bool = False
    """Whether the current holder of `member.instance_id` has a stream to this coordinator."""
    is_polling: bool = False
    """Whether this join is part of a `PollingHeartbeat` from a Kafka KIP-848 consumer.

    Its subscription may then be empty, or name topics that do not exist.
    """
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class PollingHeartbeat:
    """Command for one heartbeat of a Kafka KIP-848 consumer, which polls for its assignment.

    The same heartbeat also joins the group, changes the subscription and acknowledges revocations.
    """

    group: GroupName
    member: MemberInfo
    subscription: Subscription
    """The subscription as the member sent it, before it was resolved to topic names for its user.

    See `Poller.subscription`.
    """
    catalog: TopicCatalog
    now_ms: int
    member_epoch: Epoch = NO_EPOCH
    """The last epoch that the member saw, or 0 if it holds no partitions."""
    owned: frozenset[TopicPartition] | None = None
    """The partitions that the member reports, or None if they are unchanged since its last report.
    """
    filled_in_at_epoch: Epoch = NO_EPOCH
    """The member's epoch when the node filled in the fields that this heartbeat omitted as unchanged.

    The heartbeat is refused if the epoch has changed since. It is 0 if no field was omitted.
    """
    is_leaving_temporarily: bool = False
    """Whether a static member is stopping and will return. `member_epoch` is then 0."""
    is_instance_connected: bool = False
    """Whether the current holder of the instance id has a stream to this coordinator."""
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class AcknowledgeRevocation:
    """Command with which a member confirms that it has released the `revoked` partitions.

    It has stopped reading them, and has made its final offset commits for them.
    """

    group: GroupName
    member_id: MemberId
    member_epoch: Epoch
    """The member epoch that came with the revocation."""
    revoked: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class Leave:
    """Command for a member that leaves its group for good.

    A static member that will return does not send it, and only disconnects.
    """

    group: GroupName
    member_id: MemberId
    now_ms: int


@dataclass(frozen=True, slots=True)
class ExpireMember:
    """Command to evict a member whose session, rebalance or progress timeout has run out.

    The command is ignored if it is out of date. For a rebalance timeout, that means that the member has
    no revocation left to acknowledge at `member_epoch`. For the others, it means that the member joined
    after that epoch.
    """

    group: GroupName
    member_id: MemberId
    member_epoch: Epoch
    """The member's epoch when the timer was started."""
    cause: ExpiryCause
    now_ms: int


@dataclass(frozen=True, slots=True)
class TopicsChanged:
    """Command that tells a group that topics were created or deleted, or gained partitions.

    The node sends one for each group that `queries.groups_to_refresh` returns.
    """

    group: GroupName
    catalog: TopicCatalog
    now_ms: int


@dataclass(frozen=True, slots=True)
class CommitOffsets:
    """A member commits offsets. Either all of them are committed or none is."""

    group: GroupName
    member_id: MemberId
    member_epoch: Epoch
    offsets: tuple[OffsetToCommit, ...]
    now_ms: int


@dataclass(frozen=True, slots=True)
class NonMemberCommit:
    """A non-member commits offsets: an operator, or a consumer that assigns partitions manually.

    This is allowed only while the group has no members. It creates the group if necessary.
    """

    group: GroupName
    offsets: tuple[OffsetToCommit, ...]
    catalog: TopicCatalog
    now_ms: int
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class ResetOffsets:
    """Command for an operator's reset of committed offsets, even while members read the partitions.

    The node has already converted the request (earliest, a time or a shift) to offsets.
    """

    group: GroupName
    offsets: tuple[OffsetToCommit, ...]
    catalog: TopicCatalog
    now_ms: int


@dataclass(frozen=True, slots=True)
class DeleteOffsets:
    """Delete committed offsets. This is refused for topics that members subscribe to."""

    group: GroupName
    partitions: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class ExpireOffsets:
    """Delete the offsets of an empty group that have outlived their retention.

    An offset expires when the group has had no members, and the offset has not been committed, for
    `retention_ms`. A group with no offsets left is deleted too. A group with members is not
    affected.
    """

    group: GroupName
    retention_ms: int
    now_ms: int


@dataclass(frozen=True, slots=True)
class DeleteGroup:
    """Delete a group that has no members, together with its committed offsets."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class ClassicJoin:
    """Command for Kafka's JoinGroup request, in the classic rebalance protocol.

    The member is ready for the group's next generation, or has missed the start of the current one.
    """

    group: GroupName
    member: MemberInfo
    protocol_type: str
    protocols: tuple[str, ...]
    """The protocols that the member supports, in order of preference."""
    metadata: tuple[bytes, ...]
    """The member's metadata for each of `protocols`."""
    catalog: TopicCatalog
    now_ms: int
    is_new: bool
    """Whether the member id has never been used. Otherwise the group must know the member."""
    reason: str = ""
    """The member's reason for joining, for display only."""
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class ClassicSync:
    """Command for Kafka's SyncGroup request, in the classic rebalance protocol.

    Only the assignments that the group's leader sends are used, once per generation.
    """

    caller: ClassicCaller
    assignments: tuple[ClassicAssignment, ...]
    protocol_type: str = ""
    protocol: str = ""
    """The assignment protocol that the member believes the group uses, or "" if it names none.

    If this or `protocol_type` is given, it must equal the group's.
    """


@dataclass(frozen=True, slots=True)
class ClassicLeave:
    """Kafka's LeaveGroup. An operator may identify a static member by its instance id alone."""

    caller: ClassicCaller
    now_ms: int


@dataclass(frozen=True, slots=True)
class ClassicCommit:
    """Command for an offset commit by a member that uses Kafka's classic group protocol.

    The member must be in the current generation, but need not own the partitions.
    """

    caller: ClassicCaller
    offsets: tuple[OffsetToCommit, ...]
    catalog: TopicCatalog
    now_ms: int


@dataclass(frozen=True, slots=True)
class StageOffsets:
    """Command to commit offsets within a transaction.

    They stay pending ("staged") until a `ResolveStagedOffsets` command commits or discards them.
    """

    caller: ClassicCaller
    """The group, and the member that has read up to these offsets, whichever protocol it uses.

    If the request names no member, the member id is empty and the generation is negative.
    """
    offsets: tuple[OffsetToCommit, ...]
    catalog: TopicCatalog
    now_ms: int
    user: str = ""
    producer_id: int = 0
    serial: int = 0
    """The transaction's sequence number within its producer."""
    transactional_id: str = ""


@dataclass(frozen=True, slots=True)
class ResolveStagedOffsets:
    """Command to commit or discard the pending offsets of a transaction that has ended."""

    group: GroupName
    producer_id: int
    serial: int
    commit: bool
    now_ms: int


MemberCommit = CommitOffsets | ClassicCommit


@dataclass(frozen=True, slots=True)
class BatchedCommits:
    """A batch of offset commits by members of any groups. Each is accepted or refused alone, in order."""

    commits: tuple[MemberCommit, ...]
    catalog: TopicCatalog
    """The cluster's current topics, against which commits of Kafka's classic protocol are checked.

    This replaces the catalog in each `ClassicCommit`, which may have become stale.
    """


Command = (
    Join
    | PollingHeartbeat
    | AcknowledgeRevocation
    | Leave
    | ExpireMember
    | TopicsChanged
    | CommitOffsets
    | NonMemberCommit
    | ResetOffsets
    | DeleteOffsets
    | ExpireOffsets
    | DeleteGroup
    | ClassicJoin
    | ClassicSync
    | ClassicLeave
    | ClassicCommit
    | BatchedCommits
    | StageOffsets
    | ResolveStagedOffsets
)
