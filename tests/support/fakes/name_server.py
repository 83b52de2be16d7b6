"""A name server on loopback for IPv4 addresses that a test changes."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

HEADER_BYTES = 12
ANSWER, NO_SUCH_NAME = 0x8580, 3
A_RECORD = 1


class NameServer(asyncio.DatagramProtocol):
    """Answers with what `addresses` says at the moment; whatever is not there does not exist."""

    def __init__(self) -> None:
        self.addresses: dict[str, str] = {}
        self._transport: Any = None

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    @property
    def port(self) -> int:
        port: int = self._transport.get_extra_info("sockname")[1]
        return port

    def target(self, name: str, port: int) -> str:
        """What gRPC connects to when it shall ask this server for the name."""
        return f"dns://127.0.0.1:{self.port}/{name}:{port}"

    def datagram_received(self, data: bytes, sender: Any) -> None:
        labels, at = [], HEADER_BYTES
        while length := data[at]:
            labels.append(data[at + 1 : at + 1 + length].decode())
            at += 1 + length
        question = data[HEADER_BYTES : at + 5]
        (kind,) = struct.unpack_from("!H", data, at + 1)
        address = self.addresses.get(".".join(labels))
        record = b""
        if address is not None and kind == A_RECORD:
            record = struct.pack("!HHHIH", 0xC000 | HEADER_BYTES, A_RECORD, 1, 1, 4)
            record += socket.inet_aton(address)
        flags = ANSWER if address is not None else ANSWER | NO_SUCH_NAME
        header = data[:2] + struct.pack("!HHHHH", flags, 1, bool(record), 0, 0)
        self._transport.sendto(header + question + record, sender)


@asynccontextmanager
async def name_server() -> AsyncIterator[NameServer]:
    loop = asyncio.get_running_loop()
    transport, names = await loop.create_datagram_endpoint(NameServer, ("127.0.0.1", 0))
    try:
        yield names
    finally:
        transport.close()
