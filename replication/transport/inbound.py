"""The server side of PeerService: the streams that peers have opened to this node.

A peer's new stream replaces its older stream of the same kind. The older one is closed, because its
other end is gone and responses must not be sent there. Responses travel on the stream of their
request, batched by an outbox. While the node has no room for entries, it stops reading the append
stream, and the transport's flow control holds the sender back.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar

from replication.errors import LogCorrupt
from replication.ports import CallFailed, ServerStream, Service, StatusCode
from replication.streams import StreamOutbox, receive_each
from replication.tasks import TaskOwner, cancel_and_wait
from replication.transport import wire
from replication.transport.handshake import (
    build_hello,
    handshake_refusal_reason,
    membership_claim_in,
    own_journal_position_in,
)
from replication.transport.identity import NodeIdentity
from replication.transport.link import SERVICE
from replication.transport.messages import (
    InstallBegin,
    InstallChunk,
    InstallProgress,
    PeerHandler,
)
from replication.transport.outbox import AppendReplyOutbox, ControlReplyOutbox
from replication.transport.settings import TransportSettings
from replication.types import NodeId
from replication.v1 import peer_service_pb2 as pb
from replication.v1.peer_service_mapping import announcement_from_proto, heartbeat_from_proto

_APPEND_ATTEMPTS_MAX = 200
_APPEND_RETRY_PAUSE_S = 0.005
"""The pause between attempts to append entries while the disk is behind.

After about a second of attempts the entries are dropped, and their leader resends them.
"""

_APPENDS_PER_LOOP_ITERATION_MAX = 128
"""How many AppendEntries messages are handled before yielding to the event loop.

Thousands may be queued, and heartbeats must still run.
"""

_Request = TypeVar("_Request", pb.ControlRequest, pb.AppendRequest, pb.BulkRequest)


class _InboundSession:
    """One stream that a peer has opened. It ends when the future `ended` completes."""

    def __init__(self, outbox: StreamOutbox) -> None:
        self.outbox = outbox
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def finish(self, failure: CallFailed | None = None) -> None:
        """End the stream with OK or with a failure. Only the first call has an effect."""
        if self.ended.done():
            return
        if failure is None:
            self.ended.set_result(None)
        else:
            self.ended.set_exception(failure)


class _AppendReader:
    """Reads the AppendEntries from one leader's stream, and passes them to the `PeerHandler` in order."""

    def __init__(self, node_id: NodeId, handler: PeerHandler, session: _InboundSession) -> None:
        self._node_id = node_id
        self._handler = handler
        self._session = session
        self._appends_until_yield = _APPENDS_PER_LOOP_ITERATION_MAX

    async def read(self, stream: ServerStream) -> None:
        """Handle incoming AppendEntries until the peer ends the stream or this node closes it.

        Raises CallFailed, ProtocolError or LogCorrupt.
        """
        session_end_future = self._session.ended
        while (
            remaining_appends := await receive_each(stream, self._handle_message)
        ) is not None and not session_end_future.done():
            attempt_count = 0
            while remaining_appends and not session_end_future.done():
                was_refused_by_handler = self._appends_until_yield > 0
                self._appends_until_yield = _APPENDS_PER_LOOP_ITERATION_MAX
                await asyncio.sleep(_APPEND_RETRY_PAUSE_S if was_refused_by_handler else 0)
                previous_count = len(remaining_appends)
                remaining_appends = self._pass_appends_to_handler(remaining_appends)
                attempt_count = attempt_count + 1 if len(remaining_appends) == previous_count else 0
                if attempt_count == _APPEND_ATTEMPTS_MAX:
                    attempt_count = 0
                    remaining_appends = self._pass_appends_to_handler(remaining_appends[1:])
            await self._handler.wait_for_append_room()

    def _handle_message(self, data: bytes) -> Sequence[wire.GroupAppend] | None:
        """Pass the AppendEntries in one serialized request to the handler.

        Return None if reading can go on at once. Otherwise return the AppendEntries that are not
        handled yet.
        """
        if self._session.ended.done():
            return ()
        remaining_appends = self._pass_appends_to_handler(wire.read_append_request(data))
        return (
            remaining_appends if remaining_appends or not self._handler.has_append_room() else None
        )

    def _pass_appends_to_handler(
        self, appends: Sequence[wire.GroupAppend]
    ) -> Sequence[wire.GroupAppend]:
        """Pass AppendEntries to the handler in order, and return those that are left.

        This stops early if the handler cannot accept one yet, or if the event loop must run other work.
        """
        for append_index, append in enumerate(appends):
            if not self._appends_until_yield or not self._handler.handle_append(
                self._node_id, *append
            ):
                return appends[append_index:]
            self._appends_until_yield -= 1
        return ()


class InboundStreams:
    """Serves the streams that other nodes open to this node (the gRPC service PeerService).

    Before `open` and after `close`, each new stream is refused once its Hello message has been read.

    Invariant: each peer has at most one current control stream and one current append stream.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        settings: TransportSettings,
        handler: PeerHandler,
        tasks: TaskOwner,
        on_peer_contact: Callable[[NodeId], None],
    ) -> None:
        self._identity = identity
        self._settings = settings
        self._handler = handler
        self._tasks = tasks
        self._on_peer_contact = on_peer_contact
        self._control_sessions: dict[NodeId, tuple[_InboundSession, ControlReplyOutbox]] = {}
        self._append_sessions: dict[NodeId, tuple[_InboundSession, AppendReplyOutbox]] = {}
        self._is_open = False

    def service(self) -> Service:
        """Return the service that the node offers to its peers."""
        return Service(
            SERVICE,
            {},
            {
                "Control": self._serve_control,
                "Append": self._serve_append,
                "Bulk": self._serve_bulk,
            },
            nodes_only=True,
        )

    def control_reply_outbox(self, node_id: NodeId) -> ControlReplyOutbox | None:
        """Return the outbox for responses on the peer's control stream, or None if it has none."""
        session_and_outbox = self._control_sessions.get(node_id)
        return None if session_and_outbox is None else session_and_outbox[1]

    def append_reply_outbox(self, node_id: NodeId) -> AppendReplyOutbox | None:
        """Return the outbox for responses on the peer's append stream, or None if it has none."""
        session_and_outbox = self._append_sessions.get(node_id)
        return None if session_and_outbox is None else session_and_outbox[1]

    def open(self) -> None:
        """Start accepting streams from peers that pass the handshake."""
        self._is_open = True

    def close(self) -> None:
        """Refuse new streams, and end the open control and append streams."""
        self._is_open = False
        shutdown_error = CallFailed(StatusCode.UNAVAILABLE, "the node is stopping")
        for session, _ in [*self._control_sessions.values(), *self._append_sessions.values()]:
            session.finish(shutdown_error)

    # -- handlers ----------------------------------------------------------------------------

    async def _serve_control(self, stream: ServerStream) -> None:
        node_id = self._check_hello((await self._receive_hello(stream, pb.ControlRequest())).hello)
        await stream.send(
            pb.ControlResponse(hello=self._build_hello_for(node_id)).SerializeToString()
        )
        reply_outbox = ControlReplyOutbox(self._settings.replies_queue_messages_max)
        session = _InboundSession(reply_outbox)
        self._end_older_session(self._control_sessions.get(node_id))
        self._control_sessions[node_id] = (session, reply_outbox)
        self._on_peer_contact(node_id)

        def take(data: bytes) -> bool | None:
            if session.ended.done():
                return True
            self._handle_control_request(node_id, reply_outbox, data)
            return None

        try:
            await self._serve_session(stream, session, partial(receive_each, stream, take))
        finally:
            if self._control_sessions.get(node_id) == (session, reply_outbox):
                del self._control_sessions[node_id]
                self._handler.on_inbound_stream_lost(node_id)

    async def _serve_append(self, stream: ServerStream) -> None:
        node_id = self._check_hello((await self._receive_hello(stream, pb.AppendRequest())).hello)
        await stream.send(
            pb.AppendResponse(hello=self._build_hello_for(node_id)).SerializeToString()
        )
        reply_outbox = AppendReplyOutbox(self._settings.replies_queue_messages_max)
        session = _InboundSession(reply_outbox)
        self._end_older_session(self._append_sessions.get(node_id))
        self._append_sessions[node_id] = (session, reply_outbox)
        reader = _AppendReader(node_id, self._handler, session)
        try:
            await self._serve_session(stream, session, partial(reader.read, stream))
        finally:
            if self._append_sessions.get(node_id) == (session, reply_outbox):
                del self._append_sessions[node_id]

    async def _serve_bulk(self, stream: ServerStream) -> None:
        node_id = self._check_hello((await self._receive_hello(stream, pb.BulkRequest())).hello)
        await stream.send(pb.BulkResponse(hello=self._build_hello_for(node_id)).SerializeToString())
        try:
            await self._handler.receive_install(node_id, _InstallReceiverStream(stream))
        except (wire.ProtocolError, LogCorrupt) as error:
            raise _data_loss_error(error) from error

    def _handle_control_request(
        self, node_id: NodeId, reply_outbox: ControlReplyOutbox, data: bytes
    ) -> None:
        request = wire.parse(pb.ControlRequest(), data)
        if request.HasField("heartbeat"):
            heartbeat = heartbeat_from_proto(request.heartbeat)
            reply_outbox.put_heartbeat_response(self._handler.handle_heartbeat(node_id, heartbeat))
        for group_id, message in wire.read_control_request(request):
            self._handler.on_message(node_id, group_id, message)
        for announcement in request.announcements:
            self._handler.on_announcement(announcement_from_proto(announcement))

    # -- the life of a stream ----------------------------------------------------------------

    async def _receive_hello(self, stream: ServerStream, request: _Request) -> _Request:
        """Receive the first message, which must carry the Hello. Raises CallFailed."""
        try:
            async with asyncio.timeout(self._settings.connect_timeout_ms / 1_000):
                first_message = await stream.receive()
        except TimeoutError:
            raise CallFailed(StatusCode.DEADLINE_EXCEEDED, "no Hello arrived in time") from None
        try:
            parsed_request = wire.parse(request, first_message or b"")
        except wire.ProtocolError as error:
            raise CallFailed(StatusCode.INVALID_ARGUMENT, str(error)) from error
        if not parsed_request.HasField("hello"):
            raise CallFailed(StatusCode.INVALID_ARGUMENT, "the first message must be a Hello")
        certificate_name = stream.call.principal.name
        claimed_node_id = parsed_request.hello.node_id
        if certificate_name not in {"", str(claimed_node_id)}:
            reason = f"node {claimed_node_id} came with the certificate of node {certificate_name}"
            self._handler.on_handshake_refused(NodeId(int(certificate_name)), reason)
            raise CallFailed(StatusCode.FAILED_PRECONDITION, reason)
        return parsed_request

    def _check_hello(self, hello: pb.Hello) -> NodeId:
        """Check the Hello and return the caller's node id. Raises CallFailed to refuse it."""
        claim = membership_claim_in(hello, self._identity)
        if claim is not None:
            self._handler.on_membership_claimed(claim)
        if not self._is_open:
            raise CallFailed(StatusCode.UNAVAILABLE, "the node is starting or stopping")
        node_id = NodeId(hello.node_id)
        known_directories = self._handler.directories_of(node_id)
        reason = handshake_refusal_reason(hello, self._identity, None, known_directories)
        known_boot_id = self._handler.boot_id_of(node_id)
        if reason is None and known_boot_id not in {0, hello.boot_id}:
            reason = (
                f"node {node_id} is heard from another process: two run on one data directory, or "
                "on a copy of it"
            )
        reason = reason or self._handler.check_own_journal(own_journal_position_in(hello))
        if reason is not None:
            self._handler.on_handshake_refused(node_id, reason)
            raise CallFailed(StatusCode.FAILED_PRECONDITION, reason)
        return node_id

    def _build_hello_for(self, node_id: NodeId) -> pb.Hello:
        return build_hello(self._identity, heard=self._handler.journal_position_of(node_id))

    @staticmethod
    def _end_older_session(
        session_and_outbox: tuple[_InboundSession, ControlReplyOutbox]
        | tuple[_InboundSession, AppendReplyOutbox]
        | None,
    ) -> None:
        if session_and_outbox is not None:
            session_and_outbox[0].finish(CallFailed(StatusCode.ABORTED, "a newer stream took over"))

    async def _serve_session(
        self,
        stream: ServerStream,
        session: _InboundSession,
        receive_requests: Callable[[], Awaitable[object]],
    ) -> None:
        """Receive requests and send responses on one stream, until it ends, fails or is superseded."""

        async def read() -> None:
            try:
                await receive_requests()
                session.finish()
            except CallFailed as failure:
                session.finish(failure)
            except (wire.ProtocolError, LogCorrupt) as error:
                session.finish(_data_loss_error(error))

        async def write() -> None:
            try:
                await session.outbox.drain(stream)
            except CallFailed as failure:
                session.finish(failure)

        reader_task = self._tasks.start(read(), f"reader of {stream.call.peer}")
        writer_task = self._tasks.start(write(), f"writer to {stream.call.peer}")
        if reader_task is None or writer_task is None:
            raise CallFailed(StatusCode.UNAVAILABLE, "the node is stopping")
        try:
            await session.ended
        finally:
            await cancel_and_wait(reader_task)
            await cancel_and_wait(writer_task)


def _data_loss_error(error: Exception) -> CallFailed:
    return CallFailed(StatusCode.DATA_LOSS, str(error))


class _InstallReceiverStream:
    """Receives the chunks of one snapshot install from a gRPC stream, and sends progress back."""

    def __init__(self, stream: ServerStream) -> None:
        self._stream = stream

    async def receive(self) -> InstallBegin | InstallChunk | None:
        data = await self._stream.receive()
        return None if data is None else wire.read_bulk_request(data)

    async def send(self, progress: InstallProgress) -> None:
        await self._stream.send(wire.encode_bulk_response(progress))
