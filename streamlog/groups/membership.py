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
from streamlog.coordinators.routing import Coordination, CoordinatorRouting
from streamlog.groups.codec import (
    member_info,
    offsets_of,
    partitions_of,
    to_assignment,
)
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.groups.held import Held
from streamlog.groups.sessions import MemberSession
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import Shares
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

CALL: Final = "GroupService/Membership"


class MembershipService:
    """Serves Membership streams."""

    def __init__(
        self, coordinators: CoordinatorRouting[GroupCoordinator], counters: TrafficCounters
    ) -> None:
        self._coordinators, self._counters = coordinators, counters
        self._streams = Shares(STREAMS_MAX)

    async def serve(self, stream: ServerStream) -> None:
        """Handle one stream until either side ends it."""
        streams, user = self._streams, stream.call.principal.user
        if not streams.fits(user):
            raise to_call_failed(
                StreamlogError(
                    Reason.OVERLOADED,
                    f"this node serves {streams.used} of at most {STREAMS_MAX} members"
                    + streams.explain(user),
                    retry_after_ms=1_000,
                )
            )
        try:
            with streams.holding(user):
                await self._serve(stream)
        except StreamlogError as error:
            self._counters.refuse(CALL, error.reason.name)
            raise to_call_failed(error) from error

    async def _serve(self, stream: ServerStream) -> None:
        join = await _first_join(stream)
        if join is None:
            return
        coordinators = self._coordinators.at(stream.call.listener)
        found = await coordinators.of(join.group)
        info = member_info(join, stream.call.peer)
        try:
            session = await found.coordinator.join(
                GroupName(join.group), info, Epoch(join.member_epoch), stream.call.principal.user
            )
        except Exception as error:
            raise coordinators.explain(found, error) from error
        session.grants = {(each.topic_id, each.partition, each.grant_epoch) for each in join.grants}
        part = _Part(coordinators, found, session, stream)
        try:
            await run_duplex(part.read(), part.write(), drain=True)
        finally:
            found.coordinator.disconnected(session)


async def _first_join(stream: ServerStream) -> pb.MemberJoin | None:
    """Receive the initial join request, or return None if the client closes the stream first."""
    try:
        async with asyncio.timeout(JOIN_TIMEOUT_MS / 1_000):
            data = await stream.receive()
    except TimeoutError:
        raise StreamlogError(
            Reason.INVALID_REQUEST, f"the member did not send join within {JOIN_TIMEOUT_MS} ms"
        ) from None
    if data is None:
        return None
    request = parse(pb.MemberRequest, data)
    if request.WhichOneof("request") != "join":
        raise StreamlogError(Reason.INVALID_REQUEST, "the first message of a member is not join")
    return request.join


class _Part:
    """Serves the stream of one member that has joined."""

    def __init__(
        self,
        coordinators: CoordinatorRouting[GroupCoordinator],
        found: Coordination[GroupCoordinator],
        session: MemberSession,
        stream: ServerStream,
    ) -> None:
        self._coordinators, self._found = coordinators, found
        self._coordinator = found.coordinator
        self._session, self._stream = session, stream
        self._loop = asyncio.get_running_loop()
        self._writing = asyncio.timeout(None)
        """A timeout that `_check_send` expires, to interrupt a blocked send."""
        self._send_due_s: float | None = None
        """The deadline of the send in progress."""
        self._send_timer: asyncio.TimerHandle | None = None
        """The timer that detects a blocked send. It keeps running after a send, so it serves many."""

    # Requests from the member.

    async def read(self) -> None:
        """Handle the member's requests until it closes the stream or leaves.

        An error ends the session. `write` raises it after sending the buffered responses.
        """
        try:
            while not self._session.ended and (data := await self._stream.receive()) is not None:
                if not await self._take(parse(pb.MemberRequest, data)):
                    break
        except (GroupError, ReplicationError, StreamlogError) as error:
            self._session.end(error)
        finally:
            self._session.end(None)

    async def _take(self, request: pb.MemberRequest) -> bool:
        """Handle one request. Return False if the member has left."""
        match request.WhichOneof("request"):
            case "join":
                await self._change(request.join)
            case "heartbeat":
                await self._heartbeat(request.heartbeat)
            case "acknowledge":
                await self._acknowledge(request.acknowledge)
            case "commit":
                await self._commit(request.commit)
            case "leave":
                await self._coordinator.leave(self._session)
                return False
            case None:
                raise StreamlogError(
                    Reason.INVALID_REQUEST, "the member sent an empty or unknown request"
                )
            case other:
                assert_never(other)
        return True

    async def _heartbeat(self, request: pb.MemberHeartbeat) -> None:
        held = (Held(e.topic_id, e.partition, e.start_offset, e.end_offset) for e in request.held)
        self._coordinator.note_held(self._session, held)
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

    async def _change(self, request: pb.MemberJoin) -> None:
        info = member_info(request, self._stream.call.peer)
        if (request.group, info.member_id) != (self._session.group, self._session.member_id):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"the stream belongs to member {self._session.member_id} of group"
                f" {self._session.group}: each member needs its own stream",
            )
        try:
            await self._coordinator.change(self._session, info, Epoch(request.member_epoch))
        except GroupError as error:
            self._reply(pb.MemberResponse(error=self._told(error)))

    async def _acknowledge(self, request: pb.MemberAcknowledge) -> None:
        try:
            await self._coordinator.acknowledge(
                self._session, Epoch(request.member_epoch), partitions_of(request.revoked)
            )
        except GroupError as error:
            self._reply(pb.MemberResponse(error=self._told(error)))

    async def _commit(self, request: pb.MemberCommit) -> None:
        answer = pb.MemberCommitAnswer(sequence=request.sequence)
        try:
            await self._coordinator.commit(
                self._session, Epoch(request.member_epoch), offsets_of(request.offsets)
            )
        except (GroupError, ReplicationError) as error:
            # Whether it took effect is in the error; a coordinator that moved ends the stream too.
            answer.error.CopyFrom(self._told(error))
        self._reply(pb.MemberResponse(commit=answer))

    def _told(self, error: GroupError | ReplicationError) -> Error:
        return to_proto(self._coordinators.explain(self._found, error))

    def _reply(self, response: pb.MemberResponse) -> None:
        self._session.reply(response.SerializeToString())

    # Messages to the member.

    async def write(self) -> None:
        """Send assignments and responses until the session ends, then raise its error, if any."""
        try:
            async with self._writing:
                await self._write()
        except TimeoutError:
            raise StreamlogError(
                Reason.OVERLOADED,
                f"the member has not read from its stream for {SEND_TIMEOUT_MS} ms",
            ) from None
        finally:
            if self._send_timer is not None:
                self._send_timer.cancel()

    async def _write(self) -> None:
        session = self._session
        while True:
            await session.something_to_send()
            if session.take_assignment_due():
                await self._send(self._assignment())
            for message in session.take_replies():
                await self._send(message)
            if session.over:
                if session.reason is not None:
                    raise self._coordinators.explain(self._found, session.reason)
                return

    def _assignment(self) -> bytes:
        try:
            assignment, info = self._coordinator.assignment(self._session)
        except GroupError as error:
            raise self._coordinators.explain(self._found, error) from error
        names = self._coordinator.topic_names(self._session.group)
        return pb.MemberResponse(
            assignment=to_assignment(assignment, info, names)
        ).SerializeToString()

    async def _send(self, message: bytes) -> None:
        due_s = self._send_due_s = self._loop.time() + SEND_TIMEOUT_MS / 1_000
        if self._send_timer is None:
            self._send_timer = self._loop.call_at(due_s, self._check_send, due_s)
        await self._stream.send(message)
        self._send_due_s = None

    def _check_send(self, now_s: float) -> None:
        if (due_s := self._send_due_s) is None:
            self._send_timer = None
        elif due_s > now_s:
            self._send_timer = self._loop.call_at(due_s, self._check_send, due_s)
        else:
            self._writing.reschedule(now_s)
