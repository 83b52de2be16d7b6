"""Lets protocols that run on TCP read and write a continuous byte stream, also in the simulator.

A TCP listener provides a `ByteStream` itself. The simulator's network carries messages, and
each of them is treated as an arbitrary piece of the stream.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from replication.ports import ByteStream, CallFailed, ServerStream
from replication.tasks import cancel_and_wait
from replication.wakeup import Wakeup

PIECE_BYTES_MAX: Final = 64 << 10
LINGER_S: Final = 5.0


async def serve_byte_stream(
    handler: Callable[[ByteStream], Awaitable[None]], stream: ServerStream
) -> None:
    """Run a handler that expects a `ByteStream`, such as a TCP connection.

    If the stream carries separate messages instead, as in the simulator, it is wrapped as a `ByteStream`.
    """
    if isinstance(stream, ByteStream):
        await handler(stream)
        return
    byte_stream = _MessageByteStream(stream)
    send_task = asyncio.ensure_future(byte_stream.send_all())
    receive_task = asyncio.ensure_future(byte_stream.receive_all())
    try:
        await handler(byte_stream)
        byte_stream.finish()
        await asyncio.wait([send_task], timeout=LINGER_S)
    finally:
        receive_task.cancel()
        await cancel_and_wait(send_task)
        await cancel_and_wait(receive_task)


class _MessageByteStream:
    """Presents a stream of separate messages, such as the simulator's, as a continuous `ByteStream`."""

    def __init__(self, stream: ServerStream) -> None:
        self._stream = stream
        self.call = stream.call
        self.buffer = bytearray()
        self.received_bytes = 0
        self.on_writable: Callable[[], None] | None = None
        self.on_input: Callable[[], None] | None = None
        self._send_buffer = bytearray()
        self._sender_wakeup = Wakeup()
        self._wanted_bytes = 0
        self._receiver_wakeup = Wakeup()
        self._data_arrived_wakeup = Wakeup()
        self._is_finished = self.is_closed = self.is_paused = False

    @property
    def unsent_bytes(self) -> int:
        return len(self._send_buffer)

    def claim(self, user: str) -> bool:
        del user  # Such a network has no limit on connections.
        return True

    async def fill(self, size: int) -> bool:
        self._wanted_bytes = size
        while len(self.buffer) < size and not self.is_closed:
            self._receiver_wakeup.notify()
            await self._data_arrived_wakeup.wait()
        return len(self.buffer) >= size

    async def receive_all(self) -> None:
        """Append incoming messages to `buffer` until the stream ends.

        This runs as its own task, because cancelling a `receive` would abandon the whole stream.
        """
        with suppress(CallFailed):
            while (chunk := await self._stream.receive()) is not None:
                self.buffer += chunk
                self.received_bytes += len(chunk)
                if self.on_input is not None:
                    self.on_input()
                if self.buffer:
                    self._data_arrived_wakeup.notify()
                while len(self.buffer) >= self._wanted_bytes + PIECE_BYTES_MAX:
                    self.is_paused = True
                    await self._receiver_wakeup.wait()
                self.is_paused = False
        self.is_closed = True
        self._data_arrived_wakeup.notify()

    def write(self, data: bytes) -> bool:
        self._send_buffer += data
        self._sender_wakeup.notify()
        return len(self._send_buffer) <= PIECE_BYTES_MAX

    def finish(self) -> None:
        self._is_finished = True
        self._sender_wakeup.notify()

    async def send_all(self) -> None:
        with suppress(CallFailed):
            while self._send_buffer or not self._is_finished:
                if not (chunk := bytes(self._send_buffer[:PIECE_BYTES_MAX])):
                    await self._sender_wakeup.wait()
                    continue
                await self._stream.send(chunk)
                del self._send_buffer[: len(chunk)]
                if not self._send_buffer and self.on_writable is not None:
                    self.on_writable()
