"""Turns Ctrl-C and SIGTERM into a graceful shutdown of the workers that run in the main thread.

This module handles a signal only while a worker runs, and only if the application has no handler of
its own for it. The first signal restores the previous handlers of both, so a second one has its
usual, immediate effect.

SIGTERM ends as SystemExit and not by its default action, so that `with` blocks still close their
clients. A producer may still buffer records from handlers whose messages are already acknowledged.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import FrameType
from typing import Any, Final

EXIT_TERMINATED: Final = 128 + signal.SIGTERM
"""The exit code that shells report for a process that SIGTERM ended."""
SIGNAL_POLL_S: Final = 0.25
"""How often a waiting main thread wakes. Python runs signal handlers only there, but does not wake
it when the kernel has delivered the signal to another thread."""

Handler = Callable[[int, FrameType | None], None]

_REPLACED_HANDLERS: Final[dict[int, tuple[Handler, Any]]] = {}
"""For each signal that was taken over: this module's handler, and the one that it replaced."""


def _install_handler_if_default(signal_number: int, handler: Handler) -> bool:
    """Install a signal handler unless the application has its own. Return whether it was installed."""
    if threading.current_thread() is not threading.main_thread():
        return False
    current_handler = signal.getsignal(signal_number)
    handler_owner = getattr(getattr(current_handler, "func", None), "__self__", None)
    is_default = current_handler in (signal.SIG_DFL, signal.default_int_handler)
    if not (is_default or isinstance(handler_owner, asyncio.Runner)):
        return False
    _REPLACED_HANDLERS[signal_number] = handler, current_handler
    signal.signal(signal_number, handler)
    return True


def _restore_handlers() -> None:
    """Restore the signal handlers that this module replaced, unless the application has set others."""
    while _REPLACED_HANDLERS:
        signal_number, (installed_handler, previous_handler) = _REPLACED_HANDLERS.popitem()
        if signal.getsignal(signal_number) == installed_handler:
            signal.signal(signal_number, previous_handler)


os.register_at_fork(after_in_child=_restore_handlers)  # A child has none of its parent's workers.


@contextmanager
def exit_on_sigterm() -> Iterator[None]:
    """Make SIGTERM raise SystemExit in the block, as Ctrl-C raises KeyboardInterrupt."""

    def terminate(signal_number: int, frame: FrameType | None) -> None:
        _restore_handlers()
        raise SystemExit(EXIT_TERMINATED)

    was_handler_installed = _install_handler_if_default(signal.SIGTERM, terminate)
    try:
        yield
    finally:
        if was_handler_installed:
            _restore_handlers()


class _WorkerSignalHandler:
    """Stops the workers on the main thread's event loop when Ctrl-C or SIGTERM arrives.

    The signal's usual effect is delayed until all workers have ended.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._stop_functions: list[Callable[[], None]] = []
        self._all_ended = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self.received_signal: int | None = None

    def _wake_periodically(self) -> None:
        self._timer = self._loop.call_later(SIGNAL_POLL_S, self._wake_periodically)

    def add(self, stop: Callable[[], None]) -> None:
        if self.received_signal is not None:
            stop()
        elif not self._stop_functions:
            self._wake_periodically()
            for signal_number in (signal.SIGINT, signal.SIGTERM):
                _install_handler_if_default(signal_number, self._on_signal)
        self._stop_functions.append(stop)

    def remove(self, stop: Callable[[], None]) -> None:
        self._stop_functions.remove(stop)
        if not self._stop_functions:
            _restore_handlers()
            if self._timer is not None:
                self._timer.cancel()
            del _SIGNAL_HANDLERS_BY_LOOP[self._loop]
            self._all_ended.set()

    def _on_signal(self, signal_number: int, frame: FrameType | None) -> None:
        _restore_handlers()
        self.received_signal = signal_number
        for stop in self._stop_functions:
            self._loop.call_soon_threadsafe(stop)

    async def deliver_delayed_signal(self) -> None:
        """Wait for all workers to end, and then let the delayed Ctrl-C or SIGTERM end the program.

        If several workers call this, only the first delivers the signal.
        """
        await self._all_ended.wait()
        signal_number = self.received_signal
        self.received_signal = None
        if signal_number == signal.SIGTERM:
            _exit_as_terminated()
        elif signal_number is not None:
            signal.raise_signal(signal_number)
        await asyncio.sleep(0)  # asyncio.run answers Ctrl-C by cancelling the main task.


def _exit_as_terminated() -> None:
    """Exit with SIGTERM's code, after the main task has been cancelled and has unwound.

    Raising SystemExit in another task would end the event loop before the main task cleans up.
    """
    main_task = next(filter(_is_main_task, asyncio.all_tasks()), None)
    if main_task is None or main_task is asyncio.current_task():
        raise SystemExit(EXIT_TERMINATED)
    main_task.add_done_callback(lambda _: sys.exit(EXIT_TERMINATED))
    main_task.cancel()


def _is_main_task(task: asyncio.Task[Any]) -> bool:
    """Return whether this is the task that `asyncio.run` or `run_until_complete` waits for.

    asyncio has no API for that, so this inspects the task's done callbacks.
    """
    return any(
        getattr(callback, "__module__", "") in ("asyncio.base_events", "uvloop.loop")
        for callback, _ in getattr(task, "_callbacks", None) or ()
    )


_SIGNAL_HANDLERS_BY_LOOP: Final[dict[asyncio.AbstractEventLoop, _WorkerSignalHandler]] = {}


@asynccontextmanager
async def stop_on_signals(stop: Callable[[], None]) -> AsyncIterator[None]:
    """Call `stop` on Ctrl-C or SIGTERM, and delay the signal's effect until the block has ended.

    This does nothing outside the main thread, or on an event loop without signals (a simulator).
    """
    loop = asyncio.get_running_loop()
    has_signals = type(loop).add_signal_handler is not asyncio.AbstractEventLoop.add_signal_handler
    if not has_signals or threading.current_thread() is not threading.main_thread():
        yield
        return
    signal_handler = _SIGNAL_HANDLERS_BY_LOOP.setdefault(loop, _WorkerSignalHandler(loop))
    signal_handler.add(stop)
    try:
        yield
    finally:
        signal_handler.remove(stop)
    if signal_handler.received_signal is not None:
        await signal_handler.deliver_delayed_signal()
