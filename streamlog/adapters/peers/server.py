"""Serves the calls of other nodes. Each connection carries one call, whose handler runs in a task.

That call may be a series of unary calls, as `reuse` describes.

| state | input | next state |
|---|---|---|
| handshake | See `PeerAcceptor`. | preface, given a node's certificate or permitted clear text |
| preface | the preface, within a time limit | serving, or ending if the method is unknown |
| serving | messages and the half-close | ending when the handler returns, or closed if the connection breaks |
| ending | Input is discarded, so that no reset overtakes the status. | closed, when the client closes or time runs out |
| closed | | |

A port scan, garbage, a silent connection or an absurd length costs one socket for a limited time,
and one log line. Memory is never allocated on the basis of an announced length.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from replication.ports import (
    CallFailed,
    IncomingCall,
    Principal,
    PrincipalKind,
    ServerStream,
    StatusCode,
    StreamHandler,
    UnaryHandler,
)
from streamlog.adapters.peers.frames import (
    METHOD_BYTES_MAX,
    SERVER_PREFACE,
    FrameType,
    MalformedStream,
    MessageTooLarge,
    encode_end_frame,
    encode_end_payload,
    read_client_preface,
)
from streamlog.adapters.peers.protocol import PeerConnection
from streamlog.adapters.peers.reuse import REUSE_LIFETIME_MS, UNARY_CALLS_METHOD
from streamlog.adapters.peers.trust import METHOD_FOR_REMOVED_NODES, CertificateRefused, PeerTrust
from streamlog.adapters.tcp.acceptor import PeerAcceptor
from streamlog.adapters.tls.certificates import PeerTls
from streamlog.model.log_limit import LogRateLimiter

STREAMS_MAX: Final = 1_000
"""The most connections from other nodes that one listener accepts. Further ones are refused.

Connections that have not yet named their method count too.
"""
PREFACE_TIMEOUT_MS: Final = 2_000
LINGER_MS: Final = 5_000
"""How long the server waits for the calling node to close the connection after the call has ended.

The wait is extended as long as buffered output is still being sent.
"""
IDLE_TIMEOUT_MS: Final = 2 * REUSE_LIFETIME_MS
"""How long the server waits for the next unary call on a reusable connection before it ends it.

The calling node normally closes the connection sooner.
"""
PEER_LISTENER_NAME: Final = "nodes"
_CLOSE_TIMEOUT_MS: Final = 200
"""How long a closing listener waits for the final statuses of its calls to be sent."""

_LOG = logging.getLogger(__name__)


class ServerConnection(PeerConnection):
    """The serving end of a connection from another node.

    Once the caller has named its method, the handler uses this as a `replication.ports.ServerStream`.
    """

    _PEER_GONE_MESSAGE = "the client is gone"

    def __init__(self, listener: PeerPortListener, tls: PeerTls | None) -> None:
        super().__init__(listener.message_bytes_max)
        self._listener = listener
        self._tls = tls
        self._node_id: int | None = None
        """The node id in the caller's TLS certificate, or None if the connection uses clear text."""
        self._timer: asyncio.TimerHandle | None = None
        self._is_ending = False
        self._is_idle = False
        """Whether the connection waits for its next unary call."""
        self.handler_task: asyncio.Task[None] | None = None
        """The task that runs the handler."""
        self.call: IncomingCall
        """The call's method, principal and peer address. It is set once the caller has named the method."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self._tls is not None:
            try:
                self._node_id = self._listener.trust.identify_node(self, transport, self._tls)
            except CertificateRefused as error:
                self._listener.acceptor.log_refusal(self._host, str(error))
                self._is_discarding_input = True
                self._loop.call_soon(self.abort)
                return
        refusal = self._listener.admit(self)
        if refusal is not None:
            assert self._transport is not None
            if self._listener.log_limit.allows(self._host, refusal.message):
                _LOG.warning(
                    "peer_connection_refused", extra={"peer": self.peer, "reason": refusal.message}
                )
            self._is_ending = self._closed_for_sending = self._is_discarding_input = True
            self._transport.write(SERVER_PREFACE + encode_end_frame(refusal))
            self._loop.call_soon(self.close_after_flush)
            return
        self._timer = self._loop.call_later(PREFACE_TIMEOUT_MS / 1_000, self._on_preface_timeout)

    def cancel(self) -> None:
        """Cancel the call, because this node is stopping."""
        if self.handler_task is None:
            self.abort()
        else:
            self.handler_task.cancel()

    def end_if_idle(self) -> None:
        """End the connection if it waits for its next unary call."""
        if self._is_idle:
            self.cancel()

    # -- hooks -------------------------------------------------------------------------------

    def _handle_preface(self, data: bytes) -> int | None:
        preface = read_client_preface(data)
        if preface is None:
            return None
        listener_id, method, preface_size_bytes = preface
        if listener_id != self._listener.listener_id:
            raise MalformedStream("it is meant for another process, which had this port before")
        assert self._transport is not None
        self._stop_timer()
        self._transport.write(SERVER_PREFACE)
        try:
            if self._node_id is not None and method != METHOD_FOR_REMOVED_NODES:
                self._listener.trust.check_not_removed(self._node_id)
        except CertificateRefused as error:
            self._listener.acceptor.log_refusal(self._host, str(error))
            self._end_call(CallFailed(StatusCode.PERMISSION_DENIED, str(error)))
            return preface_size_bytes
        handlers = self._listener.stream_handlers
        handler = self._serve_unary_calls if method == UNARY_CALLS_METHOD else handlers.get(method)
        if handler is None:
            self._end_call(CallFailed(StatusCode.UNIMPLEMENTED, f"there is no method {method}"))
        else:
            caller = Principal(PrincipalKind.NODE, str(self._node_id or ""))
            self.call = IncomingCall(method, caller, PEER_LISTENER_NAME, self.peer)
            self.handler_task = self._loop.create_task(self._run_handler(handler))
        return preface_size_bytes

    def _handle_control_frame(self, frame_type: FrameType, payload: bytes) -> None:
        if frame_type is not FrameType.HALF_CLOSE or self._peer_finished_sending:
            raise MalformedStream(f"an unexpected frame of type {frame_type.name}")
        self._peer_finished_sending = True
        self._wake_sender_and_receiver()

    def _on_malformed_stream(self, error: MalformedStream) -> None:
        if self._listener.log_limit.allows(self._host, str(error)):
            _LOG.warning("peer_stream_malformed", extra={"peer": self.peer, "reason": str(error)})
        if isinstance(error, MessageTooLarge):
            # This is a real peer with other settings, so send it the error.
            failure = CallFailed(StatusCode.RESOURCE_EXHAUSTED, str(error))
            self._end_call(failure)
            self._fail_and_cancel_handler(failure)
        else:
            self.abort()

    def _on_connection_lost(self, error: Exception | None) -> None:
        self._stop_timer()
        self._is_ending = True
        self._fail_and_cancel_handler(CallFailed(StatusCode.CANCELLED, self._PEER_GONE_MESSAGE))
        self._listener.remove_connection(self)

    # -- the life of a call ------------------------------------------------------------------

    async def _run_handler(self, handler: StreamHandler) -> None:
        call_failure: CallFailed | None = None
        try:
            await handler(self)
        except CallFailed as failure:
            call_failure = failure
        except asyncio.CancelledError as error:
            # If this task itself was not cancelled, a cancellation leaked from the handler.
            task = asyncio.current_task()
            was_cancelled = task is not None and task.cancelling() > 0
            call_failure = _STOPPING_ERROR if was_cancelled else self._log_internal_error(error)
        except Exception as error:
            call_failure = self._log_internal_error(error)
        self._end_call(call_failure)

    async def _serve_unary_calls(self, _stream: ServerStream) -> None:
        """Serve one unary call after another, while the connection may be reused."""
        method = await self._receive_next_method()
        while method is not None:
            handler = self._listener.unary_handlers.get(method)
            if handler is None:
                raise CallFailed(StatusCode.UNIMPLEMENTED, f"there is no unary method {method}")
            await self.send(b"")
            request = await self.receive()
            if request is None:
                return
            self.call = replace(self.call, method=method)
            try:
                response = await handler(self.call, request)
            except CallFailed as failure:
                await self.send(encode_end_payload(failure))
            else:
                await self.send(encode_end_payload(None))
                await self.send(response)
                del response
            del request  # An idle connection must not hold large messages.
            if not self._listener.has_room_for_idle_connections:
                return
            method = await self._receive_next_method()
            if not self._listener.trust.may_reuse_connection(self):
                return

    async def _receive_next_method(self) -> str | None:
        """Wait for the method of the next unary call, and return None if none comes."""
        self._is_idle = True
        try:
            async with asyncio.timeout(IDLE_TIMEOUT_MS / 1_000):
                encoded_method = await self.receive()
        except TimeoutError:
            return None
        finally:
            self._is_idle = False
        return (
            None
            if encoded_method is None
            else encoded_method[:METHOD_BYTES_MAX].decode("ascii", "replace")
        )

    def _log_internal_error(self, error: BaseException) -> CallFailed:
        method = self.call.method
        _LOG.error(
            "call_failed_unexpectedly", exc_info=error, extra={"method": method, "peer": self.peer}
        )
        return CallFailed(StatusCode.INTERNAL, "a defect of the node; see its log")

    def _fail_and_cancel_handler(self, failure: CallFailed) -> None:
        """Fail the call, and cancel its handler."""
        self._discard_input()
        self._fail_call(failure)
        if self.handler_task is not None and not self.handler_task.done():
            self.handler_task.cancel()

    def _end_call(self, failure: CallFailed | None) -> None:
        """Send the final status, and then wait for the client to close."""
        if self._is_ending:
            return
        assert self._transport is not None
        self._is_ending = self._closed_for_sending = True
        self._stop_timer()
        self._discard_input()
        self._transport.write(encode_end_frame(failure))
        self._wake_sender_and_receiver()
        self._resume_reading()
        self._start_linger_timer()

    def _start_linger_timer(self) -> None:
        assert self._transport is not None
        unsent_bytes = self._transport.get_write_buffer_size()
        self._timer = self._loop.call_later(
            LINGER_MS / 1_000, self._on_linger_timeout, unsent_bytes
        )

    def _on_linger_timeout(self, previous_unsent_bytes: int) -> None:
        assert self._transport is not None
        unsent_bytes = self._transport.get_write_buffer_size()
        if unsent_bytes < previous_unsent_bytes:
            self._start_linger_timer()
        elif unsent_bytes:
            self.abort()
        else:
            self.close_after_flush()

    def _on_preface_timeout(self) -> None:
        self._on_malformed_stream(MalformedStream(f"no preface within {PREFACE_TIMEOUT_MS} ms"))

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


_STOPPING_ERROR: Final = CallFailed(StatusCode.UNAVAILABLE, "the node is stopping")


class PeerPortListener:
    """Listens on the port for other nodes (`peer.port`), and tracks their established connections."""

    def __init__(
        self,
        handlers: Mapping[str, StreamHandler],
        unary: Mapping[str, UnaryHandler],
        message_bytes_max: int,
        trust: PeerTrust,
        handshake_timeout_ms: int,
    ) -> None:
        """Prepare the listener. Both tables of handlers are keyed by "/package.Service/Method".

        `handlers` has every method, with unary methods wrapped as streams. `unary` has the unary methods
        without that wrapper, for calls on reused connections.
        """
        self.stream_handlers = handlers
        self.unary_handlers = unary
        self.message_bytes_max = message_bytes_max
        self.trust = trust
        self.acceptor = PeerAcceptor(trust, handshake_timeout_ms, partial(ServerConnection, self))
        self.log_limit = LogRateLimiter(time.monotonic)
        self.listener_id = secrets.randbits(64)
        """A random id of this listener, which calling nodes must send when they connect.

        It reveals a connection that was meant for another process, which had the same port before.
        """
        self._connections: dict[ServerConnection, None] = {}
        self._is_open = True

    @property
    def has_room_for_idle_connections(self) -> bool:
        """Whether a connection may stay open for reuse after its unary call.

        It may only while at most half of the connection limit is used, to leave room for streams.
        """
        return self._is_open and len(self._connections) <= STREAMS_MAX // 2

    def admit(self, connection: ServerConnection) -> CallFailed | None:
        """Register a new connection. Return an error instead if the listener is full or is closing."""
        if not self._is_open:
            return _STOPPING_ERROR
        if len(self._connections) >= STREAMS_MAX:
            return CallFailed(StatusCode.RESOURCE_EXHAUSTED, f"{STREAMS_MAX} streams are open")
        self._connections[connection] = None
        return None

    def remove_connection(self, connection: ServerConnection) -> None:
        """Remove a closed connection, once its handler has ended."""
        task = connection.handler_task
        if task is None or task.done():
            self._connections.pop(connection, None)
        else:
            task.add_done_callback(lambda _: self._connections.pop(connection, None))

    async def close(self, grace_ms: float) -> None:
        """Stop accepting calls, cancel any that outlast `grace_ms`, and wait until all are closed."""
        self._is_open = False
        await self.acceptor.close()
        for connection in list(self._connections):
            connection.end_if_idle()
        await self._wait_for_handlers(grace_ms)
        connections = list(self._connections)
        for connection in connections:
            connection.cancel()
        await self._wait_for_handlers(None)
        for connection in connections:
            connection.close_after_flush()
        if connections:
            close_futures = [connection.closed for connection in connections]
            await asyncio.wait(close_futures, timeout=_CLOSE_TIMEOUT_MS / 1_000)
            for connection in connections:
                connection.abort()
            await asyncio.wait(close_futures)

    async def _wait_for_handlers(self, timeout_ms: float | None) -> None:
        tasks = [
            connection.handler_task
            for connection in self._connections
            if connection.handler_task is not None and not connection.handler_task.done()
        ]
        if tasks:
            await asyncio.wait(tasks, timeout=None if timeout_ms is None else timeout_ms / 1_000)
