"""Finds the connections that gRPC has accepted, so that they can be inspected and closed.

gRPC has no hook for its connections, so this module searches the process's descriptors in /proc.
The search runs on the event loop in short slices. None of its calls block, and a thread would have
to reacquire the GIL from a busy loop after each one.

gRPC may close a descriptor at any moment, and its number may then be reused. Invariant: only a
duplicate that has been verified to be the same socket is ever shut down.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
import time
from collections.abc import AsyncIterator, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final, TypeVar

from streamlog.model.hosts import ip_address_of_peer, is_wildcard_address

DESCRIPTORS_DIRECTORY: Final = "/proc/self/fd"
TIME_SLICE_S: Final = 0.002
_TCP_INFO_BYTES_RECEIVED: Final = struct.Struct("128xQ")
"""`tcpi_bytes_received` in `struct tcp_info`, since Linux 4.1."""
_LINGER_RESET: Final = struct.pack("ii", 1, 0)
"""The SO_LINGER value that resets a connection. Without it, a writing client would wait for
minutes.
"""

PeerAddress = tuple[str, int]
"""The IP address and port of a client."""
Item = TypeVar("Item")


async def iterate_in_time_slices(elements: Iterable[Item]) -> AsyncIterator[Item]:
    """Yield the items, and let other tasks run after each TIME_SLICE_S of work."""
    began_s = time.monotonic()
    for element in elements:
        yield element
        if time.monotonic() - began_s > TIME_SLICE_S:
            await asyncio.sleep(0)
            began_s = time.monotonic()


@lru_cache(maxsize=4_096)
def parse_grpc_peer(uri: str) -> PeerAddress:
    """Parse a gRPC peer string, such as "ipv4:127.0.0.1:80", into an IP address and a port.

    The string "unknown" gives ("", 0).
    """
    port = uri.partition(":")[2].rpartition(":")[2]
    return _normalize_ip_address(ip_address_of_peer(uri)), int(port or 0)


def _normalize_ip_address(host: str) -> str:
    return host.partition("%")[0].removeprefix("::ffff:")


@dataclass(slots=True, eq=False)
class AcceptedSocket:
    """A connection that gRPC accepted. gRPC still owns the descriptor."""

    descriptor: int
    identity: str
    """The target of the descriptor's link in /proc, in the form "socket:[INODE]"."""
    peer: PeerAddress
    first_seen_at_s: float = field(default_factory=time.monotonic)
    released_bytes: int = 0
    """The number of bytes that the connection had received when it was last seen without an open call.

    gRPC no longer buffers these bytes, so they do not count against the limit on memory.
    """

    def received_bytes(self) -> int:
        """Return the number of bytes received on the connection, or 0 if it is closed."""
        with suppress(OSError, struct.error), _borrow_socket(self.descriptor) as borrowed_socket:
            tcp_info = borrowed_socket.getsockopt(
                socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_BYTES_RECEIVED.size
            )
            if _descriptor_identity(self.descriptor) == self.identity:
                return int(_TCP_INFO_BYTES_RECEIVED.unpack(tcp_info)[0])
        return 0

    def shut_down(self) -> None:
        """Shut the connection down. To gRPC it looks as if the client had disconnected."""
        with suppress(OSError), self.duplicate() as duplicate_socket:
            duplicate_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET)
            duplicate_socket.shutdown(socket.SHUT_RDWR)

    @contextmanager
    def duplicate(self) -> Iterator[socket.socket]:
        """Duplicate the descriptor, check that it is still this connection's, and yield it as a socket.

        Raises OSError if gRPC has closed the connection, even if the descriptor's number was reused.
        """
        duplicate_descriptor = os.dup(self.descriptor)
        try:
            if _descriptor_identity(duplicate_descriptor) != self.identity:
                raise ConnectionAbortedError
            with _borrow_socket(duplicate_descriptor) as duplicate_socket:
                yield duplicate_socket
        finally:
            os.close(duplicate_descriptor)


class AcceptedSocketFinder:
    """Finds the sockets that belong to one gRPC listener."""

    def __init__(self, hosts: Collection[str], port: int) -> None:
        """Watch the listener that is bound to `port` on the IP addresses in `hosts`."""
        self._hosts = (
            None if any(map(is_wildcard_address, hosts)) else set(map(_normalize_ip_address, hosts))
        )
        self._port = port
        self._sockets_by_identity: dict[str, AcceptedSocket | None] = {}

    async def find_connections(self) -> list[AcceptedSocket]:
        """Return the listener's open connections, oldest first. Raises OSError.

        A connection is represented by the same object in every call.
        """
        sockets_by_identity: dict[str, AcceptedSocket | None] = {}
        with os.scandir(DESCRIPTORS_DIRECTORY) as entries:
            async for entry in iterate_in_time_slices(entries):
                with suppress(OSError):  # Closed meanwhile, or not connected.
                    identity = _descriptor_identity(descriptor := int(entry.name))
                    if identity in self._sockets_by_identity:
                        sockets_by_identity[identity] = self._sockets_by_identity[identity]
                    elif identity.startswith("socket:"):
                        accepted_socket = self._as_accepted_socket(descriptor, identity)
                        if _descriptor_identity(descriptor) == identity:
                            sockets_by_identity[identity] = accepted_socket
        self._sockets_by_identity = sockets_by_identity
        return sorted(
            filter(None, sockets_by_identity.values()),
            key=lambda connection: connection.first_seen_at_s,
        )

    def listening_sockets(self) -> Iterator[socket.socket]:
        """Yield the gRPC server's listening sockets. The server must not stop during the iteration."""
        with os.scandir(DESCRIPTORS_DIRECTORY) as entries:
            descriptors = [int(entry.name) for entry in entries]
        for descriptor in descriptors:
            with suppress(OSError), _borrow_socket(descriptor) as borrowed_socket:
                if self._belongs_to_listener(borrowed_socket) and borrowed_socket.getsockopt(
                    socket.SOL_SOCKET, socket.SO_ACCEPTCONN
                ):
                    yield borrowed_socket

    def _belongs_to_listener(self, borrowed_socket: socket.socket) -> bool:
        local_address = borrowed_socket.getsockname()
        return local_address[1:2] == (self._port,) and (
            not self._hosts or _normalize_ip_address(local_address[0]) in self._hosts
        )

    def _as_accepted_socket(self, descriptor: int, identity: str) -> AcceptedSocket | None:
        with _borrow_socket(descriptor) as borrowed_socket:
            belongs_to_listener = self._belongs_to_listener(borrowed_socket)
            peer = borrowed_socket.getpeername()
        if not belongs_to_listener:
            return None
        return AcceptedSocket(descriptor, identity, (_normalize_ip_address(peer[0]), peer[1]))


def _descriptor_identity(descriptor: int) -> str:
    return os.readlink(f"{DESCRIPTORS_DIRECTORY}/{descriptor}")  # noqa: PTH115 - a Path costs more than the call


@contextmanager
def _borrow_socket(descriptor: int) -> Iterator[socket.socket]:
    """Wrap a descriptor in a socket object for the block, without taking ownership of it."""
    # With AF_INET6, Python's address buffer is large enough for both families.
    borrowed_socket = socket.socket(socket.AF_INET6, socket.SOCK_STREAM, 0, fileno=descriptor)
    try:
        yield borrowed_socket
    finally:
        borrowed_socket.detach()
