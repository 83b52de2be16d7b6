"""Accepts connections from nodes or clients, and owns each until its TLS handshake ends.

The event loop's own server is not used, for three reasons. It hides handshakes that are in progress
or have failed. It cannot reload its CAs. It also cannot accept TLS and clear text on one port,
which this module distinguishes by the first byte.

At the limit on handshakes, a new connection evicts the oldest handshake of the address that has the
most. Refusing the new connection instead would let silent clients lock nodes out.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import Final, cast

from streamlog.adapters.peers.trust import PeerTrust
from streamlog.adapters.tls.certificates import PeerTls, tls_error_text
from streamlog.model.log_limit import LogRateLimiter
from streamlog.model.proxy_header import HEADER_BYTES_MAX, ProxyHeader, parse_header
from streamlog.model.settings.proxies import IpNetwork
from streamlog.serving.turns import oldest_client_of_busiest_address

HANDSHAKES_MAX: Final = 256
HANDSHAKES_PER_ADDRESS_MAX: Final = 128
_ACCEPTS_PER_LOOP_ITERATION: Final = 8
"""The most connections accepted per iteration of the event loop. A handshake takes about 1 ms."""
_ACCEPT_PAUSE_S: Final = 0.1
TLS_HANDSHAKE_FIRST_BYTE: Final = b"\x16"
"""The first byte of a TLS handshake (RFC 8446 §5.1)."""
_BACKLOG: Final = 16_384
"""The `listen` backlog: how many connections may wait to be accepted.

The kernel lowers this to net.core.somaxconn.
"""
_FREE_PORT_BIND_ATTEMPTS: Final = 16

_HUNG_UP_REASON: Final = (
    "it hung up in the handshake; it may not trust this node's CA, or have timed out"
)

_LOG = logging.getLogger(__name__)


class Acceptor(ABC):
    """The base class of TCP listeners. It accepts sockets, and limits the handshakes in progress.

    Invariant: every accepted socket is owned by a handshake task or by a transport, or is closed.
    """

    def __init__(self, timeout_ms: int, proxies: Sequence[IpNetwork] = ()) -> None:
        """Create an acceptor that allows `timeout_ms` for each handshake.

        Connections from the networks in `proxies` must begin with a PROXY protocol header.
        """
        self._handshake_timeout_ms = timeout_ms
        self._proxy_networks = proxies
        self._loop = asyncio.get_running_loop()
        self._listening_sockets: list[socket.socket] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._hosts_by_handshake_task: dict[asyncio.Task[None], str] = {}
        """The client's host for each handshake in progress, oldest first."""
        self._log_limit = LogRateLimiter(time.monotonic)

    async def bind(self, host: str, port: int) -> int:
        """Listen on every address of the host, and return the port.

        For port 0, the system chooses one. Raises OSError with the errno, the reason and host:port.
        """
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        try:
            self._listening_sockets = await _bind_all_addresses(host, port)
        except socket.gaierror as error:
            raise OSError(errno.EADDRNOTAVAIL, str(error.strerror), address) from error
        except OSError as error:
            raise OSError(error.errno, error.strerror, address) from error
        for listening_socket in self._listening_sockets:
            self._start_accepting(listening_socket)
        return int(self._listening_sockets[0].getsockname()[1])

    async def close(self) -> None:
        """Release the port, and cancel the handshakes in progress."""
        sockets = self._listening_sockets
        self._listening_sockets = []
        for listening_socket in sockets:
            self._loop.remove_reader(listening_socket.fileno())
            listening_socket.close()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    @abstractmethod
    def log_refusal(self, host: str, reason: str) -> None:
        """Log that a connection from this host was refused."""

    @abstractmethod
    def _is_at_handshake_limit(self, host: str) -> bool:
        """Return whether a handshake in progress must be cancelled before this host can start one."""

    @abstractmethod
    async def _establish_connection(
        self, client_socket: socket.socket, host: str, port: int, deadline: asyncio.Timeout
    ) -> None:
        """Run the TLS handshake, if any, and hand the socket to an asyncio transport. Raises OSError.

        To refuse the connection, return without detaching the socket. It is then closed.
        """

    def _start_accepting(self, listening_socket: socket.socket) -> None:
        if listening_socket in self._listening_sockets:
            self._loop.add_reader(
                listening_socket.fileno(), self._accept_waiting_sockets, listening_socket
            )

    def _accept_waiting_sockets(self, listening_socket: socket.socket) -> None:
        for _ in range(_ACCEPTS_PER_LOOP_ITERATION):
            try:
                client_socket, (host, port, *_) = listening_socket.accept()
            except (BlockingIOError, ConnectionError):
                return
            except OSError:  # out of descriptors or memory; the socket stays readable
                self._loop.remove_reader(listening_socket.fileno())
                self._loop.call_later(_ACCEPT_PAUSE_S, self._start_accepting, listening_socket)
                return
            client_socket.setblocking(False)
            self._evict_handshake_if_full(host)
            task = self._loop.create_task(self._run_handshake(client_socket, host, port))
            self._tasks.add(task)
            self._hosts_by_handshake_task[task] = host
            task.add_done_callback(partial(self._on_handshake_ended, client_socket))

    def _evict_handshake_if_full(self, host: str) -> None:
        if self._is_at_handshake_limit(host):
            oldest_handshake = oldest_client_of_busiest_address(self._hosts_by_handshake_task)
            oldest_handshake.cancel()
            self.log_refusal(
                self._hosts_by_handshake_task.pop(oldest_handshake),
                "too many handshakes are under way",
            )

    def _on_handshake_ended(self, client_socket: socket.socket, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._hosts_by_handshake_task.pop(task, None)
        client_socket.close()

    async def _run_handshake(self, client_socket: socket.socket, host: str, port: int) -> None:
        try:
            async with asyncio.timeout(self._handshake_timeout_ms / 1_000) as deadline:
                if self._is_proxy(host):
                    if (header := await self._read_proxy_header(client_socket, host)) is None:
                        return
                    host, port = header.client or (host, port)
                    self._hosts_by_handshake_task[
                        cast("asyncio.Task[None]", asyncio.current_task())
                    ] = host
                await self._establish_connection(client_socket, host, port, deadline)
        except TimeoutError:
            self.log_refusal(
                host, f"no handshake within {self._handshake_timeout_ms} ms (handshake.timeout.ms)"
            )
        except ConnectionError:
            self.log_refusal(host, _HUNG_UP_REASON)
        except OSError as error:
            self.log_refusal(host, tls_error_text(error))
        except Exception:
            _LOG.exception("defect", extra={"peer": host})

    def _is_proxy(self, host: str) -> bool:
        if not self._proxy_networks:
            return False
        address = ip_address(host.removeprefix("::ffff:"))
        return any(address in network for network in self._proxy_networks)

    async def _read_proxy_header(
        self, client_socket: socket.socket, host: str
    ) -> ProxyHeader | None:
        """Read the PROXY protocol header, but no bytes after it. Return None to refuse the connection."""
        consumed_data = b""
        # A health check may connect and leave without a word, and that is not worth a log line.
        with suppress(ConnectionError):
            while peeked_data := await self._peek(client_socket, HEADER_BYTES_MAX):
                try:
                    header = parse_header(consumed_data + peeked_data)
                except ValueError as error:
                    self.log_refusal(host, f"{error}, and proxy.protocol lists its address")
                    break
                if header is not None:
                    client_socket.recv(header.size_bytes - len(consumed_data))
                    return header
                consumed_data += client_socket.recv(len(peeked_data))
        return None

    async def _peek(self, client_socket: socket.socket, bytes_max: int = 1) -> bytes:
        """Wait for the next bytes, and return them without consuming them."""
        readable_event = asyncio.Event()
        self._loop.add_reader(client_socket.fileno(), readable_event.set)
        try:
            await readable_event.wait()
        finally:
            self._loop.remove_reader(client_socket.fileno())
        return client_socket.recv(bytes_max, socket.MSG_PEEK)


class PeerAcceptor(Acceptor):
    """Accepts the connections of other nodes on the peer port."""

    def __init__(
        self,
        trust: PeerTrust,
        timeout_ms: int,
        protocol: Callable[[PeerTls | None], asyncio.Protocol],
    ) -> None:
        """Create the acceptor. `protocol` creates the `asyncio.Protocol` for each connection.

        It is called with this node's certificates, or with None if the connection uses clear text.
        """
        super().__init__(timeout_ms)
        self._peer_trust = trust
        self._protocol_factory = protocol

    def log_refusal(self, host: str, reason: str) -> None:
        if self._log_limit.allows(host, reason):
            _LOG.warning("peer_tls_refused", extra={"peer": host, "reason": reason})

    def _is_at_handshake_limit(self, host: str) -> bool:
        hosts = list(self._hosts_by_handshake_task.values())
        return len(hosts) >= HANDSHAKES_MAX or hosts.count(host) >= HANDSHAKES_PER_ADDRESS_MAX

    async def _establish_connection(
        self, client_socket: socket.socket, host: str, port: int, deadline: asyncio.Timeout
    ) -> None:
        del port, deadline  # A node's TLS handshake is never queued, so its deadline stays.
        first_byte = None if self._peer_trust.tls is None else await self._peek(client_socket)
        if first_byte == b"":
            return  # a probe of the port
        tls = self._peer_trust.tls if first_byte == TLS_HANDSHAKE_FIRST_BYTE else None
        if tls is None and self._peer_trust.is_tls_required:
            self.log_refusal(host, "it speaks clear text, and peer.tls is required")
            return
        protocol = self._protocol_factory(tls)
        try:
            await self._loop.connect_accepted_socket(
                lambda: protocol,
                socket.socket(fileno=client_socket.detach()),
                ssl=None if tls is None else tls.server_context,
            )
        except asyncio.CancelledError:
            protocol.connection_lost(None)  # uvloop closes the transport without this call.
            raise


async def _bind_all_addresses(host: str, port: int) -> list[socket.socket]:
    """Return a listening socket for each address of the host, all on the same port."""
    address_infos = await asyncio.get_running_loop().getaddrinfo(
        host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    bind_targets = list(
        dict.fromkeys((family, socket_address) for family, _, _, _, socket_address in address_infos)
    )
    for attempt in range(_FREE_PORT_BIND_ATTEMPTS):
        sockets: list[socket.socket] = []
        try:
            for family, target in bind_targets:
                chosen_port = sockets[0].getsockname()[1] if sockets else port
                sockets.append(_listening_socket(family, (target[0], chosen_port, *target[2:])))
            return sockets
        except OSError as error:
            for opened_socket in sockets:
                opened_socket.close()
            # The port that the system chose for one address may be taken on another.
            if port or error.errno != errno.EADDRINUSE or attempt == _FREE_PORT_BIND_ATTEMPTS - 1:
                raise
    raise AssertionError("the last attempt returns or raises")


def _listening_socket(family: int, socket_address: tuple[object, ...]) -> socket.socket:
    listening_socket = socket.socket(family, socket.SOCK_STREAM)
    try:
        listening_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            # As in gRPC, the IPv6 wildcard also accepts IPv4.
            listening_socket.setsockopt(
                socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, int(socket_address[0] != "::")
            )
        listening_socket.setblocking(False)
        listening_socket.bind(socket_address)
        listening_socket.listen(_BACKLOG)
    except BaseException:
        listening_socket.close()
        raise
    return listening_socket
