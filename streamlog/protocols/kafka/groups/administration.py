"""Serves ListGroups, DescribeGroups and DeleteGroups for every kind of consumer group."""

from __future__ import annotations

import asyncio
from typing import Final

from consumer_groups.coordinator.classic import ClassicPhase, classic_phase
from consumer_groups.coordinator.queries import GroupPhase, group_phase
from consumer_groups.coordinator.state import Group
from consumer_groups.types import GroupName
from replication.errors import ReplicationError
from replication.raft.effects import Role
from streamlog.model.access.entries import ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.authorized_operations import authorized_operations
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.groups.embedded import (
    CONSUMER_PROTOCOL_TYPE,
    encode_classic_payloads,
)
from streamlog.protocols.kafka.messages.delete_groups import (
    DeletableGroupResult,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
)
from streamlog.protocols.kafka.messages.describe_groups import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
)
from streamlog.protocols.kafka.messages.list_groups import (
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
)
from streamlog.protocols.kafka.share.administration import ShareGroupAdmin
from streamlog.v1 import group_service_pb2 as pb

NOT_FOUND_SINCE_VERSION: Final = 6
"""The first version of DescribeGroups with an error for an unknown group. Older ones call it dead."""


async def list_groups(
    parts: KafkaNodeServices,
    share_groups: ShareGroupAdmin,
    request: KafkaRequest[ListGroupsRequest],
) -> ListGroupsResponse:
    """List the consumer and share groups that this node coordinates.

    A client gets the full list by sending ListGroups to every node.
    """
    state_filter = {state_name.lower() for state_name in request.body.states_filter}
    type_filter = {type_name.lower() for type_name in request.body.types_filter}
    consumer_groups: list[ListedGroup] = []
    for coordinator in parts.consumer_groups.coordinators():
        if coordinator.group.role is not Role.LEADER:
            continue
        try:
            groups = await coordinator.read(lambda state: state.groups)
        except (ReplicationError, StreamlogError):
            return ListGroupsResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        consumer_groups += map(_to_listed_group, groups.values())
    matching_groups = [
        group
        for group in (*consumer_groups, *share_groups.list_groups(type_filter))
        if (not state_filter or group.group_state.lower() in state_filter)
        and (not type_filter or group.group_type in type_filter)
        and request.call.permit.allows(group.group_id)
    ]
    return ListGroupsResponse(groups=matching_groups)


def _to_listed_group(group: Group) -> ListedGroup:
    """Summarize a group for ListGroups. A group that never had a member is listed as classic."""
    if group.protocol_type or not group.assignor:
        return ListedGroup(group.name, group.protocol_type, classic_phase(group).value, "classic")
    return ListedGroup(
        group.name, CONSUMER_PROTOCOL_TYPE, group_phase(group).name.title(), CONSUMER_PROTOCOL_TYPE
    )


async def describe_groups(
    node_services: KafkaNodeServices, request: KafkaRequest[DescribeGroupsRequest]
) -> DescribeGroupsResponse:
    """Answer DescribeGroups. A group that the request names several times is described once."""
    names = map(GroupName, dict.fromkeys(request.body.groups))
    return DescribeGroupsResponse(
        groups=[await _describe_group(node_services, request, name) for name in names]
    )


async def _describe_group(
    node_services: KafkaNodeServices, request: KafkaRequest[DescribeGroupsRequest], name: GroupName
) -> DescribedGroup:
    await asyncio.sleep(0)  # A request may have thousands of groups.
    try:
        request.call.permit.require(name)
        group = await node_services.native.group_coordinators.call(
            name, lambda coordinator: coordinator.read(lambda state: state.groups.get(name))
        )
    except StreamlogError as error:
        return DescribedGroup(kafka_error_code(error, coordinator=True), group_id=name)
    if group is None and request.version >= NOT_FOUND_SINCE_VERSION:
        error_message = f"no consumer group is named {name!r}"
        return DescribedGroup(ErrorCode.GROUP_ID_NOT_FOUND, error_message, name, "Dead")
    description = (
        _to_described_group(group) if group else DescribedGroup(group_id=name, group_state="Dead")
    )
    if request.body.include_authorized_operations:
        view = node_services.cluster.view
        call = request.call
        description.authorized_operations = authorized_operations(
            view, call, ResourceType.GROUP, name
        )
    return description


def _to_described_group(group: Group) -> DescribedGroup:
    """Describe a group. Only a stable group reports its protocol, metadata and assignments."""
    is_stable = group_phase(group) is GroupPhase.STABLE
    members = []
    for member in group.members_in_join_order():
        member_info = member.info
        metadata_and_assignment = (b"", b"")
        if is_stable and group.protocol_type:
            metadata_and_assignment = (
                member.metadata_for_protocol(group.assignor),
                member.assignment,
            )
        elif is_stable:
            metadata_and_assignment = encode_classic_payloads(group, member)
        members.append(
            DescribedGroupMember(
                member_info.member_id,
                member_info.instance_id or None,
                member_info.client_id,
                member_info.client_host,
                *metadata_and_assignment,
            )
        )
    return DescribedGroup(
        group_id=group.name,
        group_state=(ClassicPhase.STABLE if is_stable else classic_phase(group)).value,
        protocol_type=_to_listed_group(group).protocol_type,
        protocol_data=group.assignor if is_stable else "",
        members=members,
    )


async def delete_groups(
    share_groups: ShareGroupAdmin, request: KafkaRequest[DeleteGroupsRequest]
) -> DeleteGroupsResponse:
    """Delete each named consumer group with its offsets, or else the share group of that name."""
    results = [DeletableGroupResult(name) for name in dict.fromkeys(request.body.groups_names)]
    for result in results:
        await asyncio.sleep(0)
        try:
            await _delete_group(share_groups, request, result.group_id)
        except StreamlogError as error:
            result.error_code = kafka_error_code(error, coordinator=True)
    return DeleteGroupsResponse(results=results)


async def _delete_group(
    share_groups: ShareGroupAdmin, request: KafkaRequest[DeleteGroupsRequest], name: str
) -> None:
    try:
        await request.call_native(
            "DeleteGroup", pb.DeleteGroupRequest(group=name), pb.DeleteGroupResponse
        )
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_GROUP:
            raise
        await share_groups.delete(request, name)
