"""Implements GroupService, the gRPC API of consumer groups."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from google.protobuf.message import Message

from consumer_groups.coordinator.checks import check_group_name
from consumer_groups.coordinator.queries import GroupListing
from consumer_groups.limits import PARTITIONS_PER_REQUEST_MAX
from consumer_groups.types import GroupName, PartitionNumber, TopicId, TopicPartition
from replication.errors import ReplicationError
from replication.group import GroupHost
from replication.ports import Service, UnaryHandler
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.routing import CoordinatorRouting
from streamlog.groups.codec import (
    group_details_to_proto,
    offsets_from_proto,
    offsets_to_proto,
    partitions_from_proto,
    partitions_to_proto,
    topic_ids_of,
)
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.groups.group_mapping import finding_to_proto, group_listing_to_proto
from streamlog.groups.groups import GroupCoordinators
from streamlog.groups.membership import MembershipService
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.counters import TrafficCounters
from streamlog.partitions.leaders import known_leader
from streamlog.partitions.partitions import LocalPartitions
from streamlog.serving.caller_bound import CallerBoundService
from streamlog.serving.handlers import HandlerFactory
from streamlog.serving.page_tokens import decode_token, effective_page_size, encode_token
from streamlog.v1 import group_service_pb2 as pb

PAGE_SIZE_MAX: Final = 1_000
"""The most groups in one page of ListGroups."""
OFFSETS_PAGE_SIZE_MAX: Final = 20_000

RequestT = TypeVar("RequestT", bound=Message)


class GroupService(CallerBoundService):
    """Implements the gRPC service for consumer groups, using the coordinators on this node."""

    def __init__(
        self,
        node_id: int,
        groups: GroupCoordinators,
        partitions: LocalPartitions,
        host: GroupHost,
        view: ClusterView,
        counters: TrafficCounters,
    ) -> None:
        self._node_id = node_id
        self._groups = groups
        self._host = host
        self._view = view
        self.routing = CoordinatorRouting(
            groups, partitions, "group", lambda name: check_group_name(GroupName(name))
        )
        self._membership_service = MembershipService(self.routing, counters)

    @property
    def _coordinators(self) -> CoordinatorRouting[GroupCoordinator]:
        return self.routing.for_listener(self.listener)

    def service(self, handlers: HandlerFactory) -> Service:
        """Return the gRPC service definition, with its handlers, for the node's listeners."""

        def unary(
            kind: type[RequestT], method: Callable[[GroupService, RequestT], Awaitable[Message]]
        ) -> UnaryHandler:
            return handlers.unary_with_call(
                kind, lambda call, request: method(self.for_call(call), request)
            )

        return Service(
            "streamlog.v1.GroupService",
            unary={
                "FindCoordinator": unary(pb.FindCoordinatorRequest, GroupService.find_coordinator),
                "CommitOffsets": unary(pb.CommitOffsetsRequest, GroupService.commit_offsets),
                "FetchOffsets": unary(pb.FetchOffsetsRequest, GroupService.fetch_offsets),
                "ListGroups": unary(pb.ListGroupsRequest, GroupService.list_groups),
                "DescribeGroup": unary(pb.DescribeGroupRequest, GroupService.describe_group),
                "ResetOffsets": unary(pb.ResetOffsetsRequest, GroupService.reset_offsets),
                "DeleteOffsets": unary(pb.DeleteOffsetsRequest, GroupService.delete_offsets),
                "DeleteGroup": unary(pb.DeleteGroupRequest, GroupService.delete_group),
            },
            streams={"Membership": handlers.stream(self._membership_service.serve)},
        )

    async def find_coordinator(
        self, request: pb.FindCoordinatorRequest
    ) -> pb.FindCoordinatorResponse:
        """Return the group's partition of `__consumer_offsets`, and its leader if that is known."""
        _, partition_number, raft_group_id = await self._coordinators.locate(request.group)
        leader = known_leader(self._host, self._node_id, raft_group_id)
        address = None if leader is None else self._view.address_of(leader.node_id, self.listener)
        if leader is None or address is None:
            return pb.FindCoordinatorResponse(partition=partition_number)
        return pb.FindCoordinatorResponse(
            partition=partition_number,
            leader_node_id=leader.node_id,
            leader_address=address,
            leader_term=leader.term,
        )

    async def commit_offsets(self, request: pb.CommitOffsetsRequest) -> pb.CommitOffsetsResponse:
        """Commit offsets for a caller that is not a member."""
        name = GroupName(request.group)
        offsets = offsets_from_proto(request.offsets)
        await self._coordinators.call(
            name, lambda coordinator: coordinator.commit_as_non_member(name, offsets, self.user)
        )
        return pb.CommitOffsetsResponse()

    async def fetch_offsets(self, request: pb.FetchOffsetsRequest) -> pb.FetchOffsetsResponse:
        """Return a page of committed offsets, sorted by topic id and partition (AIP-158).

        The result reflects every commit that was completed before the call.
        """
        page_size = effective_page_size(request.page_size, OFFSETS_PAGE_SIZE_MAX)
        previous_page_end = _decode_page_token(request.page_token)
        name = GroupName(request.group)
        requested_partitions = partitions_from_proto(request.partitions)
        if len(requested_partitions) > PARTITIONS_PER_REQUEST_MAX:
            raise StreamlogError(
                Reason.TOO_MANY_PARTITIONS,
                f"{len(requested_partitions)} partitions in one request are too many: 0 to"
                f" {PARTITIONS_PER_REQUEST_MAX}",
                {
                    "value": str(len(requested_partitions)),
                    "maximum": str(PARTITIONS_PER_REQUEST_MAX),
                },
            )
        commits_by_partition, partitions_to_read_from_start = await self._coordinators.call(
            name,
            lambda coordinator: coordinator.committed_offsets(
                name, requested_partitions or None, stable=request.require_stable
            ),
        )
        is_topic_permitted = self.permit.allows
        partitions_to_read_from_start = tuple(
            partition
            for partition in partitions_to_read_from_start
            if is_topic_permitted(partition.topic_id)
        )
        permitted_commits = (
            partition_and_commit
            for partition_and_commit in commits_by_partition.items()
            if is_topic_permitted(partition_and_commit[0].topic_id)
        )
        remaining_commits = sorted(
            partition_and_commit
            for partition_and_commit in permitted_commits
            if previous_page_end is None or partition_and_commit[0] > previous_page_end
        )
        page = remaining_commits[:page_size]
        return pb.FetchOffsetsResponse(
            offsets=offsets_to_proto(page),
            next_page_token=_encode_page_token(page[-1][0])
            if len(remaining_commits) > page_size
            else "",
            from_start=partitions_to_proto(partitions_to_read_from_start)
            if previous_page_end is None
            else (),
        )

    async def list_groups(self, request: pb.ListGroupsRequest) -> pb.ListGroupsResponse:
        """Return a page of the groups that this node coordinates, sorted by name (AIP-158)."""
        page_size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
        previous_page_end = decode_token(request.page_token, "ListGroups")
        listings: list[GroupListing] = []
        for coordinator in self._groups.coordinators():
            if coordinator.is_leading:
                try:
                    listings += await coordinator.list_groups()
                except ReplicationError:
                    continue  # It lost its leadership, so another node lists its groups.
        listings.sort(key=lambda listing: listing.name)
        permitted_listings = (listing for listing in listings if self.permit.allows(listing.name))
        remaining_listings = [
            listing
            for listing in permitted_listings
            if previous_page_end is None or listing.name > previous_page_end
        ]
        page = remaining_listings[:page_size]
        return pb.ListGroupsResponse(
            groups=map(group_listing_to_proto, page),
            next_page_token=encode_token(page[-1].name)
            if len(remaining_listings) > page_size
            else "",
        )

    async def describe_group(self, request: pb.DescribeGroupRequest) -> pb.DescribeGroupResponse:
        """Describe a group's members, offsets and problems. Raises UNKNOWN_GROUP."""
        name = GroupName(request.group)

        async def describe(coordinator: GroupCoordinator) -> pb.DescribeGroupResponse:
            group = await coordinator.describe(name)
            response = group_details_to_proto(group)
            permitted_offsets = [
                offset for offset in response.offsets if self.permit.allows(offset.topic_id)
            ]
            del response.offsets[:]
            response.offsets.extend(permitted_offsets)
            for member_proto, member in zip(response.members, group.members, strict=True):
                member_id = member.info.member_id
                member_proto.connected = coordinator.is_connected(name, member_id)
                silent_ms, idle_ms = coordinator.inactivity_of(name, member_id)
                member_proto.silent_ms = int(silent_ms)
                member_proto.idle_ms = int(idle_ms)
                for offset_range, duration_ms in coordinator.records_in_progress(
                    name, member_id
                ).items():
                    if self.permit.allows(offset_range.topic_id):
                        member_proto.held.add(**offset_range._asdict(), for_ms=duration_ms)
            response.findings.extend(map(finding_to_proto, coordinator.findings(name)))
            for topic_id in topic_ids_of(group):
                topic = self._view.topic_by_id(topic_id)
                if topic is not None:  # Else it was just deleted; the group forgets it, too.
                    response.topics.add(topic_id=topic_id, topic=topic.name)
            response.coordinator_node_id = self._node_id
            response.coordinator_term = coordinator.term
            return response

        return await self._coordinators.call(name, describe)

    async def reset_offsets(self, request: pb.ResetOffsetsRequest) -> pb.ResetOffsetsResponse:
        name = GroupName(request.group)
        offsets = offsets_from_proto(request.offsets)
        epoch = await self._coordinators.call(
            name, lambda coordinator: coordinator.reset_offsets(name, offsets)
        )
        return pb.ResetOffsetsResponse(group_epoch=epoch)

    async def delete_offsets(self, request: pb.DeleteOffsetsRequest) -> pb.DeleteOffsetsResponse:
        name = GroupName(request.group)
        partitions = partitions_from_proto(request.partitions)
        deleted_count = await self._coordinators.call(
            name, lambda coordinator: coordinator.delete_offsets(name, partitions)
        )
        return pb.DeleteOffsetsResponse(deleted_count=deleted_count)

    async def delete_group(self, request: pb.DeleteGroupRequest) -> pb.DeleteGroupResponse:
        name = GroupName(request.group)
        deleted_count = await self._coordinators.call(
            name, lambda coordinator: coordinator.delete_group(name)
        )
        return pb.DeleteGroupResponse(deleted_count=deleted_count)


def _encode_page_token(partition: TopicPartition) -> str:
    return encode_token(f"{partition.topic_id}/{partition.partition}")


def _decode_page_token(token: str) -> TopicPartition | None:
    """Decode a page token, or return None for the first page. Raises INVALID_REQUEST."""
    text = decode_token(token, "FetchOffsets")
    if text is None:
        return None
    if not (match := re.fullmatch(r"([0-9]{1,20})/([0-9]{1,10})", text)):
        raise StreamlogError(
            Reason.INVALID_REQUEST, f"page_token {token!r} is not one that FetchOffsets gave out"
        )
    return TopicPartition(TopicId(int(match[1])), PartitionNumber(int(match[2])))
