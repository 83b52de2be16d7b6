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
                kind, lambda call, asked: method(self.for_call(call), asked)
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
        _, number, group_id = await self._coordinators.locate(request.group)
        leader = known_leader(self._host, self._node_id, group_id)
        address = None if leader is None else self._view.address_of(leader.node_id, self.listener)
        if leader is None or address is None:
            return pb.FindCoordinatorResponse(partition=number)
        return pb.FindCoordinatorResponse(
            partition=number,
            leader_node_id=leader.node_id,
            leader_address=address,
            leader_term=leader.term,
        )

    async def commit_offsets(self, request: pb.CommitOffsetsRequest) -> pb.CommitOffsetsResponse:
        """Commit offsets for a caller that is not a member."""
        name = GroupName(request.group)
        offsets = offsets_from_proto(request.offsets)
        await self._coordinators.call(
            name, lambda at: at.commit_as_non_member(name, offsets, self.user)
        )
        return pb.CommitOffsetsResponse()

    async def fetch_offsets(self, request: pb.FetchOffsetsRequest) -> pb.FetchOffsetsResponse:
        """Return a page of committed offsets, sorted by topic id and partition (AIP-158).

        The result reflects every commit that was completed before the call.
        """
        size = effective_page_size(request.page_size, OFFSETS_PAGE_SIZE_MAX)
        after = _decode_page_token(request.page_token)
        name = GroupName(request.group)
        wanted = partitions_from_proto(request.partitions)
        if len(wanted) > PARTITIONS_PER_REQUEST_MAX:
            raise StreamlogError(
                Reason.TOO_MANY_PARTITIONS,
                f"{len(wanted)} partitions in one request are too many: 0 to"
                f" {PARTITIONS_PER_REQUEST_MAX}",
                {"value": str(len(wanted)), "maximum": str(PARTITIONS_PER_REQUEST_MAX)},
            )
        found, from_start = await self._coordinators.call(
            name,
            lambda at: at.committed_offsets(name, wanted or None, stable=request.require_stable),
        )
        allows = self.permit.allows
        from_start = tuple(each for each in from_start if allows(each.topic_id))
        seen = (item for item in found.items() if allows(item[0].topic_id))
        rest = sorted(item for item in seen if after is None or item[0] > after)
        page = rest[:size]
        return pb.FetchOffsetsResponse(
            offsets=offsets_to_proto(page),
            next_page_token=_encode_page_token(page[-1][0]) if len(rest) > size else "",
            from_start=partitions_to_proto(from_start) if after is None else (),
        )

    async def list_groups(self, request: pb.ListGroupsRequest) -> pb.ListGroupsResponse:
        """Return a page of the groups that this node coordinates, sorted by name (AIP-158)."""
        size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
        after = decode_token(request.page_token, "ListGroups")
        listings: list[GroupListing] = []
        for coordinator in self._groups.coordinators():
            if coordinator.is_leading:
                try:
                    listings += await coordinator.list_groups()
                except ReplicationError:
                    continue  # It lost its leadership, so another node lists its groups.
        listings.sort(key=lambda listing: listing.name)
        seen = (listing for listing in listings if self.permit.allows(listing.name))
        rest = [listing for listing in seen if after is None or listing.name > after]
        page = rest[:size]
        return pb.ListGroupsResponse(
            groups=map(group_listing_to_proto, page),
            next_page_token=encode_token(page[-1].name) if len(rest) > size else "",
        )

    async def describe_group(self, request: pb.DescribeGroupRequest) -> pb.DescribeGroupResponse:
        """Describe a group's members, offsets and problems. Raises UNKNOWN_GROUP."""
        name = GroupName(request.group)

        async def describe(at: GroupCoordinator) -> pb.DescribeGroupResponse:
            group = await at.describe(name)
            response = group_details_to_proto(group)
            seen = [each for each in response.offsets if self.permit.allows(each.topic_id)]
            del response.offsets[:]
            response.offsets.extend(seen)
            for message, member in zip(response.members, group.members, strict=True):
                member_id = member.info.member_id
                message.connected = at.is_connected(name, member_id)
                silent_ms, idle_ms = at.inactivity_of(name, member_id)
                message.silent_ms = int(silent_ms)
                message.idle_ms = int(idle_ms)
                for held, for_ms in at.records_in_progress(name, member_id).items():
                    if self.permit.allows(held.topic_id):
                        message.held.add(**held._asdict(), for_ms=for_ms)
            response.findings.extend(map(finding_to_proto, at.findings(name)))
            for topic_id in topic_ids_of(group):
                topic = self._view.topic_by_id(topic_id)
                if topic is not None:  # Else it was just deleted; the group forgets it, too.
                    response.topics.add(topic_id=topic_id, topic=topic.name)
            response.coordinator_node_id = self._node_id
            response.coordinator_term = at.term
            return response

        return await self._coordinators.call(name, describe)

    async def reset_offsets(self, request: pb.ResetOffsetsRequest) -> pb.ResetOffsetsResponse:
        name = GroupName(request.group)
        offsets = offsets_from_proto(request.offsets)
        epoch = await self._coordinators.call(name, lambda at: at.reset_offsets(name, offsets))
        return pb.ResetOffsetsResponse(group_epoch=epoch)

    async def delete_offsets(self, request: pb.DeleteOffsetsRequest) -> pb.DeleteOffsetsResponse:
        name = GroupName(request.group)
        partitions = partitions_from_proto(request.partitions)
        count = await self._coordinators.call(name, lambda at: at.delete_offsets(name, partitions))
        return pb.DeleteOffsetsResponse(deleted_count=count)

    async def delete_group(self, request: pb.DeleteGroupRequest) -> pb.DeleteGroupResponse:
        name = GroupName(request.group)
        count = await self._coordinators.call(name, lambda at: at.delete_group(name))
        return pb.DeleteGroupResponse(deleted_count=count)


def _encode_page_token(partition: TopicPartition) -> str:
    return encode_token(f"{partition.topic_id}/{partition.partition}")


def _decode_page_token(token: str) -> TopicPartition | None:
    """Decode a page token, or return None for the first page. Raises INVALID_REQUEST."""
    text = decode_token(token, "FetchOffsets")
    if text is None:
        return None
    if not (found := re.fullmatch(r"([0-9]{1,20})/([0-9]{1,10})", text)):
        raise StreamlogError(
            Reason.INVALID_REQUEST, f"page_token {token!r} is not one that FetchOffsets gave out"
        )
    return TopicPartition(TopicId(int(found[1])), PartitionNumber(int(found[2])))
