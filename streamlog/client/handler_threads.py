"""Runs the application's non-async handlers in threads, for the workers of the blocking client.

The standard library's thread pool does not fit. It takes no work once the main thread has ended, it
keeps the program alive for a handler that hangs, and it cannot interrupt one.
"""

from __future__ import annotations

import asyncio
import ctypes
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from inspect import isasyncgenfunction, isgeneratorfunction
from queue import SimpleQueue
from typing import Any, Final, Self, TypeVar

from streamlog.client.arguments import check_functions, checked_int
from streamlog.client.callbacks import call_non_async, function_name
from streamlog.client.errors import TimeLimitExceeded

THREADS_MAX: Final = 1_000
"""The most handlers that one blocking worker runs at a time."""
INTERRUPT_GRACE_S: Final = 1.0
"""How long a handler may take to end after it was interrupted for its time limit."""

ResultT = TypeVar("ResultT")


def check_handler(handler: object) -> None:
    """Raise TypeError if the handler is not callable, or is a generator function.

    Calling a generator function would not run its code.
    """
    if not callable(handler):
        raise TypeError(f"handler is {handler!r}; give a function")
    for function in (handler, type(handler).__call__):
        if isgeneratorfunction(function) or isasyncgenfunction(function):
            raise TypeError(
                f"the handler {function_name(handler)} is a generator function, so calling it would not"
                " run its code; give a function without `yield`"
            )


def checked_thread_count(handler: object, concurrency: object) -> int:
    """Validate a blocking worker's arguments, and return its number of threads.

    Raises TypeError or ValueError.
    """
    check_handler(handler)
    check_functions(handler=handler)
    return checked_int("concurrency", concurrency, 1, THREADS_MAX)


class HandlerCall:
    """One call of an application's function in a handler thread, whose result the event loop awaits."""

    def __init__(self, function: Callable[..., object], args: tuple[object, ...]) -> None:
        self._function = function
        self._args = args
        self._context = copy_context()
        self._loop = asyncio.get_running_loop()
        self._ended = asyncio.Event()
        self._lock = threading.Lock()
        self._thread_id = 0
        """The id of the thread that is running the application's function, or 0 if none is."""
        self._result: Any = None
        self._error: BaseException | None = None
        self.was_interrupted = False

    @property
    def has_ended(self) -> bool:
        """Whether the function has returned or raised."""
        return self._ended.is_set()

    async def result(self, time_limit_s: float | None = None) -> Any:
        """Wait for the function's thread, and return its result or raise its exception.

        After `time_limit_s`, the function is interrupted. If it still does not end, this method raises
        TimeLimitExceeded anyway. Cancelling this wait does not affect the function.
        """
        if not await self._ends_within(time_limit_s):
            self._interrupt()
            if not await self._ends_within(INTERRUPT_GRACE_S):
                raise TimeLimitExceeded
        if self._error is not None:
            raise self._error
        return self._result

    async def _ends_within(self, timeout_s: float | None) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._ended.wait()
        return self.has_ended

    def _interrupt(self) -> None:
        """Make the handler's thread raise TimeLimitExceeded as soon as it next runs Python code."""
        with self._lock:
            if self._thread_id:
                self.was_interrupted = True
                ctypes.pythonapi.PyThreadState_SetAsyncExc(
                    ctypes.c_ulong(self._thread_id), ctypes.py_object(TimeLimitExceeded)
                )

    def run(self) -> None:
        """Call the function in this thread."""
        try:
            try:
                self._thread_id = threading.get_ident()
                self._result = self._context.run(call_non_async, self._function, *self._args)
            finally:
                self._clear_thread_id()
        except BaseException as error:
            self._error = error

    def _clear_thread_id(self) -> None:
        with self._lock:
            self._thread_id = 0

    def notify_ended(self) -> None:
        """Wake the task that waits for the result."""
        with suppress(RuntimeError):  # The event loop has ended, so nobody waits.
            self._loop.call_soon_threadsafe(self._ended.set)


class HandlerThreads:
    """A pool of daemon threads for the handlers of a blocking worker. Threads start on demand.

    The pool has no size limit, because the worker limits its concurrent calls.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._calls: SimpleQueue[HandlerCall | None] = SimpleQueue()
        self._idle_threads = threading.Semaphore(0)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        """Let each thread end when it is idle, without waiting for it."""
        self._calls.put(None)

    def start(self, function: Callable[..., object], *args: object) -> HandlerCall:
        """Start calling a function in a thread. This must be called on the event loop."""
        call = HandlerCall(function, args)
        if not self._idle_threads.acquire(blocking=False):
            threading.Thread(target=self._run_calls, name=self._name, daemon=True).start()
        self._calls.put(call)
        return call

    async def call(self, function: Callable[..., ResultT], *args: object) -> ResultT:
        """Call a function in a thread, and return its result or raise its exception."""
        result: ResultT = await self.start(function, *args).result()
        return result

    def _run_calls(self) -> None:
        while (call := self._calls.get()) is not None:
            call.run()
            if call.was_interrupted:  # The interruption must never reach another handler.
                call.notify_ended()
                return
            self._idle_threads.release()
            call.notify_ended()
            del call  # An idle thread must not keep a message, or its queue, alive.
        self._calls.put(None)
