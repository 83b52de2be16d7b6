"""The one event loop, in its own thread, that all blocking clients of a process share.

gRPC wakes every event loop of a process for each completion. A completion for a closed loop goes to
whichever loop is running, which then logs an error. The blocking clients therefore share one loop.
It ends after the last of them has closed and gRPC's work on it has finished, so a later loop starts
clean.

An unclosed client is closed in the background when it is garbage-collected, or else when the
program exits. A producer then sends its buffered records within a time limit, and a warning says
how many were lost.

A request to exit, such as `sys.exit` in a callback, ends neither the loop nor other threads' calls.
It is raised in the thread that waits for a call of that object, or that calls it next.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import sys
import threading
import warnings
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import CancelledError, Future, wait
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeVar
from weakref import finalize

from streamlog.client.callbacks import ON_EXIT
from streamlog.client.connections.process import (
    on_loop_error,
    refuse_greenlets,
    wait_for_grpc_shutdown,
)
from streamlog.client.errors import ClientError, WrongUse, closed_error
from streamlog.client.signals import SIGNAL_POLL_S, exit_on_sigterm

THREAD_NAME: Final = "streamlog blocking clients"
END_TIMEOUT_S: Final = 1.0
"""How long closing the last client waits for gRPC's own tasks to end."""
EXIT_TIMEOUT_S: Final = 5.0
"""How long the program's exit waits for unclosed clients."""

ResultT = TypeVar("ResultT")
CloseFunction = Callable[[], Coroutine[Any, Any, None]]


class SharedLoop:
    """The event loop and thread that all blocking clients share. They run while any client is open."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Reset all state. A forked child needs this, because it lacks its parent's threads."""
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._open_clients: dict[LoopCalls, None] = {}
        """The `LoopCalls` of each blocking client that is open. The loop runs while there is any."""
        self._has_exit_handler = False

    def acquire(self, calls: LoopCalls) -> asyncio.AbstractEventLoop:
        """Register a blocking client, and return the shared event loop, starting it if necessary.

        Raises WrongUse if gevent or eventlet has replaced threads.
        """
        refuse_greenlets()
        with self._lock:
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                self._loop.set_exception_handler(on_loop_error)
                self._thread = threading.Thread(
                    target=_run_loop, args=(self._loop,), name=THREAD_NAME, daemon=True
                )
                self._thread.start()
            if not self._has_exit_handler:
                self._has_exit_handler = True
                _register_at_exit(self.close_all_clients)
            self._open_clients[calls] = None
            return self._loop

    def release(self, calls: LoopCalls) -> None:
        """Unregister a closed client, and end the loop if it was the last."""
        with self._lock:
            self._open_clients.pop(calls, None)
            self._stop_loop_if_unused()

    def _stop_loop_if_unused(self) -> None:
        """Stop the shared event loop and its thread if no blocking client is open.

        Do nothing if called in that thread, as when a garbage-collected client closes, because a thread
        cannot join itself. The next client to close then stops the loop.
        """
        loop = self._loop
        thread = self._thread
        if (
            self._open_clients
            or loop is None
            or thread is None
            or thread is threading.current_thread()
        ):
            return
        self._loop = self._thread = None
        asyncio.run_coroutine_threadsafe(_finish_remaining_tasks(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()

    def close_all_clients(self) -> None:
        """Close all open clients, because the program is exiting."""
        close_futures = [
            client_handle.close_in_background() for client_handle in list(self._open_clients)
        ]
        _, unfinished_futures = wait(close_futures, EXIT_TIMEOUT_S)
        with self._lock:
            self._stop_loop_if_unused()
        if close_futures:
            wait_for_grpc_shutdown()  # gRPC's thread must not outlive the interpreter.
        if unfinished_futures:
            warnings.warn(
                f"{len(unfinished_futures)} clients were not closed, and did not end within {EXIT_TIMEOUT_S:.0f} s"
                " when the program ended; call close(), or use them in `with`",
                RuntimeWarning,
                stacklevel=1,
            )


class LoopCalls:
    """Runs the calls of one blocking client object on the shared event loop, and waits for them."""

    def __init__(self, what: str) -> None:
        self._name_in_errors = what
        self._pid = os.getpid()
        self._pending_exit_error: BaseException | None = None
        """The exception that a callback raised to end the program."""
        self._waiting: dict[Future[Any], None] = {}
        self._close_function: CloseFunction | None = None
        self._background_close_lock = threading.Lock()
        """A lock that ensures that only one thread starts to close the object in the background.

        That thread acquires it, and never releases it.
        """
        self._ended: Future[None] = Future()
        self._ended.set_running_or_notify_cancel()  # No waiter can cancel it for the others.
        self._loop = SHARED_LOOP.acquire(self)
        self.is_closed = False

    def register_finalizer(self, owner: object, end: CloseFunction) -> None:
        """Arrange for `end` to close `owner` if it is garbage-collected or the program exits unclosed.

        `end` must not refer to the owner, or the owner would never be collected.
        """
        self._close_function = end
        finalize(owner, self._on_owner_collected).atexit = False

    def _on_owner_collected(self) -> None:
        if not self.is_closed and os.getpid() == self._pid:
            self.close_in_background()

    def close_in_background(self) -> Future[None]:
        """Start to close an object that the application has not closed. Any thread may call this."""
        if self._background_close_lock.acquire(blocking=False):
            close_future = asyncio.run_coroutine_threadsafe(self._close_abandoned(), self._loop)
            close_future.add_done_callback(lambda _: self._ended.set_result(None))
        return self._ended

    async def _close_abandoned(self) -> None:
        try:
            if self._close_function is not None:
                await self._close_function()
        except ClientError as error:
            message = f"a {self._name_in_errors} was not closed: {error}; call close(), or use it in `with`"
            warnings.warn(message, RuntimeWarning, stacklevel=1)
        finally:
            self.close()

    def check_process(self) -> None:
        """Raise WrongUse in a fork of the process that made the object."""
        if os.getpid() != self._pid:
            raise WrongUse(
                f"the {self._name_in_errors} was made in process {self._pid} and is used in its fork"
                f" {os.getpid()}; make it after the fork"
            )

    def check(self) -> None:
        """Raise if the blocking object cannot be used now.

        That is WrongUse in a forked process or inside an event loop, and ClientClosed after `close`. A
        SystemExit or KeyboardInterrupt that one of its callbacks has raised is also raised here.
        """
        self.check_process()
        self._raise_pending_exit()
        if self.is_closed:
            raise closed_error(self._name_in_errors)
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return
        raise WrongUse(
            f"the {self._name_in_errors} would block the event loop that runs in this thread; use"
            " streamlog.client there"
        )

    def run(self, work: Coroutine[Any, Any, ResultT]) -> ResultT:
        """Run a coroutine on the shared event loop, and block for its result. Ctrl-C cancels it."""
        try:
            self.check()
        except BaseException:
            work.close()
            raise
        future = self._schedule_and_forward_exits(
            partial(asyncio.run_coroutine_threadsafe, work, self._loop)
        )
        self._waiting[future] = None
        try:
            _block_until_done(future)
            return future.result()
        except CancelledError:
            self._raise_pending_exit()
            raise
        finally:
            del self._waiting[future]
            future.cancel()

    def call(self, function: Callable[[], ResultT]) -> ResultT:
        """Call a plain function on the loop and return its result."""

        async def work() -> ResultT:
            return function()

        return self.run(work())

    def run_worker(self, work: Coroutine[Any, Any, None], stop: Callable[[], None]) -> None:
        """Run a worker's coroutine on the shared event loop, and block until it ends.

        Ctrl-C, SIGTERM, an exception from a signal handler and the end of the program all shut the worker
        down gracefully: they call `stop` on the loop and wait for `work` to end. Only a second interruption
        cancels it.
        """
        try:
            self.check()
        except BaseException:
            work.close()
            raise
        wakeup_future: Future[None] = Future()
        self._waiting[wakeup_future] = None
        worker_future = self._schedule_and_forward_exits(
            partial(asyncio.run_coroutine_threadsafe, _await_and_return_exception(work), self._loop)
        )

        def finish() -> None:
            if not worker_future.done():
                # One more turn of the loop lets the work begin before it is stopped.
                self.call_soon(partial(self._loop.call_soon, stop))
                _block_until_done(worker_future)

        try:
            with exit_on_sigterm():
                worker_future.add_done_callback(lambda _: wakeup_future.cancel())
                atexit.register(finish)  # For a worker that runs in a daemon thread.
                _block_until_done(wakeup_future)
        finally:
            try:
                finish()
            finally:
                atexit.unregister(finish)
                del self._waiting[wakeup_future]
                worker_future.cancel()
        self._raise_pending_exit()
        if (error := worker_future.result()) is not None:
            raise error

    def _schedule_and_forward_exits(self, schedule: Callable[[], ResultT]) -> ResultT:
        """Call `schedule`, which starts work on the event loop, and return its result.

        If an application's callback calls `sys.exit` during that work, the exception goes to
        `forward_exit`, which raises it in the application's thread instead of the loop's.
        """
        context_token = ON_EXIT.set(self.forward_exit)
        try:
            return schedule()
        finally:
            ON_EXIT.reset(context_token)

    def forward_exit(self, error: BaseException) -> None:
        """Raise a callback's SystemExit or KeyboardInterrupt in the application's thread.

        That is the thread that waits for this object now, or that calls it next.
        """
        self._pending_exit_error = error
        for future in list(self._waiting):
            future.cancel()

    def _raise_pending_exit(self) -> None:
        error = self._pending_exit_error
        self._pending_exit_error = None
        if error is not None:
            raise error

    def now_s(self) -> float:
        """Return the loop's time. Any thread may call this."""
        return self._loop.time()

    def call_soon(self, callback: Callable[[], object]) -> None:
        """Schedule a function in the loop's thread."""
        self._schedule_and_forward_exits(partial(self._loop.call_soon_threadsafe, callback))

    def call_soon_unless_ended(self, stop: Callable[[], None]) -> None:
        """Schedule `stop` on the shared event loop from any thread. Do nothing if the loop has ended."""
        with suppress(RuntimeError):
            self.call_soon(stop)

    def close(self) -> None:
        """Mark the object as closed, and release its use of the shared loop."""
        if not self.is_closed:
            self.is_closed = True
            SHARED_LOOP.release(self)


def _block_until_done(future: Future[Any]) -> None:
    """Block until the future is done or cancelled, and let signal handlers run meanwhile."""
    while not future.done():
        with suppress(TimeoutError, CancelledError):
            future.exception(SIGNAL_POLL_S)


async def _await_and_return_exception(work: Awaitable[None]) -> BaseException | None:
    """Await the work and return its exception, so that SystemExit does not end the shared loop."""
    try:
        await work
    except (asyncio.CancelledError, GeneratorExit):
        raise
    except BaseException as error:
        return error
    return None


def _run_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Run the shared event loop until it is stopped, even if a task raises SystemExit.

    An unexpected `sys.exit`, for example in a serializer, is raised by the affected call. The loop
    continues for the other calls.
    """
    while True:
        try:
            loop.run_forever()
            return
        except (SystemExit, KeyboardInterrupt):
            continue


async def _finish_remaining_tasks() -> None:
    """Before the shared event loop stops, wait briefly for its remaining tasks, and cancel the rest.

    gRPC's own tasks outlive its calls, and would otherwise wake a later event loop.
    """
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    if tasks:
        _, unfinished_tasks = await asyncio.wait(tasks, timeout=END_TIMEOUT_S)
        for task in unfinished_tasks:
            task.cancel()
        await asyncio.gather(*unfinished_tasks, return_exceptions=True)


def _register_at_exit(exit_handler: Callable[[], None]) -> None:
    """Run `exit_handler` at exit, also in a multiprocessing child, which skips the usual exit handlers."""
    atexit.register(exit_handler)
    process_module = sys.modules.get("multiprocessing.process")
    if process_module is not None and process_module.parent_process() is not None:
        from multiprocessing.util import Finalize

        Finalize(None, exit_handler, exitpriority=0)


SHARED_LOOP: Final = SharedLoop()
os.register_at_fork(after_in_child=SHARED_LOOP.reset)
