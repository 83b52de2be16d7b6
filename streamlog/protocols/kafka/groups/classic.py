"""Serves JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

The rules of the protocol are in `consumer_groups.coordinator.classic`.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import Any, Final

from consumer_groups.commands import ClassicJoin, ClassicLeave, ClassicSync, Leave
from consumer_groups.coordinator.checks import check_range
from consumer_groups.coordinator.classic import ClassicPhase, classic_phase
from consumer_groups.coordinator.classic_checks import check_join
from consumer_groups.coordinator.state import Group
from consumer_groups.limits import (
    CLIENT_CHARACTERS_MAX,
    MEMBERS_PER_GROUP_MAX,
    REBALANCE_TIMEOUT_MS_MIN,
)
from consumer_groups.types import (
    NO_MEMBER,
    ClassicCaller,
    Epoch,
    GroupName,
    InstanceId,
    MemberId,
    MemberInfo,
)
from replication.ports import IncomingCall
from streamlog.access.audit import caller_host
from streamlog.groups import classic
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.model.cluster_version import VERSION_WITH_KAFKA, version_needed_message
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.hosts import ip_address_of_peer
from streamlog.model.log_limit import LogRateLimiter
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.groups.embedded import decode_assignments, decode_subscription
from streamlog.protocols.kafka.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from streamlog.protocols.kafka.messages.join_group import (
    JoinGroupRequest,
    JoinGroupResponse,
    JoinGroupResponseMember,
)
from streamlog.protocols.kafka.messages.leave_group import (
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    MemberResponse,
)
from streamlog.protocols.kafka.messages.sync_group import SyncGroupRequest, SyncGroupResponse

_LOGGED_REASONS: Final = (
    Reason.GROUP_FULL,
    Reason.INCONSISTENT_GROUP_PROTOCOL,
    Reason.INVALID_REQUEST,
    Reason.TOO_MANY_GROUPS,
    Reason.TOO_MANY_PARTITIONS,
    Reason.TOO_MANY_TOPICS,
    Reason.UNSUPPORTED_VERSION,
)
"""The error reasons of JoinGroup and SyncGroup that the node writes to its log.

A person must act on these errors, and the responses have no field for an error message.
"""

KAFKA_PYTHON_JOIN_DELAY_S: Final = 0.5
"""How long the first JoinGroup of a kafka-python member is delayed, to avoid a bug of that client.

kafka-python 3.0 asks for its topics' metadata 100 ms after it subscribes. If it has become the leader
before that, it joins again, and loses that assignment for good if `poll` times out meanwhile. Kafka
hides this bug, because its first rebalance takes three seconds.
"""

_LOG = logging.getLogger(__name__)


def build_classic_caller(
    group_name: str, member_id: str, instance_id: str | None, generation: int = 0
) -> ClassicCaller:
    """Build the `ClassicCaller` that identifies a group member, from the ids in its request."""
    return ClassicCaller(
        GroupName(group_name), MemberId(member_id), InstanceId(instance_id or ""), Epoch(generation)
    )


class ClassicGroupHandler:
    """Handles the requests of members that use Kafka's classic group protocol."""

    def __init__(self, parts: KafkaNodeServices) -> None:
        self._node_services = parts
        self._call_coordinator = parts.native.group_coordinators.call
        self._log_rate_limiter = LogRateLimiter(lambda: parts.clock.monotonic_ms() / 1_000)

    async def join(self, request: KafkaRequest[JoinGroupRequest]) -> JoinGroupResponse:
        """Handle JoinGroup. The response waits until all members have joined the rebalance."""
        state = self._node_services.cluster.view.state
        if state is not None and state.cluster_version < VERSION_WITH_KAFKA:
            raise StreamlogError(
                Reason.UNSUPPORTED_VERSION,
                version_needed_message("classic groups", VERSION_WITH_KAFKA, state.cluster_version),
            )
        if request.client_software == "kafka-python" and not request.body.member_id:
            await asyncio.sleep(KAFKA_PYTHON_JOIN_DELAY_S)
        return await self._call_coordinator(
            request.body.group_id, partial(self._join_at_coordinator, request)
        )

    async def _join_at_coordinator(
        self, request: KafkaRequest[JoinGroupRequest], coordinator: GroupCoordinator
    ) -> JoinGroupResponse:
        body = request.body
        member_info = self._member_info(request)
        waiters = coordinator.leader_state().classic_waiters
        group_name = GroupName(body.group_id)
        command = ClassicJoin(
            group_name,
            member_info,
            body.protocol_type,
            tuple(protocol.name for protocol in body.protocols),
            tuple(protocol.metadata for protocol in body.protocols),
            self._node_services.consumer_groups.catalogs.current(),
            self._node_services.clock.wall_ms(),
            is_new=not body.member_id
            or waiters.take_pending_member_id(group_name, member_info.member_id),
            reason=to_printable(body.reason or ""),
            user=request.call.principal.user,
        )
        if request.version >= 4 and not body.member_id and not member_info.instance_id:
            check_join(coordinator.state, command)
            waiters.add_pending_member_id(group_name, member_info.member_id)
            return JoinGroupResponse(
                0, ErrorCode.MEMBER_ID_REQUIRED, member_id=member_info.member_id
            )
        return _join_response(
            *await classic.join(coordinator, command), member_info.member_id, request.version
        )

    def _member_info(self, request: KafkaRequest[JoinGroupRequest]) -> MemberInfo:
        body = request.body
        call = request.call
        client_id = to_printable(call.client_id)
        instance_id = body.group_instance_id or ""
        random_suffix = self._node_services.random.getrandbits(128)
        rebalance_timeout_ms = (
            body.rebalance_timeout_ms if request.version else body.session_timeout_ms
        )
        return MemberInfo(
            MemberId(body.member_id or f"{instance_id or client_id}-{random_suffix:032x}"),
            decode_subscription(body, call.permit),
            InstanceId(instance_id),
            client_id,
            member_host(call),
            session_timeout_ms=body.session_timeout_ms,
            rebalance_timeout_ms=max(rebalance_timeout_ms, REBALANCE_TIMEOUT_MS_MIN),
        )

    async def sync(self, request: KafkaRequest[SyncGroupRequest]) -> SyncGroupResponse:
        """Handle SyncGroup. Respond with the member's assignment once the assignments are committed.

        The assignments come from the member that leads the consumer group.
        """
        body = request.body
        check_range("number of assignments", len(body.assignments), 0, MEMBERS_PER_GROUP_MAX)
        caller = build_classic_caller(
            body.group_id, body.member_id, body.group_instance_id, body.generation_id
        )
        assignments = tuple(
            decode_assignments(
                body.assignments, self._node_services.consumer_groups.catalogs.current()
            )
        )
        command = ClassicSync(
            caller, assignments, body.protocol_type or "", body.protocol_name or ""
        )
        group = await self._call_coordinator(
            caller.group, lambda coordinator: classic.sync(coordinator, command)
        )
        assignment = group.members[caller.member_id].assignment
        return SyncGroupResponse(0, 0, group.protocol_type, group.assignor, assignment)

    async def heartbeat(self, request: KafkaRequest[HeartbeatRequest]) -> HeartbeatResponse:
        """Handle Heartbeat, which keeps a member alive. The error code tells it of any rebalance."""
        body = request.body
        caller = build_classic_caller(
            body.group_id, body.member_id, body.group_instance_id, body.generation_id
        )
        await self._call_coordinator(
            caller.group, lambda coordinator: classic.heartbeat(coordinator, caller)
        )
        return HeartbeatResponse()

    async def leave(self, request: KafkaRequest[LeaveGroupRequest]) -> LeaveGroupResponse:
        """Handle LeaveGroup, which removes one member, or several in version 3 and later."""
        body = request.body
        if request.version < 3:
            member_result = await self._remove_member(body.group_id, MemberIdentity(body.member_id))
            return LeaveGroupResponse(error_code=member_result.error_code)
        return LeaveGroupResponse(
            members=[await self._remove_member(body.group_id, member) for member in body.members]
        )

    async def _remove_member(self, group_name: str, member: MemberIdentity) -> MemberResponse:
        caller = build_classic_caller(group_name, member.member_id, member.group_instance_id)
        response = MemberResponse(member.member_id, member.group_instance_id)

        async def leave(coordinator: GroupCoordinator) -> None:
            group = coordinator.state.groups.get(caller.group)
            now_ms = self._node_services.clock.wall_ms()
            if group is not None and group.members and not group.protocol_type:
                # Kafka's admin clients remove members of any kind this way.
                member_id = caller.member_id or group.instances.get(caller.instance_id, NO_MEMBER)
                await coordinator.execute(Leave(caller.group, member_id, now_ms))
            elif not coordinator.leader_state().classic_waiters.take_pending_member_id(
                caller.group, caller.member_id
            ):
                await coordinator.execute(ClassicLeave(caller, now_ms))

        try:
            await self._call_coordinator(group_name, leave)
        except StreamlogError as error:
            if error.reason not in (Reason.UNKNOWN_MEMBER, Reason.INSTANCE_ID_IN_USE):
                raise
            response.error_code = kafka_error_code(error)
        return response

    def join_error_response(
        self, request: KafkaRequest[JoinGroupRequest], error: StreamlogError
    ) -> JoinGroupResponse:
        """Return the response to a JoinGroup that failed."""
        return JoinGroupResponse(
            0, self._log_and_map_error(request, error), member_id=request.body.member_id
        )

    def sync_error_response(
        self, request: KafkaRequest[SyncGroupRequest], error: StreamlogError
    ) -> SyncGroupResponse:
        """Return the response to a SyncGroup that failed."""
        return SyncGroupResponse(0, self._log_and_map_error(request, error))

    def _log_and_map_error(self, request: KafkaRequest[Any], error: StreamlogError) -> ErrorCode:
        """Return Kafka's code for a member's error, and log the error if a person must act on it."""
        call = request.call
        group_name = to_printable(request.body.group_id)
        if error.reason in _LOGGED_REASONS and self._log_rate_limiter.allows(
            caller_host(call), error.message
        ):
            _LOG.warning(
                "kafka_member_refused",
                extra={"group": group_name, "peer": call.peer, "reason": error.message},
            )
        if error.metadata.get("field") == "session_timeout_ms":
            return ErrorCode.INVALID_SESSION_TIMEOUT
        return kafka_error_code(error, coordinator=True)


def _join_response(
    group: Group, replaced_member_id: MemberId, member_id: MemberId, version: int
) -> JoinGroupResponse:
    response = JoinGroupResponse(
        generation_id=group.members[member_id].epoch,
        protocol_type=group.protocol_type,
        protocol_name=group.assignor,
        leader=group.leader,
        member_id=member_id,
    )
    if member_id != group.leader:
        return response
    # A static leader that rejoins must not assign (KIP-814). Older clients are answered as followers.
    response.skip_assignment = classic_phase(group) is ClassicPhase.STABLE
    if response.skip_assignment and version < 9:
        response.leader = replaced_member_id
    else:
        response.members = [
            JoinGroupResponseMember(
                member.info.member_id,
                member.info.instance_id or None,
                member.metadata_for_protocol(group.assignor),
            )
            for member in group.members_in_join_order()
        ]
    return response


def member_host(call: IncomingCall) -> str:
    """Return the host that a group's description shows for the member that makes this call."""
    return to_printable(ip_address_of_peer(call.peer) or call.peer)


def to_printable(text: str) -> str:
    """Escape and truncate a client's text, so that it can be stored and logged."""
    return (text if text.isprintable() else ascii(text))[:CLIENT_CHARACTERS_MAX]
