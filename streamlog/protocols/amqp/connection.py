"""Runs one client's connection from its handshake to its end, in a single task.

Invariant: the session is closed before the node waits for the client's `close-ok`, so a client that
never answers keeps no messages or queues.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from replication.ports import ByteStream
from streamlog.model.errors import StreamlogError
from streamlog.protocols.amqp.client import Client
from streamlog.protocols.amqp.dispatch import Dispatcher
from streamlog.protocols.amqp.errors import AmqpError, Code
from streamlog.protocols.amqp.handshake import HangUp, shake_hands
from streamlog.protocols.amqp.login import Login
from streamlog.protocols.amqp.methods import HEARTBEAT, frame, method_frame
from streamlog.protocols.amqp.output import Output
from streamlog.protocols.amqp.shared import Holding, Shared
from streamlog.serving.error_mapping import to_streamlog_error

SWEEP_MS: Final = 500
"""Half of the shortest heartbeat timeout that a client can choose."""
CLOSE_OK_S: Final = 3.0
UNREAD_BYTES_MAX: Final = 128 << 20
NODE_UNREAD_BYTES_MAX: Final = 256 << 20
"""Above this total, a client is disconnected if it has not caught up for BEHIND_MS."""
BEHIND_MS: Final = 10_000
_HEARTBEAT: Final = frame(HEARTBEAT, 0, b"")
_CLOSE_OK: Final = method_frame(0, "connection.close-ok")


class Connection:
    """One AMQP connection. It implements `streamlog.protocols.connections.Tracked`."""

    def __init__(self, stream: ByteStream, login: Login, shared: Shared) -> None:
        self.call, self.must_log_in = stream.call, True
        self._stream, self._login, self._shared = stream, login, shared
        self._output = Output(stream, self._output_changed)
        self._dispatcher: Dispatcher | None = None
        self._end: AmqpError | HangUp | None = None
        self._running = asyncio.timeout(None)
        """A timeout that `close` expires, to interrupt `run` wherever it is waiting."""
        self._received_bytes = self._written_bytes = self._unread_bytes = 0
        self._received_ms = self._written_ms = 0.0
        """The times of the sweeps that last saw these counts change."""
        self._behind_since_ms: float | None = None

    async def run(self) -> str:
        """Serve the connection, and return why the node closed it, or "" if the client did."""
        try:
            async with self._running:
                self._dispatcher = await self._open()
                await self._dispatcher.run()
                self._end = self._end or HangUp()
        except (AmqpError, HangUp) as error:
            self._end = self._end or error
        except Exception as error:
            self._end = self._end or AmqpError.of(to_streamlog_error(error))
        finally:
            self._end = self._end or AmqpError(Code.CONNECTION_FORCED, "the node is stopping")
            self._release()
        return str(self._end)

    async def await_close_ok(self) -> None:
        """Discard the input until the client has answered `connection.close`.

        Closing a socket with unread input resets it, and the client could then miss the reason. The
        answer is searched for, because the boundaries of frames are unknown after a frame error.
        """
        buffer = self._stream.buffer
        if isinstance(self._end, AmqpError) and not self.must_log_in:
            with suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_OK_S):
                    while _CLOSE_OK not in buffer:
                        del buffer[: -len(_CLOSE_OK)]
                        if not await self._stream.fill(len(buffer) + 1):
                            return

    async def _open(self) -> Dispatcher:
        stream, login, shared = self._stream, self._login, self._shared
        terms = await shake_hands(stream, login)
        if (user := login.session.user) and not stream.claim(user):
            raise AmqpError(Code.NOT_ALLOWED, f"{user} has used up its share of open.connections")
        self.must_log_in = False
        details = {"protocol": "AMQP 0-9-1", "name": terms.name, "client": terms.software}
        call = login.session_call(terms.name)
        session = await shared.sessions.open(call, terms.virtual_host, details, self.close)
        self._output.method(0, "connection.open-ok")
        holding = Holding(shared.held, user)
        client = Client(shared, session, terms, self._output, holding, login.user)
        return Dispatcher(stream, client, login)

    def _release(self) -> None:
        dispatcher, self._dispatcher = self._dispatcher, None
        self._count_unread(0)
        if isinstance(self._end, AmqpError):
            method_id = dispatcher.failed_method_id if dispatcher else 0
            self._output.method(0, "connection.close", *self._end.close_arguments(method_id))
            self._shared.refused("AMQP/Connection", self._end.code.name)
        self._output.end()
        if dispatcher is not None:
            dispatcher.release()

    def verify(self) -> None:
        self._login.session.verify()

    def close(self, why: StreamlogError) -> None:
        self._close(AmqpError(Code.CONNECTION_FORCED, why.message))

    def _close(self, why: AmqpError | HangUp) -> None:
        if self._end is None:
            self._end = why
            self._running.reschedule(asyncio.get_running_loop().time())

    def check_time(self, now_ms: float) -> None:
        if (dispatcher := self._dispatcher) is None:
            return
        if self._stream.received_bytes != self._received_bytes or dispatcher.is_busy:
            self._received_bytes, self._received_ms = self._stream.received_bytes, now_ms
            dispatcher.tell_if_blocked()
        if self._output.written_bytes != self._written_bytes:
            self._written_bytes, self._written_ms = self._output.written_bytes, now_ms - SWEEP_MS
        if timeout_s := dispatcher.client.terms.heartbeat_s:
            if now_ms - self._written_ms >= 500 * timeout_s:
                self._output.add(_HEARTBEAT)
            if now_ms - self._received_ms > 2_000 * timeout_s:
                why = f"missed heartbeats from client, timeout: {timeout_s}s"
                self._close(HangUp(why))  # Some clients reconnect only after a lost socket.
        if self._output.is_full:
            self._check_behind(now_ms)
        if self._login.can_expire:
            try:
                self.verify()
            except StreamlogError as error:
                self.close(error)

    def _check_behind(self, now_ms: float) -> None:
        self._count_unread(self._stream.unsent_bytes)
        self._behind_since_ms = self._behind_since_ms or now_ms
        is_late = now_ms - self._behind_since_ms > BEHIND_MS
        if is_late and self._shared.unread_bytes > NODE_UNREAD_BYTES_MAX:
            why = f"the client has been behind for {BEHIND_MS} ms, and the node needs the memory"
            self._close(AmqpError(Code.RESOURCE_ERROR, why))

    def _output_changed(self) -> None:
        if self._dispatcher is None:
            return
        is_full, was_full = self._output.is_full, self._behind_since_ms is not None
        self._count_unread(self._stream.unsent_bytes if is_full else 0)
        if self._unread_bytes > UNREAD_BYTES_MAX:
            why = f"the client has not read its output, which exceeds {UNREAD_BYTES_MAX} bytes"
            self._close(AmqpError(Code.RESOURCE_ERROR, why))
        if is_full != was_full:
            self._behind_since_ms = 0 if is_full else None  # The next sweep fills in the time.
            self._dispatcher.client.session.flow.set_writable(is_writable=not is_full)

    def _count_unread(self, size: int) -> None:
        self._shared.unread_bytes += size - self._unread_bytes
        self._unread_bytes = size
