"""Serves ShareGroupHeartbeat, which sets up the group's queue and assigns partitions.

Every member gets all partitions of its topics. Members need no agreement, because the queue leases
each record to one of them. So membership is not stored, and is reported to the queue's coordinator
only so that tools can list it.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from streamlog.access.audit import caller_host
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogRateLimiter
from streamlog.protocols.kafka.admin.entries import invalid_request_error
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import kafka_error_code
from streamlog.protocols.kafka.groups.classic import member_host, to_printable
from streamlog.protocols.kafka.messages.share_group_describe import Member
from streamlog.protocols.kafka.messages.share_group_heartbeat import (
    Assignment,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)
from streamlog.protocols.kafka.share.directory import ShareGroupDirectory
from streamlog.protocols.kafka.share.state import JOIN_EPOCH, LEAVE_EPOCH, ShareMembership
from streamlog.protocols.kafka.topic_ids import kafka_topic_uuid
from streamlog.queues.core.definition import (
    BINDINGS_MAX,
    DEAD_LETTER_TOPIC,
    bound_topics,
    check_queue_name,
    check_range,
)
from streamlog.v1 import admin_service_pb2 as admin
from streamlog.v1 import queue_service_pb2 as pb

HEARTBEAT_INTERVAL_MS: Final = 5_000
QUEUE_CHECK_INTERVAL_MS: Final = 30_000
"""How often a member's heartbeat checks whether its queue was deleted or altered."""
SHARE_GROUP_LABEL: Final = "kafka.share.group"
"""The label that marks a queue as created by a Kafka share consumer.

The members of such a share group may bind further topics to the queue by subscribing to them.
"""
KAFKA_LIKE_QUEUE_SETTINGS: Final = {"backoff.ms": "0", "breaker.percent": "-1"}

_LOG = logging.getLogger(__name__)

HeartbeatRequest = KafkaRequest[ShareGroupHeartbeatRequest]


class ShareHeartbeatHandler:
    """Handles the heartbeats of share consumers on one node."""

    def __init__(self, parts: KafkaNodeServices, directory: ShareGroupDirectory) -> None:
        self._node_services = parts
        self._directory = directory
        self._log_rate_limiter = LogRateLimiter(lambda: parts.clock.monotonic_ms() / 1_000)
        self._queue_change_lock = asyncio.Lock()
        """Serializes this node's changes of queues, because AlterQueue replaces all bindings.

        A local lock is enough, because all heartbeats of a group go to one node.
        """

    async def handle(self, request: HeartbeatRequest) -> ShareGroupHeartbeatResponse:
        """Handle a ShareGroupHeartbeat, and assign the member all partitions of its topics.

        The member epoch increases with each new assignment, but a stale epoch is never rejected.
        """
        body = request.body
        view = self._node_services.cluster.view
        check_queue_name(body.group_id)
        check_range("the length of the member id", len(body.member_id), 1, 255)
        check_range("the member epoch", body.member_epoch, LEAVE_EPOCH, 2**31 - 2)
        consumer = request.share_consumer.switch_to_member(body.group_id, body.member_id)
        response = ShareGroupHeartbeatResponse(0, 0, None, body.member_id, body.member_epoch)
        if body.member_epoch == LEAVE_EPOCH:
            consumer.membership = None
            await self._directory.report_member(
                body.group_id, Member(body.member_id, None, LEAVE_EPOCH)
            )
            return response
        membership = consumer.membership = _updated_membership(body, consumer.membership)
        for name in membership.topics:
            request.call.permit.require(name)
        topics = list(filter(None, map(view.topic, membership.topics)))
        partition_counts = {topic.topic_id: len(topic.partitions) for topic in topics}
        now_ms = self._node_services.clock.monotonic_ms()
        if topics and (
            partition_counts != membership.assigned_partition_counts
            or now_ms > membership.checked_at_ms + QUEUE_CHECK_INTERVAL_MS
        ):
            await self._create_queue_or_bind_topics(request, [topic.name for topic in topics])
            membership.checked_at_ms = now_ms
        if partition_counts != membership.assigned_partition_counts:
            membership.assigned_partition_counts = partition_counts
            response.member_epoch += 1
            response.assignment = Assignment(
                [
                    TopicPartitions(kafka_topic_uuid(view, topic_id), range(partition_count))
                    for topic_id, partition_count in partition_counts.items()
                ]
            )
        response.heartbeat_interval_ms = HEARTBEAT_INTERVAL_MS
        client_id_and_host = to_printable(request.call.client_id), member_host(request.call)
        reported_member = Member(
            body.member_id,
            membership.rack,
            response.member_epoch,
            *client_id_and_host,
            membership.topics,
        )
        await self._directory.report_member(body.group_id, reported_member)
        return response

    def error_response(
        self, request: HeartbeatRequest, error: StreamlogError
    ) -> ShareGroupHeartbeatResponse:
        """Return the response to a failed heartbeat.

        A permanent error is also logged, because clients rarely show the error's message.
        """
        call = request.call
        reason = error.message
        is_temporary = error.reason.info.retriable or error.reason is Reason.UNKNOWN_MEMBER
        if not is_temporary and self._log_rate_limiter.allows(caller_host(call), reason):
            group_name = to_printable(request.body.group_id)
            _LOG.warning(
                "kafka_member_refused",
                extra={"group": group_name, "peer": call.peer, "reason": reason},
            )
        return ShareGroupHeartbeatResponse(0, kafka_error_code(error, coordinator=True), reason)

    async def _create_queue_or_bind_topics(
        self, request: HeartbeatRequest, topics: list[str]
    ) -> None:
        """Make sure that the share group's queue exists and is bound to these topics.

        Creating or altering the queue requires the permissions of the heartbeat's user.
        """
        if (definition := await _find_queue_definition(request)) and {*topics} <= {
            *bound_topics(definition)
        }:
            return
        queue_name = request.body.group_id
        try:
            async with self._queue_change_lock:
                if definition := await _find_queue_definition(request):
                    await _bind_missing_topics(request, definition, topics)
                else:
                    await _create_queue(request, topics)
        except StreamlogError as error:
            if error.reason is not Reason.PERMISSION_DENIED:
                raise
            command = f"`streamlog queue {'alter' if definition else 'create'} {queue_name} --topic {topics[0]}`"
            error_message = f"{error.message}, so somebody else must run {command}"
            raise StreamlogError(error.reason, error_message, {"resource_type": "GROUP"}) from None


def _updated_membership(
    body: ShareGroupHeartbeatRequest, current_membership: ShareMembership | None
) -> ShareMembership:
    """Return the member's subscription after a heartbeat: a new one if it names topics, or else `current_membership`.

    Clients name their topics only after a change or a lost response.
    """
    topic_names = body.subscribed_topic_names
    if body.member_epoch == JOIN_EPOCH and not topic_names:
        raise invalid_request_error("a member that joins (epoch 0) must name topics")
    if topic_names is not None:
        check_range("the number of topics", len(topic_names), 0, BINDINGS_MAX)
        for name in topic_names:
            check_topic_name(name)
        rack = (
            to_printable(body.rack_id)
            if body.rack_id
            else current_membership.rack
            if current_membership
            else None
        )
        return ShareMembership(tuple(dict.fromkeys(topic_names)), rack)
    if current_membership is None:
        raise StreamlogError(Reason.UNKNOWN_MEMBER, "the member must join on this connection first")
    return current_membership


async def _find_queue_definition(request: HeartbeatRequest) -> pb.QueueDefinition | None:
    native_request = pb.DescribeQueueRequest(queue=request.body.group_id)
    try:
        response = await request.call_native(
            "DescribeQueue", native_request, pb.DescribeQueueResponse
        )
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_QUEUE:
            raise
        return None
    return response.queue.definition


async def _create_queue(request: HeartbeatRequest, topics: list[str]) -> None:
    queue_name = request.body.group_id
    definition = pb.QueueDefinition(
        bindings=[pb.Binding(topic=topic) for topic in topics],
        settings={**KAFKA_LIKE_QUEUE_SETTINGS, DEAD_LETTER_TOPIC: f"{queue_name}.dlq"},
        labels={SHARE_GROUP_LABEL: "true"},
    )
    native_request = pb.CreateQueueRequest(
        queue=queue_name, definition=definition, validate_only=True
    )
    await request.call_native("CreateQueue", native_request, pb.CreateQueueResponse)
    dead_letter_request = admin.CreateTopicRequest(
        name=f"{queue_name}.dlq", partition_count=1, config={"retention.ms": "-1"}
    )
    try:
        await request.call_native("CreateTopic", dead_letter_request, admin.CreateTopicResponse)
    except StreamlogError as error:
        if error.reason is not Reason.TOPIC_EXISTS:
            raise
    native_request.validate_only = False
    native_request.from_end = True
    await request.call_native("CreateQueue", native_request, pb.CreateQueueResponse)


async def _bind_missing_topics(
    request: HeartbeatRequest, definition: pb.QueueDefinition, topics: list[str]
) -> None:
    queue_name = request.body.group_id
    bound_topic_names = bound_topics(definition)
    if not (missing_topics := [topic for topic in topics if topic not in bound_topic_names]):
        return
    if (
        SHARE_GROUP_LABEL not in definition.labels
    ):  # Its other workers would get records that they do not expect.
        raise invalid_request_error(
            f"queue {queue_name} reads {', '.join(bound_topic_names)}, not {missing_topics[0]}: use another group.id, or"
            f" bind the topic with `streamlog queue alter {queue_name}`"
        )
    bindings = [*definition.bindings, *(pb.Binding(topic=topic) for topic in missing_topics)]
    native_request = pb.AlterQueueRequest(
        queue=queue_name, definition={"bindings": bindings}, from_end=True
    )
    await request.call_native("AlterQueue", native_request, pb.AlterQueueResponse)
