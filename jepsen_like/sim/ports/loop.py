"""Each simulated process has an asyncio event loop that runs in virtual time, without a selector.

The loop runs ordinary coroutines. It never runs by itself, but is stepped by the `Scheduler`.
Threads, executors, sockets and signals are unavailable, and using them raises an exception.

One loop for all processes would not work, because clock drift, pauses and crashes affect single
processes.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextvars import Context
from typing import Any, NoReturn, Protocol, TypeVarTuple

Ts = TypeVarTuple("Ts")


class Stepper(Protocol):
    """This protocol is the part of the `Scheduler` that an event loop uses."""

    now: float

    def push_turn(self, loop: SimLoop) -> None:
        """Schedule a turn for a loop that has callbacks ready."""
        ...

    def push_timer(self, loop: SimLoop, when: float, handle: asyncio.TimerHandle) -> None:
        """Schedule a loop's timer at a moment of global time."""
        ...


class SimLoop(asyncio.BaseEventLoop):
    """This is the event loop of one simulated process.

    Invariants: while `held` is None and callbacks are ready, a turn is scheduled or running. A dead
    loop (`alive` is False) accepts callbacks but never runs them.
    """

    def __init__(self, scheduler: Stepper, name: str, *, rate: float, offset: float) -> None:
        super().__init__()
        self.name = name
        self.rate = rate
        self.offset = offset
        self.alive = True
        self.held: list[tuple[SimLoop, Any]] | None = None
        """The events that are withheld while the loop is paused or dead. It is None otherwise."""
        self.turn_pending = False
        self.failures: list[dict[str, Any]] = []
        """The unhandled exceptions that asyncio would have logged."""
        self._scheduler = scheduler
        self._callbacks: deque[asyncio.Handle] = deque()

    def __repr__(self) -> str:
        return f"<SimLoop {self.name}>"

    def __del__(self) -> None:
        """Do nothing, because this loop holds no resources."""

    def get_debug(self) -> bool:
        """Return False, because asyncio's debug mode depends on real time."""
        return False

    def time(self) -> float:
        """Return the seconds on this process's monotonic clock."""
        return self.offset + self._scheduler.now * self.rate

    def call_soon(
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.Handle:
        """Schedule a callback for the next turn."""
        handle = asyncio.Handle(callback, args, self, context)
        self._callbacks.append(handle)
        if not self.turn_pending:
            self.turn_pending = True
            self._scheduler.push_turn(self)
        return handle

    def call_at(
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a callback for a time on this process's clock."""
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        self._scheduler.push_timer(self, (when - self.offset) / self.rate, handle)
        return handle

    def call_later(
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a callback after a delay on this process's clock."""
        when = self.offset + self._scheduler.now * self.rate + delay
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        self._scheduler.push_timer(self, self._scheduler.now + delay / self.rate, handle)
        return handle

    def take_timer(self, handle: asyncio.TimerHandle) -> None:
        """Queue a due timer for the turn that the scheduler runs next."""
        self._callbacks.append(handle)

    def turn(self) -> int:
        """Run the callbacks that are ready now, but no later ones. Return how many ran."""
        callbacks = self._callbacks
        self.turn_pending = True  # so that call_soon does not ask for one
        ran = 0
        for _ in range(len(callbacks)):
            handle = callbacks.popleft()
            if not handle._cancelled:  # noqa: SLF001
                handle._run()  # noqa: SLF001
                ran += 1
        self.turn_pending = bool(callbacks)
        if callbacks:
            self._scheduler.push_turn(self)
        return ran

    def die(self) -> None:
        """Stop the loop permanently."""
        self.alive = False
        self.held = []

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Keep an unhandled exception in `failures`, to be reported later."""
        if self.alive:
            self.failures.append(context)

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing. A cancelled timer stays in the scheduler's heap until it is due."""

    def is_running(self) -> bool:
        """Return whether the scheduler is stepping this loop right now."""
        return asyncio._get_running_loop() is self  # noqa: SLF001

    def run_forever(self) -> NoReturn:
        """Raise RuntimeError, because only the scheduler may step this loop."""
        raise self._no("run by itself")

    def run_in_executor(self, *args: object) -> NoReturn:
        """Raise RuntimeError, because a simulation has no threads."""
        raise self._no("use an executor")

    def call_soon_threadsafe(self, *args: object, context: Context | None = None) -> NoReturn:
        """Raise RuntimeError, because a simulation has no threads."""
        raise self._no("be called from a thread")

    def _no(self, what: str) -> RuntimeError:
        return RuntimeError(f"a simulated process can not {what}: {self.name}")
