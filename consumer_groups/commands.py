"""What is wanted of a coordinator. Times and random identities are values in the command; what
`decide` may not find out by itself (is a member connected? what topics are there?) is told by the
caller.

`now_ms` is the leader's wall clock, Unix milliseconds.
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
    """An offset to be committed; the fields are those of Commit."""

    partition: TopicPartition
    offset: CommittedOffset
    leader_term: int = 0
    metadata: str = ""


class ExpiryCause(Enum):
    """Why a member is to be removed against its will."""

    SESSION = "session"
    """Nothing was heard of it within its session timeout."""
    REBALANCE = "rebalance"
    """It did not acknowledge a revocation within its rebalance timeout."""
    NO_PROGRESS = "no progress"
    """It is alive and handles nothing; only where the operator asked for it."""


@dataclass(frozen=True, slots=True)
class Join:
    """A member joins, comes back after a broken stream, or changes its subscription.

    `member_epoch` 0: it holds nothing. Otherwise it is the epoch it has seen, and it goes on with
    what it holds; such a member must be known. Sent twice it is answered twice and done once.
    """

    group: GroupName
    member: MemberInfo
    catalog: TopicCatalog
    now_ms: int
    member_epoch: Epoch = NO_EPOCH
    holder_connected: bool = False
    """The member that holds `member.instance_id` has a stream to this coordinator."""
    polls: bool = False
    """It is part of a Poll: the subscription may be empty, and its topics need not exist."""
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class Poll:
    """The heartbeat of a member without a stream. It joins, subscribes and acknowledges by it."""

    group: GroupName
    member: MemberInfo
    subscription: Subscription
    """See Poller."""
    catalog: TopicCatalog
    now_ms: int
    member_epoch: Epoch = NO_EPOCH
    """0: it holds nothing."""
    owned: frozenset[TopicPartition] | None = None
    """None: as it said before."""
    completed_at: Epoch = NO_EPOCH
    """The member's epoch when the caller filled in what the heartbeat left out; 0: nothing was."""
    away: bool = False
    """See Poller; with epoch 0."""
    holder_connected: bool = False
    """See Join."""
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class AcknowledgeRevocation:
    """The member has stopped reading `revoked` and committed what it wanted to."""

    group: GroupName
    member_id: MemberId
    member_epoch: Epoch
    """As told with the revocation."""
    revoked: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class Leave:
    """The member goes for good, now. A static member that will be back just goes instead."""

    group: GroupName
    member_id: MemberId
    now_ms: int


@dataclass(frozen=True, slots=True)
class ExpireMember:
    """The caller's timer for a member ran out.

    Nothing happens when the timer is out of date: for REBALANCE, when the member no longer has a
    revocation to acknowledge at `member_epoch`; otherwise, when it joined after that epoch.
    """

    group: GroupName
    member_id: MemberId
    member_epoch: Epoch
    """Of the member when the timer was started."""
    cause: ExpiryCause
    now_ms: int


@dataclass(frozen=True, slots=True)
class TopicsChanged:
    """Topics were created, deleted, or got partitions. One command a group:
    `queries.groups_to_refresh` says which."""

    group: GroupName
    catalog: TopicCatalog
    now_ms: int


@dataclass(frozen=True, slots=True)
class CommitOffsets:
    """A member commits: all of it, or nothing."""

    group: GroupName
    member_id: MemberId
    member_epoch: Epoch
    offsets: tuple[OffsetToCommit, ...]
    now_ms: int


@dataclass(frozen=True, slots=True)
class StoreOffsets:
    """Somebody commits who is no member: who assigns partitions by hand, or an operator. Only
    while the group has no members. Makes the group when it is not there."""

    group: GroupName
    offsets: tuple[OffsetToCommit, ...]
    catalog: TopicCatalog
    now_ms: int
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class ResetOffsets:
    """Committed offsets shall be these, whether anybody reads or not. The caller has made offsets of what
    the operator said (earliest, a time, a shift)."""

    group: GroupName
    offsets: tuple[OffsetToCommit, ...]
    catalog: TopicCatalog
    now_ms: int


@dataclass(frozen=True, slots=True)
class DeleteOffsets:
    """Committed offsets shall be deleted. Refused for topics that members subscribe to."""

    group: GroupName
    partitions: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class ExpireOffsets:
    """Delete what a group has committed that has been without members, and these without a change, for
    `retention_ms`. A group of which nothing remains goes too. A live group is left alone."""

    group: GroupName
    retention_ms: int
    now_ms: int


@dataclass(frozen=True, slots=True)
class DeleteGroup:
    """A group without members shall be deleted, with its committed offsets."""

    group: GroupName


@dataclass(frozen=True, slots=True)
class ClassicJoin:
    """A member of a classic group is ready for the next generation, or has missed that it began."""

    group: GroupName
    member: MemberInfo
    protocol_type: str
    protocols: tuple[str, ...]
    """The preferred one first."""
    metadata: tuple[bytes, ...]
    """For each of them."""
    catalog: TopicCatalog
    now_ms: int
    is_new: bool
    """Its member id was never used; else the group must know it."""
    reason: str = ""
    """For people."""
    user: str = ""
    """The caller, who becomes the creator of a new group. Empty without a login."""


@dataclass(frozen=True, slots=True)
class ClassicSync:
    """Only the leader's assignments count, once in a generation."""

    caller: ClassicCaller
    assignments: tuple[ClassicAssignment, ...]
    protocol_type: str = ""
    protocol: str = ""
    """Both as the member understood them; empty: not told."""


@dataclass(frozen=True, slots=True)
class ClassicLeave:
    """An operator may name a static member by its instance id alone."""

    caller: ClassicCaller
    now_ms: int


@dataclass(frozen=True, slots=True)
class ClassicCommit:
    """A member of the newest generation commits, for any partitions."""

    caller: ClassicCaller
    offsets: tuple[OffsetToCommit, ...]
    catalog: TopicCatalog
    now_ms: int


Command = (
    Join
    | Poll
    | AcknowledgeRevocation
    | Leave
    | ExpireMember
    | TopicsChanged
    | CommitOffsets
    | StoreOffsets
    | ResetOffsets
    | DeleteOffsets
    | ExpireOffsets
    | DeleteGroup
    | ClassicJoin
    | ClassicSync
    | ClassicLeave
    | ClassicCommit
)
