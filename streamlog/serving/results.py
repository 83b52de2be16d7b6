"""Sends the results of a stream whose requests each get one result at some later time.

The call's own task reads requests, and callbacks add results. A sender task exists only while there
are results to send. All results that arrive during one write are sent together in the next.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Generic, TypeVar

from google.protobuf.message import Message

from replication.ports import ServerStream
from replication.tasks import end
from replication.wakeup import Wakeup
from streamlog.cluster.calls import to_call_failed
from streamlog.model.errors import StreamlogError

WAITING_MAX: Final = 100_000
"""No further request is read while this many results are waiting to be sent."""

ResultT = TypeVar("ResultT")


class Results(Generic[ResultT]):
    """Collects and sends the results of one stream.

    Invariant: until the call ends, `_sender` exists whenever results are waiting.
    """

    def __init__(self, stream: ServerStream, response: Callable[..., Message]) -> None:
        """Create the sender. `response` is the stream's response class, which has a field `results`."""
        self._stream, self._response = stream, response
        self._loop = asyncio.get_running_loop()
        self._waiting: list[ResultT] = []
        self._unsent = 0
        self._sender: asyncio.Task[None] | None = None
        self._sent = Wakeup()
        self._call: asyncio.Timeout | None = None
        """A timeout around the call. A failed sender makes it expire, which interrupts the reader."""
        self._failure: Exception | None = None

    async def serve(self, reader: Awaitable[None]) -> None:
        """Run the reader to its end, and wait until every expected result is sent.

        A StreamlogError is raised as CallFailed. Other errors of reading or sending pass through.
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
        """Return the next request, once there is room for its results."""
        while len(self._waiting) >= WAITING_MAX:
            await self._sent.wait()
        return await self._stream.receive()

    def expect(self) -> None:
        """Announce that one more result will be added."""
        self._unsent += 1

    def add(self, result: ResultT) -> None:
        """Queue a result for sending."""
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
