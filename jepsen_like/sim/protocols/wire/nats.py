"""This module is a client of NATS."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final, NamedTuple, NoReturn

from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.wire.client import LiveClient

GROUP: Final = "listeners"


class Operation(NamedTuple):
    """The words of a line from the node, and the payload of a MSG."""

    words: list[bytes]
    payload: bytes


class NatsClient(LiveClient[Operation]):
    """A PONG confirms all earlier messages and subscriptions."""

    protocol, listener, service = "NATS", "nats", "Nats"
    addresses = (seen.NEWS,)
    _is_open = False

    async def open(self) -> None:
        options = json.dumps({"verbose": False, "protocol": 1, "auth_token": self.load.secret})
        await self._flush(f"CONNECT {options}\r\n".encode())
        self._is_open = True

    async def send(self, messages: Sequence[seen.Message]) -> None:
        start = f"PUB {seen.NEWS} {seen.BODY_BYTES}\r\n".encode()
        await self._flush(*(start + each.body + b"\r\n" for each in messages))
        for each in messages:
            self.confirmed(each)

    async def listen(self) -> NoReturn:
        """Subscribe once alone, and once as a member of the queue group."""
        subjects = [(self.rng.choice([seen.NEWS, "*", ">"]), group) for group in ("", GROUP)]
        lines = [
            f"SUB {subject} {group} {sid}\r\n" for sid, (subject, group) in enumerate(subjects)
        ]
        subscriptions = [self._subscription(group) for _, group in subjects]
        await self._flush("".join(lines).encode())
        for each in subscriptions:
            each.confirmed = self.note("has subscribed")
        while True:
            await self._next()

    async def _flush(self, *operations: bytes) -> None:
        await self._write(*operations, b"PING\r\n")
        while await self._next() != b"PONG":
            pass

    async def _next(self) -> bytes:
        """Handle the next operation, and return its name."""
        words, payload = await self._read()
        if words[0] == b"MSG":
            self._heard(self.subscriptions[int(words[2])], payload)
        elif words[0] == b"PING":
            await self._write(b"PONG\r\n")
        elif words[0] == b"-ERR":
            # Clients try another node after an error in their login, but give up after a later one.
            is_temporary = not (self._is_open or b"Authorization" in words[1])
            self.refused(b" ".join(words).decode(), is_temporary=is_temporary)
        return words[0]

    def _take(self, buffer: bytearray) -> Operation | None:
        if (at := buffer.find(b"\r\n") + 2) < 2:
            return None
        words = bytes(buffer[:at]).split()
        if len(buffer) < (end := at + int(words[-1]) + 2 if words[0] == b"MSG" else at):
            return None
        payload = bytes(buffer[at : end - 2])
        del buffer[:end]
        return Operation(words, payload)
