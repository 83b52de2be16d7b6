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
from streamlog.messaging.session import Endpoints, Session
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import DEFAULT_VHOST, check_name
from streamlog.model.version import VERSION
from streamlog.protocols.amqp1 import frames
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition, exceeded
from streamlog.protocols.amqp1.frames import FRAME_BYTES_MAX, FRAME_BYTES_MIN, Composite
from streamlog.protocols.amqp1.session import AmqpSession, outcome_after
from streamlog.protocols.amqp1.transactions import Transactions
from streamlog.protocols.amqp1.values import Symbol
from streamlog.protocols.amqp1.window import FRAME_WORK, WORK_PER_TURN, Client
from streamlog.protocols.messaging.connection import SWEEP_MS, Connection
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.login import GUEST, plain_credentials
from streamlog.protocols.messaging.resources import Holding, Resources

PROTOCOL: Final = "AMQP1"
SESSIONS_MAX: Final = 2_048
HANDSHAKE_BYTES_MAX: Final = 64 << 10
"""This leaves room for the longest JWT."""
IDLE_MS: Final = 60_000
"""The node closes a connection that is silent for this long. It announces half of this time."""
_SOLE: Final = "sole-connection-for-container"
_GENERATED_ID: Final = re.compile(r"ID:[0-9a-f-]{36}:\d+")
"""Matches the client ids that Qpid JMS generates. They are unique, so they need not be claimed."""

_LOG = logging.getLogger(__name__)


def details_of(protocol: str, opening: Composite) -> dict[str, str]:
    """Return the protocol, name and client software of a connection, as shown to operators."""
    told = opening.properties or {}
    software = f"{told.get('product', '')} {told.get('version', '')}".strip()[:200]
    return {"protocol": protocol, "name": opening.container_id, "client": software}


class Amqp1Connection(Connection[Amqp1Error]):
    """One AMQP 1.0 connection. The adapter for Service Bus overrides its login and its sessions."""

    _protocol = PROTOCOL
    _mechanisms: tuple[str, ...] = ("PLAIN", "ANONYMOUS")
    _capabilities: tuple[str, ...] = (_SOLE, "ANONYMOUS-RELAY", "DELAYED_DELIVERY", "SHARED-SUBS")
    _encode_frame = staticmethod(frames.encode_frame)

    def __init__(self, resources: Resources, stream: ByteStream) -> None:
        super().__init__(self._protocol, stream, resources)
        self._stage: Literal["header", "sasl", "opening", "open"] = "header"
        self._sessions: dict[int, AmqpSession] = {}
        self._owing: dict[AmqpSession, None] = {}
        """The sessions that still have to answer a disposition of the client."""
        self._transactions, self._heartbeat_ms = Transactions(), 0
        self._idle_ms = IDLE_MS

    async def _serve(self) -> None:
        client, buffer = await self._open(await self._shake_hands()), self._stream.buffer
        while self._end is None:
            size = self._next_size()
            if len(buffer) < size or client.work >= WORK_PER_TURN:
                while self._owing:
                    await self._owing.popitem()[0].settle_owed()
                if client.work >= WORK_PER_TURN:
                    client.work = 0
                    await asyncio.sleep(0)
                await self._need(size)
                continue
            client.work += FRAME_WORK + size
            channel, frame, payload = frames.decode_frame(self._take(size))
            if frame is not None:
                await self._handle(client, channel, frame, payload)

    async def _handle(self, client: Client, channel: int, frame: Composite, payload: bytes) -> None:
        if frame.kind == "close":
            await self._end_sessions(list(self._sessions), frame)
            if self._session:
                await self._session.close_and_wait()
            self._send("close")
            raise HangUp
        if (session := self._sessions.get(channel)) is None:
            if frame.kind != "begin":
                why = f"{frame.kind} came on channel {channel}, which has no session"
                raise Amqp1Error(Condition.ILLEGAL_STATE, why)
            if channel >= SESSIONS_MAX:
                raise exceeded(SESSIONS_MAX, "sessions, with channels below that number")
            self._sessions[channel] = self._begin(client, channel, frame)
        elif frame.kind == "end":
            await self._end_sessions([channel], frame)
            self._output.add(self._encode_frame(channel, "end"))
        else:
            await session.handle(frame, payload)
            if session.owed:
                self._owing[session] = None

    def _begin(self, client: Client, channel: int, frame: Composite) -> AmqpSession:
        return AmqpSession(client, self._transactions, channel, frame)

    async def _end_sessions(self, channels: list[int], frame: Composite) -> None:
        for each in channels:
            await self._sessions[each].until_answered()
        outcome = outcome_after(frame)
        for link in [
            link for each in channels for link in self._sessions.pop(each).release(outcome)
        ]:
            await link.finish(is_closed=False)

    def _next_size(self) -> int:
        """Return the size of the next frame, or 8 (the size of its header) if that has not arrived."""
        buffer = self._stream.buffer
        if (
            not 8
            <= (size := int.from_bytes(buffer[:4]) if len(buffer) >= 8 else 8)
            <= FRAME_BYTES_MAX
        ):
            why = f"a frame has {size:,} bytes, but must have 8 to {FRAME_BYTES_MAX:,}"
            raise Amqp1Error(Condition.FRAMING_ERROR, why)
        return size

    async def _need(self, size: int) -> None:
        if not await self._fill(size):
            raise HangUp

    def _take(self, size: int) -> bytes:
        data = bytes(self._stream.buffer[:size])
        del self._stream.buffer[:size]
        return data

    def _send(self, kind: str, /, **fields: Any) -> None:
        self._output.add(self._encode_frame(0, kind, **fields))

    # The handshake.

    async def _shake_hands(self) -> Composite:
        """Exchange protocol headers, log the client in, and return its `open` frame."""
        if has_sasl := self._stream.buffer.startswith(frames.SASL_HEADER):
            self._output.add(self._take(8))
            self._stage = "sasl"
            await self._log_in()
            self._send("sasl-outcome", code=0)
            self._stage = "header"
        await self._need(8)
        self._output.add(frames.AMQP_HEADER)
        if (header := self._take(8)) != frames.AMQP_HEADER:
            raise HangUp(f"the protocol header {header!a} is not that of AMQP 1.0")
        self._stage = "opening"
        frame = await self._expect("open")
        if not has_sasl:
            await self._log_in_as_guest()
        return frame

    async def _log_in_as_guest(self) -> None:
        await self._login.start(GUEST, None)

    async def _expect(self, kind: str) -> Composite:
        stream, frame = self._stream, None
        while frame is None:
            await self._need(8)
            if (
                stream.received_bytes - len(stream.buffer) + (size := self._next_size())
                > HANDSHAKE_BYTES_MAX
            ):
                raise exceeded(HANDSHAKE_BYTES_MAX, "bytes before the connection is open")
            await self._need(size)
            frame = frames.decode_frame(self._take(size))[1]
        if frame.kind != kind:
            raise Amqp1Error(Condition.ILLEGAL_STATE, f"expected {kind}, but got {frame.kind}")
        return frame

    async def _log_in(self) -> None:
        offered = list(self._mechanisms)
        if has_credentials(self.call):
            offered.insert(0, "EXTERNAL")
        self._send("sasl-mechanisms", mechanisms=offered)
        if (mechanism := (frame := await self._expect("sasl-init")).mechanism) not in offered:
            why = f"the mechanism {mechanism!a:.40} is none of {', '.join(offered)}"
            raise Amqp1Error(Condition.UNAUTHORIZED_ACCESS, why)
        if mechanism == "EXTERNAL":
            await self._login.start(self.call.principal.name, None)
            return
        if mechanism != "PLAIN":
            await self._log_in_as_guest()
            return
        if not frame.response:
            self._send("sasl-challenge", challenge=b"")
            frame = await self._expect("sasl-response")
        await self._login.start(*plain_credentials(frame.response))

    async def _open(self, frame: Composite) -> Client:
        check_name("container-id", frame.container_id)
        for field, least in (("max_frame_size", FRAME_BYTES_MIN), ("idle_time_out", SWEEP_MS)):
            if (value := getattr(frame, field) or least) < least:
                why = f"{field.replace('_', '-')} is {value}, but must be at least {least}"
                raise Amqp1Error(Condition.INVALID_FIELD, why)
        client = Client(
            self._output,
            Holding(self._resources.held, self._login.session.user),
            self._login.user,
            str(frame.container_id),
            min(frame.max_frame_size or FRAME_BYTES_MAX, FRAME_BYTES_MAX),
            self.end,
            partial(self._resources.refused, f"{self._protocol}/Link"),
            self._encode_frame,
        )
        await self._enter(client, frame)
        self._send_open({"product": "streamlog", "version": VERSION})
        self._stage, self._heartbeat_ms = "open", (frame.idle_time_out or 0) // 2
        return client

    async def _enter(self, client: Client, frame: Composite) -> None:
        """Open the messaging session for the client, and claim its container id if it asks for that."""
        client.session = await self._enter_virtual_host(frame)
        client.endpoints = endpoints = Endpoints(client.session)
        client.container_id = client.container_id or f"{client.session.id:x}"
        if _SOLE in frame.desired and not _GENERATED_ID.fullmatch(frame.container_id):
            try:
                await endpoints.claim(frame.container_id)
            except StreamlogError as error:
                if error.reason is not Reason.QUEUE_LOCKED:
                    raise
                why = f"another connection has the client id {frame.container_id!a}"
                raise Amqp1Error(Condition.INVALID_FIELD, why, "container-id") from None

    async def _enter_virtual_host(self, frame: Composite) -> Session:
        details, host = details_of("AMQP 1.0", frame), frame.hostname or DEFAULT_VHOST
        if not host.startswith("vhost:"):  # Most clients send the server's name.
            return await self._open_session(await self._vhost_or_default(host), details)
        return await self._open_session(host.removeprefix("vhost:"), details)

    def _send_open(self, properties: dict[str, Any]) -> None:
        self._send(
            "open",
            container_id="streamlog",
            max_frame_size=FRAME_BYTES_MAX,
            channel_max=SESSIONS_MAX - 1,
            idle_time_out=self._idle_ms // 2,
            offered=self._capabilities or None,
            properties={Symbol(name): each for name, each in properties.items()},
        )

    # Closing the connection.

    def _refusal_of(self, error: StreamlogError) -> Amqp1Error:
        return Amqp1Error.of(error)

    def close(self, why: StreamlogError) -> None:
        self.end(Amqp1Error(Condition.CONNECTION_FORCED, why.message))

    def _send_refusal(self, refusal: Amqp1Error) -> None:
        if self._stage == "sasl":  # Clients give up after the code 1, and try again after 4.
            self._send(
                "sasl-outcome", code=1 if refusal.code is Condition.UNAUTHORIZED_ACCESS else 4
            )
        elif self._stage != "header":
            if self._stage == "opening":
                self._send_open({"amqp:connection-establishment-failed": True})
            self._send("close", error=frames.compose_error(refusal))

    def _release(self) -> None:
        self._owing.clear()
        while self._sessions:
            self._sessions.popitem()[1].release("requeued")

    def _check_silence(self, client_ms: float, node_ms: float) -> None:
        if self._stage != "open":
            if (
                self._stream.is_closed and self.must_log_in
            ):  # Its login would delay those of others.
                self.end(HangUp())
        elif client_ms > self._idle_ms:
            self.end(exceeded(self._idle_ms, "ms without a frame from the client (idle timeout)"))
        elif 0 < self._heartbeat_ms <= node_ms:
            self._output.add(frames.HEARTBEAT)

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "amqp_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )
