"""Writes the frames of one session, and holds its messages back while the client's window is closed.

Invariant: the transfers of one message are never mixed with those of another in the same session.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from struct import Struct
from typing import Any, Final, Protocol

from streamlog.messaging.session import Endpoints, Session
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition
from streamlog.protocols.amqp1.frames import SERIAL_MASK, Composite
from streamlog.protocols.messaging.errors import MemoryExceeded
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.messaging.resources import Holding

WINDOW_FRAMES: Final = (1 << 31) - 1
"""The size of the node's session window, which never closes. To slow a client, the node stops reading."""
WORK_PER_TURN: Final = 64 << 10
"""A connection yields after this many bytes, and each frame counts as FRAME_WORK more."""
FRAME_WORK: Final = 256
_TRANSFER: Final = Struct(">IHH7sIBI2sIBBB")
"""The layout of a transfer frame up to its payload. Its delivery tag is the delivery id."""
_TRUE: Final = 0x41
_FALSE: Final = 0x42
_TAGGED_BYTES_MAX: Final = 80
"""The largest size of a transfer frame without its payload, if the link chooses the delivery tag."""


@dataclass(slots=True)
class Client:
    """The state that the sessions of a connection share."""

    session: Session = field(init=False)
    endpoints: Endpoints = field(init=False)
    """`session` and `endpoints` are set at the login. No link that uses them may exist before then."""
    output: Output
    holding: Holding
    user: str
    container_id: str
    frame_bytes_max: int
    end: Callable[[Amqp1Error], None]
    refused: Callable[[str], None]
    """Counts a refusal for the metrics, by the name of its condition."""
    encode_frame: Callable[..., bytes]
    links: int = 0
    work: int = 0
    """The work that the client's frames have caused since the connection last yielded."""

    async def pace(self, size: int) -> None:
        """Count the work for one message of a batch, and yield to the event loop after WORK_PER_TURN."""
        self.work += FRAME_WORK + size
        if self.work >= WORK_PER_TURN:
            self.work = 0
            await asyncio.sleep(0)


class Sender(Protocol):
    """A link that has messages for the client."""

    handle: int
    is_presettled: bool
    tag: bytes | None
    """The tag of the message that was taken last, or None to use its delivery id."""

    def take(self, delivery_id: int) -> bytes | None:
        """Return the next encoded message. After None, the link is skipped until its next `offer`."""

    def sent(self) -> None:
        """Update the link after the last transfer frame of its message has been written."""


class Window:
    """Writes one session's frames within the client's incoming window.

    It uses the channel number and the link handles that the client chose.
    """

    def __init__(self, client: Client, channel: int, begin: Composite) -> None:
        self.client, self._channel = client, channel
        self.next_incoming_id, self._room = begin.next_outgoing_id, begin.incoming_window
        self._next_outgoing_id = self._delivery_id = self._held_bytes = 0
        self.waiting_bytes = 0
        """The size of the messages that wait in the session's links."""
        self._ready: dict[Sender, None] = {}
        self.sender: Sender | None = None
        """The link whose message is partly written."""
        self._message, self._at, self._is_due = b"", 0, False

    def send(self, kind: str, /, **fields: Any) -> None:
        """Send a frame other than a transfer."""
        data = self.client.encode_frame(self._channel, kind, **fields)
        if len(data) <= self.client.frame_bytes_max:
            self.client.output.add(data)
        else:
            why = f"the node's {kind} has {len(data)} bytes, which exceeds your max-frame-size"
            self.client.end(Amqp1Error(Condition.FRAME_SIZE_TOO_SMALL, why))

    def send_flow(self, **link_fields: Any) -> None:
        """Send the state of the session, and optionally that of a link."""
        self.send(
            "flow",
            next_incoming_id=self.next_incoming_id & SERIAL_MASK,
            incoming_window=WINDOW_FRAMES,
            next_outgoing_id=self._next_outgoing_id & SERIAL_MASK,
            outgoing_window=WINDOW_FRAMES,
            **link_fields,
        )

    def update(self, flow: Composite) -> None:
        """Apply the incoming window from a flow frame of the client, and resume writing."""
        under_way = (self._next_outgoing_id - (flow.next_incoming_id or 0)) & SERIAL_MASK
        self._room = max(0, flow.incoming_window - under_way)
        self._write_soon()

    def offer(self, sender: Sender) -> None:
        """Schedule a link that has messages. It takes turns with the other links until it has no more."""
        self._ready[sender] = None
        self._write_soon()

    def withdraw(self, sender: Sender) -> None:
        """Forget a link that has ended, even in the middle of a message."""
        self._ready.pop(sender, None)
        if self.sender is sender:
            self.sender, self._message, self._at = None, b"", 0
            self._delivery_id = (self._delivery_id + 1) & SERIAL_MASK
        self._count_held()

    def _write_soon(self) -> None:
        if self._ready and not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._write)

    def _write(self) -> None:
        self._is_due, work = False, 0
        while self._ready and self._room:
            if work >= WORK_PER_TURN:
                self._write_soon()
                break
            if self.sender is None:
                del self._ready[sender := next(iter(self._ready))]
                if (message := sender.take(self._delivery_id)) is None:
                    work += FRAME_WORK
                    continue
                self.sender, self._message, self._ready[sender] = sender, message, None
            work += FRAME_WORK + self._write_transfer(self.sender)
        self._count_held()

    def _write_transfer(self, sender: Sender) -> int:
        has_tag = sender.tag is not None
        room = self.client.frame_bytes_max - (_TAGGED_BYTES_MAX if has_tag else _TRANSFER.size)
        piece = self._message[self._at : self._at + room]
        self._at += len(piece)
        number, has_more = self._delivery_id, self._at < len(self._message)
        if has_tag:
            frame = self.client.encode_frame(
                self._channel, "transfer", piece, handle=sender.handle, delivery_id=number,
                delivery_tag=sender.tag, message_format=0, settled=sender.is_presettled,
                more=has_more,
            )  # fmt: skip
        else:
            frame = _TRANSFER.pack(
                _TRANSFER.size + len(piece), 0x200, self._channel, b"\x00\x53\x14\xc0\x14\x06\x70",
                sender.handle, 0x70, number, b"\xa0\x04", number, 0x43,
                _TRUE if sender.is_presettled else _FALSE, _TRUE if has_more else _FALSE,
            ) + piece  # fmt: skip
        self._room -= 1
        self._next_outgoing_id += 1
        self.client.output.add(frame)
        if not has_more and self.sender is sender:
            self.sender, self._message, self._at = None, b"", 0
            self._delivery_id = (number + 1) & SERIAL_MASK
            sender.sent()
        return len(piece)

    def _count_held(self) -> None:
        """Count the messages that wait for a closed window against the connection's memory limit."""
        size = 0 if self._room else self.waiting_bytes + len(self._message)
        try:
            if size > self._held_bytes:
                self.client.holding.take(size - self._held_bytes)
            elif size < self._held_bytes:
                self.client.holding.give(self._held_bytes - size)
            self._held_bytes = size
        except MemoryExceeded:
            why = f"{size:,} bytes of messages wait for the client to open its session's window"
            self.client.end(Amqp1Error(Condition.RESOURCE_LIMIT_EXCEEDED, why))
