"""Gathers the frames for each client, and writes them at the end of a turn of the event loop.

The connections of a node take turns, so a message for thousands of clients does not block the loop.
A large body that many clients get is not copied for each, but written in slices as they read it.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Iterable
from typing import Final

from replication.ports import ByteStream

FLUSH_THRESHOLD_BYTES: Final = 256 << 10
"""How many buffered bytes make a connection write its frames to the socket at once.

Smaller amounts wait until the end of the event loop's current iteration.
"""
SLICE_BYTES: Final = 16 << 10
WORK_PER_TURN: Final = 4 << 20
"""How many bytes `OutputScheduler` writes to sockets before it yields to the event loop.

Each connection that it serves counts as an additional SLICE_BYTES.
"""


class OutputScheduler:
    """Writes the buffered output of a node's messaging connections to their sockets, in turns.

    It yields to the event loop regularly, so a message for thousands of clients does not block the node.
    """

    def __init__(self) -> None:
        self._call_soon = asyncio.get_running_loop().call_soon
        self.scheduled_outputs: deque[ConnectionOutput] = deque()
        self._recipient_count_by_body_id: Counter[int] = Counter()
        self.is_write_due = False
        """Whether a call that writes the queued outputs is sure to follow."""
        self.unread_bytes = 0
        """The total size of the output that the node's clients have not read yet."""

    def schedule(self, output: ConnectionOutput) -> None:
        """Queue a connection's output buffer to be written soon. It must not be queued already."""
        if not self.is_write_due:
            self.is_write_due = True
            self._call_soon(self._write_when_due)
        self.scheduled_outputs.append(output)
        output.is_scheduled = True

    def write_early(self) -> None:
        """Write the queued outputs now. Those that follow in this turn of the event loop wait for its end.

        An idle node thus answers without delay, and a busy one makes only a few more system calls. The
        caller must have found `is_write_due` false, and have set it before it added any output.
        """
        try:
            self._write_scheduled_outputs()
        finally:
            self._call_soon(self._write_when_due)

    def adjust_body_recipient_count(self, body: bytes, count_delta: int) -> None:
        """Add (1) or remove (-1) a client that is being sent a large message body.

        The body counts toward `unread_bytes` only once, however many clients are receiving it.
        """
        previous_count = self._recipient_count_by_body_id.pop(id(body), 0)
        if new_count := previous_count + count_delta:
            self._recipient_count_by_body_id[id(body)] = new_count
        if new_count and not previous_count:
            self.unread_bytes += len(body)
        elif previous_count and not new_count:
            self.unread_bytes -= len(body)

    def _write_when_due(self) -> None:
        try:
            self._write_scheduled_outputs()
        finally:
            if self.scheduled_outputs:
                self._call_soon(self._write_when_due)
            else:
                self.is_write_due = False

    def _write_scheduled_outputs(self) -> None:
        scheduled_outputs = self.scheduled_outputs
        work_bytes = 0
        while scheduled_outputs and work_bytes < WORK_PER_TURN:
            work_bytes += SLICE_BYTES + scheduled_outputs.popleft().write_pending()


class ConnectionOutput:
    """Buffers the outgoing frames of one connection, and tracks whether the client keeps up."""

    def __init__(
        self, stream: ByteStream, writer: OutputScheduler, on_change: Callable[[], None]
    ) -> None:
        """Create the output buffer of one connection.

        `on_change` is called after each write that finds the socket full, and when it has room again.
        """
        self._stream = stream
        self._scheduler = writer
        self._on_backlog_changed: Callable[[], None] | None = on_change
        """The callback for changes of `is_full`, or None once the output has ended."""
        self._add_messages_callback: Callable[[], None] | None = None
        self._frames: list[bytes] = []
        self._sent_callbacks: list[Callable[[], None]] = []
        self._shared_body = b""
        self._shared_body_position = 0
        self._frames_after_body = bytearray()
        self._buffered_bytes = self.written_bytes = 0
        self.is_scheduled = False
        self.is_full = False
        """Whether the client has fallen behind, so that deliveries must pause."""
        stream.on_writable = self._on_writable

    @property
    def unread_bytes(self) -> int:
        """How many bytes wait to be sent to this client, excluding a body from `add_shared_body`."""
        return self._stream.unsent_bytes + len(self._frames_after_body)

    @property
    def added_bytes(self) -> int:
        """A running count of added bytes. Compare two readings to see whether frames were added."""
        return self.written_bytes + self._buffered_bytes + len(self._frames_after_body)

    def add(self, frames: bytes) -> None:
        """Queue complete frames for sending, after all frames that were added before."""
        if not self.is_scheduled:
            self._scheduler.schedule(self)
        self._frames.append(frames)
        self._buffered_bytes += len(frames)
        if self._buffered_bytes >= FLUSH_THRESHOLD_BYTES:
            self._write_frames()

    def write_now(self, frames: bytes) -> None:
        """Send frames like `add`, but at once if no others wait. Use it when no more will follow soon."""
        if self.is_scheduled or self._shared_body:
            self.add(frames)
        else:
            self._write(frames)

    def add_with_callback(self, frames: bytes, on_sent: Callable[[], None]) -> None:
        """Write frames now, and call `on_sent` if and when the stream has accepted them."""
        self.add(frames)
        self._write_frames()
        self._sent_callbacks.append(on_sent)
        self._run_sent_callbacks()

    def _run_sent_callbacks(self) -> None:
        if self._on_backlog_changed and not (
            self.is_full or self._shared_body or self._stream.is_closed
        ):
            while self._sent_callbacks:
                self._sent_callbacks.pop()()

    def write_separately(self, frames: Iterable[bytes]) -> None:
        """Write each frame now, as a separate WebSocket message.

        A connection that uses this must not use `call_when_writable`.
        """
        self._write_frames()
        self._write(*frames)

    def call_when_writable(self, add_messages: Callable[[], None]) -> None:
        """Call `add_messages` once, as soon as the client can take more data.

        `add_shared_body` may be called only from such a callback.
        """
        if self._on_backlog_changed is not None:
            self._add_messages_callback = add_messages
            if not (self.is_scheduled or self.is_full):
                self._scheduler.schedule(self)

    def add_shared_body(self, frame_head: bytes, body: bytes) -> bool:
        """Send a frame as `frame_head` plus `body`, without copying a large body that many clients receive.

        Return whether the caller may add another message now.
        """
        if len(body) <= SLICE_BYTES:
            self.add(frame_head + body)
            return self._buffered_bytes < SLICE_BYTES and not self.is_full
        self.add(frame_head)
        self._write_frames()
        self._shared_body = body
        self._shared_body_position = 0
        self._scheduler.adjust_body_recipient_count(body, 1)
        return False

    def write_pending(self) -> int:
        """Write buffered output to the socket, and return how many bytes were written.

        `OutputScheduler` calls this when it is this connection's turn.
        """
        previous_written_bytes = self.written_bytes
        if self._add_messages_callback is not None and not (self.is_full or self._shared_body):
            add_messages = self._add_messages_callback
            self._add_messages_callback = None
            add_messages()
        if self._shared_body:
            self._write_body_slices()
        self.is_scheduled = False
        self._write_frames()
        if self._sent_callbacks:
            self._run_sent_callbacks()
        if (self._add_messages_callback or self._shared_body) and not (
            self.is_full or self.is_scheduled
        ):
            self._scheduler.schedule(self)
        return self.written_bytes - previous_written_bytes

    def end(self) -> None:
        """Write the buffered frames, and discard everything that is added from now on.

        If a large message body is only partly written, the buffered frames are dropped too.
        """
        self._write_frames()
        self._on_backlog_changed = self._add_messages_callback = self._stream.on_writable = None
        if self._shared_body:
            self._end_shared_body()

    def _write_body_slices(self) -> None:
        stop_position = min(
            len(self._shared_body), self._shared_body_position + FLUSH_THRESHOLD_BYTES
        )
        while (slice_start := self._shared_body_position) < stop_position and not self.is_full:
            self._shared_body_position += SLICE_BYTES
            self._write(self._shared_body[slice_start : self._shared_body_position])
        if slice_start >= len(self._shared_body):
            self._end_shared_body()

    def _end_shared_body(self) -> None:
        self._scheduler.adjust_body_recipient_count(self._shared_body, -1)
        self._frames.insert(0, bytes(self._frames_after_body))
        self._shared_body = b""
        self._frames_after_body.clear()

    def _write_frames(self) -> None:
        data = b"".join(self._frames)
        self._frames = []
        self._buffered_bytes = 0
        if self._shared_body:
            self._frames_after_body += data
        elif data:
            self._write(data)

    def _write(self, *pieces: bytes) -> None:
        has_room = True
        for data in pieces:
            self.written_bytes += len(data)
            has_room = self._on_backlog_changed is None or self._stream.write(data)
        if self._on_backlog_changed is not None and not has_room:
            self.is_full = True
            self._on_backlog_changed()

    def _on_writable(self) -> None:
        if self.is_full and self._on_backlog_changed is not None:
            self.is_full = False
            self._on_backlog_changed()
            if not self.is_scheduled:
                self._scheduler.schedule(self)
