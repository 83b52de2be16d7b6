"""Batches linearizable reads into rounds, so that one confirmation of leadership serves many reads.

A read must not join a round that began before it, because that round's commit position may be older
than what the reader already knows to be committed. Each group therefore runs one round at a time,
apart from retries, and the reads that arrive meanwhile share the next round.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from replication.multiraft.proposals import fail
from replication.types import Position


class ReadRounds:
    """The ReadIndex rounds of one group.

    Invariant: `_running` maps contexts, in ascending order, to the futures of their readers. A
    replica never reuses a context.
    """

    __slots__ = ("_begin", "_context", "_next", "_running", "_scheduled")

    def __init__(self, begin: Callable[[int], None]) -> None:
        self._begin = begin
        self._context = 0
        self._running: dict[int, asyncio.Future[Position]] = {}
        self._next: asyncio.Future[Position] | None = None
        self._scheduled = False

    def __bool__(self) -> bool:
        return bool(self._running) or self._next is not None

    def join(self) -> asyncio.Future[Position]:
        """Return the future of the next round. It is shared, so wait through `asyncio.shield`."""
        if self._next is None:
            loop = asyncio.get_running_loop()
            self._next = loop.create_future()
            if not self._running and not self._scheduled:
                self._scheduled = True
                loop.call_soon(self._start_scheduled)
        return self._next

    def retry(self) -> None:
        """Start another round in case the running one lost its probes. It confirms both rounds."""
        if self._running and not self._scheduled:
            self._start(self._next or asyncio.get_running_loop().create_future())

    def ready(self, context: int, commit_end: Position) -> None:
        """Complete a round whose leadership was confirmed."""
        future = self._running.pop(context, None)
        if future is not None and not future.done():
            future.set_result(commit_end)
        self._follow_up()

    def refused(self, context: int, error: Exception) -> None:
        """Fail a round that the core refused."""
        future = self._running.pop(context, None)
        if future is not None:
            fail(future, error)
        self._follow_up()

    def fail(self, error: Callable[[], Exception]) -> None:
        """Fail all running and waiting reads."""
        waiting = [*self._running.values(), *([self._next] if self._next is not None else [])]
        self._running, self._next = {}, None
        for future in waiting:
            fail(future, error())

    def _follow_up(self) -> None:
        if self._next is not None and not self._running and not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._start_scheduled)

    def _start_scheduled(self) -> None:
        self._scheduled = False
        if self._next is not None:
            self._start(self._next)

    def _start(self, future: asyncio.Future[Position]) -> None:
        self._next = None
        self._context += 1
        self._running[self._context] = future
        self._begin(self._context)
