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
    Call,
    CallFailed,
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
    end_frame,
    end_payload,
    read_client_preface,
)
from streamlog.adapters.peers.protocol import PeerConnection
from streamlog.adapters.peers.reuse import REUSE_MS, UNARY_CALLS
from streamlog.adapters.peers.trust import FOR_REMOVED_NODES, CertificateRefused, PeerTrust
from streamlog.adapters.tcp.acceptor import PeerAcceptor
from streamlog.adapters.tls.certificates import PeerTls
from streamlog.model.log_limit import LogLimit

STREAMS_MAX: Final = 1_000
"""The most connections per listener, including those without a preface. Further ones are refused.
"""
PREFACE_TIMEOUT_MS: Final = 2_000
LINGER_MS: Final = 5_000
"""How long an ended call waits for its client to close. It is extended while data is still leaving.
"""
IDLE_TIMEOUT_MS: Final = 2 * REUSE_MS
"""A connection is ended if it waits this long for its next unary call. Its client closes it sooner.
"""
LISTENER: Final = "nodes"
_CLOSE_MS: Final = 200
"""How long a closing listener waits for the final statuses of its calls to be sent."""

_LOG = logging.getLogger(__name__)


class ServerConnection(PeerConnection):
    """The server's end of a connection. After the preface, it is a `replication.ports.ServerStream`."""

    _GONE = "the client is gone"

    def __init__(self, listener: NodeListener, tls: PeerTls | None) -> None:
        super().__init__(listener.message_bytes_max)
        self._listener, self._tls = listener, tls
        self._node_id: int | None = None
        """The id in the caller's certificate."""
        self._timer: asyncio.TimerHandle | None = None
        self._ending = False
        self._idle = False
        """Whether the connection waits for its next unary call."""
        self.task: asyncio.Task[None] | None = None
        """The task that runs the handler."""
        self.call: Call
        """The description of the call, which is set once the preface has arrived."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self._tls is not None:
            try:
                self._node_id = self._listener.trust.identify(self, transport, self._tls)
            except CertificateRefused as error:
                self._listener.acceptor.refused(self._host, str(error))
                self._discarding = True
                self._loop.call_soon(self.abort)
                return
        refusal = self._listener.admit(self)
        if refusal is not None:
            assert self._transport is not None
            if self._listener.log_limit.allows(self._host, refusal.message):
                _LOG.warning(
                    "peer_connection_refused", extra={"peer": self.peer, "reason": refusal.message}
                )
            self._ending = self._closed_for_sending = self._discarding = True
            self._transport.write(SERVER_PREFACE + end_frame(refusal))
            self._loop.call_soon(self.close_soon)
            return
        self._timer = self._loop.call_later(PREFACE_TIMEOUT_MS / 1_000, self._no_preface)

    def cancel(self) -> None:
        """Cancel the call, because this node is stopping."""
        if self.task is None:
            self.abort()
        else:
            self.task.cancel()

    def end_if_idle(self) -> None:
        """End the connection if it waits for its next unary call."""
        if self._idle:
            self.cancel()

    # -- hooks -------------------------------------------------------------------------------

    def _take_preface(self, data: bytes) -> int | None:
        parsed = read_client_preface(data)
        if parsed is None:
            return None
        listener_id, method, taken = parsed
        if listener_id != self._listener.listener_id:
            raise MalformedStream("it is meant for another process, which had this port before")
        assert self._transport is not None
        self._stop_timer()
        self._transport.write(SERVER_PREFACE)
        try:
            if self._node_id is not None and method != FOR_REMOVED_NODES:
                self._listener.trust.check_member(self._node_id)
        except CertificateRefused as error:
            self._listener.acceptor.refused(self._host, str(error))
            self._end(CallFailed(StatusCode.PERMISSION_DENIED, str(error)))
            return taken
        handlers = self._listener.handlers
        handler = self._unary_calls if method == UNARY_CALLS else handlers.get(method)
        if handler is None:
            self._end(CallFailed(StatusCode.UNIMPLEMENTED, f"there is no method {method}"))
        else:
            caller = Principal(PrincipalKind.NODE, str(self._node_id or ""))
            self.call = Call(method, caller, LISTENER, self.peer)
            self.task = self._loop.create_task(self._serve(handler))
        return taken

    def _take_control(self, kind: FrameType, payload: bytes) -> None:
        if kind is not FrameType.HALF_CLOSE or self._no_more:
            raise MalformedStream(f"an unexpected frame of type {kind.name}")
        self._no_more = True
        self._wake_all()

    def _malformed(self, error: MalformedStream) -> None:
        if self._listener.log_limit.allows(self._host, str(error)):
            _LOG.warning("peer_stream_malformed", extra={"peer": self.peer, "reason": str(error)})
        if isinstance(error, MessageTooLarge):
            # This is a real peer with other settings, so send it the error.
            failure = CallFailed(StatusCode.RESOURCE_EXHAUSTED, str(error))
            self._end(failure)
            self._give_up(failure)
        else:
            self.abort()

    def _lost(self, error: Exception | None) -> None:
        self._stop_timer()
        self._ending = True
        self._give_up(CallFailed(StatusCode.CANCELLED, self._GONE))
        self._listener.forget(self)

    # -- the life of a call ------------------------------------------------------------------

    async def _serve(self, handler: StreamHandler) -> None:
        answer: CallFailed | None = None
        try:
            await handler(self)
        except CallFailed as failure:
            answer = failure
        except asyncio.CancelledError as error:
            # If this task itself was not cancelled, a cancellation leaked from the handler.
            task = asyncio.current_task()
            cancelled = task is not None and task.cancelling() > 0
            answer = _STOPPING if cancelled else self._defect(error)
        except Exception as error:
            answer = self._defect(error)
        self._end(answer)

    async def _unary_calls(self, _stream: ServerStream) -> None:
        """Serve one unary call after another, while the connection may be reused."""
        method = await self._next_method()
        while method is not None:
            handler = self._listener.unary.get(method)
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
                await self.send(end_payload(failure))
            else:
                await self.send(end_payload(None))
                await self.send(response)
                del response
            del request  # An idle connection must not hold large messages.
            if not self._listener.keeps_idle_connections:
                return
            method = await self._next_method()
            if not self._listener.trust.allows_reuse(self):
                return

    async def _next_method(self) -> str | None:
        """Wait for the method of the next unary call, and return None if none comes."""
        self._idle = True
        try:
            async with asyncio.timeout(IDLE_TIMEOUT_MS / 1_000):
                name = await self.receive()
        except TimeoutError:
            return None
        finally:
            self._idle = False
        return None if name is None else name[:METHOD_BYTES_MAX].decode("ascii", "replace")

    def _defect(self, error: BaseException) -> CallFailed:
        method = self.call.method
        _LOG.error(
            "call_failed_unexpectedly", exc_info=error, extra={"method": method, "peer": self.peer}
        )
        return CallFailed(StatusCode.INTERNAL, "a defect of the node; see its log")

    def _give_up(self, failure: CallFailed) -> None:
        """Fail the call, and cancel its handler."""
        self._discard()
        self._fail(failure)
        if self.task is not None and not self.task.done():
            self.task.cancel()

    def _end(self, answer: CallFailed | None) -> None:
        """Send the final status, and then wait for the client to close."""
        if self._ending:
            return
        assert self._transport is not None
        self._ending = self._closed_for_sending = True
        self._stop_timer()
        self._discard()
        self._transport.write(end_frame(answer))
        self._wake_all()
        self._resume()
        self._linger()

    def _linger(self) -> None:
        assert self._transport is not None
        unsent = self._transport.get_write_buffer_size()
        self._timer = self._loop.call_later(LINGER_MS / 1_000, self._lingered, unsent)

    def _lingered(self, unsent_before: int) -> None:
        assert self._transport is not None
        unsent = self._transport.get_write_buffer_size()
        if unsent < unsent_before:
            self._linger()
        elif unsent:
            self.abort()
        else:
            self.close_soon()

    def _no_preface(self) -> None:
        self._malformed(MalformedStream(f"no preface within {PREFACE_TIMEOUT_MS} ms"))

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


_STOPPING: Final = CallFailed(StatusCode.UNAVAILABLE, "the node is stopping")


class NodeListener:
    """Serves the peer port, and tracks the connections that have finished their handshake."""

    def __init__(
        self,
        handlers: Mapping[str, StreamHandler],
        unary: Mapping[str, UnaryHandler],
        message_bytes_max: int,
        trust: PeerTrust,
        handshake_timeout_ms: int,
    ) -> None:
        """Prepare the listener. Handlers are given by "/package.Service/Method".

        `handlers` has all methods as streams, and `unary` has the unary ones again.
        """
        self.handlers, self.unary = handlers, unary
        self.message_bytes_max = message_bytes_max
        self.trust = trust
        self.acceptor = PeerAcceptor(trust, handshake_timeout_ms, partial(ServerConnection, self))
        self.log_limit = LogLimit(time.monotonic)
        self.listener_id = secrets.randbits(64)
        """A random id that callers must send, because another process may have taken over the port.
        """
        self._connections: dict[ServerConnection, None] = {}
        self._open = True

    @property
    def keeps_idle_connections(self) -> bool:
        """Whether a connection may wait for another call. Idle ones must leave room for streams."""
        return self._open and len(self._connections) <= STREAMS_MAX // 2

    def admit(self, connection: ServerConnection) -> CallFailed | None:
        """Register a new connection, or return the error if there is no room for it."""
        if not self._open:
            return _STOPPING
        if len(self._connections) >= STREAMS_MAX:
            return CallFailed(StatusCode.RESOURCE_EXHAUSTED, f"{STREAMS_MAX} streams are open")
        self._connections[connection] = None
        return None

    def forget(self, connection: ServerConnection) -> None:
        """Remove a closed connection, once its handler has ended."""
        task = connection.task
        if task is None or task.done():
            self._connections.pop(connection, None)
        else:
            task.add_done_callback(lambda _: self._connections.pop(connection, None))

    async def close(self, grace_ms: float) -> None:
        """Stop accepting calls, cancel any that outlast `grace_ms`, and wait until all are closed."""
        self._open = False
        await self.acceptor.close()
        for connection in list(self._connections):
            connection.end_if_idle()
        await self._handlers_ended(grace_ms)
        connections = list(self._connections)
        for connection in connections:
            connection.cancel()
        await self._handlers_ended(None)
        for connection in connections:
            connection.close_soon()
        if connections:
            closed = [connection.closed for connection in connections]
            await asyncio.wait(closed, timeout=_CLOSE_MS / 1_000)
            for connection in connections:
                connection.abort()
            await asyncio.wait(closed)

    async def _handlers_ended(self, timeout_ms: float | None) -> None:
        tasks = [c.task for c in self._connections if c.task is not None and not c.task.done()]
        if tasks:
            await asyncio.wait(tasks, timeout=None if timeout_ms is None else timeout_ms / 1_000)
