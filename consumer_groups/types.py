"""The vocabulary of consumer groups: identities, epochs, partitions, what is known of topics.

The package knows neither the log nor the cluster: topics come in as values (`TopicCatalog`), times
as Unix milliseconds, offsets as plain numbers in somebody else's log.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, NewType

GroupName = NewType("GroupName", str)
MemberId = NewType("MemberId", str)
"""Drawn at random by whoever joins; one for each life of a consumer."""
InstanceId = NewType("InstanceId", str)
"""Given by the operator to a static member; survives its restarts. Empty: a dynamic member."""
TopicId = NewType("TopicId", int)
"""Never reused: a topic that was deleted and created again is another one."""
PartitionNumber = NewType("PartitionNumber", int)
PartitionSerial = NewType("PartitionSerial", int)
"""Counts all partitions that the cluster ever made, from 1: of two the younger one has the higher
serial, whatever clocks say."""
Epoch = NewType("Epoch", int)
"""Counts the changes of a group, from 1. Group, target and member epochs are on one scale;
0 is before everything."""
CommittedOffset = NewType("CommittedOffset", int)
"""An offset in a partition: the next record to read. 0 or more."""

NO_EPOCH = Epoch(0)
NO_SERIAL = PartitionSerial(0)
"""Not told."""
NOBODY = MemberId("")


class TopicPartition(NamedTuple):
    """One partition. A tuple, because assignors make thousands of them."""

    topic_id: TopicId
    partition: PartitionNumber


NO_POSITION_TERM: Final = 2**62
"""Kafka's clients commit a negative offset -n to say that the group has no position in a partition.
That is stored as the offset 0 with the term NO_POSITION_TERM + n, which no log ever reaches."""
FROM_START: Final = -2
"""The negative offset that means the start of the partition."""


class Commit(NamedTuple):
    """A committed offset."""

    offset: CommittedOffset
    """The next record to read, not the last one read."""
    leader_term: int
    """Term of the record before it, as the committer saw it; 0: not told."""
    metadata: str
    """Whatever the committer noted, at most 4 KiB of UTF-8."""
    committed_at_ms: int

    @property
    def negative_offset(self) -> int | None:
        """The negative offset that this commit stands for, or None if it is a position."""
        is_negative = self.leader_term > NO_POSITION_TERM and not self.offset
        return NO_POSITION_TERM - self.leader_term if is_negative else None


class ClassicCaller(NamedTuple):
    """Who a member of a classic group says it is."""

    group: GroupName
    member_id: MemberId
    instance_id: InstanceId = InstanceId("")
    generation: Epoch = NO_EPOCH


class ClassicAssignment(NamedTuple):
    """What the leader of a classic group gives a member."""

    member_id: MemberId
    assignment: bytes = b""
    assigned: tuple[TopicPartition, ...] = ()
    """What the bytes say, if they are a consumer's; ascending. Only for operators."""


@dataclass(frozen=True, slots=True)
class TopicView:
    """What a group needs to know of a topic."""

    topic_id: TopicId
    name: str
    partition_count: int
    younger_count: int = 0
    """Of a group's topic: the last so many of its partitions were made after the group began."""

    def partitions(self) -> Iterable[TopicPartition]:
        """All of them, ascending."""
        topic_id = self.topic_id
        return (TopicPartition(topic_id, PartitionNumber(n)) for n in range(self.partition_count))


@dataclass(frozen=True, slots=True)
class TopicCatalog:
    """All topics of the cluster, as of one moment of its metadata.

    `version` grows with every change of the metadata (its log's end). A group remembers the version
    it was last resolved against, so that a coordinator whose metadata lags does not take a new
    topic for a deleted one.
    """

    version: int
    by_name: Mapping[str, TopicView]
    by_id: Mapping[TopicId, TopicView]
    serials: Mapping[TopicId, Sequence[PartitionSerial]] = field(default_factory=dict)
    """Of each topic's partitions, by number, and so ascending: partitions are only added."""
    next_serial: PartitionSerial = NO_SERIAL
    """What the next partition will have that is made."""

    @classmethod
    def of(
        cls,
        version: int,
        topics: Iterable[TopicView],
        serials: Mapping[TopicId, Sequence[PartitionSerial]] | None = None,
        next_serial: PartitionSerial = NO_SERIAL,
    ) -> TopicCatalog:
        """From its topics."""
        views = sorted(topics, key=lambda view: view.name)
        return cls(
            version,
            {view.name: view for view in views},
            {view.topic_id: view for view in views},
            serials or {},
            next_serial,
        )

    def older_count(self, topic_id: TopicId, serial: PartitionSerial) -> int:
        """How many partitions of the topic, the first ones, were made before `serial`."""
        return bisect_left(self.serials.get(topic_id, ()), serial)

    def __contains__(self, partition: TopicPartition) -> bool:
        view = self.by_id.get(partition.topic_id)
        return view is not None and 0 <= partition.partition < view.partition_count


@dataclass(frozen=True, slots=True)
class Subscription:
    """What a member wants to read: topics by name, topics by pattern, or both."""

    topics: tuple[str, ...] = ()
    """Ascending, each once."""
    pattern: str = ""
    """Empty: none. See consumer_groups.patterns for the language."""

    @classmethod
    def to(cls, *topics: str, pattern: str = "") -> Subscription:
        """From names in any order."""
        return cls(tuple(sorted(set(topics))), pattern)


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """What a member says of itself."""

    member_id: MemberId
    subscription: Subscription
    instance_id: InstanceId = InstanceId("")
    client_id: str = ""
    """For people."""
    client_host: str = ""
    """For people."""
    assignor: str = ""
    """Name of the assignor it votes for; empty: no preference."""
    session_timeout_ms: int = 45_000
    """It is expired when nothing was heard of it for so long; 1,000 to 1,800,000."""
    rebalance_timeout_ms: int = 60_000
    """It is expired when a revocation is not acknowledged for so long; 1,000 to 3,600,000."""


@dataclass(frozen=True, slots=True)
class Poller:
    """What a member that polls was told and has reported; see `coordinator.polling`."""

    subscription: Subscription = Subscription()
    """As it said it. Its MemberInfo has the names that this comes to for its user."""
    epoch: Epoch = NO_EPOCH
    """What it is told as its member epoch."""
    oldest_epoch: Epoch = NO_EPOCH
    """That it may still show."""
    away: bool = False
    """A static member has stopped, and will be back."""
    since: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """When it was first told of each partition, since it last joined."""
    offered: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    """With the epoch of the last change, as are the next two."""
    taken: Mapping[TopicPartition, Epoch] = field(default_factory=dict)
    withdrawn: Mapping[TopicPartition, Epoch] = field(default_factory=dict)

    def may_read(self, partition: TopicPartition) -> bool:
        """For all that the coordinator knows."""
        return partition in self.since or partition in self.withdrawn
