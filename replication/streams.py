"""Sends and receives the messages of a stream between nodes with as few task switches as possible.

A record passes four such messages before it is committed, and waking a task costs about as much as
handling one of them. On a `DirectStream`, messages are therefore sent and received in callbacks. The
tasks take over only when somebody has to wait, or when the stream is of another kind.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TypeVar

from replication.pieces import Pieces, join_pieces
from replication.ports import ClientStream, DirectStream, ServerStream
from replication.wakeup import Wakeup

T = TypeVar("T")


async def receive_each(
    stream: ClientStream | ServerStream, handle_message: Callable[[bytes], T | None]
) -> T | None:
    """Pass each received message to the callback `handle_message`, until it returns a value other than None.

    Return that value, or None at the end of the stream. Raises CallFailed, and whatever `handle_message` raises.
    """
    if isinstance(stream, DirectStream):
        return await stream.receive_each(handle_message)
    return await receive_each_by_awaiting(stream, handle_message)


async def receive_each_by_awaiting(
    stream: ClientStream | ServerStream, handle_message: Callable[[bytes], T | None]
) -> T | None:
    """Pass each received message to `handle_message`, until it returns a value other than None.

    Return that value, or None at the end of the stream. This is the slower form of `receive_each`,
    which awaits the stream's `receive` in a loop and so works with any stream.
    """
    while (message := await stream.receive()) is not None:
        if (result := handle_message(message)) is not None:
            return result
    return None


class StreamOutbox(ABC):
    """The base class of the queues that hold a stream's unsent messages.

    Everything that is queued during one iteration of the event loop is sent in the next, unless `flush`
    sends it sooner.

    Invariant: messages leave in the order in which `take_next_message` returns them. `_idle_stream` is
    set only while nobody is sending and `_blocked_message` is None.
    """

    def __init__(self) -> None:
        self._sender_wakeup = Wakeup()
        self._idle_stream: DirectStream | None = None
        self._blocked_message: bytes | Pieces | None = None
        """A message that the stream could not accept without waiting."""
        self._flush_is_due = False
        self._loop: asyncio.AbstractEventLoop

    @abstractmethod
    def take_next_message(self) -> bytes | Pieces | None:
        """Remove and return the next serialized message, or None if the outbox is empty."""

    async def drain(self, stream: ClientStream | ServerStream) -> None:
        """Send the messages on this stream until the task is cancelled. Raises CallFailed."""
        self._loop = asyncio.get_running_loop()
        direct_stream = stream if isinstance(stream, DirectStream) else None
        try:
            while True:
                message = self._blocked_message
                self._blocked_message = None
                self._idle_stream = None
                if message is not None or (message := self.take_next_message()) is not None:
                    await stream.send(join_pieces(message))
                else:
                    self._idle_stream = direct_stream
                    await self._sender_wakeup.wait()
        finally:
            self._blocked_message = self._idle_stream = None

    def flush(self) -> None:
        """Send the queued messages now, as far as that is possible without waiting."""
        stream = self._idle_stream
        self._idle_stream = None
        if stream is None:
            return
        while (message := self.take_next_message()) is not None:
            if not stream.send_nowait(*((message,) if isinstance(message, bytes) else message)):
                self._blocked_message = message
                self._sender_wakeup.notify()
                return
        self._idle_stream = stream

    def _schedule_send(self, *, at_once: bool = False) -> None:
        """Arrange for newly queued messages to be sent in the next iteration of the event loop.

        With `at_once` they are sent now, unless a send was already scheduled in this iteration.
        """
        if self._idle_stream is None:
            self._sender_wakeup.notify()
        elif not self._flush_is_due:
            self._flush_is_due = True
            if at_once:
                self.flush()
            self._loop.call_soon(self._flush_when_due)

    def _flush_when_due(self) -> None:
        self._flush_is_due = False
        self.flush()
