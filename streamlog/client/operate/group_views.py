"""The immutable values in which `Admin` describes consumer groups.

Times are Unix milliseconds. The coordinator computes durations, so clocks need not agree. Only the
lag in seconds compares two clocks: this machine's, and the one that stamped the records.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from streamlog.client.operate.views import dataclass_from_proto
from streamlog.client.records import TopicPartition
from streamlog.v1 import group_service_pb2 as pb


class GroupPhase(StrEnum):
    """The state of a consumer group."""

    EMPTY = "empty"
    """The consumer group has no members."""
    STABLE = "stable"
    """Every member owns the partitions that it should own, so no rebalance is in progress."""
    RECONCILING = "reconciling"
    """Partitions are moving from one member to another."""
    UNKNOWN = "unknown"
    """The node reported a state that this client does not know."""


class MemberPhase(StrEnum):
    """The state of one member of a consumer group."""

    STABLE = "stable"
    """The member owns all the partitions that it should own."""
    REVOKING = "revoking"
    """The member must give up partitions, and gets no new ones until it has."""
    WAITING = "waiting"
    """The member waits for other members to give up the partitions that it should own."""
    UNKNOWN = "unknown"
    """The node reported a state that this client does not know."""


_GROUP_PHASES: Final[Mapping[int, GroupPhase]] = {
    pb.GROUP_PHASE_EMPTY: GroupPhase.EMPTY,
    pb.GROUP_PHASE_STABLE: GroupPhase.STABLE,
    pb.GROUP_PHASE_RECONCILING: GroupPhase.RECONCILING,
}
_MEMBER_PHASES: Final[Mapping[int, MemberPhase]] = {
    pb.MEMBER_PHASE_STABLE: MemberPhase.STABLE,
    pb.MEMBER_PHASE_REVOKING: MemberPhase.REVOKING,
    pb.MEMBER_PHASE_WAITING: MemberPhase.WAITING,
}


@dataclass(frozen=True, slots=True)
class GroupListing:
    """The summary of a consumer group that `Admin.list_groups` returns.

    Attributes:
        name: The name of the consumer group.
        phase: Its state.
        member_count: The number of its members.
        epoch: A counter that increases with each rebalance.
        assignor: The assignor in use, or "" if there is none yet.
        offset_count: The number of its committed offsets.
        coordinator_node_id: The id of the node that coordinates it.
        protocol_type: The protocol type, such as "consumer", if it uses Kafka's classic protocol.
            Otherwise it is "".
    """

    name: str
    phase: GroupPhase
    member_count: int
    epoch: int
    assignor: str
    offset_count: int
    coordinator_node_id: int
    protocol_type: str = ""


@dataclass(frozen=True, slots=True)
class CommittedOffset:
    """A consumer group's committed offset in one partition.

    Attributes:
        offset: The offset of the next record to read.
        leader_term: The term of the preceding record as the reader saw it, or 0 if it gave none.
        metadata: The note that was committed with the offset.
        committed_at_ms: The time of the commit, in Unix milliseconds.
    """

    offset: int
    leader_term: int
    metadata: str
    committed_at_ms: int


@dataclass(frozen=True, slots=True)
class HeldRecords:
    """Records of one partition that a member has taken and is slow to finish.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        start_offset: The offset of the first of them.
        end_offset: The offset after the last of them.
        for_ms: How long the member has reported them. It took them one or two heartbeats earlier.
    """

    topic: str
    partition: int
    start_offset: int
    end_offset: int
    for_ms: int


@dataclass(frozen=True, slots=True)
class GroupMember:
    """A member of a consumer group, as its coordinator sees it.

    Attributes:
        member_id: The id of the member.
        instance_id: The instance id of a static member, or "" for a dynamic one.
        client_id: The `client_id` of its consumer.
        client_host: The host that it connects from.
        phase: Its state.
        epoch: The epoch that it has reached.
        joined_at_ms: The time at which it joined, in Unix milliseconds.
        connected: Whether it has an open stream to the coordinator.
        silent_ms: The time since the coordinator last received anything from it.
        idle_ms: The time since it last processed records or found none to process. It is 0 while
            the member owns no partitions.
        assigned: The partitions that it may read.
        revoking: The partitions that it has been asked to give up.
        target: The partitions that it should own once the rebalance is over.
        topics: The topics that it subscribes to by name.
        pattern: The pattern that it subscribes to, or "".
        missing_topics: The subscribed topics that do not exist.
        session_timeout_ms: Its session timeout.
        rebalance_timeout_ms: Its rebalance timeout.
        held: The slow records that its last heartbeat reported. Kafka clients and older clients
            report none.
    """

    member_id: str
    instance_id: str
    client_id: str
    client_host: str
    phase: MemberPhase
    epoch: int
    joined_at_ms: int
    connected: bool
    silent_ms: int
    idle_ms: int
    assigned: tuple[TopicPartition, ...]
    revoking: tuple[TopicPartition, ...]
    target: tuple[TopicPartition, ...]
    topics: tuple[str, ...]
    pattern: str
    missing_topics: tuple[str, ...]
    session_timeout_ms: int
    rebalance_timeout_ms: int
    held: tuple[HeldRecords, ...] = ()


@dataclass(frozen=True, slots=True)
class GroupPartitionLag:
    """A consumer group's progress in a partition that it subscribes to or has committed in.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        member_id: The member that owns the partition, or "" if none does.
        committed: The committed offset. If it is None, a reader starts where its own policy says.
        start_offset: The first offset of the partition, or None if its leader did not answer.
        end_offset: The offset after its last committed entry, or None if its leader did not answer.
        lag_records: The number of offsets from the oldest unread record to the end. With dense
            offsets and without compaction, that is the number of unread records. Otherwise it is an
            upper bound. It is None if the leader did not answer or nothing was committed.
        lag_seconds: The age of the oldest unread record by its timestamp, or 0.0 if there is none.
            It is None whenever `lag_records` is.
        compacted: Whether the topic is compacted. `lag_records` is then only an upper bound, because
            it includes the offsets of removed records.
        has_holes: Whether records of the partition were aborted, or removed by the cleaner. That also
            makes `lag_records` an upper bound.
        held_by_transaction: Whether the consumer group has read all that it can, and the rest waits
            for the end of an open transaction.
    """

    topic: str
    partition: int
    member_id: str
    committed: CommittedOffset | None
    start_offset: int | None
    end_offset: int | None
    lag_records: int | None
    lag_seconds: float | None
    compacted: bool = False
    has_holes: bool = False
    held_by_transaction: bool = False

    @property
    def lag_is_upper_bound(self) -> bool:
        """Whether `lag_records` may be too high, because it counts offsets of removed or aborted records."""
        return bool(self.lag_records) and (self.compacted or self.has_holes)


@dataclass(frozen=True, slots=True)
class GroupRebalance:
    """A past rebalance of a consumer group.

    Attributes:
        epoch: The epoch that the rebalance began.
        cause: One of "member_joined", "member_returned", "subscription_changed", "member_left",
            "session_expired", "rebalance_timed_out", "no_progress", "topics_changed" and
            "offsets_reset".
        at_ms: The time of the rebalance, in Unix milliseconds.
        member_id: The member that caused it, or "".
        detail: An explanation for people.
    """

    epoch: int
    cause: str
    at_ms: int
    member_id: str
    detail: str


@dataclass(frozen=True, slots=True)
class GroupFinding:
    """A problem that the coordinator has noticed in a consumer group.

    Attributes:
        kind: "no_progress", "partition_unowned" or "topic_missing".
        for_ms: How long the coordinator has seen the problem, or 0 if it does not measure that.
        member_id: The affected member, or "".
        partition: The affected partition, or None.
        detail: An explanation for people.
    """

    kind: str
    for_ms: int
    member_id: str
    partition: TopicPartition | None
    detail: str


@dataclass(frozen=True, slots=True)
class GroupDescription:
    """The full state of a consumer group, as `Admin.describe_group` returns it.

    Attributes:
        name: The name of the consumer group.
        phase: Its state.
        epoch: A counter that increases with each rebalance.
        assignor: The assignor in use, or "" if there is none yet.
        coordinator_node_id: The id of the node that coordinates it.
        coordinator_term: The Raft term of that coordinator.
        members: Its members, in the order in which they joined.
        partitions: The partitions that it subscribes to or has committed in, sorted by topic and
            number.
        unowned: The subscribed partitions that no member owns.
        rebalances: Up to 16 recent rebalances, with the newest last.
        findings: The problems that the coordinator has noticed.
        empty_since_ms: The time since which it has had no members, in Unix milliseconds, or 0 if it
            has members.
        protocol_type: The protocol type, such as "consumer", if it uses Kafka's classic protocol.
            Otherwise it is "".
    """

    name: str
    phase: GroupPhase
    epoch: int
    assignor: str
    coordinator_node_id: int
    coordinator_term: int
    members: tuple[GroupMember, ...]
    partitions: tuple[GroupPartitionLag, ...]
    unowned: tuple[TopicPartition, ...]
    rebalances: tuple[GroupRebalance, ...]
    findings: tuple[GroupFinding, ...]
    empty_since_ms: int
    protocol_type: str = ""

    @property
    def lag_records(self) -> int | None:
        """The total lag of all partitions whose lag is known, or None if none is known."""
        known_lags = [
            partition.lag_records
            for partition in self.partitions
            if partition.lag_records is not None
        ]
        return sum(known_lags) if known_lags else None

    @property
    def lag_is_upper_bound(self) -> bool:
        """Whether `lag_records` may include the offsets of removed or aborted records."""
        return any(partition.lag_is_upper_bound for partition in self.partitions)

    @property
    def lag_seconds(self) -> float | None:
        """The largest lag in seconds of any partition, or None if none is known."""
        known_lags = [
            partition.lag_seconds
            for partition in self.partitions
            if partition.lag_seconds is not None
        ]
        return max(known_lags) if known_lags else None


class TopicNamesById:
    """Maps the topic ids in a response to topic names."""

    def __init__(self, topics: Iterable[pb.GroupTopic]) -> None:
        self._names = {topic.topic_id: topic.topic for topic in topics}

    def __getitem__(self, topic_id: int) -> str:
        """Return the name of the topic with this id, or the id in parentheses if it was just deleted."""
        return self._names.get(topic_id, f"({topic_id})")

    def topic_partitions(
        self, partitions: Iterable[pb.GroupPartition]
    ) -> tuple[TopicPartition, ...]:
        """Convert protobuf partitions with topic ids to `TopicPartition`s, sorted by topic and number."""
        return tuple(sorted(self.topic_partition(partition) for partition in partitions))

    def topic_partition(self, partition: pb.GroupPartition | pb.GroupOffset) -> TopicPartition:
        return TopicPartition(self[partition.topic_id], partition.partition)


def group_listing_from_proto(summary: pb.GroupSummary, node_id: int) -> GroupListing:
    """Convert a consumer group's summary from protobuf."""
    return dataclass_from_proto(
        GroupListing,
        summary,
        name=summary.group,
        phase=group_phase_from_proto(summary.phase),
        epoch=summary.group_epoch,
        coordinator_node_id=node_id,
    )


def group_phase_from_proto(number: int) -> GroupPhase:
    """Convert a consumer group's phase from protobuf."""
    return _GROUP_PHASES.get(number, GroupPhase.UNKNOWN)


def member_from_proto(message: pb.MemberDescription, names: TopicNamesById) -> GroupMember:
    """Convert the protobuf description of a consumer group's member to a `GroupMember`."""
    return dataclass_from_proto(
        GroupMember,
        message,
        phase=_MEMBER_PHASES.get(message.phase, MemberPhase.UNKNOWN),
        epoch=message.member_epoch,
        assigned=names.topic_partitions(message.assigned),
        revoking=names.topic_partitions(message.revoking),
        target=names.topic_partitions(message.target),
        held=tuple(
            dataclass_from_proto(HeldRecords, held_records, topic=names[held_records.topic_id])
            for held_records in message.held
        ),
    )


def finding_from_proto(message: pb.GroupFinding, names: TopicNamesById) -> GroupFinding:
    """Convert a problem that a group's coordinator reports from protobuf to a `GroupFinding`."""
    partition = names.topic_partition(message.partition) if message.HasField("partition") else None
    return dataclass_from_proto(GroupFinding, message, partition=partition)
