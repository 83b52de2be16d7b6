"""A queue as the application uses it: it sends, receives and settles messages, or runs a handler.

`message_sender` sends, `prefetcher` receives, `settlements` settles, and `handlers` runs a worker. A busy worker
receives and settles on its `consume_stream`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Self

from streamlog.client.arguments import (
    Milliseconds,
    TimeMs,
    as_ms,
    check_range,
    check_text,
    checked_int,
    checked_list,
)
from streamlog.client.connections.cluster_metadata import (
    CallPolicy,
    ClusterMetadata,
    parse_bootstrap,
)
from streamlog.client.errors import WrongUse, closed_error
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.produce.record_encoder import Headers
from streamlog.client.queues.handlers import (
    CURRENT_HANDLER_RUN,
    FinalErrors,
    QueueHandlerRun,
    RunAlone,
    RunOptions,
    close_in_background,
)
from streamlog.client.queues.message import (
    Duration,
    Message,
    duration_ms,
)
from streamlog.client.queues.message_sender import QueueMessageSender
from streamlog.client.queues.prefetcher import Prefetcher
from streamlog.client.queues.settlements import (
    CLOSE_TIMEOUT_S,
    HANDLED_RESULTS_WAIT_MS,
    MessageSettler,
)
from streamlog.client.security import Security
from streamlog.client.signals import stop_on_signals
from streamlog.client.tracing_option import environment_with_tracing, tracing_of
from streamlog.client.transport import Environment
from streamlog.model.settings.queue import (
    DURATION_MS_MAX,
    LEASE_MS_MIN,
    RECEIVE_MESSAGES_MAX,
)
from streamlog.v1 import queue_service_pb2 as pb

if TYPE_CHECKING:
    from opentelemetry.trace import TracerProvider

AsyncMessage = Message[Awaitable[bool]]
Messages = Message[Any] | Iterable[Message[Any]]


class Queue:
    """Sends messages to a queue, and receives and settles them.

    A received message is leased: it stays hidden from other workers until it is settled or its
    lease ends. The simplest worker passes a handler to `run`, which settles messages and extends
    leases for you. You can also call `receive`, or iterate over the queue. The settling methods
    return when the cluster has committed the change, except for `ack_nowait`.

    Create the queue first with `Admin.create_queue`. Use this object as an asynchronous context
    manager. Every call to the cluster can raise a ClientError, such as QueueUnknown.

    Args:
        bootstrap: The addresses of one or more nodes, as "host:port,host:port" or as a list. The
            client discovers the other nodes through them.
        name: The name of the queue.
        prefetch: The number of messages to ask for per call even if fewer are needed, 1 (the
            default) to 1,000. The leases of prefetched messages run while they wait.
        lease_ms: The length of this worker's leases, as milliseconds (at least 100) or a timedelta.
            The default is the queue's `lease.ms` setting.
        client_id: A name for this client in the nodes' logs.
        policy: The timeouts for calls to the cluster. The default is `CallPolicy()`.
        security: The TLS and login settings. By default they are read from environment variables
            such as `STREAMLOG_CA_FILE`.
        tracing: True or a `TracerProvider` to create OpenTelemetry spans, and to pass their context
            in record headers. It needs the extra `tracing`. It is off by default, unless the
            object comes from a `Client` that has it.
        environment: A replacement for the network, the clock and the random numbers, for tests and
            simulations. Applications leave it out.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An argument is out of range.

    Example:
        ```python
        from streamlog.client import Queue

        async with Queue("127.0.0.1:9092", "emails") as queue:
            await queue.send(b"welcome alice")
            async for message in queue:
                print(message.value)
                await message.ack()
        ```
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
        tracing: bool | TracerProvider | None = None,
        environment: Environment | None = None,
    ) -> None:
        check_text(name=name)
        lease_ms = as_ms(lease_ms)
        check_range("lease_ms", lease_ms, LEASE_MS_MIN, DURATION_MS_MAX, none=True)
        self.name = name
        prefetch = checked_int("prefetch", prefetch, 1, RECEIVE_MESSAGES_MAX)
        bootstrap = parse_bootstrap(bootstrap)
        self._metadata = ClusterMetadata(
            bootstrap,
            client_id=client_id,
            policy=policy,
            environment=environment_with_tracing(
                tracing, bootstrap, client_id, security, environment
            ),
        )
        self._own_sender = QueueMessageSender(
            {
                "bootstrap": bootstrap,
                "client_id": client_id,
                "policy": policy,
                "environment": self._metadata.environment,
            }
        )
        self._sender = self._own_sender
        """The sender of messages. A `Client` replaces it with one that all its queues share."""
        self._tracing = tracing_of(self._metadata.environment)
        self._loop_guard = LoopGuard("queue")
        lease_ms = None if lease_ms is None else int(lease_ms)
        self._settlements = MessageSettler(
            self._metadata, pb.ConsumeStart(queue=name, lease_ms=lease_ms)
        )
        stream = self._settlements.stream
        release = self._settlements.release
        self._prefetcher = Prefetcher(self, self._metadata, stream, release, prefetch, lease_ms)
        self._current_run: QueueHandlerRun | None = None
        self._has_run = self._was_stopped_before_run = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Shut a running worker down as `stop` does, release prefetched messages, and disconnect.

        A handler that calls this does not wait: the queue closes after the handlers have ended.
        """
        self._loop_guard.check()
        if is_called_by_handler([self]):
            self.stop()
            close_in_background(self.close())
            return
        try:
            await stop_queue_workers([self])
        finally:
            await self._disconnect()

    async def _disconnect(self) -> None:
        self._prefetcher.is_closed = True
        await self._prefetcher.end_poll_and_release()
        await self._settlements.close()
        await self._own_sender.close()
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
            key: The key. With the setting `order=key`, messages with the same key are handled in
                order.
            headers: The headers, as a dict or as (name, value) pairs. Each value is bytes or None.
            delay: Deliver the message only after this time, as seconds or a timedelta, up to 3,650
                days.
            at: Deliver the message only from this time on, as a datetime with a time zone or Unix
                milliseconds.
            priority: Higher numbers are delivered first. The range is 0 (the default) to one less
                than the queue's `priority.levels`.
            topic: Which of the queue's topics to use. It is needed if the queue reads several, or
                if the user may not describe the queue.

        Returns:
            The id that workers see as `Message.id`. For a delayed message,
                `Client.cancel_scheduled` and `Client.reschedule` take it too.

        Raises:
            ValueError: The queue lacks the priority, or its filters do not let the message in.
            TypeError: The value, the key or a header is not bytes.
            ClientError: The cluster refused the message or did not answer.

        Example:
            ```python
            await queue.send(b"welcome alice", key=b"alice")
            await queue.send(b"remind alice", delay=3_600)
            ```
        """
        self._check_open()
        return await self._sender.send(
            self.name,
            value,
            key=key,
            headers=headers,
            delay=delay,
            at=at,
            priority=priority,
            topic=topic,
        )

    async def __aiter__(self) -> AsyncIterator[AsyncMessage]:
        """Yield messages one by one, until the queue is closed or a call fails."""
        while True:
            if (message := self._prefetcher.take_one()) is None:
                self._check_open()
                (message,) = await self._prefetcher.take(1, None)
            yield message

    async def receive(
        self, count: int = 1, *, timeout_ms: Milliseconds | None = None
    ) -> list[AsyncMessage]:
        """Lease messages, and return as soon as at least one is available.

        Settle each message before its lease ends, or it is delivered again.

        Args:
            count: The most messages to return, 1 (the default) to 1,000.
            timeout_ms: How long to wait, as milliseconds or a timedelta. The default is forever.

        Returns:
            The messages, or an empty list if none arrived in time.

        Raises:
            QueueUnknown: The queue does not exist.

        Example:
            ```python
            messages = await queue.receive(10, timeout_ms=1_000)
            for message in messages:
                print(message.value)
            await queue.ack(messages)
            ```
        """
        timeout_ms = as_ms(timeout_ms)
        count = checked_int("count", count, 1, RECEIVE_MESSAGES_MAX)
        check_range("timeout_ms", timeout_ms, 0, inf, none=True)
        self._check_open()
        return await self._prefetcher.take(count, timeout_ms)

    def traced(self, message: Message[Any]) -> AbstractContextManager[None]:
        """Continue a message's OpenTelemetry trace inside a `with` block. `run` does this itself.

        Args:
            message: The message that the block processes.

        Returns:
            A context manager, which does nothing unless the queue has `tracing`.
        """
        if not isinstance(message, Message):
            raise TypeError(f"message is {message!r:.200}; give one Message")
        return self._tracing.process_span(message, nested=True) if self._tracing else nullcontext()

    async def run(
        self,
        handler: Callable[[AsyncMessage], Awaitable[object]],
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
        messages are delivered again as soon as they have ended.

        Args:
            handler: A coroutine function that takes a `Message`.
            concurrency: The number of handlers that run at a time, 1 to 10,000 (default 16).
            extend_ms: The longest time for which a lease is extended, as milliseconds or a
                timedelta (default one hour). A longer `time_limit` overrides it.
            time_limit: Seconds or a timedelta after which a handler is cancelled, and its delivery
                counts as failed. By default there is no limit.
            final: Exception classes that make a message a dead letter at once. FinalError always
                does. A queue without a dead-letter topic retries the message instead.
            run_alone: A function that is called with each message when it arrives, and must not
                block. If it returns True, the message is handled while this worker holds no other
                message.

        Raises:
            ClientError: The queue cannot be read, for example because it does not exist.
            SystemExit: A handler exited, or the process got SIGTERM (code 143).
            WrongUse: This object already runs a handler.

        Example:
            ```python
            async def send_email(message):
                print("sending", message.value)

            await queue.run(send_email, concurrency=8, time_limit=60)
            ```
        """
        options = RunOptions.checked(concurrency, extend_ms, time_limit, final, run_alone)
        await self._run_with_options(handler, options)

    async def _run_with_options(
        self,
        handler: Callable[[AsyncMessage], Awaitable[object]],
        options: RunOptions,
        *,
        times_itself: bool = False,
    ) -> None:
        """Implement `run` with validated options. The blocking queue calls this too."""
        self._check_open()
        if self._current_run is not None:
            raise WrongUse("the queue runs a handler already; make another one for a second")
        acknowledge = partial(
            self._settle, how=pb.DISPOSITION_ACK, results_wait_ms=HANDLED_RESULTS_WAIT_MS
        )
        handler_run = QueueHandlerRun(
            self, handler, acknowledge, options, times_itself=times_itself, tracing=self._tracing
        )
        self._current_run = handler_run
        if self._was_stopped_before_run:
            handler_run.stop()
        self._has_run = True
        self._was_stopped_before_run = False
        try:
            async with stop_on_signals(handler_run.stop):
                await handler_run.run(self._release_prefetched)
        finally:
            self._current_run = None

    def stop(self) -> None:
        """Take no more messages, and end `run` when the running handlers have finished.

        If `run` has never started, it will return at once.
        """
        if self._current_run is not None:
            self._current_run.stop()
        elif not self._has_run:
            self._was_stopped_before_run = True

    async def ack(self, messages: Messages) -> bool:
        """Acknowledge messages, so that they are not delivered again.

        Args:
            messages: One message of this queue, or several.

        Returns:
            True, or False if a lease had ended or the queue no longer has one of the messages.
        """
        return await self._settle(messages, pb.DISPOSITION_ACK)

    def ack_nowait(self, messages: Messages) -> None:
        """Acknowledge messages without waiting for the cluster.

        The acknowledgements leave together when the event loop next runs. If one fails or is late,
        a warning is logged, and the message is delivered again. `close` waits for them. A program
        that ends without closing the queue may lose the last ones. It then reports their number to
        the event loop's exception handler, which logs it.

        Args:
            messages: One message of this queue, or several.

        Example:
            ```python
            async for message in queue:
                print(message.value)
                message.ack_nowait()
            ```
        """
        self._check_open()
        self._settlements.ack_nowait(self._checked_messages(messages))

    async def nack(
        self, messages: Messages, *, delay: Duration | None = None, error: object = ""
    ) -> bool:
        """Report that messages failed, so that they are retried.

        A message that has used up its deliveries becomes a dead letter instead.

        Args:
            messages: One message of this queue, or several.
            delay: The time until the retry, as seconds or a timedelta. The default is the queue's
                backoff.
            error: An exception or a text to record in a dead letter.

        Returns:
            True, or False if a lease had ended or the queue no longer has one of the messages.
        """
        return await self._settle(messages, pb.DISPOSITION_NACK, duration_ms("delay", delay), error)

    async def reject(self, messages: Messages, error: object = "") -> bool:
        """Make messages dead letters without further attempts.

        Args:
            messages: One message of this queue, or several.
            error: An exception or a text to record in the dead letters.

        Returns:
            True, or False if a lease had ended or the queue no longer has one of the messages.

        Raises:
            ClientError: The queue has no dead-letter topic.
        """
        return await self._settle(messages, pb.DISPOSITION_REJECT, None, error)

    async def release(self, messages: Messages) -> bool:
        """Return unprocessed messages to the queue without counting a delivery attempt.

        Args:
            messages: One message of this queue, or several.

        Returns:
            True, or False if a lease had ended or the queue no longer has one of the messages.
        """
        return await self._settle(messages, pb.DISPOSITION_RELEASE)

    async def extend(self, messages: Messages, duration: Duration | None = None) -> bool:
        """Renew the leases of messages that need more time.

        Args:
            messages: One message of this queue, or several.
            duration: The new length of the leases from now, as seconds or a timedelta. The default
                is their previous length.

        Returns:
            True, or False if a lease had ended or the queue no longer has one of the messages.
        """
        return await self._settle(
            messages, pb.DISPOSITION_EXTEND, duration_ms("duration", duration)
        )

    async def _settle(
        self,
        one_or_many: Messages,
        how: pb.Disposition,
        delay_or_lease_ms: int | None = None,
        error: object = "",
        *,
        results_wait_ms: int = 0,
    ) -> bool:
        self._check_open()
        messages = self._checked_messages(one_or_many)
        return await self._settlements.settle(
            messages, how, delay_or_lease_ms, error, results_wait_ms=results_wait_ms
        )

    def _checked_messages(self, one_or_many: Messages) -> list[AsyncMessage]:
        messages = (
            [one_or_many]
            if isinstance(one_or_many, Message)
            else checked_list("messages", one_or_many)
        )
        for message in messages:
            if not isinstance(message, Message) or getattr(message.queue, "name", "") != self.name:
                raise TypeError(f"{message!r:.200} is not a message of the queue {self.name}")
        return messages

    async def _release_prefetched(self) -> None:
        """Release the prefetched messages when `run` ends, unless a `receive` call waits for them."""
        if not self._prefetcher.awaited_message_count and (
            release_futures := await self._prefetcher.end_poll_and_release()
        ):
            await asyncio.wait(release_futures, timeout=CLOSE_TIMEOUT_S)

    def _check_open(self) -> None:
        self._loop_guard.check()
        if self._prefetcher.is_closed:
            raise closed_error("queue")


def is_called_by_handler(queues: Iterable[Queue]) -> bool:
    """Return whether the current code runs inside a message handler of one of these queues."""
    handler_run = CURRENT_HANDLER_RUN.get()
    return handler_run is not None and any(queue._current_run is handler_run for queue in queues)  # noqa: SLF001 - of this module


async def stop_queue_workers(queues: Iterable[Queue], timeout_ms: float | None = None) -> None:
    """Stop the workers of these queues, and wait until they have settled their messages.

    Handlers that still run after the timeout, or when this wait is cancelled, are cancelled.
    """
    current_runs = (queue._current_run for queue in queues)  # noqa: SLF001 - of this module
    handler_runs = [handler_run for handler_run in current_runs if handler_run is not None]
    for handler_run in handler_runs:
        handler_run.stop()
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1_000):
                for handler_run in handler_runs:
                    await handler_run.ended.wait()
    finally:
        for handler_run in handler_runs:
            handler_run.cancel()
        for handler_run in handler_runs:
            await handler_run.ended.wait()
