"""Wakes the one task that works off a queue."""

from __future__ import annotations

import asyncio


class Wakeup:
    """For hot paths, in the place of an `asyncio.Event`, which asks for the running loop at each wait
    (a system call in Python 3.11). It remembers nothing: wait only after finding the queue empty."""

    __slots__ = ("_waiter",)

    def __init__(self) -> None:
        self._waiter: asyncio.Future[None] | None = None

    def wait(self) -> asyncio.Future[None]:
        """Done at the next `notify`."""
        last = self._waiter
        loop = asyncio.get_running_loop() if last is None else last.get_loop()
        self._waiter = loop.create_future()
        return self._waiter

    def notify(self) -> None:
        """Wake the task, if it waits."""
        waiter = self._waiter
        if waiter is not None and not waiter.done():
            waiter.set_result(None)
