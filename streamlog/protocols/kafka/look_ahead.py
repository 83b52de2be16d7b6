"""Reads ahead on a connection whose current request waits for a quota.

Kafka's protocol answers requests in order, so a heartbeat would wait for every request before it.
Reading ahead shows whether such a request has arrived, and how long each request has been waiting.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Container
from typing import Final

from replication.ports import Clock, FramedStream

CONNECTION_BYTES_MAX: Final = 4 << 20
USER_BYTES_MAX: Final = 32 << 20
"""The most bytes of requests that a node buffers for all throttled connections of one user."""
FRAME_OVERHEAD_BYTES: Final = 256


class LookAheadReader:
    """Reads the requests of one Kafka connection, and can read ahead of a throttled request.

    Reading ahead shows whether a heartbeat is waiting behind that request. The frames in between are
    buffered, and returned in order.
    """

    def __init__(self, stream: FramedStream, clock: Clock, bytes_by_user: Counter[str]) -> None:
        """Create the reader.

        `bytes_by_user` is shared by all connections of the node, and counts each user's buffered bytes.
        """
        self._stream = stream
        self._clock = clock
        self._buffered_bytes_by_user = bytes_by_user
        self._frames: deque[tuple[bytes, float]] = deque()
        """The frames that were read ahead, each with the time when it arrived."""
        self._user = ""
        self._buffered_bytes = 0
        self.idle_ms = 0.0
        """How long the last call of `next_frame` waited for the client to send a request."""

    @property
    def is_closed(self) -> bool:
        """Whether the client has disconnected. What it sent before can still be read."""
        return self._stream.is_closed

    @property
    def next_frame_arrived_ms(self) -> float:
        """The time at which the oldest buffered frame arrived, or the current time if there is none."""
        return self._frames[0][1] if self._frames else self._clock.monotonic_ms()

    async def next_frame(self) -> tuple[int, int] | None:
        """Wait for a frame. Return its size and API key, or None if the client has gone."""
        began_ms = self._clock.monotonic_ms()
        size_and_prefix = await self.peek(2)
        self.idle_ms = self._clock.monotonic_ms() - began_ms
        return size_and_prefix and (size_and_prefix[0], int.from_bytes(size_and_prefix[1]))

    async def peek(self, count: int) -> tuple[int, bytes] | None:
        """Return the size and the first `count` bytes of the next frame."""
        if self._frames:
            frame, _ = self._frames[0]
            return len(frame), frame[:count]
        return await self._stream.peek(count)

    async def receive(self) -> bytes:
        """Remove and return the next request frame, from the buffer if it was read ahead."""
        if not self._frames:
            return await self._stream.receive() or b""
        frame, _ = self._frames.popleft()
        self._add_buffered_bytes(-len(frame) - FRAME_OVERHEAD_BYTES)
        return frame

    async def read_ahead_until(self, api_keys: Container[int], user: str) -> bool:
        """Buffer incoming requests until one has an API key in `api_keys`, and then return True.

        Return False if the buffer is full or the client has disconnected. No frame is lost if this is
        cancelled.
        """
        self._user = user
        while (size_and_prefix := await self._stream.peek(2)) is not None:
            if int.from_bytes(size_and_prefix[1]) in api_keys:
                return True  # It stays in the stream, so the next call finds it again.
            frame_memory_bytes = size_and_prefix[0] + FRAME_OVERHEAD_BYTES
            if (
                self._buffered_bytes + frame_memory_bytes > CONNECTION_BYTES_MAX
                or self._buffered_bytes_by_user[user] + frame_memory_bytes > USER_BYTES_MAX
            ):
                return False
            self._add_buffered_bytes(frame_memory_bytes)
            try:
                frame = await self._stream.receive() or b""
            except BaseException:
                self._add_buffered_bytes(-frame_memory_bytes)
                raise
            self._frames.append((frame, self._clock.monotonic_ms()))
        return False

    def discard(self) -> None:
        """Drop the frames that were read ahead, because the connection has ended."""
        self._frames.clear()
        self._add_buffered_bytes(-self._buffered_bytes)

    def _add_buffered_bytes(self, size_bytes: int) -> None:
        self._buffered_bytes += size_bytes
        self._buffered_bytes_by_user[self._user] += size_bytes
        if not self._buffered_bytes_by_user[self._user]:
            del self._buffered_bytes_by_user[self._user]
