"""This module provides an asyncio loop that runs a single process in virtual time.

The simulator's loop needs a scheduler that owns the time of many processes. Here there is one
process with thousands of short lives, so the loop itself jumps to the next timer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Final, TypeVar

Result = TypeVar("Result")

_CANCEL_ROUNDS_MAX: Final = 100
_EPOCH_MS: Final = 1_700_000_000_000


class VirtualLoop(asyncio.BaseEventLoop):
    """This event loop never sleeps, but advances its clock by the time that it would have waited."""

    def __init__(self, start_s: float = 0.0) -> None:
        super().__init__()
        self._now = start_s
        self._selector = self
        self.set_exception_handler(lambda _loop, _context: None)

    def time(self) -> float:
        """Return the virtual time in seconds."""
        return self._now

    def select(self, timeout: float | None) -> list[object]:
        """Advance the clock to the next timer."""
        if timeout is None:
            raise RuntimeError("every task waits, and nothing is going to happen")
        self._now += timeout
        return []

    def _process_events(self, events: object) -> None:
        """Do nothing, because there are no I/O events."""

    def turn(self) -> None:
        """Run the callbacks that are ready."""
        asyncio.events._set_running_loop(self)  # noqa: SLF001
        try:
            self._run_once()  # type: ignore[attr-defined]
        finally:
            asyncio.events._set_running_loop(None)  # noqa: SLF001

    def abandon(self) -> None:
        """Cancel all tasks and close the loop, so that no work continues, as after a crash."""
        for _ in range(_CANCEL_ROUNDS_MAX):
            tasks = sorted(asyncio.all_tasks(self), key=lambda task: task.get_name())
            if not tasks:
                break
            for task in tasks:
                task.cancel()
            self.call_soon(lambda: None)
            self.turn()
        self.close()


class LoopClock:
    """This `replication.ports.Clock` shows the running loop's time."""

    def monotonic_ms(self) -> float:
        """Return the loop's time in milliseconds."""
        return asyncio.get_running_loop().time() * 1000

    def wall_ms(self) -> int:
        """Return the loop's time, added to a fixed Unix time."""
        return _EPOCH_MS + int(self.monotonic_ms())


def run(work: Coroutine[Any, Any, Result], start_s: float = 0.0) -> Result:
    """Run a coroutine to its end in virtual time, and abandon the tasks that it leaves."""
    loop = VirtualLoop(start_s)
    try:
        return loop.run_until_complete(work)
    finally:
        loop.abandon()
