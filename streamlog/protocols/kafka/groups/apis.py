"""Lists Kafka's APIs for consumer groups, with their handlers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from streamlog.model.errors import StreamlogError
from streamlog.protocols.kafka.api import AnyApi, KafkaApi, KafkaNodeServices
from streamlog.protocols.kafka.codec import Message
from streamlog.protocols.kafka.errors import kafka_error_code
from streamlog.protocols.kafka.groups import administration, offset_fetch, offsets
from streamlog.protocols.kafka.groups.classic import ClassicGroupHandler
from streamlog.protocols.kafka.groups.consumer_describe import describe_consumer_groups
from streamlog.protocols.kafka.groups.consumer_heartbeat import ConsumerHeartbeatHandler
from streamlog.protocols.kafka.groups.find_coordinator import find_coordinator
from streamlog.protocols.kafka.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from streamlog.protocols.kafka.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
)
from streamlog.protocols.kafka.messages.delete_groups import DeleteGroupsRequest
from streamlog.protocols.kafka.messages.describe_groups import DescribeGroupsRequest
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from streamlog.protocols.kafka.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from streamlog.protocols.kafka.messages.join_group import JoinGroupRequest
from streamlog.protocols.kafka.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse
from streamlog.protocols.kafka.messages.list_groups import ListGroupsRequest
from streamlog.protocols.kafka.messages.offset_commit import OffsetCommitRequest
from streamlog.protocols.kafka.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteResponse,
)
from streamlog.protocols.kafka.messages.offset_fetch import OffsetFetchRequest
from streamlog.protocols.kafka.messages.sync_group import SyncGroupRequest
from streamlog.protocols.kafka.share.administration import ShareGroupAdmin


def apis(node_services: KafkaNodeServices, share_groups: ShareGroupAdmin) -> list[AnyApi]:
    heartbeat_handler = ConsumerHeartbeatHandler(node_services)
    classic_handler = ClassicGroupHandler(node_services)
    return [
        KafkaApi(
            ConsumerGroupHeartbeatRequest,
            heartbeat_handler.handle,
            heartbeat_handler.error_response,
        ),
        KafkaApi(ConsumerGroupDescribeRequest, partial(describe_consumer_groups, node_services)),
        KafkaApi(FindCoordinatorRequest, partial(find_coordinator, node_services)),
        KafkaApi(JoinGroupRequest, classic_handler.join, classic_handler.join_error_response),
        KafkaApi(SyncGroupRequest, classic_handler.sync, classic_handler.sync_error_response),
        KafkaApi(
            HeartbeatRequest, classic_handler.heartbeat, _error_response_builder(HeartbeatResponse)
        ),
        KafkaApi(
            LeaveGroupRequest, classic_handler.leave, _error_response_builder(LeaveGroupResponse)
        ),
        KafkaApi(
            ListGroupsRequest, partial(administration.list_groups, node_services, share_groups)
        ),
        KafkaApi(DescribeGroupsRequest, partial(administration.describe_groups, node_services)),
        KafkaApi(DeleteGroupsRequest, partial(administration.delete_groups, share_groups)),
        KafkaApi(
            OffsetCommitRequest,
            partial(offsets.commit_offsets, node_services),
            offsets.commit_error_response,
        ),
        KafkaApi(OffsetFetchRequest, partial(offset_fetch.fetch_offsets, node_services)),
        KafkaApi(
            OffsetDeleteRequest,
            partial(offsets.delete_offsets, node_services),
            _error_response_builder(OffsetDeleteResponse),
        ),
    ]


def _error_response_builder(
    response_class: Callable[..., Message],
) -> Callable[[object, StreamlogError], Message]:
    return lambda _, error: response_class(error_code=kafka_error_code(error, coordinator=True))
