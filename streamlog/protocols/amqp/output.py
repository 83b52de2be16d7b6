"""Collects the frames for one client, and writes them once in each turn of the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from replication.ports import ByteStream
from streamlog.protocols.amqp.methods import method_frame

WRITE_BYTES: Final = 256 << 10
"""Frames are written before the end of the turn once they have this size together."""


class Output:
    """The outgoing frames of a connection."""

    def __init__(self, stream: ByteStream, on_change: Callable[[], None]) -> None:
        """`on_change` is called after each write that must wait, and when the client catches up."""
        self._stream, self._on_change = stream, on_change
        self._call_soon = asyncio.get_running_loop().call_soon
        self._frames: list[bytes] = []
        self._size, self._is_ended = 0, False
        self.is_full = False
        """Whether the client has fallen behind, so that deliveries must pause."""
        self.written_bytes = 0
        stream.on_writable = self._caught_up

    def add(self, frames: bytes) -> None:
        """Send whole frames, after all that were added before."""
        if not self._frames:
            self._call_soon(self._write)
        self._frames.append(frames)
        self._size += len(frames)
        if self._size >= WRITE_BYTES:
            self._write()

    def method(self, channel: int, name: str, *arguments: object) -> None:
        """Send a method."""
        self.add(method_frame(channel, name, *arguments))

    def end(self) -> None:
        """Write the frames that are waiting, and drop all later ones."""
        self._write()
        self._is_ended = True

    def _write(self) -> None:
        data, self._frames, self._size = b"".join(self._frames), [], 0
        self.written_bytes += len(data)
        if data and not self._is_ended and not self._stream.write(data):
            self.is_full = True
            self._on_change()

    def _caught_up(self) -> None:
        if self.is_full:
            self.is_full = False
            self._on_change()
