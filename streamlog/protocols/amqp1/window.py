"""Writes the frames of one AMQP 1.0 session, within the client's flow control window.

Messages are held back while the client's incoming window is zero.

Invariant: the transfers of one message are never mixed with those of another in the same session.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from struct import Struct
from typing import Any, Final, Protocol

from streamlog.messaging.session import ImplicitDestinations, MessagingSession
from streamlog.protocols.amqp1.errors import Amqp1Condition, Amqp1Error
from streamlog.protocols.amqp1.frames import SERIAL_MASK, Composite
from streamlog.protocols.messaging.errors import MemoryExceeded
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.messaging.resources import ConnectionMemory

WINDOW_FRAMES: Final = (1 << 31) - 1
"""The size of the node's session window, which never closes. To slow a client, the node stops reading."""
WORK_PER_TURN: Final = 64 << 10
"""How many bytes an AMQP 1.0 connection handles before it yields to the event loop.

Each frame counts as its size plus WORK_PER_FRAME.
"""
WORK_PER_FRAME: Final = 256
_TRANSFER_HEAD: Final = Struct(">IHH7sIBI2sIBBB")
"""The layout of a transfer frame up to its payload. Its delivery tag is the delivery id."""
_TRUE: Final = 0x41
_FALSE: Final = 0x42
_TAGGED_HEAD_BYTES_MAX: Final = 80
"""The largest size of a transfer frame without its payload, if the link chooses the delivery tag."""


@dataclass(slots=True)
class Amqp1ConnectionContext:
    """The state that the sessions of a connection share."""

    session: MessagingSession = field(init=False)
    endpoints: ImplicitDestinations = field(init=False)
    """The connection's session in the messaging core, and the queues and topics that its links address.

    `session` and `endpoints` are set at the login. No link that uses them may exist before then.
    """
    output: ConnectionOutput
    held_memory: ConnectionMemory
    user: str
    container_id: str
    frame_bytes_max: int
    end_connection: Callable[[Amqp1Error], None]
    count_refusal: Callable[[str], None]
    """A callback that counts, for the metrics, an error that was sent to the client.

    Its argument is the name of the AMQP error condition.
    """
    encode_frame: Callable[..., bytes]
    link_count: int = 0
    work_since_yield: int = 0
    """The cost of the client's frames since the connection last yielded to the event loop.

    It is counted in bytes, with WORK_PER_FRAME added for each frame.
    """

    async def yield_to_event_loop_if_due(self, size: int) -> None:
        """Count a processed message's bytes, and let other tasks run every WORK_PER_TURN bytes."""
        self.work_since_yield += WORK_PER_FRAME + size
        if self.work_since_yield >= WORK_PER_TURN:
            self.work_since_yield = 0
            await asyncio.sleep(0)


class SendingLink(Protocol):
    """The interface through which `SessionWindow` takes outgoing messages from a link."""

    handle: int
    is_presettled: bool
    tag: bytes | None
    """The AMQP delivery tag of the message that `take_next_message` returned last.

    With None, the message's delivery id is used as its tag.
    """

    def take_next_message(self, delivery_id: int) -> bytes | None:
        """Remove and return the next encoded message for the client, or None if there is none.

        After None, this is not called again until the link calls `SessionWindow.schedule_sender`.
        """

    def on_message_sent(self) -> None:
        """Update the link after the last transfer frame of its message has been written."""


class SessionWindow:
    """Writes the frames of one AMQP 1.0 session, and sends transfers only as the client's window allows.

    The node reuses the channel number and the link handles that the client chose.
    """

    def __init__(self, client: Amqp1ConnectionContext, channel: int, begin: Composite) -> None:
        self.client = client
        self._channel = channel
        self.next_incoming_id = begin.next_outgoing_id
        self._remote_incoming_window = begin.incoming_window
        self._next_outgoing_id = self._delivery_id = self._reserved_memory_bytes = 0
        self.waiting_bytes = 0
        """The total bytes of the messages that wait in this session's links to be sent to the client."""
        self._ready_senders: dict[SendingLink, None] = {}
        self.current_sender: SendingLink | None = None
        """The link whose message is partly written."""
        self._current_message = b""
        self._message_position = 0
        self._is_write_scheduled = False

    def send_frame(self, kind: str, /, **fields: Any) -> None:
        """Send a frame other than a transfer."""
        encoded_frame = self.client.encode_frame(self._channel, kind, **fields)
        if len(encoded_frame) <= self.client.frame_bytes_max:
            self.client.output.add(encoded_frame)
        else:
            error_message = f"the node's {kind} has {len(encoded_frame)} bytes, which exceeds your max-frame-size"
            self.client.end_connection(
                Amqp1Error(Amqp1Condition.FRAME_SIZE_TOO_SMALL, error_message)
            )

    def send_flow(self, **link_fields: Any) -> None:
        """Send a `flow` frame with the session's windows, and `link_fields` such as credit."""
        self.send_frame(
            "flow",
            next_incoming_id=self.next_incoming_id & SERIAL_MASK,
            incoming_window=WINDOW_FRAMES,
            next_outgoing_id=self._next_outgoing_id & SERIAL_MASK,
            outgoing_window=WINDOW_FRAMES,
            **link_fields,
        )

    def handle_flow(self, flow: Composite) -> None:
        """Apply the incoming window from a flow frame of the client, and resume writing."""
        in_flight_transfer_count = (
            self._next_outgoing_id - (flow.next_incoming_id or 0)
        ) & SERIAL_MASK
        self._remote_incoming_window = max(0, flow.incoming_window - in_flight_transfer_count)
        self._schedule_write()

    def schedule_sender(self, sender: SendingLink) -> None:
        """Schedule the sending of a link's waiting messages. Links take turns, one message at a time."""
        self._ready_senders[sender] = None
        self._schedule_write()

    def remove_sender(self, sender: SendingLink) -> None:
        """Stop sending for a link that has ended, and drop the rest of any partly sent message."""
        self._ready_senders.pop(sender, None)
        if self.current_sender is sender:
            self.current_sender = None
            self._current_message = b""
            self._message_position = 0
            self._delivery_id = (self._delivery_id + 1) & SERIAL_MASK
        self._update_memory_reservation()

    def _schedule_write(self) -> None:
        if self._ready_senders and not self._is_write_scheduled:
            self._is_write_scheduled = True
            asyncio.get_running_loop().call_soon(self._write_transfers)

    def _write_transfers(self) -> None:
        self._is_write_scheduled = False
        work_bytes = 0
        while self._ready_senders and self._remote_incoming_window:
            if work_bytes >= WORK_PER_TURN:
                self._schedule_write()
                break
            if self.current_sender is None:
                del self._ready_senders[sender := next(iter(self._ready_senders))]
                if (message := sender.take_next_message(self._delivery_id)) is None:
                    work_bytes += WORK_PER_FRAME
                    continue
                self.current_sender = sender
                self._current_message = message
                self._ready_senders[sender] = None
            work_bytes += WORK_PER_FRAME + self._write_transfer(self.current_sender)
        self._update_memory_reservation()

    def _write_transfer(self, sender: SendingLink) -> int:
        has_tag = sender.tag is not None
        payload_bytes_max = self.client.frame_bytes_max - (
            _TAGGED_HEAD_BYTES_MAX if has_tag else _TRANSFER_HEAD.size
        )
        payload = self._current_message[
            self._message_position : self._message_position + payload_bytes_max
        ]
        self._message_position += len(payload)
        delivery_id = self._delivery_id
        has_more = self._message_position < len(self._current_message)
        if has_tag:
            frame = self.client.encode_frame(
                self._channel, "transfer", payload, handle=sender.handle, delivery_id=delivery_id,
                delivery_tag=sender.tag, message_format=0, settled=sender.is_presettled,
                more=has_more,
            )  # fmt: skip
        else:
            frame = _TRANSFER_HEAD.pack(
                _TRANSFER_HEAD.size + len(payload), 0x200, self._channel, b"\x00\x53\x14\xc0\x14\x06\x70",
                sender.handle, 0x70, delivery_id, b"\xa0\x04", delivery_id, 0x43,
                _TRUE if sender.is_presettled else _FALSE, _TRUE if has_more else _FALSE,
            ) + payload  # fmt: skip
        self._remote_incoming_window -= 1
        self._next_outgoing_id += 1
        self.client.output.add(frame)
        if not has_more and self.current_sender is sender:
            self.current_sender = None
            self._current_message = b""
            self._message_position = 0
            self._delivery_id = (delivery_id + 1) & SERIAL_MASK
            sender.on_message_sent()
        return len(payload)

    def _update_memory_reservation(self) -> None:
        """Reserve connection memory for the unsent messages while the client's window is closed.

        If they exceed the connection's memory limit, the connection is ended.
        """
        unsent_bytes = (
            0 if self._remote_incoming_window else self.waiting_bytes + len(self._current_message)
        )
        try:
            if unsent_bytes > self._reserved_memory_bytes:
                self.client.held_memory.reserve(unsent_bytes - self._reserved_memory_bytes)
            elif unsent_bytes < self._reserved_memory_bytes:
                self.client.held_memory.release(self._reserved_memory_bytes - unsent_bytes)
            self._reserved_memory_bytes = unsent_bytes
        except MemoryExceeded:
            error_message = f"{unsent_bytes:,} bytes of messages wait for the client to open its session's window"
            self.client.end_connection(
                Amqp1Error(Amqp1Condition.RESOURCE_LIMIT_EXCEEDED, error_message)
            )
