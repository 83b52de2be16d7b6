"""A queue as the application uses it: it sends, receives and settles messages, or runs a handler.

`jobs` sends, `prefetcher` receives, `settler` settles, and `handlers` runs a worker.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final, Self

from streamlog.client.arguments import (
    Milliseconds,
    TimeMs,
    as_ms,
    check_range,
    check_text,
    several,
    whole_number,
)
from streamlog.client.connections.cluster_metadata import CallPolicy, ClusterMetadata
from streamlog.client.errors import ClientError, WrongUse, closed
from streamlog.client.home import Home
from streamlog.client.produce.record_encoder import Headers
from streamlog.client.queues.handlers import (
    HANDLING,
    FinalErrors,
    Handlers,
    RunAlone,
    RunOptions,
    close_in_background,
)
from streamlog.client.queues.jobs import Jobs
from streamlog.client.queues.message import (
    Duration,
    Message,
    duration_ms,
    error_text,
    log_lost_lease,
)
from streamlog.client.queues.prefetcher import Prefetcher
from streamlog.client.queues.settler import Outcome, Settler
from streamlog.client.security import Security
from streamlog.client.signals import stop_on_signals
from streamlog.client.transport import Environment
from streamlog.model.settings.queue import (
    DURATION_MS_MAX,
    RECEIVE_MESSAGES_MAX,
    SETTLE_RECEIPTS_MAX,
)
from streamlog.v1 import queue_service_pb2 as pb

CLOSE_S: Final = 3.0
"""How long `close` waits for settlements. Unsettled messages come again after their leases."""

Received = Message[Awaitable[bool]]
Messages = Message[Any] | Iterable[Message[Any]]


class Queue:
    """Sends, receives and settles messages. It is an asynchronous context manager and iterator.

    Args:
        bootstrap: "host:port,host:port" of some nodes.
        name: The name of the queue.
        prefetch: How many messages one call leases at least, 1 to 1,000.
        lease_ms: The length of this worker's leases, as milliseconds or a timedelta. The default is
            the queue's lease.ms.
        client_id, policy, security, environment: The same as for `Client`.

    The methods that settle `messages` take one message or several, and return when the cluster has
    committed the change. They return False if a lease had ended, so that another worker may get the
    message. All calls raise ClientError, such as QueueUnknown.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        name: str,
        *,
        prefetch: int = 1,
        lease_ms: Milliseconds | None = None,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        environment: Environment | None = None,
    ) -> None:
        check_text(name=name)
        lease_ms = as_ms(lease_ms)
        check_range("lease_ms", lease_ms, 100, DURATION_MS_MAX, none=True)
        self.name = name
        prefetch = whole_number("prefetch", prefetch, 1, RECEIVE_MESSAGES_MAX)
        self._metadata = ClusterMetadata(
            bootstrap,
            client_id=client_id,
            policy=policy,
            security=security,
            environment=environment,
        )
        self._own_jobs = Jobs(
            {
                "bootstrap": bootstrap,
                "client_id": client_id,
                "policy": policy,
                "environment": self._metadata.environment,
            }
        )
        self._jobs = self._own_jobs
        """What sends the messages. A `Client` replaces it with one that all its queues share."""
        self._home = Home("queue")
        # A reject can be refused, which must not take other settlements with it.
        self._settler, self._rejecter = (Settler(self._metadata, name) for _ in range(2))
        release = partial(self._send, how=pb.DISPOSITION_RELEASE, for_ms=None, error="")
        lease_ms = None if lease_ms is None else int(lease_ms)
        self._prefetcher = Prefetcher(self, self._metadata, release, prefetch, lease_ms)
        self._handlers: Handlers | None = None
        self._has_run = self._is_stopped_early = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Shut a running worker down as `stop` does, release prefetched messages, and disconnect.

        A handler that calls this does not wait: the queue closes after the handlers have ended.
        """
        self._home.check()
        if is_called_by_handler([self]):
            self.stop()
            close_in_background(self.close())
            return
        try:
            await finish_runs([self])
        finally:
            await self._disconnect()

    async def _disconnect(self) -> None:
        self._prefetcher.is_closed = True
        await self._prefetcher.give_back()
        if tasks := [each.sending for each in (self._settler, self._rejecter) if each.sending]:
            await asyncio.wait(tasks, timeout=CLOSE_S)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        await self._own_jobs.close()
        await self._metadata.connections.close()

    async def send(
        self,
        value: bytes | None,
        *,
        key: bytes | None = None,
        headers: Headers | None = None,
        delay: Duration | None = None,
        at: TimeMs | None = None,
        priority: int | None = None,
        topic: str | None = None,
    ) -> str:
        """Send a message to this queue, and wait until the cluster has stored it.

        The message is a record of the queue's topic, so other readers of that topic get it too.

        Args:
            value: The content, as bytes.
            key: With the setting order=key, messages of one key are handled in order.
            headers: Names and values (bytes or None), as pairs or a dict.
            delay: Deliver it only after this time: seconds or a timedelta, up to 3,650 days.
            at: Deliver it only from this time on: a datetime with a time zone, or Unix
                milliseconds.
            priority: Higher numbers are delivered first. Allowed are 0 (the default) up to one less
                than the queue's priority.levels.
            topic: Which of the queue's topics to use. It is needed if the queue reads several, or
                if the user may not describe the queue.

        Returns:
            The id that workers see as `Message.id`. For a delayed message, `cancel_scheduled` and
            `reschedule` of the `Client` take it too.

        Raises:
            ValueError: The queue lacks the priority, or its filters do not let the message in.
            TypeError: The value, the key or a header is not bytes.
            ClientError: The cluster refused the message or did not answer.
        """
        self._check_open()
        return await self._jobs.send(
            self.name,
            value,
            key=key,
            headers=headers,
            delay=delay,
            at=at,
            priority=priority,
            topic=topic,
        )

    async def __aiter__(self) -> AsyncIterator[Received]:
        """Yield messages one by one, forever."""
        while True:
            yield (await self.receive())[0]

    async def receive(
        self, count: int = 1, *, timeout_ms: Milliseconds | None = None
    ) -> list[Received]:
        """Lease and return up to `count` messages (1 to 1,000) as soon as there is one.

        After `timeout_ms` (milliseconds or a timedelta) it returns an empty list. By default it
        waits forever.
        """
        timeout_ms = as_ms(timeout_ms)
        count = whole_number("count", count, 1, RECEIVE_MESSAGES_MAX)
        check_range("timeout_ms", timeout_ms, 0, inf, none=True)
        self._check_open()
        return await self._prefetcher.take(count, timeout_ms)

    async def run(
        self,
        handler: Callable[[Received], Awaitable[object]],
        *,
        concurrency: int = 16,
        extend_ms: Milliseconds = 3_600_000,
        time_limit: Duration | None = None,
        final: FinalErrors = (),
        run_alone: RunAlone | None = None,
    ) -> None:
        """Pass each message to a handler until the worker is stopped.

        A message is acknowledged when the handler returns, and retried when the handler raises,
        unless the handler has settled it. Its lease is extended while the handler runs.

        `stop`, `close`, Ctrl-C, SIGTERM and an exit inside a handler all let the running handlers
        finish, and release the other messages. Cancelling `run` cancels the handlers, and their
        messages come again as soon as they have ended.

        Args:
            handler: A coroutine function that takes a `Message`.
            concurrency: How many handlers run at a time, 1 to 10,000.
            extend_ms: How long a lease is extended for at most, as milliseconds or a timedelta. A
                longer `time_limit` overrides it.
            time_limit: Seconds or a timedelta after which a handler is cancelled, and its delivery
                counts as failed.
            final: Exception classes that make a message a dead letter at once. FinalError always
                does. A queue without a dead-letter topic retries the message instead.
            run_alone: Is called with each message when it arrives, and must not block. If it returns
                True, the message is handled while this worker holds no other message.

        Raises:
            ClientError: The queue cannot be read, for example because it does not exist.
            SystemExit: A handler exited, or the process got SIGTERM (code 143).
            WrongUse: This object already runs a handler.
        """
        options = RunOptions.checked(concurrency, extend_ms, time_limit, final, run_alone)
        await self._run_with(handler, options)

    async def _run_with(
        self,
        handler: Callable[[Received], Awaitable[object]],
        options: RunOptions,
        *,
        times_itself: bool = False,
    ) -> None:
        """Do the work of `run` with checked options. The blocking queue calls this too."""
        self._check_open()
        if self._handlers is not None:
            raise WrongUse("the queue runs a handler already; make another one for a second")
        handlers = self._handlers = Handlers(self, handler, options, times_itself=times_itself)
        if self._is_stopped_early:
            handlers.stop()
        self._has_run, self._is_stopped_early = True, False
        try:
            async with stop_on_signals(handlers.stop):
                await handlers.run(self._give_back_unwanted)
        finally:
            self._handlers = None

    def stop(self) -> None:
        """Take no more messages, and end `run` when the running handlers have finished.

        If `run` has never started, it will return at once.
        """
        if self._handlers is not None:
            self._handlers.stop()
        elif not self._has_run:
            self._is_stopped_early = True

    async def ack(self, messages: Messages) -> bool:
        """Acknowledge messages, so that they are not delivered again."""
        return await self._settle(messages, pb.DISPOSITION_ACK)

    async def nack(
        self, messages: Messages, *, delay: Duration | None = None, error: object = ""
    ) -> bool:
        """Report that messages failed, and have them retried after a `delay`.

        The delay is seconds or a timedelta, by default the queue's backoff. After its last delivery
        a message becomes a dead letter that records the `error`.
        """
        return await self._settle(messages, pb.DISPOSITION_NACK, duration_ms("delay", delay), error)

    async def reject(self, messages: Messages, error: object = "") -> bool:
        """Make messages dead letters that record the `error`."""
        return await self._settle(messages, pb.DISPOSITION_REJECT, None, error)

    async def release(self, messages: Messages) -> bool:
        """Return unprocessed messages to the queue without counting a delivery attempt."""
        return await self._settle(messages, pb.DISPOSITION_RELEASE)

    async def extend(self, messages: Messages, duration: Duration | None = None) -> bool:
        """Restart leases for a `duration` (seconds or a timedelta), by default as long as before."""
        return await self._settle(
            messages, pb.DISPOSITION_EXTEND, duration_ms("duration", duration)
        )

    async def _settle(
        self, given: Messages, how: pb.Disposition, for_ms: int | None = None, error: object = ""
    ) -> bool:
        self._check_open()
        messages = [given] if isinstance(given, Message) else several("messages", given)
        for each in messages:
            if not isinstance(each, Message) or getattr(each.queue, "name", "") != self.name:
                raise TypeError(f"{each!r:.200} is no message of the queue {self.name}")
        sent_s = asyncio.get_running_loop().time()
        if how == pb.DISPOSITION_EXTEND:
            results = await self._results(messages, how, for_ms, "")
            for each, result in zip(messages, results, strict=True):
                if result == pb.SETTLE_RESULT_OK:
                    each.leased_at_s = sent_s
                    each.lease_ms = each.lease_ms if for_ms is None else for_ms
                else:
                    log_lost_lease(each, "it had ended before it was extended")
            return set(results) <= {pb.SETTLE_RESULT_OK}
        # An extension that this settlement overtakes has lost nothing.
        watched = [each.is_lease_watched for each in messages]
        for each in messages:
            each.is_lease_watched = False
        try:
            results = await self._results(messages, how, for_ms, error_text(error))
        finally:
            for each, was_watched in zip(messages, watched, strict=True):
                each.is_lease_watched = was_watched
        for each, result in zip(messages, results, strict=True):
            # GONE is also the answer to a settlement that had to be sent twice.
            is_late = sent_s >= each.leased_at_s + each.lease_ms / 1_000
            if result == pb.SETTLE_RESULT_LEASE_ENDED or (
                result != pb.SETTLE_RESULT_OK and is_late
            ):
                log_lost_lease(each, "it had ended before the message was settled")
            each.is_settled, each.is_lease_watched = True, False
        return pb.SETTLE_RESULT_LEASE_ENDED not in results

    async def _results(
        self, messages: list[Received], how: pb.Disposition, for_ms: int | None, error: str
    ) -> list[pb.SettleResult]:
        results: list[pb.SettleResult] = []
        for outcome in self._send(messages, how, for_ms, error):
            if isinstance(told := await outcome, ClientError):
                raise told
            results += told
        return results

    def _send(
        self, messages: Iterable[Received], how: pb.Disposition, for_ms: int | None, error: str
    ) -> list[Outcome]:
        settler = self._rejecter if how == pb.DISPOSITION_REJECT else self._settler
        receipts, step = [each.receipt for each in messages], SETTLE_RECEIPTS_MAX
        return [
            settler.add(
                pb.Settlement(receipts=part, disposition=how, duration_ms=for_ms, error=error)
            )
            for part in (receipts[first : first + step] for first in range(0, len(receipts), step))
        ]

    async def _give_back_unwanted(self) -> None:
        """Give back at the end of a run, unless the application also waits in `receive`."""
        if not self._prefetcher.wanted and (outcomes := await self._prefetcher.give_back()):
            await asyncio.wait(outcomes, timeout=CLOSE_S)

    def _check_open(self) -> None:
        self._home.check()
        if self._prefetcher.is_closed:
            raise closed("queue")


def is_called_by_handler(queues: Iterable[Queue]) -> bool:
    """Return whether the caller is a handler that one of these queues is waiting for."""
    run = HANDLING.get()
    return run is not None and any(each._handlers is run for each in queues)  # noqa: SLF001 - of this module


async def finish_runs(queues: Iterable[Queue], timeout_ms: float | None = None) -> None:
    """Stop the workers of these queues, and wait until they have settled their messages.

    Handlers that still run after the timeout, or when this wait is cancelled, are cancelled.
    """
    runs = [run for each in queues if (run := each._handlers) is not None]  # noqa: SLF001 - of this module
    for run in runs:
        run.stop()
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1_000):
                for run in runs:
                    await run.ended.wait()
    finally:
        for run in runs:
            run.cancel()
        for run in runs:
            await run.ended.wait()
