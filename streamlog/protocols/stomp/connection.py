"""Runs the connection of a STOMP client, and provides the service of the STOMP listeners.

Frames are handled in order. Their receipts are gathered until the input runs out, so that frames
which arrive together share one wait for the disks.

Invariant: a RECEIPT is sent only after its frame and all earlier ones have taken effect.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Sequence
from functools import partial
from typing import Final

from replication.ports import ByteStream, Service
from streamlog.messaging.session import Channel, Session, Subscription
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import DEFAULT_VHOST, check_name
from streamlog.model.settings.listener_protocols import PROTOCOLS
from streamlog.protocols.connections import Connections
from streamlog.protocols.messaging.connection import HOLD_STEP_BYTES, SWEEP_MS, Connection
from streamlog.protocols.messaging.errors import HangUp, Refusal
from streamlog.protocols.messaging.resources import Holding, Resources
from streamlog.protocols.messaging.service import service_of
from streamlog.protocols.stomp.frames import VERSIONS, Decoder, Frame, encode, invalid
from streamlog.protocols.stomp.sending import Sending
from streamlog.protocols.stomp.subscriptions import Subscriptions
from streamlog.v1.record_pb2 import Record

SERVICE: Final = "STOMP"
RECEIPTS_MAX: Final = 1_000
HEART_BEAT_MS_MIN: Final = 2 * SWEEP_MS
WORK_PER_TURN: Final = 64 << 10
"""A connection yields after this many bytes, and each frame counts as FRAME_WORK more."""
FRAME_WORK: Final = 512

_LOG = logging.getLogger(__name__)


def service(resources: Resources, connections: Connections) -> Service:
    """Return the service for a node's STOMP listeners."""
    return service_of(SERVICE, partial(StompConnection, resources), resources, connections)


class StompError(Refusal):
    """The content of an ERROR frame, with the receipt that the refused frame has asked for."""

    def __init__(self, error: StreamlogError, receipt: str | None = None) -> None:
        super().__init__(error.message)
        self.code, self.receipt = error.reason, receipt


class StompConnection(Connection[StompError]):
    """One STOMP connection. It is the listener of one channel of the core."""

    # These exist only while `_is_connected`.
    _channel: Channel
    _subscriptions: Subscriptions
    _sending: Sending

    def __init__(self, resources: Resources, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, resources)
        protocols = {each.name: each.protocol for each in resources.settings.now.listeners}
        self._is_websocket = PROTOCOLS[protocols[self.call.listener]].websocket is not None
        self._decoder, self._holding = Decoder(), Holding(resources.held, "")
        self._is_connected = self._has_settled = False
        self._client_beat_ms = self._node_beat_ms = self._work = 0
        self._receipts: list[tuple[str, range]] = []
        """The receipts to be sent, each with the numbers of the messages that its frame published."""
        self._refused: tuple[int, StreamlogError] | None = None
        """The number and the error of the earliest message that a destination has refused."""

    async def _serve(self) -> None:
        session = await self._connect(await self._read())
        while self._end is None:
            frame = None
            try:
                await self._handle(frame := await self._read(), session)
            except StreamlogError as error:
                await self._send_receipts()
                frame = frame or self._decoder.frame
                raise StompError(error, frame.headers.get("receipt") if frame else None) from None

    async def _read(self) -> Frame:
        buffer = self._stream.buffer
        if self._work >= WORK_PER_TURN:
            self._work = 0
            await asyncio.sleep(0)
        while True:
            before, frame = len(buffer), self._decoder.take(buffer)
            self._work += FRAME_WORK + before - (size := len(buffer))
            if frame is not None:
                return frame
            if held := size - size % HOLD_STEP_BYTES:  # Small frames are never refused for memory.
                self._holding.take(held)
            try:
                await self._send_receipts()
                if not await self._fill(size + 1):
                    raise HangUp
            finally:
                self._holding.give(held)

    async def _connect(self, frame: Frame) -> Session:
        offered = frame.text("accept-version", default="1.0")
        if not (version := max({*offered.replace(" ", "").split(",")} & {*VERSIONS}, default="")):
            raise invalid(f"accept-version is {offered[:40]!a}, but must include 1.0, 1.1 or 1.2")
        if version == "1.0":
            frame.headers = {name: each.strip(" ") for name, each in frame.headers.items()}
        if not re.fullmatch(
            r"\d{1,10}, ?\d{1,10}", beats := frame.text("heart-beat", default="0,0")
        ):
            raise invalid(f"heart-beat is {beats[:40]!a}, but must be milliseconds like 5000,5000")
        check_name("client-id", client_id := frame.text("client-id", default=""))
        await self._login.start(
            frame.text("login", default=""), frame.headers.get("passcode") or None
        )
        details = {"protocol": f"STOMP {version}", "name": client_id, "client": ""}
        host = frame.text("host", default=DEFAULT_VHOST)  # Many clients send the server's name.
        session = await self._open_session(await self._vhost_or_default(host), details)
        self._holding = Holding(self._resources.held, self._login.session.user)
        self._subscriptions = Subscriptions(channel := session.channel(self), version, client_id)
        self._sending = Sending(channel, self._subscriptions, self._holding, self._login.user)
        self._channel, self._decoder.version, self._is_connected = channel, version, True
        self._client_beat_ms, self._node_beat_ms = (
            each and max(each, HEART_BEAT_MS_MIN) for each in map(int, beats.split(","))
        )
        told = {"version": version, "server": "streamlog", "session": f"{session.id:x}"}
        told["heart-beat"] = f"{self._node_beat_ms},{self._client_beat_ms}"
        self._send("CONNECTED", told)
        return session

    async def _handle(self, frame: Frame, session: Session) -> None:
        publisher, receipt = self._channel.publisher, frame.text("receipt", default="")
        first, is_batched = publisher.published + 1, frame.command in ("SEND", "ACK", "NACK")
        if self._refused or not is_batched or (self._receipts and not session.flow.may_publish):
            await publisher.until_stored()
            await self._send_receipts()
        match frame.command:
            case "SEND":
                await self._sending.send(frame)
            case "ACK" | "NACK":
                self._sending.settle(frame)
                self._has_settled = True
            case "SUBSCRIBE":
                await self._subscriptions.subscribe(frame)
            case "UNSUBSCRIBE":
                await self._subscriptions.unsubscribe(frame)
            case "BEGIN":
                self._sending.begin(frame)
            case "COMMIT" | "ABORT":
                await self._sending.finish(frame)
            case "DISCONNECT":
                await session.close_and_wait()
            case other:
                raise invalid(f"{other[:40]!a} is not a command that a connected client may send")
        if "receipt" in frame.headers:
            self._receipts.append((receipt, range(first, publisher.published + 1)))
        if not is_batched or len(self._receipts) >= RECEIPTS_MAX:
            await self._send_receipts()
        if frame.command == "DISCONNECT":
            raise HangUp

    async def _send_receipts(self) -> None:
        """Wait for the frames that have asked for receipts, and answer them. Raises StompError."""
        if self._receipts:
            try:
                await self._channel.publisher.until_stored()
                if self._has_settled:
                    await self._channel.flush()
            except StreamlogError as error:
                raise StompError(error) from None
            self._has_settled = False
        if self._end is not None:  # A closed channel does not report refusals.
            raise HangUp
        refused, receipts, self._receipts = self._refused, self._receipts, []
        for receipt, numbers in receipts:
            if refused and refused[0] < numbers.stop:
                raise StompError(refused[1], receipt if refused[0] in numbers else None)
            self._send("RECEIPT", {"receipt-id": receipt})
        if refused:
            raise StompError(refused[1])

    def _send(self, command: str, headers: dict[str, str], body: bytes = b"") -> None:
        self._write(encode(self._decoder.version, command, headers, body))

    def _write(self, *frames: bytes) -> None:
        if self._is_websocket:
            self._output.write_apart(frames)
        else:
            self._output.add(b"\n".join((*frames, b"")))  # Some clients read by line.

    def _release(self) -> None:
        if self._is_connected:
            self._channel.close()
            for each in self._sending.transactions.values():
                each.discard()
            del self._channel, self._subscriptions, self._sending

    def _refusal_of(self, error: StreamlogError) -> StompError:
        return StompError(error)

    def _send_refusal(self, refusal: StompError) -> None:
        # The frame has no content-length, with which the library stompit would crash.
        body = str(refusal).encode(errors="replace").replace(b"\0", b"?")
        headers = {
            "message": str(refusal),
            "reason": refusal.code.name,
            "content-type": "text/plain",
        }
        if refusal.receipt is not None:
            headers["receipt-id"] = refusal.receipt
        self._send("ERROR", headers | {"version": ",".join(VERSIONS)}, body)

    def _check_silence(self, client_ms: float, node_ms: float) -> None:
        if 0 < 2 * self._client_beat_ms <= client_ms:
            self.close(invalid(f"the client missed two heart-beats of {self._client_beat_ms} ms"))
        elif 0 < self._node_beat_ms <= node_ms + SWEEP_MS:
            self._output.write_apart([b"\n"])

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "stomp_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )

    # The core calls these methods.

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        if refusal and not (self._refused and self._refused[0] < numbers.start):
            self._refused = numbers.start, refusal
            if not self._receipts:
                self.close(refusal)

    def deliver(
        self,
        consumer: Subscription,
        first: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        frames = self._subscriptions.frames(consumer.tag, first, records, redelivered=redelivered)
        self._write(*frames)

    def cancelled(self, consumer: Subscription) -> None:
        why = f"the subscription {consumer.tag!a} has ended: {consumer.why_cancelled}"
        self.close(StreamlogError(Reason.UNKNOWN_QUEUE, why))

    def failed(self, error: StreamlogError) -> None:
        self.close(error)
