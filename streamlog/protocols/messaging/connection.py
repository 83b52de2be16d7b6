"""Runs one client's connection from its first byte to its end, in a single task.

Invariants:
- The session is closed before the node waits for the client's final frames, so a client that never
  answers keeps no messages or queues.
- A connection that has ended is in no reference cycle, so its memory is freed at once.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, Generic, TypeVar, cast

from replication.ports import ByteStream
from streamlog.messaging.session import STOPPING, Session
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import DEFAULT_VHOST
from streamlog.protocols.messaging.errors import HangUp, MemoryExceeded, Refusal, TooManyConnections
from streamlog.protocols.messaging.login import Login
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.messaging.resources import Holding, Resources
from streamlog.serving.error_mapping import to_streamlog_error

SWEEP_MS: Final = 500
"""How often to call `check_time`. It is half of the shortest timeout that a client can choose."""
LINGER_S: Final = 3.0
QUIET_S: Final = 0.05
HOLD_STEP_BYTES: Final = 128 << 10
UNREAD_BYTES_MAX: Final = 128 << 20
NODE_UNREAD_BYTES_MAX: Final = 256 << 20
"""Above this total of unread output, a client that has been behind for BEHIND_MS is disconnected."""
BEHIND_MS: Final = 10_000

RefusalT = TypeVar("RefusalT", bound=Refusal)


class Connection(ABC, Generic[RefusalT]):
    """The base class for a connection of any messaging protocol, such as AMQP, MQTT or Redis.

    It implements `streamlog.protocols.connections.Tracked`.
    """

    def __init__(self, protocol: str, stream: ByteStream, resources: Resources) -> None:
        self.call, self.must_log_in = stream.call, True
        self.method = f"{protocol}/Connection"
        self.successor: Callable[[ByteStream], Connection[Any]] | None = None
        """Creates the connection that takes over if the client speaks another protocol."""
        self._stream, self._resources = stream, resources
        self._login = Login(protocol, resources.access, resources.settings.now, stream.call)
        self._output = Output(stream, resources.writer, self._output_changed)
        self._session: Session | None = None
        self._end: RefusalT | HangUp | None = None
        self._running: asyncio.Timeout | None = None
        """A timeout that `end` expires, to interrupt `run` wherever it is waiting."""
        self._is_reading = self._lingers = False
        self._received_bytes = -1  # The client's silence begins at the first sweep.
        self._written_bytes = self._unread_bytes = 0
        self._received_ms = self._written_ms = 0.0
        """The times of the sweeps that last saw the received and the written bytes change."""
        self._behind_since_ms: float | None = None

    # An adapter implements these methods.

    @abstractmethod
    async def _serve(self) -> None:
        """Log in, call `_open_session`, and handle what `_fill` reads until the client leaves."""

    @abstractmethod
    def _refusal_of(self, error: StreamlogError) -> RefusalT:
        """Convert a StreamlogError to the protocol's own error."""

    @abstractmethod
    def _send_refusal(self, refusal: RefusalT) -> None:
        """Send the client the reason why the node closes the connection."""

    @abstractmethod
    def _release(self) -> None:
        """Release the adapter's own state. The output has ended, and the session is closed next."""

    @abstractmethod
    def _check_silence(self, client_ms: float, node_ms: float) -> None:
        """Send a heartbeat or end the connection, given how long each side has sent nothing."""

    @abstractmethod
    def log_closed(self, reason: str) -> None:
        """Log the protocol's event for a connection that the node has closed."""

    # An adapter calls these methods.

    async def _log_in_as(self, name: str, secret: str | None, client_id: str) -> str:
        """Log in as `USER` or `VHOST:USER`, and return the virtual host. Raises StreamlogError.

        A name that nobody checks may be any text, such as a MAC address. Its prefix counts only if
        that virtual host exists, or if nothing follows the colon.
        """
        vhost, _, user = name.rpartition(":")
        await self._login.start(user, secret, client_id)
        if vhost and user and not self._login.has_checked_name:
            return await self._vhost_or_default(vhost)
        return vhost or DEFAULT_VHOST

    async def _vhost_or_default(self, name: str) -> str:
        """Return the name if a virtual host has it, or else the default. Raises StreamlogError."""
        is_known = name == DEFAULT_VHOST or await self._resources.sessions.has_vhost(name)
        return name if is_known else DEFAULT_VHOST

    async def _open_session(self, vhost: str, details: Mapping[str, str]) -> Session:
        """End the login, and open the session as `Sessions.open` does. Raises StreamlogError."""
        if self.must_log_in and (user := self._login.session.user) and not self._stream.claim(user):
            raise TooManyConnections(user)
        self.must_log_in = False
        call = self._login.session_call(details["name"])
        self._session = await self._resources.sessions.open(call, vhost, details, self.close)
        return self._session

    async def _fill(self, size: int) -> bool:
        """Wait until the buffer has `size` bytes. Return False if the client has disconnected.

        Only the time spent waiting here counts as the client's silence.
        """
        self._is_reading = True
        is_filled = await self._stream.fill(size)
        self._is_reading, self._received_bytes = False, -1
        return is_filled

    async def _fill_frame(self, size: int) -> None:
        """Wait for a frame that may be large, and count it against the memory limits meanwhile.

        Raises MemoryExceeded and HangUp.
        """
        holding, held = Holding(self._resources.held, self._login.session.user), 0
        try:
            while await self._fill(min(size, held + HOLD_STEP_BYTES)):
                if len(self._stream.buffer) >= size:
                    return
                holding.take(HOLD_STEP_BYTES)
                held += HOLD_STEP_BYTES
        finally:
            holding.give(held)
        raise HangUp

    def end(self, why: RefusalT | HangUp) -> None:
        """End the connection by interrupting `_serve`. Only the first reason is kept."""
        if self._end is None and self._running is not None:
            self._end = why
            self._running.reschedule(asyncio.get_running_loop().time())

    # The service and its sweeps call these methods.

    async def run(self) -> str:
        """Serve the connection, and return why the node closed it, or "" if the client did."""
        try:
            async with asyncio.timeout(None) as self._running:
                await self._serve()
                raise HangUp
        except (Refusal, HangUp) as error:
            self._end = self._end or cast("RefusalT | HangUp", error)
        except Exception as error:
            self._end = self._end or self._refusal_of(to_streamlog_error(error))
        finally:
            self._finish()
        return str(self._end)

    def _finish(self) -> None:
        if self._end is None:  # The task was cancelled.
            stopping = StreamlogError(Reason.LEADER_NOT_AVAILABLE, STOPPING)
            self._end = HangUp() if self._stream.is_closed else self._refusal_of(stopping)
        end, session, self._session, self._running = self._end, self._session, None, None
        end.__traceback__ = end.__context__ = end.__cause__ = None
        self._count_unread(0)
        try:
            if not isinstance(end, HangUp):
                before = self._output.added_bytes
                self._send_refusal(end)
                # Some clients fail over only when the socket closes, so a stop must not delay that.
                self._lingers = self._output.added_bytes > before or STOPPING not in str(end)
                self._resources.refused(self.method, end.code.name)
            self._output.end()
            self._release()
        finally:
            if session is not None:
                session.close()

    async def linger(self) -> None:
        """Discard the input for a while after a refusal.

        Closing a socket with unread input resets it, and the client could then miss the reason.
        """
        if self._lingers and not self.must_log_in:
            with suppress(TimeoutError):
                async with asyncio.timeout(LINGER_S):
                    await self._discard_input()

    async def _discard_input(self) -> None:
        """Read until the client pauses. A protocol whose clients answer a refusal overrides this."""
        while not self._stream.is_closed:
            self._stream.buffer.clear()
            async with asyncio.timeout(QUIET_S):
                await self._stream.fill(1)

    def verify(self) -> None:
        self._login.session.verify()

    def close(self, why: StreamlogError) -> None:
        self.end(self._refusal_of(why))

    def check_time(self, now_ms: float) -> None:
        if self._stream.received_bytes != self._received_bytes or not self._is_reading:
            self._received_bytes, self._received_ms = self._stream.received_bytes, now_ms
        if self._output.written_bytes != self._written_bytes:
            self._written_bytes, self._written_ms = self._output.written_bytes, now_ms - SWEEP_MS
        self._check_silence(now_ms - self._received_ms, now_ms - self._written_ms)
        if self._output.is_full:
            self._check_behind(now_ms)
        if self._login.can_expire:
            try:
                self.verify()
            except StreamlogError as error:
                self.close(error)

    def _check_behind(self, now_ms: float) -> None:
        """End the connection if the client has long been behind, and the node is short of memory."""
        self._output_changed()
        self._behind_since_ms = self._behind_since_ms or now_ms
        is_late = now_ms - self._behind_since_ms > BEHIND_MS
        if is_late and self._resources.writer.unread_bytes > NODE_UNREAD_BYTES_MAX:
            why = f"the client has been behind for {BEHIND_MS} ms, and the node needs the memory"
            self.end(self._refusal_of(MemoryExceeded(why)))

    def _output_changed(self) -> None:
        """Pause or resume deliveries as the output fills or drains, and enforce UNREAD_BYTES_MAX."""
        if self._session is None:
            return
        is_full, was_full = self._output.is_full, self._behind_since_ms is not None
        self._count_unread(self._output.unread_bytes if is_full else 0)
        if self._unread_bytes > UNREAD_BYTES_MAX:
            why = f"the client has not read its output, which exceeds {UNREAD_BYTES_MAX} bytes"
            self.end(self._refusal_of(MemoryExceeded(why)))
        if is_full != was_full:
            self._behind_since_ms = 0 if is_full else None  # The next sweep fills in the time.
            self._session.flow.set_writable(is_writable=not is_full)

    def _count_unread(self, size: int) -> None:
        self._resources.writer.unread_bytes += size - self._unread_bytes
        self._unread_bytes = size
