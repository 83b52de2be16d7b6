"""The basic types of consumer groups: ids, epochs, partitions and the catalog of topics.

This package knows neither the log nor the cluster. It receives topics as values (`TopicCatalog`),
times as Unix milliseconds, and offsets as plain numbers.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, NewType

GroupName = NewType("GroupName", str)
MemberId = NewType("MemberId", str)
"""The id of a consumer group member, which is random and new each time a consumer starts.

The side that sends the join generates it.
"""
InstanceId = NewType("InstanceId", str)
"""The id that an operator gives a static member, kept across restarts. Empty for a dynamic member.
"""
TopicId = NewType("TopicId", int)
"""The id of a topic. It is never reused, so a deleted and recreated topic has a new id."""
PartitionNumber = NewType("PartitionNumber", int)
PartitionSerial = NewType("PartitionSerial", int)
"""The position of a partition in the cluster's order of creation, from 1.

A newer partition always has a higher serial, regardless of clocks.
"""
Epoch = NewType("Epoch", int)
"""A counter of a group's changes, from 1. The value 0 precedes every change.

Group, target and member epochs share this one scale.
"""
CommittedOffset = NewType("CommittedOffset", int)
"""The offset of the next record to read in a partition. It is never negative."""

NO_EPOCH = Epoch(0)
NO_SERIAL = PartitionSerial(0)
"""The `PartitionSerial` that stands for an unknown place in the order of the partitions' creation."""
NO_MEMBER = MemberId("")


class TopicPartition(NamedTuple):
    """One partition of a topic. It is a tuple because assignors create thousands of them."""

    topic_id: TopicId
    partition: PartitionNumber


NO_POSITION_TERM: Final = 2**62
"""The base of the leader terms that encode negative committed offsets.

Kafka's clients commit a negative offset -n to say that the group has no position in a partition.
That is stored as the offset 0 with the term NO_POSITION_TERM + n, which no log ever reaches.
"""
FROM_START: Final = -2
"""The negative offset that means the start of the partition."""


class Commit(NamedTuple):
    """A committed offset."""

    offset: CommittedOffset
    """The next record to read, not the last one read."""
    leader_term: int
    """The term of the record before `offset` as the committer saw it, or 0 if it was not given."""
    metadata: str
    """Free text from the committer, at most 4 KiB of UTF-8."""
    committed_at_ms: int

    @property
    def negative_offset(self) -> int | None:
        """The negative offset that was committed, or None for an ordinary offset.

        Such a value, like the marker for reading from the start, is stored encoded in `leader_term`.
        """
        is_negative = self.leader_term > NO_POSITION_TERM and not self.offset
        return NO_POSITION_TERM - self.leader_term if is_negative else None


class ClassicCaller(NamedTuple):
    """The identity and generation that a member of a classic group claims in a request."""

    group: GroupName
    member_id: MemberId
    instance_id: InstanceId = InstanceId("")
    generation: Epoch = NO_EPOCH


class ClassicAssignment(NamedTuple):
    """The assignment that the leader of a classic group gives one member."""

    member_id: MemberId
    assignment: bytes = b""
    assigned: tuple[TopicPartition, ...] = ()
    """The sorted partitions in `assignment`, if it uses the consumer format. For display only."""


@dataclass(frozen=True, slots=True)
class TopicView:
    """A topic's id, name and partition count, which is what a consumer group needs to know of it."""

    topic_id: TopicId
    name: str
    partition_count: int
    younger_count: int = 0
    """In a group's view, how many of the topic's last partitions were created after the group."""

    def partitions(self) -> Iterable[TopicPartition]:
        """Return all partitions of the topic, in ascending order."""
        topic_id = self.topic_id
        return (
            TopicPartition(topic_id, PartitionNumber(number))
            for number in range(self.partition_count)
        )


@dataclass(frozen=True, slots=True)
class TopicCatalog:
    """All topics of the cluster, in one version of its metadata.

    `version` is the end of the metadata log, so it increases with every change. A group stores the
    version that it was last resolved against, so that a coordinator with lagging metadata does not
    mistake a new topic for a deleted one.
    """

    version: int
    by_name: Mapping[str, TopicView]
    by_id: Mapping[TopicId, TopicView]
    serials: Mapping[TopicId, Sequence[PartitionSerial]] = field(default_factory=dict)
    """The creation numbers of each topic's partitions, indexed by partition number.

    These numbers count all partitions of the cluster in the order of their creation. Within a topic
    they ascend, because partitions are only added.
    """
    next_serial: PartitionSerial = NO_SERIAL
    """The creation number that the cluster's next new partition will get. See `PartitionSerial`."""

    @classmethod
    def of(
        cls,
        version: int,
        topics: Iterable[TopicView],
        serials: Mapping[TopicId, Sequence[PartitionSerial]] | None = None,
        next_serial: PartitionSerial = NO_SERIAL,
    ) -> TopicCatalog:
        """Build a catalog from its topics."""
        sorted_topics = sorted(topics, key=lambda topic: topic.name)
        return cls(
            version,
            {view.name: view for view in sorted_topics},
            {view.topic_id: view for view in sorted_topics},
            serials or {},
            next_serial,
        )

    def count_partitions_before(self, topic_id: TopicId, serial: PartitionSerial) -> int:
        """Return how many of the topic's partitions were created before the partition with this serial.

        Serials number all partitions of the cluster in the order of their creation.
        """
        return bisect_left(self.serials.get(topic_id, ()), serial)

    def __contains__(self, partition: TopicPartition) -> bool:
        topic = self.by_id.get(partition.topic_id)
        return topic is not None and 0 <= partition.partition < topic.partition_count


@dataclass(frozen=True, slots=True)
class Subscription:
    """The topics that a member wants to read, given by name, by pattern, or both."""

    topics: tuple[str, ...] = ()
    """The topic names, sorted and distinct."""
    pattern: str = ""
    """A pattern of topic names (see `consumer_groups.patterns`), or empty for none."""

    @classmethod
    def of(cls, *topics: str, pattern: str = "") -> Subscription:
        """Build a subscription from names in any order."""
        return cls(tuple(sorted(set(topics))), pattern)


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """The details that a member provides when it joins."""

    member_id: MemberId
    subscription: Subscription
    instance_id: InstanceId = InstanceId("")
    client_id: str = ""
    """The client's name for itself, for display only."""
    client_host: str = ""
    """The client's address, for display only."""
    assignor: str = ""
    """The name of the assignor that the member votes for, or empty for no preference."""
    session_timeout_ms: int = 45_000
    """How long the member may be silent before it expires, from 1,000 to 1,800,000."""
    rebalance_timeout_ms: int = 60_000
    """How long the member may take to acknowledge a revocation, from 1,000 to 3,600,000."""


@dataclass(frozen=True, slots=True)
class Poller:
    """The coordinator's state for a Kafka KIP-848 consumer, which polls for its assignment.

    It tracks which partitions were sent to the member, and which the member has confirmed or must still
    release. `coordinator.polling` explains those states.
    """

    subscription: Subscription = Subscription()
    """The subscription exactly as the member sent it, which may be a pattern.

    The member's `MemberInfo` instead has the topic names that it resolves to for the member's user.
    """
    epoch: Epoch = NO_EPOCH
    """The epoch that is sent to the member as its member epoch."""
    oldest_epoch: Epoch = NO_EPOCH
    """The oldest epoch that the member may still send."""
    away: bool = False
    """Whether this is a static member that has stopped and will return."""
    since: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """The epoch at which each partition was first sent to the member, since it last joined."""
    offered: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """The partitions that were sent to the member, but that its heartbeats do not yet report as owned.

    Each maps to the epoch at which it entered this state.
    """
    taken: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """The partitions that the member has reported as its own, with the epoch of their last change."""
    withdrawn: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """The partitions that the member must still release, with the epoch of their last change."""

    def may_read(self, partition: TopicPartition) -> bool:
        """Return whether the member might be reading the partition."""
        return partition in self.since or partition in self.withdrawn
