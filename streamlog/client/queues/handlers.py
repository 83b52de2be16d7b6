"""Runs an application's handler on the messages of a queue, and shuts down cleanly.

Whatever stops a run, the steps are the same: take no new message, release those that no handler has
begun, keep the leases of running handlers, and settle each message when its handler ends.

Invariant: a message is acknowledged only after its handler has returned.
Invariant: a shutdown never releases a message while its handler still runs.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context, ContextVar
from dataclasses import dataclass
from math import inf
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any, Final, Protocol

from streamlog.client.arguments import (
    Milliseconds,
    as_ms,
    check_functions,
    check_range,
    checked_int,
)
from streamlog.client.callbacks import as_application_error, function_name, log_callback_failure
from streamlog.client.errors import ClientError, FinalError, TimeLimitExceeded
from streamlog.client.handler_threads import check_handler
from streamlog.client.log import LOG
from streamlog.client.queues.message import (
    Duration,
    Message,
    SettlingQueue,
    duration_ms,
    log_lost_lease,
    message_log_fields,
)
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX

if TYPE_CHECKING:
    from streamlog.client.tracing import Tracing

CONCURRENCY_MAX: Final = 10_000
RETRY_S: Final = 1.0
CANCEL_TIMEOUT_S: Final = 3.0
"""How long a cancelled `Queue.run` waits for the cluster to confirm its last acks and nacks."""
POLL_END_WAIT_S: Final = 0.1
"""How long to wait after cancelling a request for messages, before returning a message.

The node does not confirm the cancellation, and until it takes effect the request could lease the
returned message again.
"""
TIME_LIMIT_MS_MAX: Final = 30 * 86_400_000

FinalErrors = type[Exception] | tuple[type[Exception], ...]
RunAlone = Callable[[Message[Any]], bool]

CURRENT_HANDLER_RUN: Final[ContextVar[QueueHandlerRun | None]] = ContextVar(
    "streamlog.client.run", default=None
)
"""The `QueueHandlerRun` whose handler is running the current code, or None. Handler threads inherit it."""

_BACKGROUND_CLOSE_TASKS: Final[set[asyncio.Task[None]]] = set()


class _ReceivingQueue(SettlingQueue[Awaitable[bool]], Protocol):
    """The methods of `Queue` that a `QueueHandlerRun` uses to receive and settle messages."""

    async def receive(self, count: int, *, timeout_ms: float | None) -> list[Message[Any]]: ...


class HandlerAbandoned(asyncio.CancelledError):
    """Raised when a worker stops waiting for a blocking handler that still runs in its thread."""


@dataclass(frozen=True, slots=True)
class RunOptions:
    """The checked arguments of `Queue.run`."""

    concurrency: int
    extend_s: float
    time_limit_s: float | None
    final_errors: tuple[type[Exception], ...]
    run_alone: RunAlone | None

    @classmethod
    def checked(
        cls,
        concurrency: int,
        extend_ms: Milliseconds,
        time_limit: Duration | None,
        final: object,
        run_alone: RunAlone | None = None,
    ) -> RunOptions:
        """Validate the arguments of `Queue.run`, and return them. Raises TypeError or ValueError."""
        check_functions(run_alone=run_alone)
        concurrency = checked_int("concurrency", concurrency, 1, CONCURRENCY_MAX)
        extend_ms = as_ms(extend_ms)
        check_range("extend_ms", extend_ms, 0, inf)
        time_limit_ms = duration_ms("time_limit", time_limit, TIME_LIMIT_MS_MAX)
        if time_limit_ms == 0:
            raise ValueError(f"time_limit is {time_limit!r}; give seconds above 0, or None")
        final_error_classes: tuple[Any, ...] = (
            tuple(final) if isinstance(final, tuple | list | set) else (final,)
        )
        if not all(
            isinstance(error_class, type) and issubclass(error_class, Exception)
            for error_class in final_error_classes
        ):
            raise TypeError(f"final is {final!r}; give a subclass of Exception, or a tuple of them")
        extend_s = max(extend_ms, time_limit_ms or 0) / 1_000
        return cls(
            concurrency,
            extend_s,
            time_limit_ms and time_limit_ms / 1_000,
            (FinalError, *final_error_classes),
            run_alone,
        )


def close_in_background(close: Coroutine[Any, Any, None]) -> None:
    """Run the `close` of a queue or a client in a separate task, because a handler has called it.

    Closing waits for the running handlers, so a handler that awaited it would wait for itself.
    """
    task = asyncio.get_running_loop().create_task(close, context=Context())
    _BACKGROUND_CLOSE_TASKS.add(task)
    task.add_done_callback(_BACKGROUND_CLOSE_TASKS.discard)


class QueueHandlerRun:
    """Receives a queue's messages and runs the application's handler on them, for one `Queue.run`.

    With `times_itself`, this class does not apply the `time_limit`, because the handler's wrapper does.
    """

    def __init__(
        self,
        queue: _ReceivingQueue,
        handler: Callable[[Message[Any]], Awaitable[object]],
        acknowledge: Callable[[Message[Any]], Awaitable[bool]],
        options: RunOptions,
        *,
        times_itself: bool = False,
        tracing: Tracing | None = None,
    ) -> None:
        check_handler(handler)
        self._queue = queue
        self._handler = handler
        self._options = options
        self._acknowledge = acknowledge
        """The function that acknowledges a message after its handler has returned.

        Its confirmation may take longer than that of `Queue.ack`, because no handler waits for it.
        """
        self._handler_timeout_s = None if times_itself else options.time_limit_s
        self._tracing = tracing
        self._free_handler_slots = options.concurrency
        self._changed = asyncio.Event()
        """An event that is set when a handler or a task ends, or the run is stopped."""
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._handler_tasks: dict[asyncio.Task[Any], None] = {}
        """The tasks whose handler runs now."""
        self._loop = asyncio.get_running_loop()
        self._receive_task: asyncio.Task[None] | None = None
        self._is_stopping = self._is_cancelled = False
        self._error: BaseException | None = None
        self._prefetched_released = asyncio.Event()
        """An event that is set at shutdown, once polling has ended and prefetched messages are released.

        A message that is returned to the queue after that cannot be leased by this worker again.
        """
        self.ended = asyncio.Event()

    async def run(self, give_back: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Handle messages until `stop`. `give_back` releases the queue's prefetched messages."""
        try:
            if not self._is_stopping:
                self._receive_task = self._start_task(self._receive_loop())
                await asyncio.wait([self._receive_task])
            self._start_task(give_back()).add_done_callback(
                lambda _: self._prefetched_released.set()
            )
            await self._wait_until(lambda: not self._tasks)
        except asyncio.CancelledError:
            self.cancel()
            await self._wait_until(lambda: self._receive_task not in self._tasks)
            self._start_task(give_back()).add_done_callback(
                lambda _: self._prefetched_released.set()
            )
            await self._wait_until(lambda: not self._tasks)
            raise
        finally:
            self._is_stopping = True
            for task in self._tasks:
                task.cancel()
            self.ended.set()
        if self._error is not None:
            raise self._error

    def stop(self, error: BaseException | None = None) -> None:
        """Stop receiving messages, and let the running handlers finish.

        `run` then raises the first `error` that was passed here, if any.
        """
        self._is_stopping = True
        self._error = self._error or error
        if self._receive_task is not None:
            self._receive_task.cancel()
        self._changed.set()

    def cancel(self) -> None:
        """Stop receiving, and cancel the running handlers.

        Each message is delivered again once its handler has ended.
        """
        self.stop()
        if not self._is_cancelled:
            self._is_cancelled = True
            for task in self._handler_tasks:
                task.cancel()

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait until `condition` is true.

        Once the run is cancelled and its handlers have ended, give up after `CANCEL_TIMEOUT_S`.
        """
        give_up_at_s = None
        while not condition():
            if give_up_at_s is None and self._is_cancelled and not self._handler_tasks:
                give_up_at_s = self._loop.time() + CANCEL_TIMEOUT_S
            self._changed.clear()
            try:
                async with asyncio.timeout_at(give_up_at_s):
                    await self._changed.wait()
            except TimeoutError:
                return

    async def _receive_loop(self) -> None:
        """Receive messages whenever a handler slot is free, and start a handler for each.

        An error of the first receive ends the run. Later, retriable errors are logged and retried.
        """
        timeout_ms: int | None = 0
        while True:
            while not self._free_handler_slots:
                self._changed.clear()
                await self._changed.wait()
            try:
                max_messages = min(self._free_handler_slots, RECEIVE_MESSAGES_MAX)
                messages = await self._queue.receive(max_messages, timeout_ms=timeout_ms)
                timeout_ms = None
            except ClientError as error:
                if not error.retriable or timeout_ms is not None:
                    raise
                LOG.warning("queue_call_failed", extra={"error": str(error)})
                await asyncio.sleep(RETRY_S)
                continue
            if solo_message := self._pick_message_to_run_alone(messages):
                self._free_handler_slots -= 1
                other_messages = [message for message in messages if message is not solo_message]
                # A stop cancels only this wait, and the task then releases the message.
                await asyncio.wait(
                    [self._start_task(self._handle_alone(solo_message, other_messages))]
                )
                continue
            self._free_handler_slots -= len(messages)
            for message in messages:
                self._start_task(self._handle(message))

    def _pick_message_to_run_alone(self, messages: list[Message[Any]]) -> Message[Any] | None:
        """Call the application's `run_alone` on each message, and return the first that it selects."""
        if (run_alone := self._options.run_alone) is None:
            return None
        try:
            selected_messages = [message for message in messages if run_alone(message)]
        except Exception as error:
            self.stop(error)
            return None
        return selected_messages[0] if selected_messages else None

    async def _handle_alone(
        self, message: Message[Any], other_messages: list[Message[Any]]
    ) -> None:
        """Handle a message once this worker holds no other message.

        If the message crashes the worker, no other message then loses a delivery attempt.
        """
        lease_task = self._start_task(self._keep_extending_lease(message))
        try:
            if other_messages:
                await self._await_settlement(other_messages[0], self._queue.release(other_messages))
            own_tasks = {self._receive_task, lease_task, asyncio.current_task()}
            await self._wait_until(lambda: self._is_stopping or self._tasks.keys() <= own_tasks)
        finally:
            lease_task.cancel()
        await self._handle(message)

    async def _handle(self, message: Message[Any]) -> None:
        if self._is_stopping:
            await self._await_settlement(message, self._queue.release(message))
            return
        CURRENT_HANDLER_RUN.set(self)
        task = asyncio.current_task()
        assert task is not None
        lease_tasks: list[asyncio.Task[None]] = []
        # Most handlers finish before the first lease renewal, and need no second task.
        lease_extension_timer = self._loop.call_at(
            message.leased_at_s + message.lease_ms / 3_000,
            lambda: lease_tasks.append(self._start_task(self._keep_extending_lease(message))),
        )
        self._handler_tasks[task] = None
        try:
            if self._tracing is None:
                error = await self._call_handler(message)
            else:
                error = await self._tracing.run_handler_in_span(self._call_handler, message)
        finally:
            del self._handler_tasks[task]
            lease_extension_timer.cancel()
            for lease_task in lease_tasks:
                lease_task.cancel()
            self._free_handler_slots += 1
            self._changed.set()
        if not message.is_settled:
            await self._settle_after_handler(message, error)

    async def _call_handler(self, message: Message[Any]) -> BaseException | None:
        """Run the handler. Return what it raised, or None if it returned."""
        timeout = asyncio.timeout(self._handler_timeout_s)
        problem = "is not an `async def`; use streamlog.client.sync for plain functions"
        try:
            if inspect.isawaitable(handler_call := self._handler(message)):
                async with timeout:
                    result = await handler_call
                if not isinstance(result, GeneratorType | AsyncGeneratorType):
                    return None
                problem = (
                    "returned a generator, whose code never ran; give a function without `yield`"
                )
        except GeneratorExit:
            raise
        except BaseException as raised_error:
            has_timed_out = isinstance(raised_error, TimeoutError) and timeout.expired()
            if has_timed_out or isinstance(raised_error, TimeLimitExceeded):
                log_callback_failure(self._handler, **message_log_fields(message))
                time_limit_s = self._options.time_limit_s
                return TimeLimitExceeded(f"the handler ran for longer than {time_limit_s} s")
            if (error := as_application_error(raised_error)) is not None:
                log_callback_failure(self._handler, **message_log_fields(message))
                return error
            if not isinstance(raised_error, asyncio.CancelledError):
                self.stop(raised_error)
            return raised_error
        self.stop(error := TypeError(f"the handler {function_name(self._handler)} {problem}"))
        return error

    async def _settle_after_handler(
        self, message: Message[Any], error: BaseException | None
    ) -> None:
        """Acknowledge a message whose handler returned. After an `error`, nack, reject or release it."""
        queue = self._queue
        if error is None:
            await self._await_settlement(message, self._acknowledge(message))
        elif isinstance(error, HandlerAbandoned):
            log_lost_lease(message, "the worker stopped without waiting for the handler")
        elif isinstance(error, Exception | TimeLimitExceeded):
            is_final = isinstance(error, self._options.final_errors)
            # A queue without a dead-letter topic refuses to reject, and keeps the message.
            if not (
                is_final and await self._await_settlement(message, queue.reject(message, error))
            ):
                await self._await_settlement(message, queue.nack(message, error=error))
        else:
            if self._is_stopping:
                await self._prefetched_released.wait()
                await asyncio.sleep(POLL_END_WAIT_S)
            if _is_clean_exit(error):
                await self._await_settlement(message, queue.release(message))
            else:  # The attempt counts, or one message could end or hold up workers forever.
                await self._await_settlement(message, queue.nack(message, delay=0, error=error))

    async def _await_settlement(self, message: Message[Any], settle_call: Awaitable[bool]) -> bool:
        """Await an ack, nack, reject or release of `message`, and return whether it raised no error.

        A ClientError is logged instead of raised.
        """
        try:
            await settle_call
        except ClientError as failure:
            LOG.warning(
                "queue_call_failed", extra={**message_log_fields(message), "error": str(failure)}
            )
            return False
        return True

    async def _keep_extending_lease(self, message: Message[Any]) -> None:
        """Extend a message's lease after every third of its length, while its handler runs.

        Extensions stop after the worker's `extend_ms`. The loss of the lease is logged.
        """
        extend_until_s = message.leased_at_s + self._options.extend_s
        period_s = message.lease_ms / 3_000
        while not message.is_settled:
            loss_reason = "the handler ran for longer than extend_ms"
            if self._loop.time() < extend_until_s:
                try:
                    if not await self._queue.extend(message):
                        return
                except ClientError as error:
                    loss_reason = f"it could not be extended: {error}"
            lease_ends_at_s = message.leased_at_s + message.lease_ms / 1_000
            if self._loop.time() >= lease_ends_at_s and not message.is_settled:
                log_lost_lease(message, loss_reason)
            await asyncio.sleep(period_s)

    def _start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        self._changed.set()
        if not task.cancelled() and (error := task.exception()):
            self.stop(error)


def _is_clean_exit(error: BaseException) -> bool:
    """Return whether a handler's exception is a clean stop: Ctrl-C, or `sys.exit` with success."""
    if isinstance(error, SystemExit):
        return not error.code
    return isinstance(error, KeyboardInterrupt)
