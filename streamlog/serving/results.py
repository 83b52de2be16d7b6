"""The answering half of a stream whose requests each get one result, some time later.

The call's own task reads. Results come from callbacks; a task that sends them exists only while there
are some, and all that gather during one write leave in the next.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Generic, TypeVar

from google.protobuf.message import Message

from replication.ports import ServerStream
from replication.tasks import end
from replication.wakeup import Wakeup
from streamlog.model.errors import StreamlogError
from streamlog.serving.error_mapping import to_call_failed

WAITING_MAX: Final = 100_000
"""With so many results that the client has not taken, no further request of it is read."""

ResultT = TypeVar("ResultT")


class Results(Generic[ResultT]):
    """Of one stream. Invariant: `_sender` exists while results wait, until the call ends."""

    def __init__(self, stream: ServerStream, response: Callable[..., Message]) -> None:
        """`response` is the class of the messages; they have a field `results`."""
        self._stream, self._response = stream, response
        self._loop = asyncio.get_running_loop()
        self._waiting: list[ResultT] = []
        self._unsent = 0
        self._sender: asyncio.Task[None] | None = None
        self._sent = Wakeup()
        self._call: asyncio.Timeout | None = None
        """While the call lasts. A sender that fails lets it expire, which interrupts the reader."""
        self._failure: Exception | None = None

    async def serve(self, reader: Awaitable[None]) -> None:
        """Until the reader has ended, and every result that it expects is sent.

        Raises CallFailed for a StreamlogError, and whatever else reading or sending raises.
        """
        try:
            async with asyncio.timeout(None) as self._call:
                await reader
                while self._unsent:
                    await self._sent.wait()
        except StreamlogError as error:
            raise to_call_failed(error) from error
        except TimeoutError as error:
            raise self._failure or error from None
        finally:
            self._call = None
            await end(self._sender)

    async def receive(self) -> bytes | None:
        """The next request, once there is room for its results."""
        while len(self._waiting) >= WAITING_MAX:
            await self._sent.wait()
        return await self._stream.receive()

    def expect(self) -> None:
        """One more result will be added."""
        self._unsent += 1

    def add(self, result: ResultT) -> None:
        """Send it soon."""
        self._waiting.append(result)
        if self._sender is None and self._call is not None:
            self._sender = self._loop.create_task(self._send())

    async def _send(self) -> None:
        try:
            while self._waiting:
                results, self._waiting = self._waiting, []
                await self._stream.send(self._response(results=results).SerializeToString())
                self._unsent -= len(results)
        except Exception as error:
            self._failure = error
            if self._call is not None:
                self._call.reschedule(self._loop.time())
        else:
            self._sender = None
            self._sent.notify()
