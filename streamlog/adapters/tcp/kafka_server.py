"""Serves the sockets of a Kafka listener, which carry frames with a four-byte length over TCP or
TLS.

Each connection becomes one stream of the Kafka service. Only a limited amount is read ahead of the
handler, so the handler decides how much memory a client can use.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, cast

from replication.ports import (
    ANONYMOUS,
    Call,
    CallFailed,
    Principal,
    PrincipalKind,
    Service,
    StatusCode,
    StreamHandler,
)
from replication.tasks import TaskOwner, end
from replication.wakeup import Wakeup
from streamlog.adapters.grpc.server import split_address
from streamlog.adapters.tcp.acceptor import TLS_HANDSHAKE, Acceptor
from streamlog.adapters.tls.certificates import ListenerTls
from streamlog.model.settings.address import KAFKA, KAFKA_MTLS, ListenerConfig
from streamlog.model.settings.node import NodeConfig
from streamlog.model.shares import Shares, limit_within

READ_AHEAD_BYTES: Final = 64 << 10
LINGER_S: Final = 5.0
"""How long to continue after one side has closed, to handle earlier requests (acks=0) or to send
the last response.
"""
_LENGTH_BYTES: Final = 4
_JOIN_BELOW_BYTES: Final = 256 << 10
"""A larger message is not joined to its length, because the copy costs more than a system call."""

_LOG = logging.getLogger(__name__)


class KafkaListener(Acceptor):
    """Implements `replication.ports.Listener` for Kafka's clients."""

    def __init__(
        self,
        listener: ListenerConfig,
        services: Sequence[Service],
        config: NodeConfig,
        connections_max: int,
        tls: Callable[[], ListenerTls],
    ) -> None:
        """Prepare the listener. `tls` is called at each handshake to get the current certificates."""
        super().__init__(config.handshake_timeout_ms)
        self._listener, self._services, self._tls = listener, services, tls
        self._connections_max = connections_max
        self._per_address_max = config.open_connections_per_address or connections_max
        self._hosts: Counter[str] = Counter()
        self._users = Shares(limit_within(connections_max))
        self._serving = TaskOwner(
            lambda error: _LOG.error("defect", exc_info=error), handles_defects=True
        )
        self.address = ""

    async def listen(self, address: str) -> None:
        """Bind the address and start accepting connections. Raises OSError."""
        self.address = f"{address.rpartition(':')[0]}:{await self.bind(*split_address(address))}"

    async def close(self, grace_ms: float = 0) -> None:
        """Close all connections immediately.

        The grace period is ignored, because Kafka's connections never end on their own and clients
        retry their requests.
        """
        await super().close()
        await self._serving.stop()

    def refused(self, host: str, reason: str) -> None:
        if self._log_limit.allows(host, reason):
            _LOG.warning(
                "kafka_connection_closed",
                extra={"listener": self._listener.name, "peer": host, "reason": reason},
            )

    async def _connect(self, accepted: socket.socket, host: str) -> None:
        if not self._services or not self._has_room(host):
            return
        context, protocol = None, self._listener.protocol
        if protocol != KAFKA:
            if (first := await self._first_byte(accepted)) != TLS_HANDSHAKE:
                if first:
                    self.refused(
                        host, "it speaks clear text: security.protocol must be SASL_SSL or SSL"
                    )
                return
            context = self._tls().mutual if protocol == KAFKA_MTLS else self._tls().context
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        peer = f"{_grpc_peer_name(host)}:{accepted.getpeername()[1]}"
        stream = _Stream()  # With TLS, uvloop returns a protocol of its own.
        transport, _ = await self._loop.connect_accepted_socket(
            lambda: stream, socket.socket(fileno=accepted.detach()), ssl=context
        )
        if not self._has_room(host):  # Other connections may have arrived meanwhile.
            transport.abort()
            return
        (service,) = self._services
        ((method, handler),) = service.streams.items()
        principal = _certified(transport)
        stream.call = Call(f"/{service.name}/{method}", principal, self._listener.name, peer)
        stream.users = self._users
        task = self._serving.start(stream.serve(handler), peer)
        assert task is not None  # `close` ends the handshakes first.
        self._hosts[host] += 1
        task.add_done_callback(partial(self._ended, transport, host))

    def _has_room(self, host: str) -> bool:
        if len(self._serving) >= self._connections_max:
            self.refused(
                host, f"the listener has {self._connections_max} connections (open.connections)"
            )
        elif (count := self._hosts[host]) >= self._per_address_max:
            self.refused(host, f"it has {count} connections (open.connections.per.address)")
        else:
            return True
        return False

    def _ended(self, transport: asyncio.Transport, host: str, _: object) -> None:
        transport.abort()
        self._hosts[host] -= 1
        if not self._hosts[host]:
            del self._hosts[host]


class _Stream(asyncio.Protocol):
    """Implements `replication.ports.FramedStream`. Data sent to a disconnected client is dropped."""

    call: Call
    users: Shares
    """The listener's connections, by user."""

    def __init__(self) -> None:
        self._buffer, self._wanted = bytearray(), 0
        self._arrived, self._writable = Wakeup(), asyncio.Event()
        self._writable.set()
        self._is_paused = False
        self._user = ""
        self._lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def serve(self, handler: StreamHandler) -> None:
        handling = asyncio.ensure_future(handler(self))
        try:
            await asyncio.wait([handling, self._lost], return_when=asyncio.FIRST_COMPLETED)
            self._transport.close()
            await asyncio.wait([handling, self._lost], timeout=LINGER_S)
        finally:
            if self._user:
                self.users.give(self._user)
            await end(handling)
        if not handling.cancelled():
            handling.result()

    def claim(self, user: str) -> bool:
        if self._lost.done():  # `serve` may have ended. The last requests may still be handled.
            return True
        if self.users.fits(user):
            self._user = user
            self.users.take(user)
        return bool(self._user)

    @property
    def is_closed(self) -> bool:
        return self._lost.done()

    async def peek(self, count: int) -> tuple[int, bytes] | None:
        buffer = self._buffer
        if not await self._has(_LENGTH_BYTES):
            return None
        size = int.from_bytes(buffer[:_LENGTH_BYTES])
        stop = _LENGTH_BYTES + min(size, count)
        if len(buffer) < stop and not await self._has(stop):
            return None
        return size, bytes(buffer[_LENGTH_BYTES:stop])

    async def receive(self) -> bytes:
        stop = _LENGTH_BYTES + int.from_bytes(self._buffer[:_LENGTH_BYTES])
        if len(self._buffer) < stop and not await self._has(stop):
            raise CallFailed(StatusCode.CANCELLED, "the client is gone")
        frame = bytes(memoryview(self._buffer)[_LENGTH_BYTES:stop])
        del self._buffer[:stop]
        self._wanted = 0
        return frame

    async def send(self, message: bytes) -> None:
        length = len(message).to_bytes(_LENGTH_BYTES)
        for part in (length + message,) if len(message) < _JOIN_BELOW_BYTES else (length, message):
            if self._transport.is_closing():
                return
            self._transport.write(part)
        await self._writable.wait()

    def try_send(self, message: bytes) -> bool:
        if not self._writable.is_set():
            return False
        if not self._transport.is_closing():
            self._transport.write(len(message).to_bytes(_LENGTH_BYTES) + message)
        return True

    async def _has(self, size: int) -> bool:
        self._wanted = size
        while len(self._buffer) < size and not self._lost.done():
            if self._is_paused:
                self._is_paused = False
                self._transport.resume_reading()
            await self._arrived.wait()
        return len(self._buffer) >= size

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        if len(self._buffer) >= self._wanted:
            self._arrived.notify()
        if len(self._buffer) >= self._wanted + READ_AHEAD_BYTES and not self._is_paused:
            self._is_paused = True
            self._transport.pause_reading()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._lost.set_result(None)
        self._arrived.notify()
        self._writable.set()


def _certified(transport: asyncio.Transport) -> Principal:
    """Return the user that the client's certificate names."""
    subject = (transport.get_extra_info("peercert") or {}).get("subject", ())
    names = [value for part in subject for key, value in part if key == "commonName"]
    return Principal(PrincipalKind.USER, names[0]) if names else ANONYMOUS


def _grpc_peer_name(host: str) -> str:
    """Format a host as gRPC does, so that both protocols share its login limit and its audit name."""
    host = host.removeprefix("::ffff:")
    return f"ipv6:%5B{host}%5D" if ":" in host else f"ipv4:{host}"
