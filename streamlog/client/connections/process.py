"""Protects gRPC from forks and from monkey-patched threads.

gRPC's state survives a fork but its threads do not, so the child of a process with an open channel
hangs in its first call. Before a fork, this module therefore closes the channels of every event
loop that runs in another thread, above all the loop of the blocking clients. gRPC shuts down with
the last channel. The parent then reconnects as after any lost connection. The child starts clean,
and the clients that it creates work.

If the forking thread runs an event loop, that loop's channels cannot be closed. The first client
that the child creates is then refused, with advice.

This does not affect `subprocess`, or the start method "spawn" of multiprocessing.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sys
import threading
from concurrent.futures import wait
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Protocol
from weakref import WeakSet

from streamlog.client.errors import WrongUse

SUSPEND_TIMEOUT_S: Final = 2.0
"""How long the process waits for running gRPC calls to end before it forks."""
END_TIMEOUT_S: Final = 0.5
"""How long to wait for gRPC's threads to end after the channels have closed, as before a fork.

The threads may never end, because other code may still be using gRPC.
"""
POLL_INTERVAL_S: Final = 0.001
POLLS_BEFORE_GC: Final = 20
POLLER_THREAD_NAME: Final = "_poll_wrapper"
"""A part of the name of the thread that gRPC's asyncio stack runs while it has work."""

GRPC_THREAD_NAME_PREFIXES: Final = (
    "event_engine",
    "grpc_",
    "default-exec",
    "resolver-exec",
    "lifeguard",
)
"""The prefixes of the names of gRPC's core threads."""


class SuspendableChannel(Protocol):
    """A channel that can end its calls before a fork and reconnect afterwards."""

    loop: asyncio.AbstractEventLoop
    """The event loop that uses the channel."""

    @property
    def is_open(self) -> bool:
        """Whether the underlying gRPC channel exists."""
        ...

    def hold(self) -> None:
        """Make new calls wait until `resume`."""
        ...

    async def suspend(self, within_s: float) -> None:
        """End all running calls before a fork, and make new calls wait until `resume`."""
        ...

    def resume(self) -> None:
        """Let the calls that waited during the fork continue."""
        ...


class ForkGuard:
    """Suspends and resumes the process's channels around a fork."""

    def __init__(self) -> None:
        self._reset()
        self._is_grpc_broken = False
        """Whether gRPC is unusable, because it was running when this process was forked."""

    def _reset(self) -> None:
        self._lock = threading.Lock()
        self._channels: WeakSet[SuspendableChannel] = WeakSet()
        self._suspended_channels: list[SuspendableChannel] = []
        self._is_forking = self._was_grpc_running = False

    def add(self, channel: SuspendableChannel) -> None:
        """Register a new channel, so that it is suspended around forks, including one in progress."""
        with self._lock:
            self._channels.add(channel)
            if self._is_forking:
                channel.hold()
                self._suspended_channels.append(channel)

    def check(self) -> None:
        """Raise WrongUse if gRPC cannot work in this process."""
        refuse_greenlets()
        if self._is_grpc_broken:
            raise WrongUse(
                f"process {os.getpid()} was forked while its parent used an asynchronous client, or"
                " gRPC in another way, and gRPC does not work in such a fork; start the process"
                ' with the method "spawn" (multiprocessing.get_context("spawn")), or close the'
                " parent's clients before the fork"
            )

    def before(self) -> None:
        """Close the gRPC channels just before a fork. This runs in the thread that forks."""
        with self._lock:
            self._is_forking = True
            channels = list(self._channels)
        self._suspended_channels += [
            channel for channel in channels if _runs_in_other_thread(channel.loop)
        ]
        wait(
            [
                asyncio.run_coroutine_threadsafe(channel.suspend(SUSPEND_TIMEOUT_S), channel.loop)
                for channel in self._suspended_channels
            ],
            2 * SUSPEND_TIMEOUT_S,
        )
        if not any(channel.is_open for channel in channels):
            wait_for_grpc_shutdown()
        self._was_grpc_running = _is_grpc_running()

    def after_fork_in_parent(self) -> None:
        """Let the suspended channels reconnect."""
        with self._lock:
            self._is_forking = False
            suspended_channels = self._suspended_channels
            self._suspended_channels = []
        for channel in suspended_channels:
            with suppress(RuntimeError):  # its loop was closed meanwhile
                channel.loop.call_soon_threadsafe(channel.resume)

    def after_fork_in_child(self) -> None:
        """Forget the parent's channels in the child process, and note whether the fork has broken gRPC."""
        self._is_grpc_broken = self._is_grpc_broken or self._was_grpc_running
        self._reset()


def refuse_greenlets() -> None:
    """Raise WrongUse if gevent or eventlet has replaced threads with greenlets.

    gRPC's own thread would then block all of them forever.
    """
    gevent = sys.modules.get("gevent.monkey")
    eventlet = sys.modules.get("eventlet.patcher")
    if gevent is not None and gevent.is_module_patched("threading"):
        library_name = "gevent"
        remedy = "monkey.patch_all(thread=False) or a thread-based worker"
    elif eventlet is not None and eventlet.is_monkey_patched("thread"):
        library_name = "eventlet"
        remedy = "monkey_patch(thread=False) or a thread-based worker"
    else:
        return
    raise WrongUse(
        f"{library_name} has replaced this process's threads, and gRPC needs them; use {remedy}"
    )


def on_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Handle an event loop's errors, ignoring those that occur when gRPC wakes the wrong loop.

    See grpc/grpc issue 25364.
    """
    error = context.get("exception")
    is_loop_closed = isinstance(error, RuntimeError) and str(error) == "Event loop is closed"
    if not (is_loop_closed or isinstance(error, BlockingIOError)):
        loop.default_exception_handler(context)


def _runs_in_other_thread(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether the loop runs in another thread, so that it can work while this one waits."""
    try:
        return loop.is_running() and asyncio.get_running_loop() is not loop
    except RuntimeError:
        return True


def wait_for_grpc_shutdown() -> None:
    """Wait briefly for gRPC's threads to end after the clients have closed.

    They may never end, because other code in the process may use gRPC too.
    """
    sleep_event = threading.Event()
    for poll_index in range(round(END_TIMEOUT_S / POLL_INTERVAL_S)):
        if not _is_grpc_running():
            return
        if poll_index == POLLS_BEFORE_GC:
            gc.collect()
        sleep_event.wait(POLL_INTERVAL_S)


def _is_grpc_running() -> bool:
    """Return whether gRPC is running, or is still shutting down in its core threads."""
    if any(POLLER_THREAD_NAME in thread.name for thread in threading.enumerate()):
        return True
    for thread_name_path in Path("/proc/self/task").glob("*/comm"):  # Linux only
        with suppress(OSError):  # it has ended
            if thread_name_path.read_text().startswith(GRPC_THREAD_NAME_PREFIXES):
                return True
    return False
