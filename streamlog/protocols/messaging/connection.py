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
from streamlog.messaging.session import STOPPING_MESSAGE, MessagingSession
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import DEFAULT_VHOST
from streamlog.protocols.messaging.errors import (
    HangUp,
    MemoryExceeded,
    MessagingProtocolError,
    TooManyConnections,
)
from streamlog.protocols.messaging.login import MessagingLogin
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.messaging.resources import ConnectionMemory, MessagingResources
from streamlog.serving.error_mapping import to_streamlog_error

SWEEP_INTERVAL_MS: Final = 500
"""How often to call `check_timeouts`. It is half of the shortest timeout that a client can choose."""
LINGER_S: Final = 3.0
LINGER_QUIET_S: Final = 0.05
MEMORY_RESERVATION_STEP_BYTES: Final = 128 << 10
UNREAD_BYTES_MAX: Final = 128 << 20
NODE_UNREAD_BYTES_MAX: Final = 256 << 20
"""The total of output that all clients of a node may leave unread before slow ones are disconnected.

Above it, a client whose output buffer has been full for BEHIND_MS_MAX is disconnected.
"""
BEHIND_MS_MAX: Final = 10_000

RefusalT = TypeVar("RefusalT", bound=MessagingProtocolError)


class BaseMessagingConnection(ABC, Generic[RefusalT]):
    """The base class for a connection of any messaging protocol, such as AMQP, MQTT or Redis.

    It implements `streamlog.protocols.connections.TrackedConnection`.
    """

    def __init__(self, protocol: str, stream: ByteStream, resources: MessagingResources) -> None:
        self.call = stream.call
        self.must_log_in = True
        self.metrics_method_label = f"{protocol}/Connection"
        self.create_next_protocol_connection: (
            Callable[[ByteStream], BaseMessagingConnection[Any]] | None
        ) = None
        """Creates the connection that takes over if the client speaks another protocol."""
        self._stream = stream
        self._resources = resources
        self._login = MessagingLogin(
            protocol, resources.access, resources.settings.current, stream.call
        )
        self._output = ConnectionOutput(
            stream, resources.output_scheduler, self._on_output_backlog_changed
        )
        self._session: MessagingSession | None = None
        self._close_reason: RefusalT | HangUp | None = None
        self._cancel_scope: asyncio.Timeout | None = None
        """A timeout that `end` expires, to interrupt `run` wherever it is waiting."""
        self._is_waiting_for_input = self._should_drain_before_close = False
        self._received_bytes_at_last_check = -1  # The client's silence begins at the first sweep.
        self._written_bytes_at_last_check = self._unread_output_bytes = 0
        self._last_received_ms = self._last_written_ms = 0.0
        """The monotonic times when the client last sent data, and when the node last wrote data to it.

        They are approximate, because only the periodic `check_timeouts` updates them.
        """
        self._output_full_since_ms: float | None = None

    # An adapter implements these methods.

    @abstractmethod
    async def _serve(self) -> None:
        """Run the protocol until the client disconnects.

        An implementation logs the client in, calls `_open_session`, and then handles incoming frames,
        for which it waits with `_wait_for_bytes`.
        """

    @abstractmethod
    def _to_protocol_error(self, error: StreamlogError) -> RefusalT:
        """Convert a StreamlogError to the protocol's own error."""

    @abstractmethod
    def _send_close_error(self, refusal: RefusalT) -> None:
        """Send the client the reason why the node closes the connection."""

    @abstractmethod
    def _release_protocol_state(self) -> None:
        """Release the protocol-specific state, such as channels or links, when the connection ends.

        Nothing more can be sent by then. The messaging session is closed afterwards.
        """

    @abstractmethod
    def _check_heartbeats(self, client_silence_ms: float, node_silence_ms: float) -> None:
        """Send a heartbeat if one is due, or end the connection if the client has been silent too long.

        `client_silence_ms` and `node_silence_ms` say how long ago the client and the node last sent anything.
        """

    @abstractmethod
    def log_closed(self, reason: str) -> None:
        """Log that the node has closed this connection, under the protocol's own event name."""

    # An adapter calls these methods.

    async def _log_in_as(self, name: str, secret: str | None, client_id: str) -> str:
        """Log in with a name of the form `USER` or `VHOST:USER`, and return the virtual host to use.

        If no password has verified the name, it may be any text with colons, such as a MAC address. The
        part before the last colon is then used only if such a virtual host exists, or if nothing follows
        that colon. Raises StreamlogError.
        """
        vhost, _, user = name.rpartition(":")
        await self._login.log_in(user, secret, client_id)
        if vhost and user and not self._login.has_verified_name:
            return await self._vhost_or_default(vhost)
        return vhost or DEFAULT_VHOST

    async def _vhost_or_default(self, name: str) -> str:
        """Return `name` if that virtual host exists, or else the default one. Raises StreamlogError."""
        is_known = name == DEFAULT_VHOST or await self._resources.sessions.has_vhost(name)
        return name if is_known else DEFAULT_VHOST

    async def _open_session(self, vhost: str, details: Mapping[str, str]) -> MessagingSession:
        """Mark the login as complete, and open the client's messaging session in a virtual host.

        Raises StreamlogError, for example if the user has too many connections.
        """
        if self.must_log_in and (user := self._login.session.user) and not self._stream.claim(user):
            raise TooManyConnections(user)
        self.must_log_in = False
        call = self._login.call_with_user_permissions(details["name"])
        self._session = await self._resources.sessions.open_session(
            call, vhost, details, self.close
        )
        return self._session

    async def _wait_for_bytes(self, size: int) -> bool:
        """Wait until the input buffer has `size` bytes. Return False if the client has disconnected.

        Heartbeat timeouts count only the time spent in this method, so a client does not time out merely
        because the node was too busy to read.
        """
        self._is_waiting_for_input = True
        is_filled = await self._stream.fill(size)
        self._is_waiting_for_input = False
        self._received_bytes_at_last_check = -1
        return is_filled

    async def _handle_input_until_stuck(self, handle_frames: Callable[[], object]) -> bool:
        """Call `handle_frames` whenever input arrives, and return once it leaves bytes in the input buffer.

        Return False if the connection has ended. `handle_frames` consumes the frames that it can carry out without
        waiting, and leaves the others to the caller. Waking the connection's task for each frame would cost
        more than most frames do. An exception from `handle_frames` ends the connection.
        """
        scheduler = self._resources.output_scheduler

        def on_input() -> None:
            is_first_in_turn = not scheduler.is_write_due
            scheduler.is_write_due = True
            try:
                if self._close_reason is None:
                    handle_frames()
            except Exception as error:
                self.end(self._to_close_reason(error))
            if is_first_in_turn and scheduler.scheduled_outputs:
                scheduler.write_early()
            elif is_first_in_turn:
                scheduler.is_write_due = False

        self._stream.on_input = on_input
        try:
            return await self._wait_for_bytes(1) and self._close_reason is None
        finally:
            self._stream.on_input = None

    async def _wait_for_large_frame(self, size: int) -> None:
        """Wait until `size` bytes have arrived, counting them against the memory limits meanwhile.

        Raises MemoryExceeded at a limit, and HangUp if the client disconnects.
        """
        connection_memory = ConnectionMemory(
            self._resources.held_bytes_by_user, self._login.session.user
        )
        reserved_bytes = 0
        try:
            while await self._wait_for_bytes(
                min(size, reserved_bytes + MEMORY_RESERVATION_STEP_BYTES)
            ):
                if len(self._stream.buffer) >= size:
                    return
                connection_memory.reserve(MEMORY_RESERVATION_STEP_BYTES)
                reserved_bytes += MEMORY_RESERVATION_STEP_BYTES
        finally:
            connection_memory.release(reserved_bytes)
        raise HangUp

    def end(self, why: RefusalT | HangUp) -> None:
        """End the connection because of `why`. If it is already ending, the earlier reason stays."""
        if self._close_reason is None and self._cancel_scope is not None:
            self._close_reason = why
            self._cancel_scope.reschedule(asyncio.get_running_loop().time())

    # The service and its sweeps call these methods.

    async def run(self) -> str:
        """Serve the connection, and return why the node closed it, or "" if the client did."""
        try:
            async with asyncio.timeout(None) as self._cancel_scope:
                await self._serve()
                raise HangUp
        except Exception as error:
            self._close_reason = self._close_reason or self._to_close_reason(error)
        finally:
            self._shut_down()
        return str(self._close_reason)

    def _to_close_reason(self, error: Exception) -> RefusalT | HangUp:
        if isinstance(error, MessagingProtocolError | HangUp):
            return cast("RefusalT | HangUp", error)
        return self._to_protocol_error(to_streamlog_error(error))

    def _shut_down(self) -> None:
        if self._close_reason is None:  # The task was cancelled.
            shutdown_error = StreamlogError(Reason.LEADER_NOT_AVAILABLE, STOPPING_MESSAGE)
            self._close_reason = (
                HangUp() if self._stream.is_closed else self._to_protocol_error(shutdown_error)
            )
        close_reason = self._close_reason
        session = self._session
        self._session = None
        self._cancel_scope = None
        close_reason.__traceback__ = close_reason.__context__ = close_reason.__cause__ = None
        self._set_unread_output_bytes(0)
        try:
            if not isinstance(close_reason, HangUp):
                previous_added_bytes = self._output.added_bytes
                self._send_close_error(close_reason)
                # Some clients fail over only when the socket closes, so a stop must not delay that.
                self._should_drain_before_close = (
                    self._output.added_bytes > previous_added_bytes
                    or STOPPING_MESSAGE not in str(close_reason)
                )
                self._resources.count_refusal(self.metrics_method_label, close_reason.code.name)
            self._output.end()
            self._release_protocol_state()
        finally:
            if session is not None:
                session.close()

    async def linger(self) -> None:
        """After closing with an error, keep reading and discarding the client's input for a short time.

        Closing a socket with unread input resets it, and the client could then miss the error.
        """
        if self._should_drain_before_close and not self.must_log_in:
            with suppress(TimeoutError):
                async with asyncio.timeout(LINGER_S):
                    await self._discard_input()

    async def _discard_input(self) -> None:
        """Read and drop input until the client pauses or disconnects.

        A protocol whose clients acknowledge the close overrides this to wait for that reply.
        """
        while not self._stream.is_closed:
            self._stream.buffer.clear()
            async with asyncio.timeout(LINGER_QUIET_S):
                await self._stream.fill(1)

    def verify_login(self) -> None:
        self._login.session.verify()

    def close(self, why: StreamlogError) -> None:
        self.end(self._to_protocol_error(why))

    def check_timeouts(self, now_ms: float) -> None:
        if (
            self._stream.received_bytes != self._received_bytes_at_last_check
            or not self._is_waiting_for_input
        ):
            self._received_bytes_at_last_check = self._stream.received_bytes
            self._last_received_ms = now_ms
        if self._output.written_bytes != self._written_bytes_at_last_check:
            self._written_bytes_at_last_check = self._output.written_bytes
            self._last_written_ms = now_ms - SWEEP_INTERVAL_MS
        self._check_heartbeats(now_ms - self._last_received_ms, now_ms - self._last_written_ms)
        if self._output.is_full:
            self._close_if_too_slow(now_ms)
        if self._login.can_expire:
            try:
                self.verify_login()
            except StreamlogError as error:
                self.close(error)

    def _close_if_too_slow(self, now_ms: float) -> None:
        """Disconnect a client that reads too slowly, if the node needs the memory.

        That is when the client's output has been full for BEHIND_MS_MAX, and the unread output of all
        clients exceeds NODE_UNREAD_BYTES_MAX.
        """
        self._on_output_backlog_changed()
        self._output_full_since_ms = self._output_full_since_ms or now_ms
        has_been_full_too_long = now_ms - self._output_full_since_ms > BEHIND_MS_MAX
        if (
            has_been_full_too_long
            and self._resources.output_scheduler.unread_bytes > NODE_UNREAD_BYTES_MAX
        ):
            error_message = (
                f"the client has been behind for {BEHIND_MS_MAX} ms, and the node needs the memory"
            )
            self.end(self._to_protocol_error(MemoryExceeded(error_message)))

    def _on_output_backlog_changed(self) -> None:
        """Pause or resume deliveries as the output fills or drains, and enforce UNREAD_BYTES_MAX."""
        if self._session is None:
            return
        is_full = self._output.is_full
        was_full = self._output_full_since_ms is not None
        self._set_unread_output_bytes(self._output.unread_bytes if is_full else 0)
        if self._unread_output_bytes > UNREAD_BYTES_MAX:
            error_message = (
                f"the client has not read its output, which exceeds {UNREAD_BYTES_MAX} bytes"
            )
            self.end(self._to_protocol_error(MemoryExceeded(error_message)))
        if is_full != was_full:
            self._output_full_since_ms = 0 if is_full else None  # The next sweep fills in the time.
            self._session.flow.set_writable(is_writable=not is_full)

    def _set_unread_output_bytes(self, size: int) -> None:
        self._resources.output_scheduler.unread_bytes += size - self._unread_output_bytes
        self._unread_output_bytes = size
