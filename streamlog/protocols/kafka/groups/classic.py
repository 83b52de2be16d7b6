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
    NOBODY,
    ClassicCaller,
    Epoch,
    GroupName,
    InstanceId,
    MemberId,
    MemberInfo,
)
from streamlog.access.audit import address_of
from streamlog.groups import classic
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.model.cluster_version import KAFKA, version_needed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogLimit
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.errors import ErrorCode, code_of
from streamlog.protocols.kafka.groups.embedded import assignments_of, subscription_of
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

_LOGGED: Final = (
    Reason.GROUP_FULL,
    Reason.INCONSISTENT_GROUP_PROTOCOL,
    Reason.INVALID_REQUEST,
    Reason.TOO_MANY_GROUPS,
    Reason.TOO_MANY_PARTITIONS,
    Reason.TOO_MANY_TOPICS,
    Reason.UNSUPPORTED_VERSION,
)
"""Errors that are logged, because a person must act and the responses have no message field."""

KAFKA_PYTHON_JOIN_S: Final = 0.5
"""How long the first JoinGroup of a kafka-python member is delayed, to avoid a bug of that client.

kafka-python 3.0 asks for its topics' metadata 100 ms after it subscribes. If it has become the leader
before that, it joins again, and loses that assignment for good if `poll` times out meanwhile. Kafka
hides this bug, because its first rebalance takes three seconds.
"""

_LOG = logging.getLogger(__name__)


def caller_of(group: str, member: str, instance: str | None, generation: int = 0) -> ClassicCaller:
    """Build the caller's identity from the fields of a request."""
    return ClassicCaller(
        GroupName(group), MemberId(member), InstanceId(instance or ""), Epoch(generation)
    )


class ClassicMembers:
    """Handles the requests of members that use Kafka's classic group protocol."""

    def __init__(self, parts: Parts) -> None:
        self._parts, self._call = parts, parts.native.group_coordinators.call
        self._log_limit = LogLimit(lambda: parts.clock.monotonic_ms() / 1_000)

    async def join(self, request: Request[JoinGroupRequest]) -> JoinGroupResponse:
        """Join the group, and respond when all members have joined."""
        state = self._parts.cluster.view.state
        if state is not None and state.cluster_version < KAFKA:
            raise StreamlogError(
                Reason.UNSUPPORTED_VERSION,
                version_needed("classic groups", KAFKA, state.cluster_version),
            )
        if request.software == "kafka-python" and not request.body.member_id:
            await asyncio.sleep(KAFKA_PYTHON_JOIN_S)
        return await self._call(request.body.group_id, partial(self._join, request))

    async def _join(
        self, request: Request[JoinGroupRequest], at: GroupCoordinator
    ) -> JoinGroupResponse:
        body, info, waits = request.body, self._member_info(request), at.leading().classic
        name = GroupName(body.group_id)
        command = ClassicJoin(
            name,
            info,
            body.protocol_type,
            tuple(each.name for each in body.protocols),
            tuple(each.metadata for each in body.protocols),
            self._parts.consumer_groups.catalogs.current(),
            self._parts.clock.wall_ms(),
            is_new=not body.member_id or waits.take_pending(name, info.member_id),
            reason=printable(body.reason or ""),
            user=request.call.principal.user,
        )
        if request.version >= 4 and not body.member_id and not info.instance_id:
            check_join(at.state, command)
            waits.add_pending(name, info.member_id)
            return JoinGroupResponse(0, ErrorCode.MEMBER_ID_REQUIRED, member_id=info.member_id)
        return _joined(*await classic.join(at, command), info.member_id, request.version)

    def _member_info(self, request: Request[JoinGroupRequest]) -> MemberInfo:
        body, call = request.body, request.call
        client_id, instance_id = printable(call.client_id), body.group_instance_id or ""
        unique = self._parts.random.getrandbits(128)
        rebalance_ms = body.rebalance_timeout_ms if request.version else body.session_timeout_ms
        return MemberInfo(
            MemberId(body.member_id or f"{instance_id or client_id}-{unique:032x}"),
            subscription_of(body, call.permit),
            InstanceId(instance_id),
            client_id,
            address_of(call),
            session_timeout_ms=body.session_timeout_ms,
            rebalance_timeout_ms=max(rebalance_ms, REBALANCE_TIMEOUT_MS_MIN),
        )

    async def sync(self, request: Request[SyncGroupRequest]) -> SyncGroupResponse:
        """Return the member's assignment once the group leader's assignments are committed."""
        body = request.body
        check_range("number of assignments", len(body.assignments), 0, MEMBERS_PER_GROUP_MAX)
        caller = caller_of(
            body.group_id, body.member_id, body.group_instance_id, body.generation_id
        )
        sent = tuple(
            assignments_of(body.assignments, self._parts.consumer_groups.catalogs.current())
        )
        command = ClassicSync(caller, sent, body.protocol_type or "", body.protocol_name or "")
        group = await self._call(caller.group, lambda at: classic.sync(at, command))
        assignment = group.members[caller.member_id].assignment
        return SyncGroupResponse(0, 0, group.protocol_type, group.assignor, assignment)

    async def heartbeat(self, request: Request[HeartbeatRequest]) -> HeartbeatResponse:
        """Keep the member's session alive. An error notifies the member of a rebalance."""
        body = request.body
        caller = caller_of(
            body.group_id, body.member_id, body.group_instance_id, body.generation_id
        )
        await self._call(caller.group, lambda at: classic.heartbeat(at, caller))
        return HeartbeatResponse()

    async def leave(self, request: Request[LeaveGroupRequest]) -> LeaveGroupResponse:
        """Remove one member, or several from version 3 on."""
        body = request.body
        if request.version < 3:
            one = await self._leave(body.group_id, MemberIdentity(body.member_id))
            return LeaveGroupResponse(error_code=one.error_code)
        return LeaveGroupResponse(
            members=[await self._leave(body.group_id, m) for m in body.members]
        )

    async def _leave(self, name: str, member: MemberIdentity) -> MemberResponse:
        caller = caller_of(name, member.member_id, member.group_instance_id)
        answer = MemberResponse(member.member_id, member.group_instance_id)

        async def leave(at: GroupCoordinator) -> None:
            group, now_ms = at.state.groups.get(caller.group), self._parts.clock.wall_ms()
            if group is not None and group.members and not group.protocol_type:
                # Kafka's admin clients remove members of any kind this way.
                member_id = caller.member_id or group.instances.get(caller.instance_id, NOBODY)
                await at.execute(Leave(caller.group, member_id, now_ms))
            elif not at.leading().classic.take_pending(caller.group, caller.member_id):
                await at.execute(ClassicLeave(caller, now_ms))

        try:
            await self._call(name, leave)
        except StreamlogError as error:
            if error.reason not in (Reason.UNKNOWN_MEMBER, Reason.INSTANCE_ID_IN_USE):
                raise
            answer.error_code = code_of(error)
        return answer

    def join_refused(
        self, request: Request[JoinGroupRequest], error: StreamlogError
    ) -> JoinGroupResponse:
        """Return the response to a JoinGroup that failed."""
        return JoinGroupResponse(0, self._code(request, error), member_id=request.body.member_id)

    def sync_refused(
        self, request: Request[SyncGroupRequest], error: StreamlogError
    ) -> SyncGroupResponse:
        """Return the response to a SyncGroup that failed."""
        return SyncGroupResponse(0, self._code(request, error))

    def _code(self, request: Request[Any], error: StreamlogError) -> ErrorCode:
        """Return Kafka's code for a member's error, and log the error if a person must act on it."""
        call, group = request.call, printable(request.body.group_id)
        if error.reason in _LOGGED and self._log_limit.allows(address_of(call), error.message):
            _LOG.warning(
                "kafka_member_refused",
                extra={"group": group, "peer": call.peer, "reason": error.message},
            )
        if error.metadata.get("field") == "session_timeout_ms":
            return ErrorCode.INVALID_SESSION_TIMEOUT
        return code_of(error, coordinator=True)


def _joined(
    group: Group, replaced: MemberId, member_id: MemberId, version: int
) -> JoinGroupResponse:
    answer = JoinGroupResponse(
        generation_id=group.members[member_id].epoch,
        protocol_type=group.protocol_type,
        protocol_name=group.assignor,
        leader=group.leader,
        member_id=member_id,
    )
    if member_id != group.leader:
        return answer
    # A static leader that rejoins must not assign (KIP-814). Older clients are answered as followers.
    answer.skip_assignment = classic_phase(group) is ClassicPhase.STABLE
    if answer.skip_assignment and version < 9:
        answer.leader = replaced
    else:
        answer.members = [
            JoinGroupResponseMember(
                m.info.member_id, m.info.instance_id or None, m.metadata_of(group.assignor)
            )
            for m in group.in_order()
        ]
    return answer


def printable(text: str) -> str:
    """Escape and truncate a client's text, so that it can be stored and logged."""
    return (text if text.isprintable() else ascii(text))[:CLIENT_CHARACTERS_MAX]
