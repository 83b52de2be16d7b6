"""A cheap way to wake the single task that drains a queue."""

from __future__ import annotations

import asyncio


class Wakeup:
    """Wakes the single task that drains a queue, more cheaply than `asyncio.Event` does.

    `asyncio.Event` looks up the running loop at each wait, which is a system call in Python 3.11. A
    Wakeup does not remember a notification while nobody waits, so wait only after finding the queue
    empty.
    """

    __slots__ = ("_waiter",)

    def __init__(self) -> None:
        self._waiter: asyncio.Future[None] | None = None

    def wait(self) -> asyncio.Future[None]:
        """Return a future that the next `notify` completes."""
        previous_waiter = self._waiter
        loop = asyncio.get_running_loop() if previous_waiter is None else previous_waiter.get_loop()
        self._waiter = loop.create_future()
        return self._waiter

    def notify(self) -> None:
        """Wake the task that is waiting in `wait`, if there is one."""
        waiter = self._waiter
        if waiter is not None and not waiter.done():
            waiter.set_result(None)
