"""Lists Kafka's APIs for consumer groups, with their handlers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from streamlog.model.errors import StreamlogError
from streamlog.protocols.kafka.api import AnyApi, Api, Parts
from streamlog.protocols.kafka.codec import Message
from streamlog.protocols.kafka.errors import code_of
from streamlog.protocols.kafka.groups import administration, offset_fetch, offsets
from streamlog.protocols.kafka.groups.classic import ClassicMembers
from streamlog.protocols.kafka.groups.consumer_describe import consumer_describe
from streamlog.protocols.kafka.groups.consumer_heartbeat import ConsumerHeartbeats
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
from streamlog.protocols.kafka.share.administration import ShareGroups


def apis(parts: Parts, share_groups: ShareGroups) -> list[AnyApi]:
    consumers = ConsumerHeartbeats(parts)
    members = ClassicMembers(parts)
    return [
        Api(ConsumerGroupHeartbeatRequest, consumers.handle, consumers.refused),
        Api(ConsumerGroupDescribeRequest, partial(consumer_describe, parts)),
        Api(FindCoordinatorRequest, partial(find_coordinator, parts)),
        Api(JoinGroupRequest, members.join, members.join_refused),
        Api(SyncGroupRequest, members.sync, members.sync_refused),
        Api(HeartbeatRequest, members.heartbeat, _code_in(HeartbeatResponse)),
        Api(LeaveGroupRequest, members.leave, _code_in(LeaveGroupResponse)),
        Api(ListGroupsRequest, partial(administration.list_groups, parts, share_groups)),
        Api(DescribeGroupsRequest, partial(administration.describe, parts)),
        Api(DeleteGroupsRequest, partial(administration.delete, share_groups)),
        Api(OffsetCommitRequest, partial(offsets.commit, parts), offsets.commit_refused),
        Api(OffsetFetchRequest, partial(offset_fetch.fetch, parts)),
        Api(OffsetDeleteRequest, partial(offsets.delete, parts), _code_in(OffsetDeleteResponse)),
    ]


def _code_in(response: Callable[..., Message]) -> Callable[[object, StreamlogError], Message]:
    return lambda _, error: response(error_code=code_of(error, coordinator=True))
