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
from replication.tasks import cancel_and_wait
from replication.wakeup import Wakeup
from streamlog.cluster.calls import to_call_failed
from streamlog.model.errors import StreamlogError

QUEUED_RESULTS_MAX: Final = 100_000
"""No further request is read while this many results are waiting to be sent."""

ResultT = TypeVar("ResultT")


class ResultSender(Generic[ResultT]):
    """Sends the per-record or per-batch results of a gRPC stream, combining those that are ready.

    Invariant: until the call ends, `_send_task` exists whenever results are waiting.
    """

    def __init__(self, stream: ServerStream, response: Callable[..., Message]) -> None:
        """Create the sender. `response` is the stream's response class, which has a field `results`."""
        self._stream = stream
        self._response_class = response
        self._loop = asyncio.get_running_loop()
        self._queued_results: list[ResultT] = []
        self._unsent_result_count = 0
        self._send_task: asyncio.Task[None] | None = None
        self._results_sent_wakeup = Wakeup()
        self._cancel_scope: asyncio.Timeout | None = None
        """An `asyncio.timeout` without a deadline around the whole call, which is used to abort the call.

        If sending fails, the send task makes it expire, which interrupts the reading of requests.
        """
        self._send_error: Exception | None = None

    async def serve(self, reader: Awaitable[None]) -> None:
        """Await `reader`, which handles the stream's requests, and then wait until all results are sent.

        A StreamlogError is raised as CallFailed. Other errors of reading or sending pass through.
        """
        try:
            async with asyncio.timeout(None) as self._cancel_scope:
                await reader
                while self._unsent_result_count:
                    await self._results_sent_wakeup.wait()
        except StreamlogError as error:
            raise to_call_failed(error) from error
        except TimeoutError as error:
            raise self._send_error or error from None
        finally:
            self._cancel_scope = None
            await cancel_and_wait(self._send_task)

    async def receive(self) -> bytes | None:
        """Read the stream's next request, after waiting while too many results are still unsent."""
        while len(self._queued_results) >= QUEUED_RESULTS_MAX:
            await self._results_sent_wakeup.wait()
        return await self._stream.receive()

    def expect_result(self) -> None:
        """Note that `add` will be called once more, so that `serve` waits for that result."""
        self._unsent_result_count += 1

    def add(self, result: ResultT) -> None:
        """Queue a result for sending."""
        self._queued_results.append(result)
        if self._send_task is None and self._cancel_scope is not None:
            self._send_task = self._loop.create_task(self._send_queued())

    async def _send_queued(self) -> None:
        try:
            while self._queued_results:
                results = self._queued_results
                self._queued_results = []
                await self._stream.send(self._response_class(results=results).SerializeToString())
                self._unsent_result_count -= len(results)
        except Exception as error:
            self._send_error = error
            if self._cancel_scope is not None:
                self._cancel_scope.reschedule(self._loop.time())
        else:
            self._send_task = None
            self._results_sent_wakeup.notify()
