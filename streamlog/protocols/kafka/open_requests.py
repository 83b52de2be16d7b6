"""Sends the responses to a connection's Produce requests in order, as their batches commit.

A request that waits for its commit is only an element of a queue. It has no task and no timer.
Only the oldest request can be answered, so the connection has one timer, which is left running
when that request is answered in time. A task exists only while a response waits for the client to
read.

Invariant: every request that was added is released once, when it was answered or was abandoned.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import Generic, Protocol, TypeVar

from replication.ports import Clock
from replication.tasks import TaskOwner
from replication.wakeup import Wakeup
from streamlog.protocols.kafka.api import DeferredResponse

RequestT = TypeVar("RequestT")
RequestT_contra = TypeVar("RequestT_contra", contravariant=True)


class ResponseSender(Protocol[RequestT_contra]):
    """The methods of a connection that `OpenRequests` uses to answer a request."""

    def encode_deferred_response(
        self, request: RequestT_contra, deferred_response: DeferredResponse
    ) -> bytes | None:
        """Encode a Produce response with its results so far, or return None if none is expected."""
        ...

    def try_send(self, encoded_response: bytes | None) -> bool:
        """Send an encoded response if that is possible without waiting. Return whether it was sent."""
        ...

    async def send(self, answer: bytes | None) -> None:
        """Send an encoded response, and wait until the client has room for more."""
        ...

    def on_request_ended(self, request: RequestT_contra) -> None:
        """Record that the request was answered or abandoned."""
        ...

    def close(self, why: BaseException) -> None:
        """Close the connection."""
        ...


class OpenRequests(Generic[RequestT]):
    """The queue of a connection's unanswered Produce requests. It sends their responses in order."""

    def __init__(self, connection: ResponseSender[RequestT], clock: Clock) -> None:
        self._connection = connection
        self._now_ms: Callable[[], float] = clock.monotonic_ms
        self._requests: deque[tuple[RequestT, DeferredResponse, float, int]] = deque()
        """Each request with its response, its deadline and its size, oldest first."""
        self._tasks = TaskOwner(connection.close, handles_defects=True)
        self._is_sending_blocked = False
        """Whether a task is sending the oldest request's answer, or no more answers may be sent."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_deadline_ms = math.inf
        self.size_bytes = 0
        """The memory that the requests hold. It is 0 only if no request is open."""
        self.answered_wakeup = Wakeup()
        """Wakes the connection's task when a request was answered."""

    def add(self, request: RequestT, deferred: DeferredResponse, size_bytes: int) -> None:
        """Queue a request whose response is not complete yet.

        The response is sent after all earlier ones, once it is complete or its timeout has passed.
        """
        self._requests.append((request, deferred, self._now_ms() + deferred.timeout_ms, size_bytes))
        self.size_bytes += size_bytes
        deferred.on_complete = self._answer_due_requests
        if len(self._requests) == 1:
            self._answer_due_requests()

    async def abandon(self) -> None:
        """Drop all requests unanswered, because the connection has ended.

        Their batches may still be committed.
        """
        self._is_sending_blocked = True
        if self._timer is not None:
            self._timer.cancel()
        while self._requests:
            self._remove_oldest_request()
        await self._tasks.stop()

    def _answer_due_requests(self) -> None:
        """Send responses in request order, stopping at one that is neither complete nor timed out."""
        requests = self._requests
        connection = self._connection
        try:
            while requests and not self._is_sending_blocked:
                request, deferred_response, deadline_ms, _ = requests[0]
                if (
                    not deferred_response.is_complete
                    and (remaining_ms := deadline_ms - self._now_ms()) > 0
                ):
                    if deadline_ms < self._timer_deadline_ms:
                        self._set_timer(deadline_ms, remaining_ms)
                    return
                encoded_response = connection.encode_deferred_response(request, deferred_response)
                if not connection.try_send(encoded_response):
                    self._is_sending_blocked = True
                    self._tasks.start(self._send_oldest_response(encoded_response), "Produce")
                    return
                self._remove_oldest_request()
        except Exception as error:  # It concerns this connection, and not the caller.
            self._is_sending_blocked = (
                True  # Otherwise the next answer would take this one's position.
            )
            connection.close(error)

    def _remove_oldest_request(self) -> None:
        request, _, _, size_bytes = self._requests.popleft()
        self.size_bytes -= size_bytes
        self._connection.on_request_ended(request)
        self.answered_wakeup.notify()

    async def _send_oldest_response(self, encoded_response: bytes | None) -> None:
        await self._connection.send(encoded_response)
        self._remove_oldest_request()
        self._is_sending_blocked = False
        self._answer_due_requests()

    def _set_timer(self, deadline_ms: float, remaining_ms: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_deadline_ms = deadline_ms
        self._timer = asyncio.get_running_loop().call_later(
            max(remaining_ms, 1) / 1_000, self._on_timer
        )

    def _on_timer(self) -> None:
        self._timer = None
        self._timer_deadline_ms = math.inf
        self._answer_due_requests()
