"""Serves a listener whose protocol runs on TCP, TLS or WebSocket, such as Kafka's, AMQP or MQTT.

Each connection becomes one stream of the protocol's service, and has one task. When thousands of
clients connect at once, all are accepted, and they then wait their turn for the TLS handshake.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Final

from replication.ports import (
    ANONYMOUS,
    IncomingCall,
    Principal,
    PrincipalKind,
    Service,
)
from replication.tasks import TaskOwner
from streamlog.adapters.grpc.server import split_address
from streamlog.adapters.tcp.acceptor import TLS_HANDSHAKE_FIRST_BYTE, Acceptor
from streamlog.adapters.tcp.keepalive import enable_keepalive
from streamlog.adapters.tcp.lean_tls import accept_tls
from streamlog.adapters.tcp.pool import LARGE_BEFORE_LOGIN_MAX, ConnectionLimitPool
from streamlog.adapters.tcp.streams import (
    ORDINARY_LOGIN_BYTES_MAX,
    LengthPrefixedStream,
    SocketStream,
)
from streamlog.adapters.tls.certificates import ListenerTls
from streamlog.model.proxy_header import has_proxy_signature
from streamlog.model.settings.address import KAFKA, MQTT, ListenerConfig
from streamlog.model.settings.listener_protocols import PROTOCOLS
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.proxies import proxies_by_listener
from streamlog.serving.turns import oldest_client_of_busiest_address

if TYPE_CHECKING:
    from streamlog.adapters.tcp.websocket import WebSocket

TCP_NOTSENT_LOWAT: Final = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
"""The number of this Linux socket option. A Python built with old headers, such as conda's, lacks it."""
MQTT_UNSENT_BYTES_MAX: Final = 16 << 10
"""The unsent output above which writing to an MQTT client pauses.

It is small, because one message may go to thousands of clients.
"""
_TCP_ESTABLISHED: Final = b"\1"
"""The first byte of TCP_INFO while neither side has closed the connection."""
_PEEKED_BYTES: Final = 16
_UNLISTED_PROXY_REASON: Final = (
    "it sent a PROXY header, and proxy.protocol does not list its address"
)

_LOG = logging.getLogger(__name__)


class TcpListener(Acceptor):
    """Listens for the clients of one protocol on TCP, TLS or WebSocket, such as Kafka's or MQTT.

    It implements `replication.ports.NetworkListener`. Its service must have a single streaming method,
    which handles one connection.
    """

    def __init__(
        self,
        listener: ListenerConfig,
        services: Sequence[Service],
        config: NodeConfig,
        pool: ConnectionLimitPool,
        tls: Callable[[], ListenerTls],
    ) -> None:
        """Prepare the listener. `tls` is called at each handshake to get the current certificates."""
        proxies = proxies_by_listener(config.proxy_protocol).get(listener.name, ())
        super().__init__(config.handshake_timeout_ms, proxies)
        self._listener_config = listener
        self._services = services
        self._get_current_tls = tls
        self._pool = pool
        self._hosts_by_handshake_task = pool.pending_handshakes
        self._needs_login = config.authentication == "required"
        self._connections_per_address_max = config.open_connections_per_address or pool.size
        self._keepalive_s = config.tcp_keepalive_ms // 1_000
        self._connections_by_host: Counter[str] = Counter()
        self._connection_tasks = TaskOwner(
            lambda error: _LOG.error("defect", exc_info=error), handles_defects=True
        )
        self._protocol = PROTOCOLS[listener.protocol]
        self._websocket_factory = (
            _make_websocket_factory(listener, config) if self._protocol.websocket else None
        )
        self._uses_small_buffers = listener.api == MQTT
        """Whether small buffers matter more than throughput, as for a fleet of devices."""
        self.address = ""

    async def listen(self, address: str) -> None:
        """Bind the address and start accepting connections. Raises OSError."""
        self.address = f"{address.rpartition(':')[0]}:{await self.bind(*split_address(address))}"

    async def close(self, grace_ms: float = 0) -> None:
        """Refuse new connections, wait up to `grace_ms` for the open ones to end, and reset them."""
        await super().close()
        await self._connection_tasks.wait(grace_ms / 1_000)
        await self._connection_tasks.stop()

    def log_refusal(self, host: str, reason: str) -> None:
        if self._log_limit.allows(host, reason):
            _LOG.warning(
                f"{self._listener_config.api}_connection_closed",
                extra={"listener": self._listener_config.name, "peer": host, "reason": reason},
            )

    def _is_at_handshake_limit(self, host: str) -> bool:
        del host
        return len(self._hosts_by_handshake_task) >= self._pool.pending_handshakes_max

    async def _establish_connection(
        self, client_socket: socket.socket, host: str, port: int, deadline: asyncio.Timeout
    ) -> None:
        if not self._services or not self._may_accept_from_host(host):
            return
        if not self._protocol.has_tls:
            await self._open_stream(client_socket, host, port, None)
            return
        if (build_greeting := self._services[0].before_tls) and not self._websocket_factory:
            await self._loop.sock_sendall(client_socket, build_greeting(self._listener_config.name))
        if (first_data := await self._peek(client_socket, _PEEKED_BYTES)).startswith(
            TLS_HANDSHAKE_FIRST_BYTE
        ):
            await self._open_with_tls(client_socket, host, port, deadline)
        elif has_proxy_signature(first_data):
            self.log_refusal(host, _UNLISTED_PROXY_REASON)
        elif first_data:
            self.log_refusal(host, f"it speaks clear text: {self._tls_required_advice()}")

    async def _open_with_tls(
        self, client_socket: socket.socket, host: str, port: int, deadline: asyncio.Timeout
    ) -> None:
        deadline.reschedule(None)  # The wait is not the client's fault.
        await self._pool.tls_handshake_slots.acquire(host)
        try:
            async with self._pool.tls_start_semaphore:
                await asyncio.sleep(0)
            deadline.reschedule(self._loop.time() + self._handshake_timeout_ms / 1_000)
            if client_socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != _TCP_ESTABLISHED:
                raise ConnectionAbortedError
            tls = self._get_current_tls()
            await self._open_stream(
                client_socket,
                host,
                port,
                tls.mutual_context if self._protocol.is_mutual else tls.context,
            )
        finally:
            self._pool.tls_handshake_slots.release(host)

    async def _open_stream(
        self, client_socket: socket.socket, host: str, port: int, context: ssl.SSLContext | None
    ) -> None:
        client_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._keepalive_s:
            enable_keepalive(client_socket, self._keepalive_s)
        if self._uses_small_buffers:  # Otherwise the kernel holds megabytes for each slow client.
            client_socket.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, MQTT_UNSENT_BYTES_MAX)
        peer = f"{_grpc_peer_name(host)}:{port}"
        # The stream is made first, because with TLS uvloop returns a protocol of its own.
        stream = LengthPrefixedStream() if self._listener_config.api == KAFKA else SocketStream()
        stream.on_proxy_header = partial(self.log_refusal, host, _UNLISTED_PROXY_REASON)
        websocket_layer = (
            self._websocket_factory(stream, refused=partial(self.log_refusal, host))
            if self._websocket_factory
            else None
        )
        if context is not None and self._listener_config.api in (MQTT, KAFKA):
            transport = await accept_tls(client_socket, context, websocket_layer or stream)
        else:
            transport, _ = await self._loop.connect_accepted_socket(
                lambda: websocket_layer or stream,
                socket.socket(fileno=client_socket.detach()),
                ssl=context,
            )
        with ExitStack() as cleanup_stack:
            cleanup_stack.callback(transport.abort)
            principal = _certificate_principal(transport)
            if self._uses_small_buffers and not transport.is_closing():
                transport.set_write_buffer_limits(MQTT_UNSENT_BYTES_MAX)
            # Other connections may have arrived meanwhile.
            if (
                websocket_layer and not await websocket_layer.opened
            ) or not self._may_accept_from_host(host):
                return
            cleanup_stack.pop_all()
        (service,) = self._services
        ((method, handler),) = service.streams.items()
        stream.call = IncomingCall(
            f"/{service.name}/{method}", principal, self._listener_config.name, peer
        )
        stream.user_shares = self._pool.user_connection_limit
        task = self._connection_tasks.start(stream.serve(handler), peer)
        assert task is not None  # `close` ends the handshakes first.
        self._connections_by_host[host] += 1
        self._pool.connection_counts_by_listener[self._listener_config.name] += 1
        task.add_done_callback(partial(self._on_connection_ended, transport, stream, host))
        if self._needs_login and stream.received_bytes > ORDINARY_LOGIN_BYTES_MAX:
            self._track_oversized_login(host, stream)
        elif self._needs_login:
            stream.on_oversized_login = partial(self._track_oversized_login, host)

    def _track_oversized_login(self, host: str, stream: SocketStream) -> None:
        """Track a connection that has sent unusually many bytes before logging in.

        If there are too many such connections, close one. This bounds the memory of the many connections
        that may be waiting for a password check.
        """
        pool = self._pool
        if len(pool.oversized_logins) >= LARGE_BEFORE_LOGIN_MAX:
            pool.oversized_logins = {
                login_stream: login_host
                for login_stream, login_host in pool.oversized_logins.items()
                if not login_stream.user
            }
        if len(pool.oversized_logins) >= LARGE_BEFORE_LOGIN_MAX:
            oldest_stream = oldest_client_of_busiest_address(pool.oversized_logins)
            self.log_refusal(
                pool.oversized_logins.pop(oldest_stream), "too many bytes before a login"
            )
            oldest_stream.abort()
        pool.oversized_logins[stream] = host

    def _tls_required_advice(self) -> str:
        if self._listener_config.api == KAFKA:
            return "security.protocol must be SASL_SSL or SSL"
        return f"its URL must begin with {self._protocol.scheme}://"

    def _may_accept_from_host(self, host: str) -> bool:
        if not self._pool.has_room(self._listener_config.name):
            self.log_refusal(
                host,
                f"the listeners have used up their {self._pool.size} connections (open.connections)",
            )
        elif (
            connection_count := self._connections_by_host[host]
        ) >= self._connections_per_address_max:
            self.log_refusal(
                host, f"it has {connection_count} connections (open.connections.per.address)"
            )
        else:
            return True
        return False

    def _on_connection_ended(
        self, transport: asyncio.Transport, stream: SocketStream, host: str, _: object
    ) -> None:
        stream.on_oversized_login = None
        self._pool.oversized_logins.pop(stream, None)
        self._pool.connection_counts_by_listener[self._listener_config.name] -= 1
        transport.abort()
        self._connections_by_host[host] -= 1
        if not self._connections_by_host[host]:
            del self._connections_by_host[host]


def _make_websocket_factory(listener: ListenerConfig, config: NodeConfig) -> partial[WebSocket]:
    # Other nodes start without wsproto.
    from streamlog.adapters.tcp.websocket import WebSocket
    from streamlog.adapters.tcp.websocket_upgrade import WebSocketUpgrader

    return partial(WebSocket, upgrades=WebSocketUpgrader(listener, config))


def _certificate_principal(transport: asyncio.Transport) -> Principal:
    """Return the user that the client's certificate names."""
    subject = (transport.get_extra_info("peercert") or {}).get("subject", ())
    common_names = [
        value for name_component in subject for key, value in name_component if key == "commonName"
    ]
    return Principal(PrincipalKind.USER, common_names[0]) if common_names else ANONYMOUS


def _grpc_peer_name(host: str) -> str:
    """Format a host as gRPC does, so that login limits and the audit log use one name for it."""
    host = host.removeprefix("::ffff:")
    return f"ipv6:%5B{host}%5D" if ":" in host else f"ipv4:{host}"
