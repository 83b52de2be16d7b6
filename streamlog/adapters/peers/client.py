"""Calls another node at its peer port. Each stream has its own connection, and unary calls reuse one.

`endpoints` discovers the peer port. It is discovered again after a connection fails, because a
restarted node may have chosen another port.

Invariant: peer.tls and the other node's offer alone decide whether a connection uses TLS, so a
failure never causes a fallback to clear text. With TLS, no byte of a call is sent before the other
node is identified.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from replication.errors import invariant
from replication.ports import CallFailed, StatusCode
from replication.v1 import peer_service_pb2 as pb
from streamlog.adapters.grpc.options import MESSAGE_SLACK_BYTES
from streamlog.adapters.grpc.server import split_address
from streamlog.adapters.peers import reuse
from streamlog.adapters.peers.client_connection import GIVEN_UP, ClientConnection
from streamlog.adapters.peers.endpoints import Endpoints
from streamlog.adapters.peers.trust import CertificateRefused, PeerTrust
from streamlog.adapters.process import OUT_OF_DESCRIPTORS
from streamlog.adapters.tls.certificates import PeerTls, reason_of

CONNECT_TIMEOUT_MS: Final = 1_000
TURN_TIMEOUT_MS: Final = 10_000
"""The time limit for opening a TLS connection, including the wait for `Endpoints.turns`."""
NO_REUSE_MS: Final = 10_000
"""After a node has refused `reuse.UNARY_CALLS`, each call gets its own connection for this long."""

_LOG = logging.getLogger(__name__)
T = TypeVar("T")


class PeerClientStream:
    """Implements a `replication.ports.ClientStream` that connects in the background."""

    def __init__(self, channel: PeerChannel, method: str) -> None:
        self._channel = channel
        self._method = method
        self._call: ClientConnection | None = None
        self._failure: CallFailed | None = None
        self.opening = asyncio.get_running_loop().create_task(self._open())
        """The task that opens the connection. The channel owns it."""

    async def send(self, message: bytes) -> None:
        call = self._call if self._call is not None else await self.opened()
        await call.send(message)

    async def receive(self) -> bytes | None:
        call = self._call if self._call is not None else await self.opened()
        return await call.receive()

    def send_nowait(self, message: bytes) -> bool:
        return self._call is not None and self._call.send_nowait(message)

    async def receive_each(self, take: Callable[[bytes], T | None]) -> T | None:
        call = self._call if self._call is not None else await self.opened()
        return await call.receive_each(take)

    async def done_sending(self) -> None:
        call = self._call if self._call is not None else await self.opened()
        await call.done_sending()

    def cancel(self) -> None:
        if self._call is not None:
            self._call.cancel()
        elif self._failure is None:
            self._failure = CallFailed(StatusCode.CANCELLED, GIVEN_UP)
            self.opening.cancel()

    async def _open(self) -> None:
        try:
            call = await self._channel.open(self._method)
        except CallFailed as failure:
            self._failure = self._failure or failure
        except Exception as error:
            _LOG.exception("peer_stream_defect", extra={"method": self._method})
            self._failure = CallFailed(StatusCode.INTERNAL, f"a defect of this node: {error!r}")
        else:
            self._call = call

    async def opened(self) -> ClientConnection:
        """Wait for the connection to open, and return it. Raises CallFailed."""
        if self._call is None and self._failure is None:
            try:
                await asyncio.wait([self.opening])
            except asyncio.CancelledError:
                self.cancel()
                raise
        if self._call is not None:
            return self._call
        failure = self._failure
        invariant(failure is not None, "a stream was neither opened nor refused")
        assert failure is not None
        raise CallFailed(failure.code, failure.message, failure.details)


class PeerChannel:
    """Implements `replication.ports.Channel` for the calls to one node."""

    def __init__(
        self,
        address: str,
        message_bytes_max: int,
        endpoints: Endpoints,
        trust: PeerTrust,
        node_id: int | None,
    ) -> None:
        """Prepare the channel.

        With TLS, only the node `node_id` is accepted as the peer, or any node if `node_id` is None.
        """
        self._address, self._trust, self._node_id = address, trust, node_id
        self._frame_bytes_max = message_bytes_max + MESSAGE_SLACK_BYTES
        self._endpoints = endpoints
        self._streams: dict[PeerClientStream, None] = {}
        """The streams that are still connecting."""
        self._connections: dict[ClientConnection, None] = {}
        self._idle = reuse.IdleConnections()
        self._no_reuse_until_s = 0.0
        self._open = True

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        """Make a unary call, on the connection of an earlier one if possible."""
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                connection = await self._offer_on_idle(method) or await self._offer_on_new(method)
                if connection is None:
                    return await self._call_as_stream(method, request)
                return await self._finish(connection, request)
        except TimeoutError:
            reason = f"{self._address} did not answer {method} within {timeout_ms:.0f} ms"
            raise CallFailed(StatusCode.DEADLINE_EXCEEDED, reason) from None

    async def _offer_on_idle(self, method: str) -> ClientConnection | None:
        """Return an idle connection on which the server has accepted the call, or None."""
        connection = self._idle.take()
        if connection is None:
            return None
        accepted = False
        try:
            if self._trust.allows_reuse(connection):
                with suppress(CallFailed, TimeoutError):
                    async with asyncio.timeout(reuse.ACCEPT_TIMEOUT_MS / 1_000):
                        await reuse.offer_call(connection, method)
                    accepted = True
        finally:
            if not accepted:
                connection.release()
                self._idle.clear()  # The other idle connections are probably broken too.
        return connection if accepted else None

    async def _offer_on_new(self, method: str) -> ClientConnection | None:
        """Return a new connection on which the server has accepted the call. Raises CallFailed.

        The result is None if the server refuses reuse, as it does if it runs an older release or if
        this node was removed.
        """
        now_s = asyncio.get_running_loop().time()
        if now_s < self._no_reuse_until_s:
            return None
        connection = await self.stream(reuse.UNARY_CALLS).opened()
        try:
            await reuse.offer_call(connection, method)
        except CallFailed as failure:
            connection.cancel()
            if failure.code not in {StatusCode.UNIMPLEMENTED, StatusCode.PERMISSION_DENIED}:
                raise
            self._no_reuse_until_s = now_s + NO_REUSE_MS / 1_000
            return None
        return connection

    async def _finish(self, connection: ClientConnection, request: bytes) -> bytes:
        """Complete an accepted call, and keep its connection for the next one."""
        try:
            answer = await reuse.finish_call(connection, request)
        except BaseException:
            connection.cancel()
            raise
        if self._open:
            self._idle.keep(connection)
        if isinstance(answer, CallFailed):
            raise answer
        return answer

    async def _call_as_stream(self, method: str, request: bytes) -> bytes:
        """Make a unary call as a stream with one message in each direction."""
        stream = self.stream(method)
        try:
            await stream.send(request)
            await stream.done_sending()
            answer = await stream.receive()
            if answer is None:
                reason = f"{self._address} ended {method} without an answer"
                raise CallFailed(StatusCode.INTERNAL, reason)
            await stream.receive()  # Wait for the call's final status.
            return answer
        finally:
            stream.cancel()

    def stream(self, method: str) -> PeerClientStream:
        if not self._open:
            raise CallFailed(StatusCode.CANCELLED, "the channel is closed")
        stream = PeerClientStream(self, method)
        self._streams[stream] = None
        stream.opening.add_done_callback(lambda _: self._streams.pop(stream, None))
        return stream

    async def close(self) -> None:
        self._open = False
        self._idle.clear()
        opening = list(self._streams)
        for stream in opening:
            stream.cancel()
        if opening:
            await asyncio.wait([stream.opening for stream in opening])
        connections = list(self._connections)
        for connection in connections:
            connection.cancel()
        if connections:
            await asyncio.wait([connection.closed for connection in connections])

    async def open(self, method: str) -> ClientConnection:
        """Open a connection for one call. Raises CallFailed."""
        if self._trust.tls is None:
            return await self._reach(method)
        turns = self._endpoints.turns(self._address, self._node_id)
        try:
            async with asyncio.timeout(TURN_TIMEOUT_MS / 1_000), turns:
                return await self._reach(method)
        except TimeoutError:
            reason = f"too many calls wait for a connection to {self._address}"
            raise CallFailed(StatusCode.UNAVAILABLE, reason) from None

    async def _reach(self, method: str) -> ClientConnection:
        """Connect to the cached peer endpoint, and discover the endpoint again if that fails."""
        if any(connection.broken for connection in self._connections):
            # A caller that saw the failure may retry before that connection has closed.
            self._endpoints.forget(self._address)
        known = self._endpoints.known.get(self._address)
        if known is not None:
            with suppress(OSError):  # The node may have restarted on another port.
                return await self._connect(known, method)
        try:
            endpoint = await self._endpoints.find(self._address, CONNECT_TIMEOUT_MS)
        except CallFailed:
            # Try the last endpoint, so that a flooded client port cannot isolate the node.
            last = self._endpoints.last.get(self._address)
            if known is None and last is not None and last.tls:
                with suppress(OSError):
                    connection = await self._connect(last, method)
                    self._endpoints.known[self._address] = last
                    return connection
            raise
        try:
            return await self._connect(endpoint, method)
        except ssl.SSLError as error:
            reason = f"its certificate or handshake fails with peer.ca.file: {reason_of(error)}"
            raise self._endpoints.refused(self._address, reason) from error
        except OSError as error:
            reason = str(error) or "timeout"
            if error.errno not in OUT_OF_DESCRIPTORS:
                self._endpoints.unreachable(self._address, endpoint.port)
                _LOG.warning(
                    "peer_direct_unreachable",
                    extra={"peer": self._address, "port": endpoint.port, "reason": reason},
                )
            raise CallFailed(
                StatusCode.UNAVAILABLE,
                f"{self._address} answers, but its port for other nodes, {endpoint.port} (peer.port),"
                f" cannot be reached: {reason}",
            ) from error

    async def _connect(self, endpoint: pb.PeerEndpointResponse, method: str) -> ClientConnection:
        """Connect to the endpoint. On failure, forget the endpoint and raise OSError or CallFailed."""
        tls = self._tls_for(endpoint)
        verify = None if tls is None else partial(self._verify, tls)
        host, _ = split_address(self._address)
        connection = ClientConnection(
            self._address, endpoint.listener_id, method, self._frame_bytes_max, verify
        )
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_MS / 1_000):
                await asyncio.get_running_loop().create_connection(
                    lambda: connection, host, endpoint.port, ssl=None if tls is None else tls.client
                )
        except BaseException:
            connection.cancel()
            self._endpoints.forget(self._address)
            raise
        self._connections[connection] = None
        connection.closed.add_done_callback(lambda _: self._forget(connection))
        return connection

    def _tls_for(self, endpoint: pb.PeerEndpointResponse) -> PeerTls | None:
        """Return the certificates to connect with, or None for clear text.

        Raises CallFailed if the two nodes' peer.tls settings conflict.
        """
        if self._trust.required and not endpoint.tls:
            raise self._endpoints.refused(self._address, "peer.tls is off there and required here")
        if self._trust.tls is None and endpoint.tls_required:
            raise self._endpoints.refused(self._address, "peer.tls is required there and off here")
        return self._trust.tls if endpoint.tls else None

    def _verify(
        self, tls: PeerTls, connection: ClientConnection, transport: asyncio.BaseTransport
    ) -> None:
        try:
            node_id = self._trust.identify(connection, transport, tls)
            self._trust.check_member(node_id)
        except CertificateRefused as error:
            raise self._endpoints.refused(self._address, str(error)) from error
        if self._node_id not in {None, node_id}:
            reason = (
                f"node {self._node_id} was called, and the certificate is that of node {node_id}"
            )
            raise self._endpoints.refused(self._address, reason)

    def _forget(self, connection: ClientConnection) -> None:
        self._connections.pop(connection, None)
        if connection.broken:
            self._endpoints.forget(self._address)
