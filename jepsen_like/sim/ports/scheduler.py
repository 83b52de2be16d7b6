"""The scheduler owns virtual time, and decides what happens next across all event loops.

One heap holds three kinds of events: a loop's timer, a turn of a loop that has callbacks ready, and
a global event that belongs to no loop, such as a message's arrival or a strike. As in asyncio, a
turn runs the callbacks that were ready when it began. Each turn takes a little virtual time, which
is drawn from the seed. Turns therefore interleave differently in each seed, and code that never
sleeps cannot stop time.

Invariant: virtual time never goes back, and all randomness comes from the seed.

The objects of a crashed process are kept until the run ends, so that none of its `finally` blocks
runs.
"""

from __future__ import annotations

import asyncio
import gc
import heapq
import logging
import random
import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias, TypeVar

from jepsen_like.sim.ports.loop import SimLoop

T = TypeVar("T")

TURN_COST_SECONDS_MAX: Final = 30e-6
"""The longest delay between a loop becoming ready and its turn."""

EVENTS_MAX: Final = 3_000_000
"""The number of events in one `run` beyond which the simulation counts as a livelock."""

COLLECTIONS_MAX: Final = 4
"""The largest number of garbage collections after a run."""


class Livelock(Exception):
    """One call of `Scheduler.run` exceeded EVENTS_MAX events."""


HeapEntry: TypeAlias = tuple[
    float, int, SimLoop | None, asyncio.TimerHandle | Callable[[], None] | None
]
"""The time, a unique sequence number, the loop (None if global), and the action (None for a turn).
"""


class Scheduler:
    """The scheduler runs all event loops and global events of one simulation in virtual time."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.now = 0.0
        """The true seconds since the simulation began. The nodes' clocks differ from it."""
        self.events = 0
        """The number of callbacks and global events that have run."""
        self.after_turn: Callable[[SimLoop], None] | None = None
        """Called after every turn of a loop, to check the invariants."""
        self._heap: list[HeapEntry] = []
        self._sequence = 0
        self._jitter = self.random("scheduler").random
        self._graveyard: list[object] = []

    def random(self, name: str) -> random.Random:
        """Return a source of random numbers that depends only on the seed and the name."""
        return random.Random(f"{self.seed}/{name}")

    def new_loop(self, name: str, *, rate: float = 1.0, offset: float = 0.0) -> SimLoop:
        """Return a loop whose clock shows `offset` at time 0, and runs `rate` times as fast."""
        return SimLoop(self, name, rate=rate, offset=offset)

    # Scheduling.

    def call_at(self, when: float, event: Callable[[], None]) -> None:
        """Schedule a global event at a moment of global time, or now if that has passed."""
        self._sequence += 1
        heapq.heappush(self._heap, (max(when, self.now), self._sequence, None, event))

    def call_later(self, delay: float, event: Callable[[], None]) -> None:
        """Schedule a global event after a delay in seconds of global time."""
        self._sequence += 1
        heapq.heappush(self._heap, (self.now + max(delay, 0.0), self._sequence, None, event))

    def push_timer(self, loop: SimLoop, when: float, handle: asyncio.TimerHandle) -> None:
        """Schedule a loop's timer at a moment of global time."""
        self._sequence += 1
        heapq.heappush(self._heap, (max(when, self.now), self._sequence, loop, handle))

    def push_turn(self, loop: SimLoop) -> None:
        """Schedule a turn for a loop that has callbacks ready."""
        self._sequence += 1
        when = self.now + TURN_COST_SECONDS_MAX * self._jitter()
        heapq.heappush(self._heap, (when, self._sequence, loop, None))

    # Running.

    def run(self, until: float, stop: Callable[[], bool] | None = None) -> bool:
        """Run events until the time `until`, or until `stop` returns True. Return whether it did.

        `stop` is called after each global event and each turn.
        """
        heap = self._heap
        pop = heapq.heappop
        events_max = self.events + EVENTS_MAX
        set_running_loop = asyncio._set_running_loop  # noqa: SLF001  # what run_forever does
        previous = asyncio._get_running_loop()  # noqa: SLF001
        try:
            while heap and heap[0][0] <= until:
                entry = pop(heap)
                loop, action = entry[2], entry[3]
                if loop is None:
                    self.now = entry[0]
                    self.events += 1
                    assert callable(action)
                    action()
                else:
                    if loop.held is not None:
                        if loop.alive:
                            loop.held.append((loop, action))
                        continue
                    if action is not None:
                        assert isinstance(action, asyncio.TimerHandle)
                        if action.cancelled():
                            continue
                        loop.take_timer(action)
                    self.now = entry[0]
                    if action is None or not loop.turn_pending:
                        set_running_loop(loop)
                        self.events += loop.turn()
                        set_running_loop(previous)
                        if self.after_turn is not None:
                            self.after_turn(loop)
                if stop is not None and stop():
                    return True
                if self.events > events_max:
                    raise Livelock(
                        f"{EVENTS_MAX} events by {self.now:.3f} s: nothing comes to rest"
                    )
        finally:
            set_running_loop(previous)
        self.now = max(self.now, until) if not heap or heap[0][0] > until else self.now
        return stop is not None and stop()

    def complete(self, task: asyncio.Task[T], seconds: float) -> T:
        """Run until a task ends, and return its result. Raises TimeoutError after `seconds`."""
        if not self.run(self.now + seconds, task.done):
            raise TimeoutError(f"{task.get_coro()!r} took longer than {seconds} s")
        return task.result()

    # Pauses and crashes.

    def pause(self, loop: SimLoop) -> None:
        """Stop stepping a loop. Its clock keeps running."""
        if loop.held is None:
            loop.held = []

    def resume(self, loop: SimLoop) -> None:
        """Step a loop again, starting with everything that became due during the pause."""
        held, loop.held = loop.held, None
        if not loop.alive:
            loop.held = []
            return
        for _, action in held or ():
            self._sequence += 1
            heapq.heappush(self._heap, (self.now, self._sequence, loop, action))

    def drop(self, loop: SimLoop) -> None:
        """Kill a loop, so that none of its code runs again, not even a `finally` block."""
        tasks = asyncio.all_tasks(loop)
        for task in tasks:  # Otherwise every later `drop` would scan these tasks again.
            asyncio._unregister_task(task)  # noqa: SLF001
        self.bury([loop, *tasks])
        loop.die()

    def bury(self, things: list[object]) -> None:
        """Keep objects of a dead process until the end of the run."""
        self._graveyard.extend(things)

    def dispose(self, loops: list[SimLoop]) -> None:
        """End the run, and collect its garbage.

        Unfinished coroutines run their `finally` blocks when they are collected. That has no
        effect, because all loops are dead by then. Some of them report errors, which `silence`
        suppresses.
        """
        with silence():
            self.let_go(loops)

    def let_go(self, loops: list[SimLoop]) -> None:
        """End the run like `dispose`, but leave the garbage collection to the caller."""
        for loop in loops:
            if loop.alive:
                self.drop(loop)
        self._heap.clear()
        self.after_turn = None
        self._graveyard.clear()


@contextmanager
def silence() -> Iterator[None]:
    """Collect garbage on exit, and suppress the errors that dead processes report meanwhile."""
    yield
    hook = sys.unraisablehook
    disabled = logging.root.manager.disable
    sys.unraisablehook = _ignore
    logging.disable(logging.CRITICAL)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            # Abandoned coroutines run when they are collected, and keep what they use until then.
            for _ in range(COLLECTIONS_MAX):
                if not _collect():
                    break
    finally:
        sys.unraisablehook = hook
        logging.disable(disabled)


def _collect() -> int:
    """Collect garbage with a temporary running loop, and return the number of objects found.

    A collected `finally` block may ask for the event loop. Without one, asyncio would create a loop
    that is never closed.
    """
    running = asyncio._get_running_loop()  # noqa: SLF001
    limbo = asyncio.new_event_loop()
    asyncio._set_running_loop(limbo)  # noqa: SLF001
    try:
        return gc.collect()
    finally:
        asyncio._set_running_loop(running)  # noqa: SLF001
        limbo.close()


def _ignore(unraisable: object) -> None:
    """Discard an unraisable exception."""
