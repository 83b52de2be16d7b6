"""Implements what both ends of a connection between nodes share: messages and flow control.

The event loop calls this code when bytes arrive or leave, and it has no thread or task of its own.
When too many messages are unread, the transport pauses, so the sender's kernel and then its `send`
wait. When too much is unsent, `send` waits.

Messages are not batched here, because their senders do that. `BufferedProtocol` is not used:
messages are `bytes`, so it would save no copy, and small frames would need more calls.

Invariant: once the call has ended, nothing waits in `send` or `receive`.
"""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Generic, TypeVar, cast

from replication.errors import invariant
from replication.pieces import LARGE_PIECE_BYTES
from replication.ports import CallFailed, StatusCode
from streamlog.adapters.peers.frames import (
    FrameReader,
    FrameType,
    MalformedStream,
    encode_frame_header,
)
from streamlog.adapters.tcp.keepalive import enable_keepalive

UNREAD_BYTES_MAX: Final = 1 << 20
"""The total size of unread messages above which the connection stops reading from its socket.

The limit can be exceeded by one more read.
"""
UNREAD_MESSAGES_MAX: Final = 1_000
UNSENT_BYTES_HIGH: Final = 512 << 10
"""The size of the transport's write buffer above which `send` waits.

The limit can be exceeded by one more message.
"""
UNSENT_BYTES_LOW: Final = 128 << 10
"""The size to which the transport's write buffer must drain before a waiting `send` continues."""
_KEEPALIVE_IDLE_S: Final = 10
_TCP_USER_TIMEOUT_MS: Final = 60_000
"""A connection is broken if the other end accepts no data for this long (TCP_USER_TIMEOUT). Linux
also applies it to a live peer that does not read, so it is far above the delay of a slow disk. It
also determines how long keepalive probes may go unanswered.
"""


T = TypeVar("T")


@dataclass(slots=True)
class _WaitingReceiver(Generic[T]):
    """The callback and the outcome of a `receive_each` call that is waiting for messages.

    Once `wakeup` is done, the callback gets no more messages.
    """

    take: Callable[[bytes], T | None]
    wakeup: asyncio.Future[None]
    result: T | None = None
    error: Exception | None = None


class PeerConnection(asyncio.Protocol):
    """The base class for the calling end and the serving end of a connection between two nodes.

    It frames messages, and applies flow control in both directions.
    """

    _PEER_GONE_MESSAGE: ClassVar[str]
    """The error message for a `send` after the other end has ended the call."""

    def __init__(self, message_bytes_max: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._message_bytes_max = message_bytes_max
        self._transport: asyncio.Transport | None = None
        self._host = "unknown"
        self.peer = "direct:unknown"
        """The name of the other end, for logs."""
        self._partial_preface: bytes | None = b""
        """The received part of the other end's preface, or None once it is complete."""
        self._frame_reader = FrameReader(message_bytes_max)
        self._unread_messages: deque[bytes] = deque()
        self._unread_bytes = 0
        self._reading_paused = False
        self._writing_paused = False
        self._peer_finished_sending = False
        """Whether the other end has finished sending messages."""
        self._closed_for_sending = False
        self._is_discarding_input = False
        """Whether further input is discarded."""
        self._failure: CallFailed | None = None
        self._receive_waiter: asyncio.Future[None] | None = None
        self._send_waiter: asyncio.Future[None] | None = None
        self._waiting_receiver: _WaitingReceiver[Any] | None = None
        self.closed: asyncio.Future[None] = self._loop.create_future()
        """A future that completes when the connection is closed."""

    # -- what users call ---------------------------------------------------------------------

    def abort(self) -> None:
        """Close immediately, and discard unsent data."""
        if self._transport is not None and not self.closed.done():
            self._transport.abort()

    def close_after_flush(self) -> None:
        """Close once the buffered data is sent, without waiting for the other end."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.close()

    async def send(self, message: bytes) -> None:
        """Send a message. Raises CallFailed, with RESOURCE_EXHAUSTED if the message is too large."""
        self._check_may_send()
        if len(message) > self._message_bytes_max:
            raise CallFailed(
                StatusCode.RESOURCE_EXHAUSTED,
                f"a message of {len(message)} bytes is larger than max"
                f" ({self._message_bytes_max} bytes)",
            )
        self._write_message_frame(len(message), message)
        while self._writing_paused:
            invariant(self._send_waiter is None, "two senders on one stream")
            self._send_waiter = self._loop.create_future()
            try:
                await self._send_waiter
            finally:
                self._send_waiter = None
            self._check_may_send()

    def send_nowait(self, *pieces: bytes) -> bool:
        """Send the pieces as one message, or return False if `send` would wait or fail."""
        size_bytes = sum(map(len, pieces))
        if (
            self._writing_paused
            or self._closed_for_sending
            or self._failure is not None
            or size_bytes > min(self._message_bytes_max, UNSENT_BYTES_HIGH)
        ):
            return False
        self._write_message_frame(size_bytes, *pieces)
        return True

    async def receive_each(self, on_message: Callable[[bytes], T | None]) -> T | None:
        """Pass each received message to `on_message` until `on_message` returns a result, and return that result.

        When no messages are queued, this task sleeps, and `data_received` calls `on_message` directly.
        """
        while True:
            if self._unread_messages or self._failure is not None or self._peer_finished_sending:
                if (message := await self.receive()) is None:
                    return None
                result = on_message(message)
            else:
                invariant(self._receive_waiter is None, "two receivers on one stream")
                self._receive_waiter = self._loop.create_future()
                waiting_receiver = self._waiting_receiver = _WaitingReceiver(
                    on_message, self._receive_waiter
                )
                try:
                    await self._receive_waiter
                finally:
                    self._receive_waiter = self._waiting_receiver = None
                if waiting_receiver.error is not None:
                    raise waiting_receiver.error
                result = waiting_receiver.result
            if result is not None:
                return result

    async def receive(self) -> bytes | None:
        """Return the next message, or None after the last one. Raises CallFailed."""
        while not self._unread_messages:
            if self._failure is not None:
                raise _copy_failure(self._failure)
            if self._peer_finished_sending:
                return None
            invariant(self._receive_waiter is None, "two receivers on one stream")
            self._receive_waiter = self._loop.create_future()
            try:
                await self._receive_waiter
            finally:
                self._receive_waiter = None
        message = self._unread_messages.popleft()
        self._unread_bytes -= len(message)
        if self._reading_paused and not self._has_more_unread_than(
            UNREAD_BYTES_MAX // 2, UNREAD_MESSAGES_MAX // 2
        ):
            self._resume_reading()
        return message

    # -- what the loop calls -----------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have the methods of asyncio.Transport, but do not inherit from it.
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(UNSENT_BYTES_HIGH, UNSENT_BYTES_LOW)
        _set_socket_options(transport.get_extra_info("socket"))
        if peer_address := transport.get_extra_info("peername"):
            self._host = peer_address[0]
            self.peer = f"direct:{peer_address[0]}:{peer_address[1]}"

    def data_received(self, data: bytes) -> None:
        if self._is_discarding_input:
            return
        assert self._transport is not None
        try:
            if self._partial_preface is not None:
                self._partial_preface += data
                preface_size_bytes = self._handle_preface(self._partial_preface)
                if preface_size_bytes is None:
                    return
                data = self._partial_preface[preface_size_bytes:]
                self._partial_preface = None
            for frame_type, payload in self._frame_reader.feed(data):
                if self._is_discarding_input:
                    return
                self._handle_frame(frame_type, payload)
        except MalformedStream as error:
            self._on_malformed_stream(error)
        is_buffer_full = self._has_more_unread_than(UNREAD_BYTES_MAX, UNREAD_MESSAGES_MAX)
        if is_buffer_full and not self._reading_paused and not self._transport.is_closing():
            self._reading_paused = True
            self._transport.pause_reading()

    def eof_received(self) -> None:
        """Close the connection. EOF is never a half-close, which has its own frame in this protocol."""
        self._loop.call_soon(
            self.abort
        )  # Later, because TLS still needs the transport to shut down.

    def pause_writing(self) -> None:
        self._writing_paused = True

    def resume_writing(self) -> None:
        self._writing_paused = False
        _wake(self._send_waiter)

    def connection_lost(self, error: Exception | None) -> None:
        self._writing_paused = False
        self._on_connection_lost(error)
        self._wake_sender_and_receiver()
        if not self.closed.done():
            self.closed.set_result(None)

    # -- what the two ends do differently ----------------------------------------------------

    def _handle_preface(self, data: bytes) -> int | None:
        """Parse the first bytes that the other node sends, and return the length of that preface.

        Return None if more bytes are needed. Raises MalformedStream.
        """
        raise NotImplementedError

    def _handle_control_frame(self, frame_type: FrameType, payload: bytes) -> None:
        """Handle a frame other than MESSAGE. Raises MalformedStream."""
        raise NotImplementedError

    def _on_malformed_stream(self, error: MalformedStream) -> None:
        """Log the other end's protocol violation, and end the connection."""
        raise NotImplementedError

    def _on_connection_lost(self, error: Exception | None) -> None:
        """Handle the loss of the connection. `error` is the system's error, if there is one."""
        raise NotImplementedError

    # -- parts -------------------------------------------------------------------------------

    def _write_message_frame(self, size_bytes: int, first_piece: bytes, *pieces: bytes) -> None:
        assert self._transport is not None
        header = encode_frame_header(FrameType.MESSAGE, size_bytes)
        if len(first_piece) < LARGE_PIECE_BYTES:
            self._transport.write(header + first_piece)
        else:
            self._transport.write(header)
            self._transport.write(first_piece)
        # asyncio's `writelines` lacks flow control in Python 3.12.0-3.12.8 and 3.13.0-3.13.1.
        for piece in pieces:
            self._transport.write(piece)

    def _handle_frame(self, frame_type: FrameType, payload: bytes) -> None:
        if frame_type is not FrameType.MESSAGE:
            self._handle_control_frame(frame_type, payload)
        elif self._peer_finished_sending:
            raise MalformedStream("a message after the last one")
        elif (
            waiting_receiver := self._waiting_receiver
        ) is not None and not waiting_receiver.wakeup.done():
            try:
                waiting_receiver.result = waiting_receiver.take(payload)
            except Exception as error:  # `receive_each` raises it.
                waiting_receiver.error = error
            if waiting_receiver.result is not None or waiting_receiver.error is not None:
                _wake(waiting_receiver.wakeup)
        else:
            self._unread_messages.append(payload)
            self._unread_bytes += len(payload)
            _wake(self._receive_waiter)

    def _has_more_unread_than(self, bytes_max: int, messages_max: int) -> bool:
        return self._unread_bytes > bytes_max or len(self._unread_messages) > messages_max

    def _resume_reading(self) -> None:
        if self._reading_paused and self._transport is not None:
            self._reading_paused = False
            if not self._transport.is_closing():
                self._transport.resume_reading()

    def _discard_input(self) -> None:
        """Discard the unread messages and all further input."""
        self._is_discarding_input = True
        self._unread_messages.clear()
        self._unread_bytes = 0

    def _fail_call(self, failure: CallFailed) -> None:
        """Record the call's failure, and wake the tasks that wait to send or receive.

        Only the first failure is kept.
        """
        if self._failure is None:
            self._failure = failure
        self._wake_sender_and_receiver()

    def _wake_sender_and_receiver(self) -> None:
        _wake(self._receive_waiter)
        _wake(self._send_waiter)

    def _check_may_send(self) -> None:
        if self._failure is not None:
            raise _copy_failure(self._failure)
        if self._closed_for_sending:
            raise CallFailed(StatusCode.CANCELLED, self._PEER_GONE_MESSAGE)


def _copy_failure(failure: CallFailed) -> CallFailed:
    """Return a copy to raise, because raising one exception repeatedly would grow its traceback."""
    return CallFailed(failure.code, failure.message, failure.details)


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)


def _set_socket_options(connection: socket.socket) -> None:
    """Disable Nagle's algorithm, and enable keepalive to detect a vanished peer while idle."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    enable_keepalive(connection, _KEEPALIVE_IDLE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _TCP_USER_TIMEOUT_MS)
