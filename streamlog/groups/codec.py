"""Consumer groups between the words of `consumer_groups` and those of the protocol."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from consumer_groups.commands import OffsetToCommit
from consumer_groups.coordinator.queries import GroupDescription, GroupListing
from consumer_groups.limits import CLIENT_CHARACTERS_MAX
from consumer_groups.responses import MemberAssignment
from consumer_groups.types import (
    Commit,
    CommittedOffset,
    InstanceId,
    MemberId,
    MemberInfo,
    PartitionNumber,
    Subscription,
    TopicId,
    TopicPartition,
)
from streamlog.groups.group_mapping import (
    group_listing_to_proto,
    member_description_to_proto,
    topic_partition_from_proto,
    topic_partition_to_proto,
)
from streamlog.v1 import group_service_pb2 as pb

SESSION_TIMEOUT_MS: Final = 45_000
REBALANCE_TIMEOUT_MS: Final = 60_000
HEARTBEATS_PER_SESSION: Final = 6
"""So that several may get lost or be late."""
HEARTBEAT_INTERVAL_MS_MAX: Final = 5_000
DESCRIBED_OFFSETS_MAX: Final = 20_000
DESCRIBED_METADATA_BYTES_MAX: Final = 1 << 20


def member_info(join: pb.MemberJoin, peer: str) -> MemberInfo:
    """What a member says of itself; `peer` is where it calls from."""
    host = peer if peer.isprintable() else ascii(peer)
    return MemberInfo(
        MemberId(join.member_id),
        Subscription.to(*join.topics, pattern=join.pattern),
        InstanceId(join.instance_id),
        join.client_id,
        host[:CLIENT_CHARACTERS_MAX],
        join.assignor,
        join.session_timeout_ms or SESSION_TIMEOUT_MS,
        join.rebalance_timeout_ms or REBALANCE_TIMEOUT_MS,
    )


def heartbeat_interval_ms(session_timeout_ms: int) -> int:
    """How often a member of such a session is to send heartbeats."""
    return min(session_timeout_ms // HEARTBEATS_PER_SESSION, HEARTBEAT_INTERVAL_MS_MAX)


def partitions_of(messages: Iterable[pb.GroupPartition]) -> list[TopicPartition]:
    """From the wire."""
    return [topic_partition_from_proto(message) for message in messages]


def offsets_of(messages: Iterable[pb.GroupOffset]) -> list[OffsetToCommit]:
    """From the wire."""
    return [
        OffsetToCommit(
            TopicPartition(TopicId(message.topic_id), PartitionNumber(message.partition)),
            CommittedOffset(message.offset),
            message.leader_term,
            message.metadata,
        )
        for message in messages
    ]


def to_partitions(partitions: Iterable[TopicPartition]) -> list[pb.GroupPartition]:
    """For the wire."""
    return [topic_partition_to_proto(partition) for partition in partitions]


def to_offsets(commits: Iterable[tuple[TopicPartition, Commit]]) -> list[pb.GroupOffset]:
    """For the wire, in their order."""
    return [to_offset(partition, commit) for partition, commit in commits]


def to_offset(
    partition: TopicPartition, commit: Commit, *, metadata: bool = True
) -> pb.GroupOffset:
    """For the wire."""
    return pb.GroupOffset(
        topic_id=partition.topic_id,
        partition=partition.partition,
        offset=commit.offset,
        leader_term=commit.leader_term,
        metadata=commit.metadata if metadata else "",
        committed_at_ms=commit.committed_at_ms,
    )


def to_assignment(
    assignment: MemberAssignment, info: MemberInfo, names: Mapping[int, str]
) -> pb.MemberAssignment:
    """For the wire; `names` are those of the group's topics, by id."""
    message = pb.MemberAssignment(
        member_epoch=assignment.member_epoch,
        group_epoch=assignment.group_epoch,
        revoking=to_partitions(assignment.revoking),
        session_timeout_ms=info.session_timeout_ms,
        heartbeat_interval_ms=heartbeat_interval_ms(info.session_timeout_ms),
    )
    for partition, epoch, commit, from_start in assignment.assigned:
        message.assigned.add(
            topic_id=partition.topic_id,
            topic=names.get(partition.topic_id, ""),
            partition=partition.partition,
            grant_epoch=epoch,
            committed=None if commit is None else to_offset(partition, commit, metadata=False),
            from_start=from_start,
        )
    return message


def to_description(group: GroupDescription) -> pb.DescribeGroupResponse:
    """For the wire; who is connected, and who answers, is for the caller to add."""
    counts = (
        len(group.members),
        group.epoch,
        group.assignor,
        len(group.commits),
        group.protocol_type,
    )
    return pb.DescribeGroupResponse(
        summary=group_listing_to_proto(GroupListing(group.name, group.phase, *counts)),
        members=[member_description_to_proto(member) for member in group.members],
        offsets=_described_offsets(group.commits[:DESCRIBED_OFFSETS_MAX]),
        unowned=to_partitions(group.unowned),
        rebalances=[
            pb.GroupRebalance(
                group_epoch=each.epoch,
                cause=each.cause.name.lower(),
                at_ms=each.at_ms,
                member_id=each.member_id,
                detail=each.detail,
            )
            for each in group.rebalances
        ],
        empty_since_ms=group.empty_since_ms,
    )


def _described_offsets(commits: Sequence[tuple[TopicPartition, Commit]]) -> list[pb.GroupOffset]:
    """With their metadata as far as there is room in one message."""
    left = DESCRIBED_METADATA_BYTES_MAX
    found = []
    for partition, commit in commits:
        left -= len(commit.metadata.encode())
        found.append(to_offset(partition, commit, metadata=left >= 0))
    return found


def topic_ids_of(group: GroupDescription) -> list[int]:
    """Topics that a description speaks of, ascending."""
    named = {view.topic_id: None for view in group.topics}
    for partition, _ in group.commits:
        named[partition.topic_id] = None
    return sorted(named)
