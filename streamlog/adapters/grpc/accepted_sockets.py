"""The connections that gRPC accepted. It has no hook for them, so they are found among the descriptors of
this process, as Linux shows them.

That is done on the loop, in slices: no call here waits for anything, and a thread would have to win the
interpreter back from a busy loop after each one.

Invariant: gRPC may close a descriptor at any moment, and its number may be used again; only a duplicate
that proved to be the same socket is ever shut down.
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
from urllib.parse import unquote

from streamlog.model.settings.address import is_unspecified

DESCRIPTORS: Final = "/proc/self/fd"
SLICE_S: Final = 0.002
_BYTES_RECEIVED: Final = struct.Struct("128xQ")
"""`tcpi_bytes_received` in `struct tcp_info`, since Linux 4.1."""
_RESET: Final = struct.pack("ii", 1, 0)
"""Without a reset at the close, a client that is in the middle of a write waits for minutes."""

Peer = tuple[str, int]
"""IP address and port."""
Item = TypeVar("Item")


async def in_slices(items: Iterable[Item]) -> AsyncIterator[Item]:
    """Other tasks run after each SLICE_S of work on them."""
    began_s = time.monotonic()
    for item in items:
        yield item
        if time.monotonic() - began_s > SLICE_S:
            await asyncio.sleep(0)
            began_s = time.monotonic()


@lru_cache(maxsize=4_096)
def peer_of(uri: str) -> Peer:
    """Of gRPC's "ipv4:127.0.0.1:80" or "ipv6:%5B::1%5D:80"; ("", 0) of its "unknown"."""
    host, _, port = unquote(uri).partition(":")[2].rpartition(":")
    return _plain(host.strip("[]")), int(port or 0)


def _plain(host: str) -> str:
    return host.partition("%")[0].removeprefix("::ffff:")


@dataclass(slots=True, eq=False)
class AcceptedSocket:
    """It stays gRPC's."""

    descriptor: int
    identity: str
    """Where its link in DESCRIPTORS points: "socket:[INODE]"."""
    peer: Peer
    found_s: float = field(default_factory=time.monotonic)
    released_bytes: int = 0
    """Of those received, so many are known not to be in memory any more."""

    def received_bytes(self) -> int:
        """Since it was accepted; 0 when it is closed."""
        with suppress(OSError, struct.error), _borrowed(self.descriptor) as seen:
            info = seen.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_RECEIVED.size)
            if _identity(self.descriptor) == self.identity:
                return int(_BYTES_RECEIVED.unpack(info)[0])
        return 0

    def shut_down(self) -> None:
        """To gRPC it is as if the client had gone."""
        with suppress(OSError), self.duplicate() as same:
            same.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
            same.shutdown(socket.SHUT_RDWR)

    @contextmanager
    def duplicate(self) -> Iterator[socket.socket]:
        """Lend a descriptor that is certain to be this connection. Raises OSError if it is closed."""
        duplicate = os.dup(self.descriptor)
        try:
            if _identity(duplicate) != self.identity:
                raise ConnectionAbortedError
            with _borrowed(duplicate) as same:
                yield same
        finally:
            os.close(duplicate)


class AcceptedSockets:
    """Of one listener."""

    def __init__(self, hosts: Collection[str], port: int) -> None:
        """`hosts`: the IP addresses that it is bound to."""
        self._hosts = None if any(map(is_unspecified, hosts)) else set(map(_plain, hosts))
        self._port = port
        self._seen: dict[str, AcceptedSocket | None] = {}

    async def find(self) -> list[AcceptedSocket]:
        """Oldest first; a connection is the same object each time. Raises OSError."""
        seen: dict[str, AcceptedSocket | None] = {}
        with os.scandir(DESCRIPTORS) as entries:
            async for entry in in_slices(entries):
                with suppress(OSError):  # Closed meanwhile, or not connected.
                    identity = _identity(descriptor := int(entry.name))
                    if identity in self._seen:
                        seen[identity] = self._seen[identity]
                    elif identity.startswith("socket:"):
                        found = self._accepted(descriptor, identity)
                        if _identity(descriptor) == identity:
                            seen[identity] = found
        self._seen = seen
        return sorted(filter(None, seen.values()), key=lambda each: each.found_s)

    def listening(self) -> Iterator[socket.socket]:
        """Lend each of the listener's own sockets. gRPC must not close them meanwhile."""
        with os.scandir(DESCRIPTORS) as entries:
            descriptors = [int(entry.name) for entry in entries]
        for descriptor in descriptors:
            with suppress(OSError), _borrowed(descriptor) as seen:
                if self._is_here(seen) and seen.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                    yield seen

    def _is_here(self, seen: socket.socket) -> bool:
        local = seen.getsockname()
        return local[1:2] == (self._port,) and (not self._hosts or _plain(local[0]) in self._hosts)

    def _accepted(self, descriptor: int, identity: str) -> AcceptedSocket | None:
        with _borrowed(descriptor) as seen:
            is_here, peer = self._is_here(seen), seen.getpeername()
        if not is_here:
            return None
        return AcceptedSocket(descriptor, identity, (_plain(peer[0]), peer[1]))


def _identity(descriptor: int) -> str:
    return os.readlink(f"{DESCRIPTORS}/{descriptor}")  # noqa: PTH115 - a Path costs more than the call


@contextmanager
def _borrowed(descriptor: int) -> Iterator[socket.socket]:
    # As IPv6, Python has room for the addresses of both families.
    seen = socket.socket(socket.AF_INET6, socket.SOCK_STREAM, 0, fileno=descriptor)
    try:
        yield seen
    finally:
        seen.detach()
