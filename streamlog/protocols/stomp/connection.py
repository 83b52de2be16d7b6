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
from streamlog.messaging.session import ChannelConsumer, MessagingChannel, MessagingSession
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import DEFAULT_VHOST, check_name
from streamlog.model.settings.listener_protocols import PROTOCOLS
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.connection import (
    MEMORY_RESERVATION_STEP_BYTES,
    SWEEP_INTERVAL_MS,
    BaseMessagingConnection,
)
from streamlog.protocols.messaging.errors import HangUp, MessagingProtocolError
from streamlog.protocols.messaging.resources import ConnectionMemory, MessagingResources
from streamlog.protocols.messaging.service import create_connection_service
from streamlog.protocols.stomp.frames import (
    VERSIONS,
    StompDecoder,
    StompFrame,
    encode,
    invalid_frame_error,
)
from streamlog.protocols.stomp.sending import StompPublisher
from streamlog.protocols.stomp.subscriptions import StompSubscriptions
from streamlog.v1.record_pb2 import Record

SERVICE: Final = "STOMP"
RECEIPTS_MAX: Final = 1_000
HEART_BEAT_MS_MIN: Final = 2 * SWEEP_INTERVAL_MS
WORK_PER_TURN: Final = 64 << 10
"""How many bytes of input a connection handles before it yields to the event loop.

Each frame counts as WORK_PER_FRAME bytes, in addition to its size.
"""
WORK_PER_FRAME: Final = 512

_LOG = logging.getLogger(__name__)


def create_service(resources: MessagingResources, connections: ConnectionTracker) -> Service:
    """Return the service that handles each connection to a node's STOMP listeners."""
    return create_connection_service(
        SERVICE, partial(StompConnection, resources), resources, connections
    )


class StompError(MessagingProtocolError):
    """An error to send as a STOMP ERROR frame, with the `receipt` header of the frame that caused it."""

    def __init__(self, error: StreamlogError, receipt: str | None = None) -> None:
        super().__init__(error.message)
        self.code = error.reason
        self.receipt = receipt


class StompConnection(BaseMessagingConnection[StompError]):
    """One STOMP client's connection.

    It uses one channel in the messaging core, which calls it with deliveries and confirms.
    """

    # These exist only while `_is_connected`.
    _channel: MessagingChannel
    _subscriptions: StompSubscriptions
    _publisher: StompPublisher

    def __init__(self, resources: MessagingResources, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, resources)
        protocols = {
            listener.name: listener.protocol for listener in resources.settings.current.listeners
        }
        self._is_websocket = PROTOCOLS[protocols[self.call.listener]].websocket is not None
        self._decoder = StompDecoder()
        self._connection_memory = ConnectionMemory(resources.held_bytes_by_user, "")
        self._is_connected = self._has_unflushed_acks = False
        self._client_heartbeat_ms = self._node_heartbeat_ms = self._work_since_yield = 0
        self._pending_receipts: list[tuple[str, range]] = []
        """The receipts to be sent, each with the numbers of the messages that its frame published."""
        self._first_publish_error: tuple[int, StreamlogError] | None = None
        """The publish number and the error of the earliest sent message that a destination has refused."""

    async def _serve(self) -> None:
        session = await self._handle_connect(await self._read_frame())
        while self._close_reason is None:
            frame = None
            try:
                await self._handle_frame(frame := await self._read_frame(), session)
            except StreamlogError as error:
                await self._send_receipts()
                frame = frame or self._decoder.partial_frame
                raise StompError(error, frame.headers.get("receipt") if frame else None) from None

    async def _read_frame(self) -> StompFrame:
        buffer = self._stream.buffer
        if self._work_since_yield >= WORK_PER_TURN:
            self._work_since_yield = 0
            await asyncio.sleep(0)
        while True:
            previous_size_bytes = len(buffer)
            frame = self._decoder.take_frame(buffer)
            self._work_since_yield += (
                WORK_PER_FRAME + previous_size_bytes - (size_bytes := len(buffer))
            )
            if frame is not None:
                return frame
            if (
                held_bytes := size_bytes - size_bytes % MEMORY_RESERVATION_STEP_BYTES
            ):  # Small frames are never refused for memory.
                self._connection_memory.reserve(held_bytes)
            try:
                await self._send_receipts()
                if not await self._wait_for_bytes(size_bytes + 1):
                    raise HangUp
            finally:
                self._connection_memory.release(held_bytes)

    async def _handle_connect(self, frame: StompFrame) -> MessagingSession:
        offered_versions = frame.text_header("accept-version", default="1.0")
        if not (
            version := max(
                {*offered_versions.replace(" ", "").split(",")} & {*VERSIONS}, default=""
            )
        ):
            raise invalid_frame_error(
                f"accept-version is {offered_versions[:40]!a}, but must include 1.0, 1.1 or 1.2"
            )
        if version == "1.0":
            frame.headers = {name: value.strip(" ") for name, value in frame.headers.items()}
        if not re.fullmatch(
            r"\d{1,10}, ?\d{1,10}",
            heartbeat_header := frame.text_header("heart-beat", default="0,0"),
        ):
            raise invalid_frame_error(
                f"heart-beat is {heartbeat_header[:40]!a}, but must be milliseconds like 5000,5000"
            )
        check_name("client-id", client_id := frame.text_header("client-id", default=""))
        await self._login.log_in(
            frame.text_header("login", default=""), frame.headers.get("passcode") or None
        )
        details = {"protocol": f"STOMP {version}", "name": client_id, "client": ""}
        host = frame.text_header(
            "host", default=DEFAULT_VHOST
        )  # Many clients send the server's name.
        session = await self._open_session(await self._vhost_or_default(host), details)
        self._connection_memory = ConnectionMemory(
            self._resources.held_bytes_by_user, self._login.session.user
        )
        self._subscriptions = StompSubscriptions(
            channel := session.open_channel(self), version, client_id
        )
        self._publisher = StompPublisher(
            channel, self._subscriptions, self._connection_memory, self._login.user
        )
        self._channel = channel
        self._decoder.version = version
        self._is_connected = True
        self._client_heartbeat_ms, self._node_heartbeat_ms = (
            interval_ms and max(interval_ms, HEART_BEAT_MS_MIN)
            for interval_ms in map(int, heartbeat_header.split(","))
        )
        response_headers = {"version": version, "server": "streamlog", "session": f"{session.id:x}"}
        response_headers["heart-beat"] = f"{self._node_heartbeat_ms},{self._client_heartbeat_ms}"
        self._send_frame("CONNECTED", response_headers)
        return session

    async def _handle_frame(self, frame: StompFrame, session: MessagingSession) -> None:
        publisher = self._channel.publisher
        receipt = frame.text_header("receipt", default="")
        first_message_number = publisher.published_count + 1
        can_defer_receipt = frame.command in ("SEND", "ACK", "NACK")
        if (
            self._first_publish_error
            or not can_defer_receipt
            or (self._pending_receipts and not session.flow.may_publish)
        ):
            await publisher.wait_until_stored()
            await self._send_receipts()
        match frame.command:
            case "SEND":
                await self._publisher.handle_send(frame)
            case "ACK" | "NACK":
                self._publisher.handle_ack_or_nack(frame)
                self._has_unflushed_acks = True
            case "SUBSCRIBE":
                await self._subscriptions.subscribe(frame)
            case "UNSUBSCRIBE":
                await self._subscriptions.unsubscribe(frame)
            case "BEGIN":
                self._publisher.handle_begin(frame)
            case "COMMIT" | "ABORT":
                await self._publisher.handle_commit_or_abort(frame)
            case "DISCONNECT":
                await session.close_and_wait()
            case unknown_command:
                raise invalid_frame_error(
                    f"{unknown_command[:40]!a} is not a command that a connected client may send"
                )
        if "receipt" in frame.headers:
            self._pending_receipts.append(
                (receipt, range(first_message_number, publisher.published_count + 1))
            )
        if not can_defer_receipt or len(self._pending_receipts) >= RECEIPTS_MAX:
            await self._send_receipts()
        if frame.command == "DISCONNECT":
            raise HangUp

    async def _send_receipts(self) -> None:
        """Send the pending RECEIPT frames, once their messages and acknowledgements are stored.

        Raises StompError if a message was rejected.
        """
        if self._pending_receipts:
            try:
                await self._channel.publisher.wait_until_stored()
                if self._has_unflushed_acks:
                    await self._channel.flush()
            except StreamlogError as error:
                raise StompError(error) from None
            self._has_unflushed_acks = False
        if self._close_reason is not None:  # A closed channel does not report refusals.
            raise HangUp
        publish_error = self._first_publish_error
        receipts = self._pending_receipts
        self._pending_receipts = []
        for receipt, message_numbers in receipts:
            if publish_error and publish_error[0] < message_numbers.stop:
                raise StompError(
                    publish_error[1], receipt if publish_error[0] in message_numbers else None
                )
            self._send_frame("RECEIPT", {"receipt-id": receipt})
        if publish_error:
            raise StompError(publish_error[1])

    def _send_frame(self, command: str, headers: dict[str, str], body: bytes = b"") -> None:
        self._write_frames(encode(self._decoder.version, command, headers, body))

    def _write_frames(self, *frames: bytes) -> None:
        if self._is_websocket:
            self._output.write_separately(frames)
        else:
            self._output.add(b"\n".join((*frames, b"")))  # Some clients read by line.

    def _release_protocol_state(self) -> None:
        if self._is_connected:
            self._channel.close()
            for transaction in self._publisher.transactions.values():
                transaction.discard()
            del self._channel, self._subscriptions, self._publisher

    def _to_protocol_error(self, error: StreamlogError) -> StompError:
        return StompError(error)

    def _send_close_error(self, refusal: StompError) -> None:
        # The frame has no content-length, with which the library stompit would crash.
        body = str(refusal).encode(errors="replace").replace(b"\0", b"?")
        headers = {
            "message": str(refusal),
            "reason": refusal.code.name,
            "content-type": "text/plain",
        }
        if refusal.receipt is not None:
            headers["receipt-id"] = refusal.receipt
        self._send_frame("ERROR", headers | {"version": ",".join(VERSIONS)}, body)

    def _check_heartbeats(self, client_silence_ms: float, node_silence_ms: float) -> None:
        if 0 < 2 * self._client_heartbeat_ms <= client_silence_ms:
            self.close(
                invalid_frame_error(
                    f"the client missed two heart-beats of {self._client_heartbeat_ms} ms"
                )
            )
        elif 0 < self._node_heartbeat_ms <= node_silence_ms + SWEEP_INTERVAL_MS:
            self._output.write_separately([b"\n"])

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "stomp_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )

    # The core calls these methods.

    def on_confirmed(self, message_numbers: range, refusal: StreamlogError | None) -> None:
        if refusal and not (
            self._first_publish_error and self._first_publish_error[0] < message_numbers.start
        ):
            self._first_publish_error = message_numbers.start, refusal
            if not self._pending_receipts:
                self.close(refusal)

    def deliver(
        self,
        consumer: ChannelConsumer,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        frames = self._subscriptions.encode_messages(
            consumer.tag, first_delivery_number, records, redelivered=redelivered
        )
        self._write_frames(*frames)

    def on_cancelled(self, consumer: ChannelConsumer) -> None:
        error_message = (
            f"the subscription {consumer.tag!a} has ended: {consumer.cancellation_reason}"
        )
        self.close(StreamlogError(Reason.UNKNOWN_QUEUE, error_message))

    def on_failed(self, error: StreamlogError) -> None:
        self.close(error)
