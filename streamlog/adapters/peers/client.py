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
from streamlog.adapters.peers.client_connection import CANCELLED_MESSAGE, ClientConnection
from streamlog.adapters.peers.endpoints import PeerEndpointCache
from streamlog.adapters.peers.trust import CertificateRefused, PeerTrust
from streamlog.adapters.process import OUT_OF_DESCRIPTORS_ERRNOS
from streamlog.adapters.tls.certificates import PeerTls, tls_error_text

CONNECT_TIMEOUT_MS: Final = 1_000
TLS_OPEN_TIMEOUT_MS: Final = 10_000
"""The time limit for opening a TLS connection, including the wait behind other connection attempts."""
REUSE_REFUSED_BACKOFF_MS: Final = 10_000
"""How long each call to a node gets a new connection, after that node has refused to reuse one."""

_LOG = logging.getLogger(__name__)
T = TypeVar("T")


class PeerClientStream:
    """Implements a `replication.ports.ClientStream` that connects in the background."""

    def __init__(self, channel: PeerChannel, method: str) -> None:
        self._channel = channel
        self._method = method
        self._connection: ClientConnection | None = None
        self._failure: CallFailed | None = None
        self.opening_task = asyncio.get_running_loop().create_task(self._open_connection())
        """The task that opens the connection. The channel owns it."""

    async def send(self, message: bytes) -> None:
        connection = (
            self._connection if self._connection is not None else await self.wait_until_open()
        )
        await connection.send(message)

    async def receive(self) -> bytes | None:
        connection = (
            self._connection if self._connection is not None else await self.wait_until_open()
        )
        return await connection.receive()

    def send_nowait(self, *pieces: bytes) -> bool:
        return self._connection is not None and self._connection.send_nowait(*pieces)

    async def receive_each(self, on_message: Callable[[bytes], T | None]) -> T | None:
        connection = (
            self._connection if self._connection is not None else await self.wait_until_open()
        )
        return await connection.receive_each(on_message)

    async def done_sending(self) -> None:
        connection = (
            self._connection if self._connection is not None else await self.wait_until_open()
        )
        await connection.done_sending()

    def cancel(self) -> None:
        if self._connection is not None:
            self._connection.cancel()
        elif self._failure is None:
            self._failure = CallFailed(StatusCode.CANCELLED, CANCELLED_MESSAGE)
            self.opening_task.cancel()

    async def _open_connection(self) -> None:
        try:
            connection = await self._channel.open_connection(self._method)
        except CallFailed as failure:
            self._failure = self._failure or failure
        except Exception as error:
            _LOG.exception("peer_stream_defect", extra={"method": self._method})
            self._failure = CallFailed(StatusCode.INTERNAL, f"a defect of this node: {error!r}")
        else:
            self._connection = connection

    async def wait_until_open(self) -> ClientConnection:
        """Wait for the connection to open, and return it. Raises CallFailed."""
        if self._connection is None and self._failure is None:
            try:
                await asyncio.wait([self.opening_task])
            except asyncio.CancelledError:
                self.cancel()
                raise
        if self._connection is not None:
            return self._connection
        failure = self._failure
        invariant(failure is not None, "a stream was neither opened nor refused")
        assert failure is not None
        raise CallFailed(failure.code, failure.message, failure.details)


class PeerChannel:
    """Implements `replication.ports.NetworkChannel` for the calls to one node."""

    def __init__(
        self,
        address: str,
        message_bytes_max: int,
        endpoints: PeerEndpointCache,
        trust: PeerTrust,
        node_id: int | None,
    ) -> None:
        """Prepare the channel.

        With TLS, only the node `node_id` is accepted as the peer, or any node if `node_id` is None.
        """
        self._address = address
        self._peer_trust = trust
        self._node_id = node_id
        self._frame_bytes_max = message_bytes_max + MESSAGE_SLACK_BYTES
        self._endpoint_cache = endpoints
        self._opening_streams: dict[PeerClientStream, None] = {}
        """The streams that are still connecting."""
        self._connections: dict[ClientConnection, None] = {}
        self._idle_connections = reuse.IdleConnectionPool()
        self._connection_reuse_off_until_s = 0.0
        self._is_open = True

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        """Make a unary call, and reuse an idle connection to the node if there is one."""
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                connection = await self._begin_call_on_idle_connection(
                    method
                ) or await self._begin_call_on_new_connection(method)
                if connection is None:
                    return await self._call_as_stream(method, request)
                return await self._finish_unary_call(connection, request)
        except TimeoutError:
            reason = f"{self._address} did not answer {method} within {timeout_ms:.0f} ms"
            raise CallFailed(StatusCode.DEADLINE_EXCEEDED, reason) from None

    async def _begin_call_on_idle_connection(self, method: str) -> ClientConnection | None:
        """Announce a unary call on an idle connection, and return the connection if the node accepts.

        Return None if no connection is idle, or if the idle one can no longer be used.
        """
        connection = self._idle_connections.take()
        if connection is None:
            return None
        was_accepted = False
        try:
            if self._peer_trust.may_reuse_connection(connection):
                with suppress(CallFailed, TimeoutError):
                    async with asyncio.timeout(reuse.ACCEPT_TIMEOUT_MS / 1_000):
                        await reuse.begin_call(connection, method)
                    was_accepted = True
        finally:
            if not was_accepted:
                connection.close_idle()
                self._idle_connections.clear()  # The other idle connections are probably broken too.
        return connection if was_accepted else None

    async def _begin_call_on_new_connection(self, method: str) -> ClientConnection | None:
        """Open a reusable connection, announce a unary call on it, and return it. Raises CallFailed.

        Return None if the other node refuses reusable connections. It does so if it runs an older
        release, or if this node was removed from the cluster.
        """
        now_s = asyncio.get_running_loop().time()
        if now_s < self._connection_reuse_off_until_s:
            return None
        connection = await self.stream(reuse.UNARY_CALLS_METHOD).wait_until_open()
        try:
            await reuse.begin_call(connection, method)
        except CallFailed as failure:
            connection.cancel()
            if failure.code not in {StatusCode.UNIMPLEMENTED, StatusCode.PERMISSION_DENIED}:
                raise
            self._connection_reuse_off_until_s = now_s + REUSE_REFUSED_BACKOFF_MS / 1_000
            return None
        return connection

    async def _finish_unary_call(self, connection: ClientConnection, request: bytes) -> bytes:
        """Send the request of a unary call that the node has accepted, and return the response.

        The connection is then kept for reuse.
        """
        try:
            response_or_failure = await reuse.finish_call(connection, request)
        except BaseException:
            connection.cancel()
            raise
        if self._is_open:
            self._idle_connections.keep(connection)
        if isinstance(response_or_failure, CallFailed):
            raise response_or_failure
        return response_or_failure

    async def _call_as_stream(self, method: str, request: bytes) -> bytes:
        """Make a unary call as a stream with one message in each direction."""
        stream = self.stream(method)
        try:
            await stream.send(request)
            await stream.done_sending()
            response = await stream.receive()
            if response is None:
                reason = f"{self._address} ended {method} without an answer"
                raise CallFailed(StatusCode.INTERNAL, reason)
            await stream.receive()  # Wait for the call's final status.
            return response
        finally:
            stream.cancel()

    def stream(self, method: str) -> PeerClientStream:
        if not self._is_open:
            raise CallFailed(StatusCode.CANCELLED, "the channel is closed")
        stream = PeerClientStream(self, method)
        self._opening_streams[stream] = None
        stream.opening_task.add_done_callback(lambda _: self._opening_streams.pop(stream, None))
        return stream

    async def close(self) -> None:
        self._is_open = False
        self._idle_connections.clear()
        opening_streams = list(self._opening_streams)
        for stream in opening_streams:
            stream.cancel()
        if opening_streams:
            await asyncio.wait([stream.opening_task for stream in opening_streams])
        connections = list(self._connections)
        for connection in connections:
            connection.cancel()
        if connections:
            await asyncio.wait([connection.closed for connection in connections])

    async def open_connection(self, method: str) -> ClientConnection:
        """Open a connection for one call. Raises CallFailed."""
        if self._peer_trust.tls is None:
            return await self._discover_and_connect(method)
        connect_semaphore = self._endpoint_cache.connect_semaphore(self._address, self._node_id)
        try:
            async with asyncio.timeout(TLS_OPEN_TIMEOUT_MS / 1_000), connect_semaphore:
                return await self._discover_and_connect(method)
        except TimeoutError:
            reason = f"too many calls wait for a connection to {self._address}"
            raise CallFailed(StatusCode.UNAVAILABLE, reason) from None

    async def _discover_and_connect(self, method: str) -> ClientConnection:
        """Connect to the node's cached peer port. If that fails, ask the node for its port, and retry."""
        if any(connection.is_broken for connection in self._connections):
            # A caller that saw the failure may retry before that connection has closed.
            self._endpoint_cache.forget(self._address)
        cached_endpoint = self._endpoint_cache.cached.get(self._address)
        if cached_endpoint is not None:
            with suppress(OSError):  # The node may have restarted on another port.
                return await self._connect(cached_endpoint, method)
        try:
            endpoint = await self._endpoint_cache.discover(self._address, CONNECT_TIMEOUT_MS)
        except CallFailed:
            # Try the last endpoint, so that a flooded client port cannot isolate the node.
            last_endpoint = self._endpoint_cache.last_known_endpoints.get(self._address)
            if cached_endpoint is None and last_endpoint is not None and last_endpoint.tls:
                with suppress(OSError):
                    connection = await self._connect(last_endpoint, method)
                    self._endpoint_cache.cached[self._address] = last_endpoint
                    return connection
            raise
        try:
            return await self._connect(endpoint, method)
        except ssl.SSLError as error:
            reason = (
                f"its certificate or handshake fails with peer.ca.file: {tls_error_text(error)}"
            )
            raise self._endpoint_cache.report_tls_refusal(self._address, reason) from error
        except OSError as error:
            reason = str(error) or "timeout"
            if error.errno not in OUT_OF_DESCRIPTORS_ERRNOS:
                self._endpoint_cache.mark_unreachable(self._address, endpoint.port)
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
        """Open a connection to the node's peer port.

        On failure, drop that port from the cache, and raise OSError or CallFailed.
        """
        tls = self._choose_tls_for_endpoint(endpoint)
        verify_peer = None if tls is None else partial(self._verify_peer, tls)
        host, _ = split_address(self._address)
        connection = ClientConnection(
            self._address, endpoint.listener_id, method, self._frame_bytes_max, verify_peer
        )
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_MS / 1_000):
                await asyncio.get_running_loop().create_connection(
                    lambda: connection,
                    host,
                    endpoint.port,
                    ssl=None if tls is None else tls.client_context,
                )
        except BaseException:
            connection.cancel()
            self._endpoint_cache.forget(self._address)
            raise
        self._connections[connection] = None
        connection.closed.add_done_callback(lambda _: self._on_connection_closed(connection))
        return connection

    def _choose_tls_for_endpoint(self, endpoint: pb.PeerEndpointResponse) -> PeerTls | None:
        """Return the certificates to connect with, or None for clear text.

        Raises CallFailed if the two nodes' peer.tls settings conflict.
        """
        if self._peer_trust.is_tls_required and not endpoint.tls:
            raise self._endpoint_cache.report_tls_refusal(
                self._address, "peer.tls is off there and required here"
            )
        if self._peer_trust.tls is None and endpoint.tls_required:
            raise self._endpoint_cache.report_tls_refusal(
                self._address, "peer.tls is required there and off here"
            )
        return self._peer_trust.tls if endpoint.tls else None

    def _verify_peer(
        self, tls: PeerTls, connection: ClientConnection, transport: asyncio.BaseTransport
    ) -> None:
        try:
            node_id = self._peer_trust.identify_node(connection, transport, tls)
            self._peer_trust.check_not_removed(node_id)
        except CertificateRefused as error:
            raise self._endpoint_cache.report_tls_refusal(self._address, str(error)) from error
        if self._node_id not in {None, node_id}:
            reason = (
                f"node {self._node_id} was called, and the certificate is that of node {node_id}"
            )
            raise self._endpoint_cache.report_tls_refusal(self._address, reason)

    def _on_connection_closed(self, connection: ClientConnection) -> None:
        self._connections.pop(connection, None)
        if connection.is_broken:
            self._endpoint_cache.forget(self._address)
