"""Runs the connection of an AMQP 1.0 client, from its protocol header to its close.

Frames are handled in order. So while an attach, a drain or a commit waits for the cluster, the
frames of the connection's other sessions wait too. Deliveries and heartbeats continue.
"""

from __future__ import annotations

import asyncio
import logging
import re
from functools import partial
from typing import Any, Final, Literal

from replication.ports import ByteStream
from streamlog.access.authenticator import has_credentials
from streamlog.messaging.session import ImplicitDestinations, MessagingSession
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import DEFAULT_VHOST, check_name
from streamlog.model.version import VERSION
from streamlog.protocols.amqp1 import frames
from streamlog.protocols.amqp1.errors import Amqp1Condition, Amqp1Error, limit_exceeded_error
from streamlog.protocols.amqp1.frames import FRAME_BYTES_MAX, FRAME_BYTES_MIN, Composite
from streamlog.protocols.amqp1.session import AmqpSession, outcome_for_unsettled_on_close
from streamlog.protocols.amqp1.transactions import Amqp1OpenTransactions
from streamlog.protocols.amqp1.values import Symbol
from streamlog.protocols.amqp1.window import WORK_PER_FRAME, WORK_PER_TURN, Amqp1ConnectionContext
from streamlog.protocols.messaging.connection import SWEEP_INTERVAL_MS, BaseMessagingConnection
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.login import GUEST, parse_plain_credentials
from streamlog.protocols.messaging.resources import ConnectionMemory, MessagingResources

PROTOCOL: Final = "AMQP1"
SESSIONS_MAX: Final = 2_048
HANDSHAKE_BYTES_MAX: Final = 64 << 10
"""The most bytes that a client may send before its AMQP 1.0 connection is open.

This leaves room for the longest JWT.
"""
IDLE_TIMEOUT_MS: Final = 60_000
"""How long an AMQP 1.0 client may send nothing before the node closes its connection.

The node announces half of this time as the `idle-time-out` of its `open` frame.
"""
_SOLE_CONNECTION_CAPABILITY: Final = "sole-connection-for-container"
_GENERATED_CLIENT_ID: Final = re.compile(r"ID:[0-9a-f-]{36}:\d+")
"""Matches the client ids that Qpid JMS generates by itself.

They are unique, so the node does not need to reserve them against use by other connections.
"""

_LOG = logging.getLogger(__name__)


def connection_details(protocol: str, open_frame: Composite) -> dict[str, str]:
    """Return the protocol, name and client software of a connection, as shown to operators."""
    properties = open_frame.properties or {}
    software = f"{properties.get('product', '')} {properties.get('version', '')}".strip()[:200]
    return {"protocol": protocol, "name": open_frame.container_id, "client": software}


class Amqp1Connection(BaseMessagingConnection[Amqp1Error]):
    """One client's AMQP 1.0 connection.

    `ServiceBusConnection` subclasses it, and overrides how clients log in and how sessions are created.
    """

    _protocol = PROTOCOL
    _mechanisms: tuple[str, ...] = ("PLAIN", "ANONYMOUS")
    _capabilities: tuple[str, ...] = (
        _SOLE_CONNECTION_CAPABILITY,
        "ANONYMOUS-RELAY",
        "DELAYED_DELIVERY",
        "SHARED-SUBS",
    )
    _encode_frame = staticmethod(frames.encode_frame)

    def __init__(self, resources: MessagingResources, stream: ByteStream) -> None:
        super().__init__(self._protocol, stream, resources)
        self._stage: Literal["header", "sasl", "opening", "open"] = "header"
        self._sessions: dict[int, AmqpSession] = {}
        self._sessions_owing_dispositions: dict[AmqpSession, None] = {}
        """The AMQP 1.0 sessions that have received a `disposition` frame and have not replied to it yet."""
        self._transactions = Amqp1OpenTransactions()
        self._heartbeat_ms = 0
        self._idle_timeout_ms = IDLE_TIMEOUT_MS

    async def _serve(self) -> None:
        connection_context = await self._handle_open(await self._run_handshake())
        buffer = self._stream.buffer
        while self._close_reason is None:
            frame_size = self._next_frame_size()
            if len(buffer) < frame_size or connection_context.work_since_yield >= WORK_PER_TURN:
                while self._sessions_owing_dispositions:
                    await self._sessions_owing_dispositions.popitem()[0].answer_dispositions()
                if connection_context.work_since_yield >= WORK_PER_TURN:
                    connection_context.work_since_yield = 0
                    await asyncio.sleep(0)
                await self._wait_for_bytes_or_hang_up(frame_size)
                continue
            connection_context.work_since_yield += WORK_PER_FRAME + frame_size
            channel, frame, payload = frames.decode_frame(self._take_bytes(frame_size))
            if frame is not None:
                await self._handle_frame(connection_context, channel, frame, payload)

    async def _handle_frame(
        self,
        connection_context: Amqp1ConnectionContext,
        channel: int,
        frame: Composite,
        payload: bytes,
    ) -> None:
        if frame.kind == "close":
            await self._end_sessions(list(self._sessions), frame)
            if self._session:
                await self._session.close_and_wait()
            self._send_frame("close")
            raise HangUp
        if (session := self._sessions.get(channel)) is None:
            if frame.kind != "begin":
                error_message = f"{frame.kind} came on channel {channel}, which has no session"
                raise Amqp1Error(Amqp1Condition.ILLEGAL_STATE, error_message)
            if channel >= SESSIONS_MAX:
                raise limit_exceeded_error(
                    SESSIONS_MAX, "sessions, with channels below that number"
                )
            self._sessions[channel] = self._begin_session(connection_context, channel, frame)
        elif frame.kind == "end":
            await self._end_sessions([channel], frame)
            self._output.add(self._encode_frame(channel, "end"))
        else:
            await session.handle_frame(frame, payload)
            if session.unanswered_dispositions:
                self._sessions_owing_dispositions[session] = None

    def _begin_session(
        self, connection_context: Amqp1ConnectionContext, channel: int, frame: Composite
    ) -> AmqpSession:
        return AmqpSession(connection_context, self._transactions, channel, frame)

    async def _end_sessions(self, channels: list[int], frame: Composite) -> None:
        for channel in channels:
            await self._sessions[channel].wait_for_dispositions()
        outcome = outcome_for_unsettled_on_close(frame)
        for link in [
            link for channel in channels for link in self._sessions.pop(channel).release(outcome)
        ]:
            await link.finish_detach(is_closed=False)

    def _next_frame_size(self) -> int:
        """Return the size of the next frame, or of a frame header (8) until the header has arrived."""
        buffer = self._stream.buffer
        if (
            not 8
            <= (size := int.from_bytes(buffer[:4]) if len(buffer) >= 8 else 8)
            <= FRAME_BYTES_MAX
        ):
            error_message = f"a frame has {size:,} bytes, but must have 8 to {FRAME_BYTES_MAX:,}"
            raise Amqp1Error(Amqp1Condition.FRAMING_ERROR, error_message)
        return size

    async def _wait_for_bytes_or_hang_up(self, size: int) -> None:
        if not await self._wait_for_bytes(size):
            raise HangUp

    def _take_bytes(self, size: int) -> bytes:
        data = bytes(self._stream.buffer[:size])
        del self._stream.buffer[:size]
        return data

    def _send_frame(self, performative: str, /, **fields: Any) -> None:
        self._output.add(self._encode_frame(0, performative, **fields))

    # The handshake.

    async def _run_handshake(self) -> Composite:
        """Exchange protocol headers, log the client in, and return its `open` frame."""
        if has_sasl := self._stream.buffer.startswith(frames.SASL_HEADER):
            self._output.add(self._take_bytes(8))
            self._stage = "sasl"
            await self._log_in()
            self._send_frame("sasl-outcome", code=0)
            self._stage = "header"
        await self._wait_for_bytes_or_hang_up(8)
        self._output.add(frames.AMQP_HEADER)
        if (header := self._take_bytes(8)) != frames.AMQP_HEADER:
            raise HangUp(f"the protocol header {header!a} is not that of AMQP 1.0")
        self._stage = "opening"
        frame = await self._read_expected_frame("open")
        if not has_sasl:
            await self._log_in_as_guest()
        return frame

    async def _log_in_as_guest(self) -> None:
        await self._login.log_in(GUEST, None)

    async def _read_expected_frame(self, expected_performative: str) -> Composite:
        stream = self._stream
        frame = None
        while frame is None:
            await self._wait_for_bytes_or_hang_up(8)
            if (
                stream.received_bytes - len(stream.buffer) + (size := self._next_frame_size())
                > HANDSHAKE_BYTES_MAX
            ):
                raise limit_exceeded_error(
                    HANDSHAKE_BYTES_MAX, "bytes before the connection is open"
                )
            await self._wait_for_bytes_or_hang_up(size)
            frame = frames.decode_frame(self._take_bytes(size))[1]
        if frame.kind != expected_performative:
            raise Amqp1Error(
                Amqp1Condition.ILLEGAL_STATE,
                f"expected {expected_performative}, but got {frame.kind}",
            )
        return frame

    async def _log_in(self) -> None:
        offered_mechanisms = list(self._mechanisms)
        if has_credentials(self.call):
            offered_mechanisms.insert(0, "EXTERNAL")
        self._send_frame("sasl-mechanisms", mechanisms=offered_mechanisms)
        if (
            mechanism := (frame := await self._read_expected_frame("sasl-init")).mechanism
        ) not in offered_mechanisms:
            error_message = (
                f"the mechanism {mechanism!a:.40} is none of {', '.join(offered_mechanisms)}"
            )
            raise Amqp1Error(Amqp1Condition.UNAUTHORIZED_ACCESS, error_message)
        if mechanism == "EXTERNAL":
            await self._login.log_in(self.call.principal.name, None)
            return
        if mechanism != "PLAIN":
            await self._log_in_as_guest()
            return
        if not frame.response:
            self._send_frame("sasl-challenge", challenge=b"")
            frame = await self._read_expected_frame("sasl-response")
        await self._login.log_in(*parse_plain_credentials(frame.response))

    async def _handle_open(self, frame: Composite) -> Amqp1ConnectionContext:
        check_name("container-id", frame.container_id)
        for field, minimum in (
            ("max_frame_size", FRAME_BYTES_MIN),
            ("idle_time_out", SWEEP_INTERVAL_MS),
        ):
            if (value := getattr(frame, field) or minimum) < minimum:
                error_message = (
                    f"{field.replace('_', '-')} is {value}, but must be at least {minimum}"
                )
                raise Amqp1Error(Amqp1Condition.INVALID_FIELD, error_message)
        connection_context = Amqp1ConnectionContext(
            self._output,
            ConnectionMemory(self._resources.held_bytes_by_user, self._login.session.user),
            self._login.user,
            str(frame.container_id),
            min(frame.max_frame_size or FRAME_BYTES_MAX, FRAME_BYTES_MAX),
            self.end,
            partial(self._resources.count_refusal, f"{self._protocol}/Link"),
            self._encode_frame,
        )
        await self._set_up_client_session(connection_context, frame)
        self._send_open({"product": "streamlog", "version": VERSION})
        self._stage = "open"
        self._heartbeat_ms = (frame.idle_time_out or 0) // 2
        return connection_context

    async def _set_up_client_session(
        self, connection_context: Amqp1ConnectionContext, frame: Composite
    ) -> None:
        """Open the client's session in the messaging core, as its `open` frame describes.

        If the client asks to be the only connection with its container id, this reserves that id.
        """
        connection_context.session = await self._open_vhost_session(frame)
        connection_context.endpoints = implicit_destinations = ImplicitDestinations(
            connection_context.session
        )
        connection_context.container_id = (
            connection_context.container_id or f"{connection_context.session.id:x}"
        )
        if _SOLE_CONNECTION_CAPABILITY in frame.desired and not _GENERATED_CLIENT_ID.fullmatch(
            frame.container_id
        ):
            try:
                await implicit_destinations.claim_client_id(frame.container_id)
            except StreamlogError as error:
                if error.reason is not Reason.QUEUE_LOCKED:
                    raise
                error_message = f"another connection has the client id {frame.container_id!a}"
                raise Amqp1Error(
                    Amqp1Condition.INVALID_FIELD, error_message, "container-id"
                ) from None

    async def _open_vhost_session(self, frame: Composite) -> MessagingSession:
        details = connection_details("AMQP 1.0", frame)
        host = frame.hostname or DEFAULT_VHOST
        if not host.startswith("vhost:"):  # Most clients send the server's name.
            return await self._open_session(await self._vhost_or_default(host), details)
        return await self._open_session(host.removeprefix("vhost:"), details)

    def _send_open(self, properties: dict[str, Any]) -> None:
        self._send_frame(
            "open",
            container_id="streamlog",
            max_frame_size=FRAME_BYTES_MAX,
            channel_max=SESSIONS_MAX - 1,
            idle_time_out=self._idle_timeout_ms // 2,
            offered=self._capabilities or None,
            properties={Symbol(name): value for name, value in properties.items()},
        )

    # Closing the connection.

    def _to_protocol_error(self, error: StreamlogError) -> Amqp1Error:
        return Amqp1Error.from_error(error)

    def close(self, why: StreamlogError) -> None:
        self.end(Amqp1Error(Amqp1Condition.CONNECTION_FORCED, why.message))

    def _send_close_error(self, refusal: Amqp1Error) -> None:
        if self._stage == "sasl":  # Clients give up after the code 1, and try again after 4.
            self._send_frame(
                "sasl-outcome", code=1 if refusal.code is Amqp1Condition.UNAUTHORIZED_ACCESS else 4
            )
        elif self._stage != "header":
            if self._stage == "opening":
                self._send_open({"amqp:connection-establishment-failed": True})
            self._send_frame("close", error=frames.build_error_composite(refusal))

    def _release_protocol_state(self) -> None:
        self._sessions_owing_dispositions.clear()
        while self._sessions:
            self._sessions.popitem()[1].release("requeued")

    def _check_heartbeats(self, client_silence_ms: float, node_silence_ms: float) -> None:
        if self._stage != "open":
            if (
                self._stream.is_closed and self.must_log_in
            ):  # Its login would delay those of others.
                self.end(HangUp())
        elif client_silence_ms > self._idle_timeout_ms:
            self.end(
                limit_exceeded_error(
                    self._idle_timeout_ms, "ms without a frame from the client (idle timeout)"
                )
            )
        elif 0 < self._heartbeat_ms <= node_silence_ms:
            self._output.add(frames.HEARTBEAT)

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "amqp_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )
