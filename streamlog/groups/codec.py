"""Converts between the types of `consumer_groups` and the protobuf messages of GroupService."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from consumer_groups.commands import OffsetToCommit
from consumer_groups.coordinator.queries import GroupDetails, GroupListing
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
"""The heartbeats per session timeout. Several can be lost or late before a member expires."""
HEARTBEAT_INTERVAL_MS_MAX: Final = 5_000
DESCRIBED_OFFSETS_MAX: Final = 20_000
DESCRIBED_METADATA_BYTES_MAX: Final = 1 << 20


def member_info_from_proto(join: pb.MemberJoin, peer: str) -> MemberInfo:
    """Build a `MemberInfo` from a consumer's join request and its network address, `peer`."""
    host = peer if peer.isprintable() else ascii(peer)
    return MemberInfo(
        MemberId(join.member_id),
        Subscription.of(*join.topics, pattern=join.pattern),
        InstanceId(join.instance_id),
        join.client_id,
        host[:CLIENT_CHARACTERS_MAX],
        join.assignor,
        join.session_timeout_ms or SESSION_TIMEOUT_MS,
        join.rebalance_timeout_ms or REBALANCE_TIMEOUT_MS,
    )


def heartbeat_interval_ms(session_timeout_ms: int) -> int:
    """Return the heartbeat interval for a member with this session timeout."""
    return min(session_timeout_ms // HEARTBEATS_PER_SESSION, HEARTBEAT_INTERVAL_MS_MAX)


def partitions_from_proto(messages: Iterable[pb.GroupPartition]) -> list[TopicPartition]:
    return [topic_partition_from_proto(message) for message in messages]


def offsets_from_proto(messages: Iterable[pb.GroupOffset]) -> list[OffsetToCommit]:
    return [
        OffsetToCommit(
            TopicPartition(TopicId(message.topic_id), PartitionNumber(message.partition)),
            CommittedOffset(message.offset),
            message.leader_term,
            message.metadata,
        )
        for message in messages
    ]


def partitions_to_proto(partitions: Iterable[TopicPartition]) -> list[pb.GroupPartition]:
    return [topic_partition_to_proto(partition) for partition in partitions]


def offsets_to_proto(commits: Iterable[tuple[TopicPartition, Commit]]) -> list[pb.GroupOffset]:
    return [offset_to_proto(partition, commit) for partition, commit in commits]


def offset_to_proto(
    partition: TopicPartition, commit: Commit, *, metadata: bool = True
) -> pb.GroupOffset:
    return pb.GroupOffset(
        topic_id=partition.topic_id,
        partition=partition.partition,
        offset=commit.offset,
        leader_term=commit.leader_term,
        metadata=commit.metadata if metadata else "",
        committed_at_ms=commit.committed_at_ms,
    )


def assignment_to_proto(
    assignment: MemberAssignment, member_info: MemberInfo, topic_names_by_id: Mapping[int, str]
) -> pb.MemberAssignment:
    """Convert a member's partition assignment to protobuf. `topic_names_by_id` maps topic ids to topic names."""
    message = pb.MemberAssignment(
        member_epoch=assignment.member_epoch,
        group_epoch=assignment.group_epoch,
        revoking=partitions_to_proto(assignment.revoking),
        session_timeout_ms=member_info.session_timeout_ms,
        heartbeat_interval_ms=heartbeat_interval_ms(member_info.session_timeout_ms),
    )
    for partition, grant_epoch, commit, from_start in assignment.assigned:
        message.assigned.add(
            topic_id=partition.topic_id,
            topic=topic_names_by_id.get(partition.topic_id, ""),
            partition=partition.partition,
            grant_epoch=grant_epoch,
            committed=None
            if commit is None
            else offset_to_proto(partition, commit, metadata=False),
            from_start=from_start,
        )
    return message


def group_details_to_proto(group: GroupDetails) -> pb.DescribeGroupResponse:
    """Convert a consumer group's details to a DescribeGroup response.

    The caller must add whether each member is connected, and which node is the coordinator.
    """
    listing_fields = (
        len(group.members),
        group.epoch,
        group.assignor,
        len(group.commits),
        group.protocol_type,
    )
    return pb.DescribeGroupResponse(
        summary=group_listing_to_proto(GroupListing(group.name, group.phase, *listing_fields)),
        members=[member_description_to_proto(member) for member in group.members],
        offsets=_offsets_for_description(group.commits[:DESCRIBED_OFFSETS_MAX]),
        unowned=partitions_to_proto(group.unowned),
        rebalances=[
            pb.GroupRebalance(
                group_epoch=rebalance.epoch,
                cause=rebalance.cause.name.lower(),
                at_ms=rebalance.at_ms,
                member_id=rebalance.member_id,
                detail=rebalance.detail,
            )
            for rebalance in group.rebalances
        ],
        empty_since_ms=group.empty_since_ms,
    )


def _offsets_for_description(
    commits: Sequence[tuple[TopicPartition, Commit]],
) -> list[pb.GroupOffset]:
    """Convert committed offsets for a DescribeGroup response.

    Their metadata strings are included only up to a total of DESCRIBED_METADATA_BYTES_MAX.
    """
    remaining_bytes = DESCRIBED_METADATA_BYTES_MAX
    group_offsets = []
    for partition, commit in commits:
        remaining_bytes -= len(commit.metadata.encode())
        group_offsets.append(offset_to_proto(partition, commit, metadata=remaining_bytes >= 0))
    return group_offsets


def topic_ids_of(group: GroupDetails) -> list[int]:
    """Return the sorted ids of the topics that a group subscribes to or has committed offsets for."""
    topic_ids = {view.topic_id: None for view in group.topics}
    for partition, _ in group.commits:
        topic_ids[partition.topic_id] = None
    return sorted(topic_ids)
