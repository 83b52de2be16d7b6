"""Serves ConsumerGroupDescribe, for groups whose coordinator assigns the partitions.

Such a group can have both native and Kafka members.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import groupby

from consumer_groups.coordinator import state
from consumer_groups.coordinator.draft import require_group
from consumer_groups.coordinator.queries import group_phase
from consumer_groups.types import GroupName, TopicPartition
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.authorized_operations import authorized_operations
from streamlog.protocols.kafka.errors import kafka_error_code
from streamlog.protocols.kafka.groups.consumer_heartbeat import ASSIGNORS, STATIC_LEAVE_EPOCH
from streamlog.protocols.kafka.messages.consumer_group_describe import (
    Assignment,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    DescribedGroup,
    Member,
    TopicPartitions,
)
from streamlog.protocols.kafka.topic_ids import kafka_topic_uuid


async def describe_consumer_groups(
    node_services: KafkaNodeServices, request: KafkaRequest[ConsumerGroupDescribeRequest]
) -> ConsumerGroupDescribeResponse:
    """Answer ConsumerGroupDescribe (KIP-848).

    A classic group gets GROUP_ID_NOT_FOUND, which makes clients fall back to DescribeGroups.
    """
    view = node_services.cluster.view
    call = request.call
    groups = []
    for name in dict.fromkeys(request.body.group_ids):
        try:
            call.permit.require(name)
            group = await _describe_group(node_services, GroupName(name))
        except StreamlogError as error:
            group = DescribedGroup(kafka_error_code(error, coordinator=True), error.message, name)
        if request.body.include_authorized_operations and not group.error_code:
            group.authorized_operations = authorized_operations(
                view, call, ResourceType.GROUP, name
            )
        groups.append(group)
        await asyncio.sleep(0)  # Yield here, because a refused group never waits.
    return ConsumerGroupDescribeResponse(groups=groups)


async def _describe_group(node_services: KafkaNodeServices, name: GroupName) -> DescribedGroup:
    group = await node_services.native.group_coordinators.call(
        name, lambda coordinator: coordinator.read(lambda state: require_group(state, name))
    )
    if not group.assignor or group.protocol_type:
        raise StreamlogError(Reason.UNKNOWN_GROUP, f"group {name} is a classic group")
    return DescribedGroup(
        group_id=name,
        group_state=group_phase(group).name.capitalize(),
        group_epoch=group.epoch,
        assignment_epoch=group.target_epoch,
        assignor_name={native_name: kafka_name for kafka_name, native_name in ASSIGNORS.items()}[
            group.assignor
        ],
        members=[
            _describe_member(node_services.cluster.view, member)
            for member in group.members_in_join_order()
        ],
    )


def _describe_member(view: ClusterView, member: state.Member) -> Member:
    member_info = member.info
    kafka_heartbeat_state = member.poller
    subscription = (kafka_heartbeat_state or member_info).subscription
    return Member(
        member_id=member_info.member_id,
        instance_id=member_info.instance_id or None,
        member_epoch=STATIC_LEAVE_EPOCH
        if kafka_heartbeat_state and kafka_heartbeat_state.away
        else (kafka_heartbeat_state or member).epoch,
        client_id=member_info.client_id,
        client_host=member_info.client_host,
        subscribed_topic_names=subscription.topics,
        subscribed_topic_regex=subscription.pattern,
        assignment=_to_assignment(view, member.owned),
        target_assignment=_to_assignment(view, member.target),
        member_type=1,  # Not classic.
    )


def _to_assignment(view: ClusterView, partitions: Iterable[TopicPartition]) -> Assignment:
    return Assignment(
        [
            TopicPartitions(
                kafka_topic_uuid(view, topic_id),
                topic.name,
                [partition.partition for partition in topic_partitions],
            )
            for topic_id, topic_partitions in groupby(
                sorted(partitions), lambda partition: partition.topic_id
            )
            if (topic := view.topic_by_id(topic_id)) is not None
        ]
    )
