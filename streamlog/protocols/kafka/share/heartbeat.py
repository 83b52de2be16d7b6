"""Serves ShareGroupHeartbeat, which sets up the group's queue and assigns partitions.

Every member gets all partitions of its topics. Members need no agreement, because the queue leases
each record to one of them. So membership is not stored, and is reported to the queue's coordinator
only so that tools can list it.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from streamlog.access.audit import address_of
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogLimit
from streamlog.protocols.kafka.admin.entries import invalid
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.errors import code_of
from streamlog.protocols.kafka.groups.classic import printable
from streamlog.protocols.kafka.messages.share_group_describe import Member
from streamlog.protocols.kafka.messages.share_group_heartbeat import (
    Assignment,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)
from streamlog.protocols.kafka.share.directory import ShareDirectory
from streamlog.protocols.kafka.share.state import JOIN, LEAVE, Membership
from streamlog.protocols.kafka.topic_ids import uuid_of
from streamlog.queues.core.definition import (
    BINDINGS_MAX,
    DEAD_LETTER_TOPIC,
    bound_topics,
    check_queue_name,
    check_range,
)
from streamlog.v1 import admin_service_pb2 as admin
from streamlog.v1 import queue_service_pb2 as pb

INTERVAL_MS: Final = 5_000
CHECK_MS: Final = 30_000
"""How often a member's heartbeat checks whether its queue was deleted or altered."""
LABEL: Final = "kafka.share.group"
"""The label of a queue that a share consumer created. Its members may bind further topics."""
AS_IN_KAFKA: Final = {"backoff.ms": "0", "breaker.percent": "-1"}

_LOG = logging.getLogger(__name__)

Heartbeat = Request[ShareGroupHeartbeatRequest]


class ShareHeartbeats:
    """Handles the heartbeats of share consumers on one node."""

    def __init__(self, parts: Parts, directory: ShareDirectory) -> None:
        self._parts, self._directory = parts, directory
        self._log_limit = LogLimit(lambda: parts.clock.monotonic_ms() / 1_000)
        self._defining = asyncio.Lock()
        """Serializes this node's changes of queues, because AlterQueue replaces all bindings.

        A local lock is enough, because all heartbeats of a group go to one node.
        """

    async def handle(self, request: Heartbeat) -> ShareGroupHeartbeatResponse:
        """Handle a heartbeat. The member's epoch rises with each assignment, but fences nothing."""
        body, view = request.body, self._parts.cluster.view
        check_queue_name(body.group_id)
        check_range("the length of the member id", len(body.member_id), 1, 255)
        check_range("the member epoch", body.member_epoch, LEAVE, 2**31 - 2)
        consumer = request.share_consumer.named(body.group_id, body.member_id)
        response = ShareGroupHeartbeatResponse(0, 0, None, body.member_id, body.member_epoch)
        if body.member_epoch == LEAVE:
            consumer.membership = None
            await self._directory.report(body.group_id, Member(body.member_id, None, LEAVE))
            return response
        member = consumer.membership = _membership(body, consumer.membership)
        for name in member.topics:
            request.call.permit.require(name)
        topics = list(filter(None, map(view.topic, member.topics)))
        assigned = {each.topic_id: len(each.partitions) for each in topics}
        now_ms = self._parts.clock.monotonic_ms()
        if topics and (assigned != member.assigned or now_ms > member.checked_at_ms + CHECK_MS):
            await self._bind(request, [each.name for each in topics])
            member.checked_at_ms = now_ms
        if assigned != member.assigned:
            member.assigned = assigned
            response.member_epoch += 1
            response.assignment = Assignment(
                [TopicPartitions(uuid_of(view, id_), range(n)) for id_, n in assigned.items()]
            )
        response.heartbeat_interval_ms = INTERVAL_MS
        client = printable(request.call.client_id), printable(request.call.peer)
        listed = Member(body.member_id, member.rack, response.member_epoch, *client, member.topics)
        await self._directory.report(body.group_id, listed)
        return response

    def refused(self, request: Heartbeat, error: StreamlogError) -> ShareGroupHeartbeatResponse:
        """Return the error response, and log a permanent error, because clients drop most texts."""
        call, reason = request.call, error.message
        is_temporary = error.reason.info.retriable or error.reason is Reason.UNKNOWN_MEMBER
        if not is_temporary and self._log_limit.allows(address_of(call), reason):
            group = printable(request.body.group_id)
            _LOG.warning(
                "kafka_member_refused", extra={"group": group, "peer": call.peer, "reason": reason}
            )
        return ShareGroupHeartbeatResponse(0, code_of(error, coordinator=True), reason)

    async def _bind(self, request: Heartbeat, topics: list[str]) -> None:
        """Create the queue or bind the missing topics, with the user's own permissions."""
        if (found := await _definition(request)) and {*topics} <= {*bound_topics(found)}:
            return
        name = request.body.group_id
        try:
            async with self._defining:
                if found := await _definition(request):
                    await _add_topics(request, found, topics)
                else:
                    await _create(request, topics)
        except StreamlogError as error:
            if error.reason is not Reason.PERMISSION_DENIED:
                raise
            how = f"`streamlog queue {'alter' if found else 'create'} {name} --topic {topics[0]}`"
            why = f"{error.message}, so somebody else must run {how}"
            raise StreamlogError(error.reason, why, {"resource_type": "GROUP"}) from None


def _membership(body: ShareGroupHeartbeatRequest, known: Membership | None) -> Membership:
    """Return the updated membership. Clients name topics only after a change or a lost response."""
    names = body.subscribed_topic_names
    if body.member_epoch == JOIN and not names:
        raise invalid("a member that joins (epoch 0) must name topics")
    if names is not None:
        check_range("the number of topics", len(names), 0, BINDINGS_MAX)
        for name in names:
            check_topic_name(name)
        rack = printable(body.rack_id) if body.rack_id else known.rack if known else None
        return Membership(tuple(dict.fromkeys(names)), rack)
    if known is None:
        raise StreamlogError(Reason.UNKNOWN_MEMBER, "the member must join on this connection first")
    return known


async def _definition(request: Heartbeat) -> pb.QueueDefinition | None:
    asked = pb.DescribeQueueRequest(queue=request.body.group_id)
    try:
        described = await request.native("DescribeQueue", asked, pb.DescribeQueueResponse)
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_QUEUE:
            raise
        return None
    return described.queue.definition


async def _create(request: Heartbeat, topics: list[str]) -> None:
    name = request.body.group_id
    definition = pb.QueueDefinition(
        bindings=[pb.Binding(topic=each) for each in topics],
        settings={**AS_IN_KAFKA, DEAD_LETTER_TOPIC: f"{name}.dlq"},
        labels={LABEL: "true"},
    )
    asked = pb.CreateQueueRequest(queue=name, definition=definition, validate_only=True)
    await request.native("CreateQueue", asked, pb.CreateQueueResponse)
    dead_letters = admin.CreateTopicRequest(
        name=f"{name}.dlq", partition_count=1, config={"retention.ms": "-1"}
    )
    try:
        await request.native("CreateTopic", dead_letters, admin.CreateTopicResponse)
    except StreamlogError as error:
        if error.reason is not Reason.TOPIC_EXISTS:
            raise
    asked.validate_only, asked.from_end = False, True
    await request.native("CreateQueue", asked, pb.CreateQueueResponse)


async def _add_topics(request: Heartbeat, found: pb.QueueDefinition, topics: list[str]) -> None:
    name, bound = request.body.group_id, bound_topics(found)
    if not (missing := [each for each in topics if each not in bound]):
        return
    if LABEL not in found.labels:  # Its other workers would get records that they do not expect.
        raise invalid(
            f"queue {name} reads {', '.join(bound)}, not {missing[0]}: use another group.id, or"
            f" bind the topic with `streamlog queue alter {name}`"
        )
    bindings = [*found.bindings, *(pb.Binding(topic=each) for each in missing)]
    asked = pb.AlterQueueRequest(queue=name, definition={"bindings": bindings}, from_end=True)
    await request.native("AlterQueue", asked, pb.AlterQueueResponse)
