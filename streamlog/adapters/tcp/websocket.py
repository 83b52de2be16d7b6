"""Carries a stream of bytes in WebSocket messages (RFC 6455).

`WebSocket` is the protocol of a socket's transport and the transport of a `SocketStream`, so
handlers see no difference from TCP. The boundaries of incoming messages are ignored, and each write
becomes one message.

wsproto yields a frame's payload as it arrives. No frame is ever collected here, whatever length it
announces, so the handler's own limits apply before and after a login. Compression is not offered,
because it needs hundreds of kilobytes for each connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final, cast

from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Event, Ping, TextMessage
from wsproto.frame_protocol import CloseReason

from streamlog.adapters.tcp.websocket_upgrade import UpgradeRefused, WebSocketUpgrader

FRAMES_PER_TURN: Final = 128
"""The most WebSocket frames that one connection decodes before it yields to the event loop.

A single read from the socket can hold 40,000 frames.
"""


class WebSocket(asyncio.Protocol, asyncio.Transport):
    """The server's side of one WebSocket connection."""

    def __init__(
        self, stream: asyncio.Protocol, upgrades: WebSocketUpgrader, refused: Callable[[str], None]
    ) -> None:
        """Create a connection that passes the bytes of the client's messages on to `stream`.

        `refused` is called with the reason if the client is refused or violates the protocol.
        """
        self._stream = stream
        self._upgrader = upgrades
        self._log_refusal = refused
        self._loop = asyncio.get_running_loop()
        self.opened: asyncio.Future[bool] = self._loop.create_future()
        """A future that completes when the opening handshake ends, with whether it succeeded."""
        self._upgrade_request: bytearray | None = bytearray()
        self._frame_codec = Connection(ConnectionType.SERVER)
        self._unanswered_ping: Ping | None = None
        """The latest unanswered ping. Earlier ones need no answer (RFC 6455 §5.5.3)."""
        self._is_writable = self._is_input_wanted = self._is_reading = True
        self._has_undecoded_frames = self._is_connection_lost = self._has_ended = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        self._stream.connection_made(self)

    def data_received(self, data: bytes) -> None:
        if self._upgrade_request is not None:
            if not self.is_closing():
                self._upgrade_request += data
                self._handle_upgrade_request(self._upgrade_request)
        elif not self._has_ended:
            self._frame_codec.receive_data(data)
            if not self._has_undecoded_frames:
                self._decode_frames()

    def pause_writing(self) -> None:
        self._is_writable = False
        self._stream.pause_writing()

    def resume_writing(self) -> None:
        self._is_writable = True
        self._answer_ping()
        if self._is_writable:
            self._stream.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_connection_lost = True
        if not self._has_undecoded_frames:  # Otherwise the stream first gets what has arrived.
            self._notify_stream_of_close()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        message: Event = BytesMessage(payload := bytes(data))
        if self._upgrader.rules.allows_text_messages:
            with suppress(UnicodeDecodeError):
                message = TextMessage(payload.decode())
        self._send_event(message)

    def get_write_buffer_size(self) -> int:
        return self._socket.get_write_buffer_size()

    def pause_reading(self) -> None:
        self._is_input_wanted = False
        self._pause_or_resume_reading()

    def resume_reading(self) -> None:
        self._is_input_wanted = True
        self._pause_or_resume_reading()

    def is_closing(self) -> bool:
        return self._has_ended or self._is_connection_lost or self._socket.is_closing()

    def close(self) -> None:
        self._send_close_frame(CloseConnection(CloseReason.NORMAL_CLOSURE))

    def abort(self) -> None:
        self._socket.abort()

    def _handle_upgrade_request(self, request: bytearray) -> None:
        try:
            response = self._upgrader.handle_request(request)
        except UpgradeRefused as refusal:
            self._log_refusal(str(refusal))
            self._socket.write(refusal.response)
            self._socket.close()
            return
        if response is not None and not self.opened.done():
            self._upgrade_request = None
            self._socket.write(response)
            self.opened.set_result(True)
            self.data_received(bytes(request))

    def _decode_frames(self) -> None:
        events = self._frame_codec.events()
        self._has_undecoded_frames = True
        for _ in range(FRAMES_PER_TURN):
            if self._has_ended or (event := next(events, None)) is None:
                self._has_undecoded_frames = False
                break
            self._handle_event(event)
        if self._has_undecoded_frames:
            self._loop.call_soon(self._decode_frames)
        elif self._is_connection_lost:
            self._notify_stream_of_close()
        self._pause_or_resume_reading()

    def _handle_event(self, event: Event) -> None:
        match event:
            case BytesMessage():
                self._stream.data_received(bytes(event.data))
            case TextMessage() if self._upgrader.rules.allows_text_messages:
                self._stream.data_received(event.data.encode())
            case TextMessage():
                self._close_for_invalid_frame(
                    CloseReason.UNSUPPORTED_DATA, "messages must be binary, not text"
                )
            case Ping():
                self._unanswered_ping = event
                self._answer_ping()
            case CloseConnection() if self._frame_codec.state is ConnectionState.OPEN:
                self._close_for_invalid_frame(
                    event.code, event.reason or ""
                )  # This is how wsproto reports a fault.
            case CloseConnection():
                self._send_close_frame(event.response())
                self._notify_stream_of_close()

    def _answer_ping(self) -> None:
        if self._unanswered_ping is not None and self._is_writable:
            ping = self._unanswered_ping
            self._unanswered_ping = None
            self._send_event(ping.response())

    def _pause_or_resume_reading(self) -> None:
        should_read = self._is_input_wanted and not self._has_undecoded_frames
        if should_read != self._is_reading and not self.is_closing():
            self._is_reading = should_read
            (self._socket.resume_reading if should_read else self._socket.pause_reading)()

    def _send_event(self, event: Event) -> None:
        if not self.is_closing():
            self._socket.write(self._frame_codec.send(event))

    def _close_for_invalid_frame(self, code: int, reason: str) -> None:
        self._log_refusal(f"it sent an invalid WebSocket frame: {reason}")
        self._send_close_frame(CloseConnection(code, reason))
        self._notify_stream_of_close()

    def _send_close_frame(self, event: CloseConnection) -> None:
        if not self.is_closing():
            self._send_event(event)
            self._socket.close()

    def _notify_stream_of_close(self) -> None:
        """Tell the wrapped byte stream that the connection has ended, even if output is still unsent."""
        if not self._has_ended:
            self._has_ended = True
            if not self.opened.done():
                self.opened.set_result(False)
            self._stream.connection_lost(None)
            self._stream = asyncio.Protocol()  # Without a cycle, both are freed immediately.
