"""Turns a client's socket into a stream of bytes, or of frames that begin with their length.

Only a limited amount is read ahead of the handler, so the handler decides how much memory a client
can use. Data that is sent to a disconnected client is dropped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, cast

from replication.pieces import join_small_parts
from replication.ports import CallFailed, IncomingCall, StatusCode, StreamHandler
from replication.wakeup import Wakeup
from streamlog.model.proxy_header import has_proxy_signature
from streamlog.model.shares import SharedLimit

READ_AHEAD_BYTES: Final = 64 << 10
ORDINARY_LOGIN_BYTES_MAX: Final = 4 << 10
"""The most bytes that a client normally sends before it has logged in.

A node allows only a limited number of connections that send more than this without a login.
"""
LINGER_S: Final = 5.0
"""How long a connection's handler or socket may continue after the other of the two has ended.

This gives the handler time for requests that arrived earlier (acks=0), and the socket time to send
the last response.
"""
_LENGTH_PREFIX_BYTES: Final = 4


class SocketStream(asyncio.Protocol):
    """A client's socket as a raw stream of bytes, for protocols that parse their own framing.

    It implements `replication.ports.ByteStream`.
    """

    __slots__ = (
        "_data_arrived",
        "_handler_timeout",
        "_output_drained",
        "_transport",
        "_wanted_bytes",
        "buffer",
        "call",
        "is_closed",
        "is_paused",
        "on_input",
        "on_oversized_login",
        "on_proxy_header",
        "on_writable",
        "received_bytes",
        "user",
        "user_shares",
    )

    call: IncomingCall
    user_shares: SharedLimit
    """The node's limit on client connections, which is divided among the users who have logged in."""

    def __init__(self) -> None:
        self.buffer = bytearray()
        self._wanted_bytes = 0
        self._data_arrived = Wakeup()
        self._output_drained: asyncio.Event | None = None
        """The event that is set when the unsent output has drained, or None while writing is not paused.

        It is created only when needed, because an event takes almost a kilobyte.
        """
        self.is_paused = False
        self.user = ""
        self.is_closed = False
        self.received_bytes = 0
        self.on_writable: Callable[[], None] | None = None
        self.on_input: Callable[[], None] | None = None
        self.on_proxy_header: Callable[[], None] | None = None
        """A callback that runs if the client's first bytes are an unexpected PROXY protocol header.

        The connection is then aborted.
        """
        self.on_oversized_login: Callable[[SocketStream], None] | None = None
        """A callback that runs once if over ORDINARY_LOGIN_BYTES_MAX arrive before the client logs in."""
        self._handler_timeout: asyncio.Timeout | None = None

    async def serve(self, handler: StreamHandler) -> None:
        """Run the connection's handler, and return once it has ended and the socket has closed.

        After either of these has happened, wait at most LINGER_S for the other.
        """
        handler_timeout = asyncio.timeout(LINGER_S if self.is_closed else None)
        try:
            async with handler_timeout as self._handler_timeout:
                await handler(self)
                self._transport.close()
                self._start_linger_timer()
                while not self.is_closed:
                    await self._data_arrived.wait()
        except TimeoutError:
            if not handler_timeout.expired():
                raise
        finally:
            self._handler_timeout = self.on_writable = None
            if self.user:
                self.user_shares.release(self.user)

    def _start_linger_timer(self) -> None:
        if self._handler_timeout is not None and self._handler_timeout.when() is None:
            self._handler_timeout.reschedule(asyncio.get_running_loop().time() + LINGER_S)

    def abort(self) -> None:
        """Disconnect the client, and cancel the handler without letting it finish."""
        self._transport.abort()
        if self._handler_timeout is not None and not self._handler_timeout.expired():
            self._handler_timeout.reschedule(asyncio.get_running_loop().time())

    def claim(self, user: str) -> bool:
        if self.is_closed:  # The last requests may still be handled.
            return True
        if self.user_shares.may_take(user):
            self.user = user
            self.on_oversized_login = None
            self.user_shares.take(user)
        return bool(self.user)

    @property
    def unsent_bytes(self) -> int:
        return 0 if self._transport.is_closing() else self._transport.get_write_buffer_size()

    def write(self, data: bytes) -> bool:
        if not self._transport.is_closing():
            self._transport.write(data)
        return self._output_drained is None

    async def send(self, message: bytes) -> None:
        self.write(message)
        if self._output_drained is not None:
            await self._output_drained.wait()

    async def receive(self) -> bytes | None:
        await self.fill(1)
        chunk = bytes(self.buffer)
        self.buffer.clear()
        return chunk or None

    async def fill(self, size: int) -> bool:
        self._wanted_bytes = size
        while len(self.buffer) < size and not self.is_closed:
            if self.is_paused:
                self.is_paused = False
                self._transport.resume_reading()
            await self._data_arrived.wait()
        return len(self.buffer) >= size

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self.on_proxy_header is not None:
            on_proxy_header = self.on_proxy_header
            self.on_proxy_header = None
            if has_proxy_signature(data):
                on_proxy_header()
                self._transport.abort()
                return
        self.buffer += data
        self.received_bytes += len(data)
        if self.on_oversized_login is not None and self.received_bytes > ORDINARY_LOGIN_BYTES_MAX:
            on_oversized_login = self.on_oversized_login
            self.on_oversized_login = None
            on_oversized_login(self)
        if self.on_input is not None:
            self.on_input()
        if len(self.buffer) >= self._wanted_bytes:
            self._data_arrived.notify()
        if len(self.buffer) >= self._wanted_bytes + READ_AHEAD_BYTES and not self.is_paused:
            self.is_paused = True
            self._transport.pause_reading()

    def pause_writing(self) -> None:
        self._output_drained = self._output_drained or asyncio.Event()

    def _wake_senders(self) -> None:
        if self._output_drained is not None:
            self._output_drained.set()
            self._output_drained = None

    def resume_writing(self) -> None:
        self._wake_senders()
        if self.on_writable is not None:
            self.on_writable()

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_closed = True
        self._start_linger_timer()
        self._data_arrived.notify()
        self._wake_senders()


class LengthPrefixedStream(SocketStream):
    """Implements `replication.ports.FramedStream` for frames with a four-byte length."""

    async def peek(self, count: int) -> tuple[int, bytes] | None:
        buffer = self.buffer
        if not await self.fill(_LENGTH_PREFIX_BYTES):
            return None
        frame_size_bytes = int.from_bytes(buffer[:_LENGTH_PREFIX_BYTES])
        peek_end_index = _LENGTH_PREFIX_BYTES + min(frame_size_bytes, count)
        if len(buffer) < peek_end_index and not await self.fill(peek_end_index):
            return None
        return frame_size_bytes, bytes(buffer[_LENGTH_PREFIX_BYTES:peek_end_index])

    async def receive(self) -> bytes:
        frame_end_index = _LENGTH_PREFIX_BYTES + int.from_bytes(self.buffer[:_LENGTH_PREFIX_BYTES])
        if len(self.buffer) < frame_end_index and not await self.fill(frame_end_index):
            raise CallFailed(StatusCode.CANCELLED, "the client is gone")
        frame = bytes(memoryview(self.buffer)[_LENGTH_PREFIX_BYTES:frame_end_index])
        del self.buffer[:frame_end_index]
        self._wanted_bytes = 0
        return frame

    async def send(self, *pieces: bytes) -> None:
        message = join_small_parts((sum(map(len, pieces)).to_bytes(_LENGTH_PREFIX_BYTES), *pieces))
        for piece in (message,) if isinstance(message, bytes) else message:
            if self._transport.is_closing():
                return
            self._transport.write(piece)
        if self._output_drained is not None:
            await self._output_drained.wait()

    def try_send(self, message: bytes) -> bool:
        if self._output_drained is not None:
            return False
        if not self._transport.is_closing():
            self._transport.write(len(message).to_bytes(_LENGTH_PREFIX_BYTES) + message)
        return True
