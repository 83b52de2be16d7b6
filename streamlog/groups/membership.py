"""Serves the Membership stream, which connects a member to its group's coordinator.

One task handles the member's requests in order, and another sends responses and assignments. A
refused request gets an error response. The stream itself ends with an error status if the member is
removed, another stream replaces it, or the coordinator moves.

Invariants:
- All open streams count against STREAMS_MAX, including those that have not joined yet.
- A member is disconnected if a send blocks for SEND_TIMEOUT_MS. Its session timeout then applies,
  as it does whenever a stream ends without `leave`.
"""

from __future__ import annotations

import asyncio
from typing import Final, assert_never

from consumer_groups.errors import GroupError
from consumer_groups.types import Epoch, GroupName
from replication.errors import ReplicationError
from replication.ports import ServerStream
from streamlog.cluster.calls import to_call_failed
from streamlog.coordinators.routing import CoordinatorRouting, LocatedCoordinator
from streamlog.groups.codec import (
    assignment_to_proto,
    member_info_from_proto,
    offsets_from_proto,
    partitions_from_proto,
)
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.groups.held import InProgressOffsetRange
from streamlog.groups.sessions import MemberSession
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import SharedLimit
from streamlog.partitions.counters import TrafficCounters
from streamlog.serving.duplex import run_duplex
from streamlog.serving.error_mapping import parse, to_proto
from streamlog.v1 import group_service_pb2 as pb
from streamlog.v1.error_pb2 import Error

STREAMS_MAX: Final = 10_000
"""The most Membership streams per node. The limit is divided among the node's users."""
JOIN_TIMEOUT_MS: Final = 30_000
"""How long a new stream may take to send `join` before it is ended."""
SEND_TIMEOUT_MS: Final = 30_000

METHOD_NAME: Final = "GroupService/Membership"


class MembershipService:
    """Serves the gRPC method Membership, the stream over which a native consumer is in its group."""

    def __init__(
        self, coordinators: CoordinatorRouting[GroupCoordinator], counters: TrafficCounters
    ) -> None:
        self._coordinator_routing = coordinators
        self._counters = counters
        self._stream_limit = SharedLimit(STREAMS_MAX)

    async def serve(self, stream: ServerStream) -> None:
        """Handle one stream until either side ends it."""
        stream_limit = self._stream_limit
        user = stream.call.principal.user
        if not stream_limit.may_take(user):
            raise to_call_failed(
                StreamlogError(
                    Reason.OVERLOADED,
                    f"this node serves {stream_limit.used} of at most {STREAMS_MAX} members"
                    + stream_limit.describe_user_share(user),
                    retry_after_ms=1_000,
                )
            )
        try:
            with stream_limit.holding(user):
                await self._join_and_serve(stream)
        except StreamlogError as error:
            self._counters.count_error(METHOD_NAME, error.reason.name)
            raise to_call_failed(error) from error

    async def _join_and_serve(self, stream: ServerStream) -> None:
        join_request = await _receive_first_join(stream)
        if join_request is None:
            return
        coordinator_routing = self._coordinator_routing.for_listener(stream.call.listener)
        located_coordinator = await coordinator_routing.find_coordinator(join_request.group)
        member_info = member_info_from_proto(join_request, stream.call.peer)
        try:
            session = await located_coordinator.coordinator.join(
                GroupName(join_request.group),
                member_info,
                Epoch(join_request.member_epoch),
                stream.call.principal.user,
            )
        except Exception as error:
            raise coordinator_routing.translate_error(located_coordinator, error) from error
        session.grants = {
            (grant.topic_id, grant.partition, grant.grant_epoch) for grant in join_request.grants
        }
        member_stream = _MemberStream(coordinator_routing, located_coordinator, session, stream)
        try:
            await run_duplex(
                member_stream.read_requests(), member_stream.write_responses(), drain=True
            )
        finally:
            located_coordinator.coordinator.on_disconnected(session)


async def _receive_first_join(stream: ServerStream) -> pb.MemberJoin | None:
    """Receive the initial join request, or return None if the client closes the stream first."""
    try:
        async with asyncio.timeout(JOIN_TIMEOUT_MS / 1_000):
            request_bytes = await stream.receive()
    except TimeoutError:
        raise StreamlogError(
            Reason.INVALID_REQUEST, f"the member did not send join within {JOIN_TIMEOUT_MS} ms"
        ) from None
    if request_bytes is None:
        return None
    request = parse(pb.MemberRequest, request_bytes)
    if request.WhichOneof("request") != "join":
        raise StreamlogError(Reason.INVALID_REQUEST, "the first message of a member is not join")
    return request.join


class _MemberStream:
    """Serves the stream of one member that has joined."""

    def __init__(
        self,
        coordinators: CoordinatorRouting[GroupCoordinator],
        found: LocatedCoordinator[GroupCoordinator],
        session: MemberSession,
        stream: ServerStream,
    ) -> None:
        self._coordinator_routing = coordinators
        self._located_coordinator = found
        self._coordinator = found.coordinator
        self._session = session
        self._stream = stream
        self._loop = asyncio.get_running_loop()
        self._write_timeout = asyncio.timeout(None)
        """The timeout around the task that writes to the member's stream, which normally has no deadline.

        `_check_send_deadline` makes it expire, to interrupt a send that is blocked.
        """
        self._send_deadline_s: float | None = None
        """The deadline of the send in progress."""
        self._send_timer: asyncio.TimerHandle | None = None
        """The timer that detects a blocked send to the member.

        It is not cancelled when a send ends, so one timer covers many sends.
        """

    # Requests from the member.

    async def read_requests(self) -> None:
        """Handle the member's requests until it closes the stream or leaves the group.

        An error ends the session. `write_responses` then sends the buffered responses, and raises that
        error.
        """
        try:
            while (
                not self._session.ended
                and (request_bytes := await self._stream.receive()) is not None
            ):
                if not await self._handle_request(parse(pb.MemberRequest, request_bytes)):
                    break
        except (GroupError, ReplicationError, StreamlogError) as error:
            self._session.end(error)
        finally:
            self._session.end(None)

    async def _handle_request(self, request: pb.MemberRequest) -> bool:
        """Handle one request. Return False if the member has left."""
        match request.WhichOneof("request"):
            case "join":
                await self._handle_member_update(request.join)
            case "heartbeat":
                await self._handle_heartbeat(request.heartbeat)
            case "acknowledge":
                await self._handle_acknowledge(request.acknowledge)
            case "commit":
                await self._handle_commit(request.commit)
            case "leave":
                await self._coordinator.leave(self._session)
                return False
            case None:
                raise StreamlogError(
                    Reason.INVALID_REQUEST, "the member sent an empty or unknown request"
                )
            case unknown_kind:
                assert_never(unknown_kind)
        return True

    async def _handle_heartbeat(self, request: pb.MemberHeartbeat) -> None:
        in_progress_ranges = (
            InProgressOffsetRange(
                offset_range.topic_id,
                offset_range.partition,
                offset_range.start_offset,
                offset_range.end_offset,
            )
            for offset_range in request.held
        )
        self._coordinator.report_records_in_progress(self._session, in_progress_ranges)
        answer = await self._coordinator.heartbeat(
            self._session,
            Epoch(request.member_epoch),
            request.assigned_count,
            request.handled_count,
        )
        self._reply(
            pb.MemberResponse(
                heartbeat=pb.MemberHeartbeatAnswer(
                    sequence=request.sequence,
                    member_epoch=answer.member_epoch,
                    coordinator_term=self._coordinator.term,
                )
            )
        )

    async def _handle_member_update(self, request: pb.MemberJoin) -> None:
        info = member_info_from_proto(request, self._stream.call.peer)
        if (request.group, info.member_id) != (self._session.group, self._session.member_id):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"the stream belongs to member {self._session.member_id} of group"
                f" {self._session.group}: each member needs its own stream",
            )
        try:
            await self._coordinator.update_member(self._session, info, Epoch(request.member_epoch))
        except GroupError as error:
            self._reply(pb.MemberResponse(error=self._error_to_proto(error)))

    async def _handle_acknowledge(self, request: pb.MemberAcknowledge) -> None:
        try:
            await self._coordinator.acknowledge_revocation(
                self._session, Epoch(request.member_epoch), partitions_from_proto(request.revoked)
            )
        except GroupError as error:
            self._reply(pb.MemberResponse(error=self._error_to_proto(error)))

    async def _handle_commit(self, request: pb.MemberCommit) -> None:
        answer = pb.MemberCommitAnswer(sequence=request.sequence)
        try:
            await self._coordinator.commit(
                self._session, Epoch(request.member_epoch), offsets_from_proto(request.offsets)
            )
        except (GroupError, ReplicationError) as error:
            # Whether it took effect is in the error; a coordinator that moved ends the stream too.
            answer.error.CopyFrom(self._error_to_proto(error))
        self._reply(pb.MemberResponse(commit=answer))

    def _error_to_proto(self, error: GroupError | ReplicationError) -> Error:
        return to_proto(self._coordinator_routing.translate_error(self._located_coordinator, error))

    def _reply(self, response: pb.MemberResponse) -> None:
        self._session.reply(response.SerializeToString())

    # Messages to the member.

    async def write_responses(self) -> None:
        """Send assignments and responses until the session ends, then raise its error, if any."""
        try:
            async with self._write_timeout:
                await self._write_until_ended()
        except TimeoutError:
            raise StreamlogError(
                Reason.OVERLOADED,
                f"the member has not read from its stream for {SEND_TIMEOUT_MS} ms",
            ) from None
        finally:
            if self._send_timer is not None:
                self._send_timer.cancel()

    async def _write_until_ended(self) -> None:
        session = self._session
        while True:
            await session.wait_for_output()
            if session.take_assignment_due():
                await self._send(self._encode_assignment())
            for message in session.take_replies():
                await self._send(message)
            if session.is_finished:
                if session.end_error is not None:
                    raise self._coordinator_routing.translate_error(
                        self._located_coordinator, session.end_error
                    )
                return

    def _encode_assignment(self) -> bytes:
        try:
            assignment, member_info = self._coordinator.assignment_to_send(self._session)
        except GroupError as error:
            raise self._coordinator_routing.translate_error(
                self._located_coordinator, error
            ) from error
        topic_names_by_id = self._coordinator.topic_names(self._session.group)
        return pb.MemberResponse(
            assignment=assignment_to_proto(assignment, member_info, topic_names_by_id)
        ).SerializeToString()

    async def _send(self, message: bytes) -> None:
        deadline_s = self._send_deadline_s = self._loop.time() + SEND_TIMEOUT_MS / 1_000
        if self._send_timer is None:
            self._send_timer = self._loop.call_at(deadline_s, self._check_send_deadline, deadline_s)
        await self._stream.send(message)
        self._send_deadline_s = None

    def _check_send_deadline(self, now_s: float) -> None:
        if (deadline_s := self._send_deadline_s) is None:
            self._send_timer = None
        elif deadline_s > now_s:
            self._send_timer = self._loop.call_at(deadline_s, self._check_send_deadline, deadline_s)
        else:
            self._write_timeout.reschedule(now_s)
