"""Runs an application's handler on the messages of a queue.

Invariant: a message is acknowledged only after its handler has returned.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import Final

from streamlog.client.arguments import check_range, whole_number
from streamlog.client.callbacks import log_failure, name_of, own_error
from streamlog.client.errors import ClientError
from streamlog.client.queues.message import Message
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX

CONCURRENCY_MAX: Final = 10_000
RETRY_S: Final = 1.0

_Received = Message[Awaitable[bool]]
_LOG = logging.getLogger("streamlog.client")


class Handlers:
    """Of one `Queue.run`."""

    def __init__(
        self,
        receive: Callable[..., Awaitable[list[_Received]]],
        handler: Callable[[_Received], Awaitable[object]],
        concurrency: int,
        extend_ms: float,
    ) -> None:
        if not callable(handler):
            raise TypeError(f"handler is {handler!r}; give a function")
        check_range("extend_ms", extend_ms, 0, inf)
        self._receive, self._handler, self._extend_s = receive, handler, extend_ms / 1_000
        self._free = whole_number("concurrency", concurrency, 1, CONCURRENCY_MAX)
        self._freed = asyncio.Event()
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._loop = asyncio.get_running_loop()
        self._taking = self._loop.create_task(self._take())
        self._defect: BaseException | None = None

    async def run(self) -> None:
        """Cancelled handlers leave their messages to the leases."""
        try:
            await asyncio.wait([self._taking])
            while self._tasks:
                await asyncio.wait(list(self._tasks))
        finally:
            for task in (tasks := [self._taking, *self._tasks]):
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        if error := self._defect or (
            None if self._taking.cancelled() else self._taking.exception()
        ):
            raise error

    def stop(self) -> None:
        """Take no more messages."""
        self._taking.cancel()

    async def _take(self) -> None:
        """A cluster that has answered once is waited for."""
        timeout_ms: int | None = 0
        while True:
            while not self._free:
                self._freed.clear()
                await self._freed.wait()
            try:
                count = min(self._free, RECEIVE_MESSAGES_MAX)
                messages, timeout_ms = await self._receive(count, timeout_ms=timeout_ms), None
            except ClientError as error:
                if not error.retriable or timeout_ms is not None:
                    raise
                _LOG.warning("queue_call_failed", extra={"error": str(error)})
                await asyncio.sleep(RETRY_S)
                continue
            self._free -= len(messages)
            for message in messages:
                self._start(self._handle(message))

    async def _handle(self, message: _Received) -> None:
        extending: list[asyncio.Task[None]] = []
        # Most handlers are done before that, and cost no second task.
        timer = self._loop.call_at(
            message.leased_at_s + message.lease_ms / 3_000,
            lambda: extending.append(self._start(self._extend(message))),
        )
        try:
            error = await self._failure_of(message)
        finally:
            timer.cancel()
            for each in extending:
                each.cancel()
            self._free += 1
            self._freed.set()
        try:
            if not message.is_settled:
                await (message.ack() if error is None else message.nack(error=error))
        except ClientError as failure:
            _LOG.warning("queue_call_failed", extra={"error": str(failure)})

    async def _failure_of(self, message: _Received) -> Exception | None:
        try:
            if inspect.isawaitable(work := self._handler(message)):
                await work
                return None
        except BaseException as raised:
            if (error := own_error(raised)) is None:
                raise
            log_failure(self._handler)
            return error
        name = name_of(self._handler)
        raise TypeError(f"the handler {name} is no `async def`; streamlog.client.sync takes such")

    async def _extend(self, message: _Received) -> None:
        while not message.is_settled and self._loop.time() < message.leased_at_s + self._extend_s:
            with suppress(ClientError):
                if not await message.extend():
                    return
            await asyncio.sleep(message.lease_ms / 3_000)

    def _start(self, work: Awaitable[None]) -> asyncio.Task[None]:
        task = asyncio.ensure_future(work)
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()):
            self._defect = self._defect or error
            self.stop()
