"""The state of all groups of one coordinator, at one offset of its log.

All values are immutable. A change creates a new value that shares the unchanged parts. Groups are
stored in hash buckets, so a commit copies about 40 entries instead of 10,000.

Invariants:

- A partition has at most one owner in a group. `owners` is the inverse of the members' owned
  partitions, `wanted_by` of their targets, and `instances` of their instance ids.
- A member's partition is either assigned for reading (`owned`) or being revoked (`revoking`).
- A member reads only partitions of its target.
- A member that has partitions to release is granted nothing. For any other member, a free partition
  of its target is granted in the same decision.
- While the group has members, grant epoch <= member epoch <= target epoch = group epoch.

A classic group has no targets and no grants. `classic` states its invariants.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from operator import add
from typing import Final, NamedTuple

from consumer_groups.records import Cause, StagedOffsets
from consumer_groups.types import (
    FROM_START,
    NO_EPOCH,
    NO_MEMBER,
    NO_SERIAL,
    Commit,
    Epoch,
    GroupName,
    InstanceId,
    MemberId,
    MemberInfo,
    PartitionNumber,
    PartitionSerial,
    Poller,
    TopicId,
    TopicPartition,
    TopicView,
)

BUCKET_COUNT: Final = 256


@dataclass(frozen=True, slots=True)
class Member:
    """A member of a group."""

    info: MemberInfo
    joined_epoch: Epoch
    """The group epoch at which the member joined, by which members are sorted into their join order.

    A static member that returns inherits the value from its predecessor.
    """
    joined_at_ms: int
    epoch: Epoch = NO_EPOCH
    """The member epoch, at which its partitions last changed by a grant or the end of a revocation."""
    target: tuple[TopicPartition, ...] = ()
    """The partitions that the member should own, sorted."""
    owned: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """The partitions that the member may read, each with the epoch of its grant."""
    revoking: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """The partitions that the member was asked to release, and for which it may still commit."""
    poller: Poller | None = None
    """Which partitions a Kafka KIP-848 consumer, which polls, has been sent and has confirmed.

    It is None for any other member.
    """
    protocols: tuple[str, ...] = ()
    """The protocols that a classic member offers. It is empty for other members.

    The following fields are also for classic members only. See ProtocolsOffered and ClassicAssignment.
    """
    metadata: tuple[bytes, ...] = ()
    assignment: bytes = b""
    assigned: tuple[TopicPartition, ...] = ()
    awaited: bool = False
    """Whether a rebalance of Kafka's classic protocol waits for this member.

    It waits either for the member's JoinGroup or, if the member is the leader, for its SyncGroup.
    """

    def metadata_for_protocol(self, protocol: str) -> bytes:
        """Return the metadata that this classic member sent in JoinGroup for the given protocol."""
        return self.metadata[self.protocols.index(protocol)]

    @property
    def is_stable(self) -> bool:
        """Whether the member owns exactly its target partitions, and no rebalance is waiting for it."""
        return not self.awaited and not self.revoking and len(self.owned) == len(self.target)


@dataclass(frozen=True, slots=True)
class Rebalance:
    """An entry in a group's history of rebalances: a new group epoch and its cause."""

    epoch: Epoch
    cause: Cause
    at_ms: int
    member_id: MemberId
    detail: str


@dataclass(frozen=True, slots=True)
class Group:
    """The replicated state of one consumer group. The module's docstring lists its invariants."""

    name: GroupName
    epoch: Epoch
    target_epoch: Epoch
    assignor: str = ""
    """The assignor that computed the target, or a classic generation's protocol. Empty at first."""
    catalog_version: int = 0
    """The highest version of the topic catalog that the subscriptions were resolved against."""
    topics: Mapping[TopicId, TopicView] = field(default_factory=dict)
    """All topics that the members subscribe to."""
    patterns: Mapping[str, tuple[TopicId, ...]] = field(default_factory=dict)
    """The topics that each of the members' patterns matches."""
    members: Mapping[MemberId, Member] = field(default_factory=dict)
    instances: Mapping[InstanceId, MemberId] = field(default_factory=dict)
    wanted_by: Mapping[TopicPartition, MemberId] = field(default_factory=dict)
    """The member that should own each partition, according to the target assignment."""
    owners: Mapping[TopicPartition, MemberId] = field(default_factory=dict)
    commits: Mapping[TopicId, Mapping[PartitionNumber, Commit]] = field(default_factory=dict)
    commit_count: int = 0
    rebalances: tuple[Rebalance, ...] = ()
    """The last RECENT_REBALANCES_MAX rebalances, oldest first."""
    empty_since_ms: int = 0
    """When the last member left or the group was created. It is 0 while the group has members."""
    younger_from: PartitionSerial = NO_SERIAL
    """The lowest creation number (`PartitionSerial`) of any partition that is newer than the group.

    Without a committed offset, such partitions are read from their start. It is 0 if an older version
    created the group and its topics have not been resolved since.
    """
    protocol_type: str = ""
    """The protocol type of a classic group, or empty for any other group.

    A group stays classic until a member of another kind joins.
    """
    leader: MemberId = NO_MEMBER
    """The leader of the current classic generation, or NO_MEMBER while members are joining."""
    creator: str = ""
    """The user whose call created the group. The group counts against that user's share of the
    coordinator's limits. It is empty without a login, and for groups of an older release."""
    staged: tuple[StagedOffsets, ...] = ()
    """The offsets of open transactions, with one entry for each producer."""

    @property
    def classic_bytes(self) -> int:
        """The total size of the metadata and assignments of members that use Kafka's classic protocol."""
        members = self.members.values() if self.protocol_type else ()
        return sum(
            map(
                len,
                chain(
                    [member.assignment for member in members],
                    *[member.metadata for member in members],
                ),
            )
        )

    def commit_of(self, partition: TopicPartition) -> Commit | None:
        """Return the partition's last commit, or None."""
        commits = self.commits.get(partition[0])
        return commits.get(partition[1]) if commits is not None else None

    def partitions_in_open_transactions(self) -> frozenset[TopicPartition]:
        """Return the partitions whose committed offset an open transaction may still change."""
        return frozenset(
            offset.partition for staged_offsets in self.staged for offset in staged_offsets.offsets
        )

    def resumable_commit_of(self, partition: TopicPartition) -> Commit | None:
        """Return the partition's committed offset, or None if it has none at which reading can resume.

        A commit of a negative offset, such as a reset to the start, gives None too.
        """
        commit = self.commit_of(partition)
        return None if commit is None or commit.negative_offset else commit

    def is_reset_to_start(self, partition: TopicPartition) -> bool:
        """Return whether the partition's committed offset is the marker for reading from the start."""
        commit = self.commit_of(partition)
        return commit is not None and commit.negative_offset == FROM_START

    def is_newer_than_group(self, partition: TopicPartition) -> bool:
        """Return whether the partition is of a subscribed topic and was created after the group."""
        topic = self.topics.get(partition[0])
        return topic is not None and partition[1] >= topic.partition_count - topic.younger_count

    def members_in_join_order(self) -> list[Member]:
        """Return the members in the order in which they joined."""
        return sorted(
            self.members.values(), key=lambda member: (member.joined_epoch, member.info.member_id)
        )


class GroupsByName(Mapping[GroupName, Group]):
    """An immutable mapping of names to groups. `put` and `without` return changed copies."""

    __slots__ = ("_buckets", "_size")

    def __init__(
        self,
        buckets: Sequence[dict[GroupName, Group]] | None = None,
        size: int = 0,
    ) -> None:
        self._buckets = buckets if buckets is not None else tuple({} for _ in range(BUCKET_COUNT))
        self._size = size

    @classmethod
    def of(cls, groups: Iterable[Group]) -> GroupsByName:
        """Build the mapping from groups with distinct names."""
        buckets: tuple[dict[GroupName, Group], ...] = tuple({} for _ in range(BUCKET_COUNT))
        for group in groups:
            buckets[_bucket_index(group.name)][group.name] = group
        return cls(buckets, sum(len(bucket) for bucket in buckets))

    def __getitem__(self, name: GroupName) -> Group:
        return self._buckets[_bucket_index(name)][name]

    def __iter__(self) -> Iterator[GroupName]:
        for bucket in self._buckets:
            yield from bucket

    def __len__(self) -> int:
        return self._size

    def put(self, group: Group) -> GroupsByName:
        """Return a copy in which this group is added, or replaces the group of the same name."""
        bucket_index = _bucket_index(group.name)
        bucket = dict(self._buckets[bucket_index])
        bucket[group.name] = group
        return self._with_bucket(bucket_index, bucket)

    def without(self, name: GroupName) -> GroupsByName:
        """Return a copy without the named group."""
        bucket_index = _bucket_index(name)
        bucket = {key: group for key, group in self._buckets[bucket_index].items() if key != name}
        return self._with_bucket(bucket_index, bucket)

    def _with_bucket(self, bucket_index: int, bucket: dict[GroupName, Group]) -> GroupsByName:
        buckets = list(self._buckets)
        buckets[bucket_index] = bucket
        return GroupsByName(buckets, self._size + len(bucket) - len(self._buckets[bucket_index]))


def _bucket_index(name: GroupName) -> int:
    return zlib.crc32(name.encode()) % BUCKET_COUNT


class UsageOfGroupCreator(NamedTuple):
    """How many groups one user has created, and how many offsets and metadata bytes those groups hold.

    These amounts count against the user's share of the coordinator's limits.
    """

    groups: int = 0
    commit_count: int = 0
    classic_bytes: int = 0


def add_usage(
    usage_by_creator: Mapping[str, UsageOfGroupCreator], user: str, usage_delta: UsageOfGroupCreator
) -> dict[str, UsageOfGroupCreator]:
    """Return a copy of the usage per user, with `usage_delta` added for `user`. `usage_delta` may be negative."""
    new_usage_by_creator = dict(usage_by_creator)
    user_usage = UsageOfGroupCreator(
        *map(add, new_usage_by_creator.pop(user, UsageOfGroupCreator()), usage_delta)
    )
    if user_usage.groups:
        new_usage_by_creator[user] = user_usage
    return new_usage_by_creator


@dataclass(frozen=True, slots=True)
class CoordinatorState:
    """The whole replicated state of one coordinator."""

    groups: GroupsByName = field(default_factory=GroupsByName)
    epoch_floor: Epoch = NO_EPOCH
    """The highest epoch of any deleted group.

    New groups begin at this epoch, so a member of a deleted and recreated group is fenced.
    """
    commit_count: int = 0
    """The number of committed offsets of all groups."""
    classic_bytes: int = 0
    """The total size of the members' metadata and assignments in all groups of Kafka's classic protocol."""
    usage_by_creator: Mapping[str, UsageOfGroupCreator] = field(default_factory=dict)
    """How much of the limits the groups of each creator use."""

    def usage_of(self, user: str) -> UsageOfGroupCreator:
        """Return how many groups, offsets and bytes count toward this user's share of the limits."""
        return self.usage_by_creator.get(user, UsageOfGroupCreator())
