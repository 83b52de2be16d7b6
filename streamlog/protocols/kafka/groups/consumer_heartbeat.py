"""Serves ConsumerGroupHeartbeat (KIP-848).

It fills in the fields that a heartbeat omits, and runs the result as the coordinator's `PollingHeartbeat` command.
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from typing import Final

from consumer_groups.commands import Leave, PollingHeartbeat
from consumer_groups.coordinator.draft import require_member
from consumer_groups.coordinator.state import Member
from consumer_groups.errors import GroupError
from consumer_groups.limits import (
    REBALANCE_TIMEOUT_MS_MAX,
    REBALANCE_TIMEOUT_MS_MIN,
    TOPICS_PER_SUBSCRIPTION_MAX,
)
from consumer_groups.patterns import compile_pattern
from consumer_groups.responses import PollResult
from consumer_groups.types import (
    Epoch,
    GroupName,
    InstanceId,
    MemberId,
    MemberInfo,
    PartitionNumber,
    Poller,
    Subscription,
    TopicCatalog,
    TopicId,
    TopicPartition,
)
from replication.ports import Permit
from streamlog.access.audit import caller_host
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.groups.catalogs import have_same_topics
from streamlog.groups.codec import heartbeat_interval_ms
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.model.cluster_version import VERSION_WITH_KAFKA, version_needed_message
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogRateLimiter
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.groups.classic import member_host, to_printable
from streamlog.protocols.kafka.messages.consumer_group_heartbeat import (
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from streamlog.protocols.kafka.topic_ids import kafka_topic_uuid, native_topic_id

JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH = 0, -1, -2
"""The member epochs with which a member joins, leaves, or leaves temporarily as a static member."""
ASSIGNORS: Final = {"uniform": "sticky", "range": "range"}
"""Maps Kafka's assignor names to streamlog's."""
SETTLED_INTERVAL_MS: Final = 1_000
UNSETTLED_INTERVAL_MS: Final = 100
INTERVAL_MS_PER_MEMBER: Final = 5
"""The heartbeat interval that a consumer group gets per member, so that large groups slow down.

The members of a group then send at most about 200 heartbeats per second in total.
"""
CACHED_PATTERNS_MAX: Final = 256
"""The most subscription regexes for which the matching topic names are cached."""

_REGEX_ANCHORS: Final = re.compile(r"(?<=[(|:])\^|\$(?=[)|])")
"""Matches the regex anchors to remove from a pattern, because patterns always match whole names.

librdkafka sends patterns such as `(^a.*)|(^b.*)`.
"""
_CODE_BY_REASON: Final = {
    Reason.STALE_MEMBER_EPOCH: ErrorCode.FENCED_MEMBER_EPOCH,
    Reason.UNKNOWN_ASSIGNOR: ErrorCode.UNSUPPORTED_ASSIGNOR,
    Reason.INVALID_PATTERN: ErrorCode.INVALID_REGULAR_EXPRESSION,
}
_LOGGED_CODES: Final = (ErrorCode.INVALID_REQUEST, ErrorCode.INVALID_REGULAR_EXPRESSION)
"""The error codes of ConsumerGroupHeartbeat that the node writes to its log.

These codes say little by themselves, and librdkafka drops the error message that comes with them.
"""
_LOG = logging.getLogger(__name__)

HeartbeatRequest = KafkaRequest[ConsumerGroupHeartbeatRequest]


class ConsumerHeartbeatHandler:
    """Handles the heartbeats of members that use `group.protocol=consumer`."""

    def __init__(self, parts: KafkaNodeServices) -> None:
        self._node_services = parts
        self._log_rate_limiter = LogRateLimiter(lambda: parts.clock.monotonic_ms() / 1_000)
        self._cached_topic_catalog = TopicCatalog.of(0, ())
        self._topics_by_pattern: dict[str, list[str]] = {}
        """The topic names in `_cached_topic_catalog` that each pattern matches."""

    async def handle(self, request: HeartbeatRequest) -> ConsumerGroupHeartbeatResponse:
        """Handle a ConsumerGroupHeartbeat, with which a member joins, stays in or leaves its group.

        The response waits until the group state that it reports is committed.
        """
        body = request.body
        state = self._node_services.cluster.view.state
        if state is not None and state.cluster_version < VERSION_WITH_KAFKA:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                version_needed_message(
                    "members with group.protocol=consumer",
                    VERSION_WITH_KAFKA,
                    state.cluster_version,
                ),
            )
        _validate_heartbeat(body)
        if request.version == 0 and body.member_epoch == JOIN_EPOCH and not body.member_id:
            body.member_id = f"{self._node_services.random.getrandbits(128):032x}"
        handler = self._leave_group if body.member_epoch < JOIN_EPOCH else self._join_or_heartbeat
        return await self._node_services.native.group_coordinators.call(
            body.group_id, lambda coordinator: handler(coordinator, request)
        )

    def error_response(
        self, request: HeartbeatRequest, error: StreamlogError
    ) -> ConsumerGroupHeartbeatResponse:
        """Return the response to a heartbeat that failed."""
        error_code = _CODE_BY_REASON.get(error.reason) or kafka_error_code(error, coordinator=True)
        if error_code is ErrorCode.FENCED_INSTANCE_ID and request.body.member_epoch == JOIN_EPOCH:
            error_code = ErrorCode.UNRELEASED_INSTANCE_ID
        call = request.call
        reason = error.message
        if error_code in _LOGGED_CODES and self._log_rate_limiter.allows(caller_host(call), reason):
            group_name = to_printable(request.body.group_id)
            _LOG.warning(
                "kafka_member_refused",
                extra={"group": group_name, "peer": call.peer, "reason": reason},
            )
        return ConsumerGroupHeartbeatResponse(error_code=error_code, error_message=error.message)

    async def _leave_group(
        self, coordinator: GroupCoordinator, request: HeartbeatRequest
    ) -> ConsumerGroupHeartbeatResponse:
        body = request.body
        now_ms = self._node_services.clock.wall_ms()
        group_name = GroupName(body.group_id)
        member_info = (await _find_member(coordinator, body)).info
        if body.member_epoch == STATIC_LEAVE_EPOCH and member_info.instance_id:
            catalog = self._node_services.consumer_groups.catalogs.current()
            await coordinator.poll(
                PollingHeartbeat(
                    group_name,
                    member_info,
                    Subscription(),
                    catalog,
                    now_ms,
                    is_leaving_temporarily=True,
                )
            )
        else:
            await coordinator.execute(Leave(group_name, member_info.member_id, now_ms))
        return ConsumerGroupHeartbeatResponse(
            member_id=body.member_id, member_epoch=body.member_epoch
        )

    async def _join_or_heartbeat(
        self, coordinator: GroupCoordinator, request: HeartbeatRequest
    ) -> ConsumerGroupHeartbeatResponse:
        body = request.body
        node_services = self._node_services
        if body.member_epoch == JOIN_EPOCH:
            member_info = _new_member_info(request)
            kafka_heartbeat_state = Poller()
        else:
            member = await _find_member(coordinator, body)
            member_info = member.info
            kafka_heartbeat_state = member.poller or Poller()
        topic_names = body.subscribed_topic_names
        pattern = body.subscribed_topic_regex
        requested_subscription = Subscription.of(
            *(kafka_heartbeat_state.subscription.topics if topic_names is None else topic_names),
            pattern=kafka_heartbeat_state.subscription.pattern if pattern is None else pattern,
        )
        rebalance_timeout_ms = body.rebalance_timeout_ms
        rebalance_timeout_ms = (
            member_info.rebalance_timeout_ms if rebalance_timeout_ms < 0 else rebalance_timeout_ms
        )
        catalog = node_services.consumer_groups.catalogs.current()
        member_info = replace(
            member_info,
            subscription=self._resolve_readable_topics(
                requested_subscription, catalog, request.call.permit
            ),
            assignor=ASSIGNORS.get(body.server_assignor or "", member_info.assignor),
            session_timeout_ms=node_services.settings.current.groups_consumer_session_timeout_ms,
            rebalance_timeout_ms=min(
                max(rebalance_timeout_ms, REBALANCE_TIMEOUT_MS_MIN), REBALANCE_TIMEOUT_MS_MAX
            ),
        )
        group_name = GroupName(body.group_id)
        epoch = Epoch(body.member_epoch)
        owned_partitions = self._owned_partitions(body)
        now_ms = node_services.clock.wall_ms()
        user = request.call.principal.user
        poll_result = await coordinator.poll(
            PollingHeartbeat(
                group_name,
                member_info,
                requested_subscription,
                catalog,
                now_ms,
                epoch,
                owned_partitions,
                kafka_heartbeat_state.epoch,
                user=user,
            )
        )
        is_assignment_known = (
            poll_result.is_reconciled
            and poll_result.member_epoch == epoch
            and owned_partitions is None
        )
        return ConsumerGroupHeartbeatResponse(
            member_id=body.member_id,
            member_epoch=poll_result.member_epoch,
            heartbeat_interval_ms=_next_heartbeat_interval_ms(poll_result, member_info),
            assignment=None if is_assignment_known else self._to_assignment(poll_result),
        )

    def _resolve_readable_topics(
        self, requested_subscription: Subscription, catalog: TopicCatalog, permit: Permit
    ) -> Subscription:
        """Resolve a subscription to topic names. A pattern matches only topics that the user may read."""
        for name in requested_subscription.topics:
            permit.require(name)
        matching_topic_names = (
            self._topics_matching(requested_subscription.pattern, catalog)
            if requested_subscription.pattern
            else ()
        )
        resolved_subscription = Subscription.of(
            *requested_subscription.topics, *filter(permit.allows, matching_topic_names)
        )
        if len(resolved_subscription.topics) > TOPICS_PER_SUBSCRIPTION_MAX:
            raise StreamlogError(
                Reason.TOO_MANY_TOPICS,
                f"the subscription matches {len(resolved_subscription.topics)} topics, at most"
                f" {TOPICS_PER_SUBSCRIPTION_MAX} are allowed: divide them among several consumers",
            )
        return resolved_subscription

    def _topics_matching(self, pattern_text: str, catalog: TopicCatalog) -> list[str]:
        if (
            not have_same_topics(catalog, self._cached_topic_catalog)
            or len(self._topics_by_pattern) >= CACHED_PATTERNS_MAX
        ):
            self._cached_topic_catalog = catalog
            self._topics_by_pattern = {}
        if pattern_text not in self._topics_by_pattern:
            pattern = compile_pattern(_REGEX_ANCHORS.sub("", pattern_text))
            self._topics_by_pattern[pattern_text] = sorted(filter(pattern.matches, catalog.by_name))
        return self._topics_by_pattern[pattern_text]

    def _owned_partitions(
        self, body: ConsumerGroupHeartbeatRequest
    ) -> frozenset[TopicPartition] | None:
        if body.topic_partitions is None:
            return None
        return frozenset(
            TopicPartition(TopicId(topic_id), PartitionNumber(partition_number))
            for topic in body.topic_partitions
            if (topic_id := native_topic_id(self._node_services.cluster.view, topic.topic_id))
            is not None
            for partition_number in topic.partitions
        )

    def _to_assignment(self, poll_result: PollResult) -> Assignment:
        view = self._node_services.cluster.view
        partitions_by_topic = groupby(poll_result.assigned, lambda partition: partition.topic_id)
        return Assignment(
            [
                TopicPartitions(
                    kafka_topic_uuid(view, topic_id),
                    [partition.partition for partition in topic_partitions],
                )
                for topic_id, topic_partitions in partitions_by_topic
            ]
        )


def _validate_heartbeat(body: ConsumerGroupHeartbeatRequest) -> None:
    if body.member_epoch < STATIC_LEAVE_EPOCH:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"member epoch {body.member_epoch} is below {STATIC_LEAVE_EPOCH}",
        )
    has_subscription = (
        body.subscribed_topic_names is not None or body.subscribed_topic_regex is not None
    )
    may_join = has_subscription and body.rebalance_timeout_ms >= 0 and not body.topic_partitions
    if body.member_epoch == JOIN_EPOCH and not may_join:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            "a member that joins (epoch 0) must own nothing, name topics or a regex, and give a"
            " rebalance timeout",
        )
    if body.server_assignor and body.server_assignor not in ASSIGNORS:
        raise StreamlogError(
            Reason.UNKNOWN_ASSIGNOR,
            f"group.remote.assignor {body.server_assignor[:64]!a} is none of {', '.join(ASSIGNORS)}",
        )
    for name in body.subscribed_topic_names or ():
        check_topic_name(name)


async def _find_member(
    coordinator: GroupCoordinator, body: ConsumerGroupHeartbeatRequest
) -> Member:
    """Return the group member that sent this heartbeat.

    If the member is unknown, this first confirms that the node is still the group's coordinator, and
    only then raises the error.
    """
    group_name = GroupName(body.group_id)
    member_id = MemberId(body.member_id)
    with suppress(GroupError):
        return require_member(coordinator.state, group_name, member_id)
    state = await coordinator.read(lambda state: state)
    group = state.groups.get(group_name)
    instance_id = InstanceId(body.instance_id or "")
    if (
        group is not None
        and (instance_member_id := group.instances.get(instance_id, member_id)) != member_id
    ):
        raise StreamlogError(
            Reason.INSTANCE_ID_IN_USE,
            f"member {instance_member_id} has taken over instance id {instance_id}: instance ids must differ",
        )
    return require_member(state, group_name, member_id)


def _new_member_info(request: HeartbeatRequest) -> MemberInfo:
    body = request.body
    call = request.call
    client_id = to_printable(call.client_id)
    host = member_host(call)
    instance_id = InstanceId(body.instance_id or "")
    return MemberInfo(MemberId(body.member_id), Subscription(), instance_id, client_id, host)


def _next_heartbeat_interval_ms(poll_result: PollResult, member_info: MemberInfo) -> int:
    min_interval_ms = SETTLED_INTERVAL_MS if poll_result.is_reconciled else UNSETTLED_INTERVAL_MS
    interval_ms = max(min_interval_ms, INTERVAL_MS_PER_MEMBER * poll_result.member_count)
    return min(interval_ms, heartbeat_interval_ms(member_info.session_timeout_ms))
