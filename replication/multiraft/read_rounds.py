"""Batches linearizable reads into rounds, so that one confirmation of leadership serves many reads.

A read must not join a round that began before it, because that round's commit position may be older
than what the reader already knows to be committed. Each group therefore runs one round at a time,
apart from retries, and the reads that arrive meanwhile share the next round.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from replication.multiraft.proposals import fail_future
from replication.types import Position


class ReadIndexRounds:
    """Batches one Raft group's linearizable reads, so that they share a confirmation of leadership.

    Each confirmation (ReadIndex) is a round, and is identified by a number called its context.

    Invariant: `_running_rounds` maps contexts, in ascending order, to the futures of their readers. A
    replica never reuses a context.
    """

    __slots__ = (
        "_begin_read",
        "_is_round_scheduled",
        "_last_round_id",
        "_next_round",
        "_running_rounds",
    )

    def __init__(self, begin: Callable[[int], None]) -> None:
        self._begin_read = begin
        self._last_round_id = 0
        self._running_rounds: dict[int, asyncio.Future[Position]] = {}
        self._next_round: asyncio.Future[Position] | None = None
        self._is_round_scheduled = False

    def __bool__(self) -> bool:
        return bool(self._running_rounds) or self._next_round is not None

    def join_next_round(self) -> asyncio.Future[Position]:
        """Return a future for the commit position that the next confirmation of leadership yields.

        Several readers share the future, so wait through `asyncio.shield`.
        """
        if self._next_round is None:
            loop = asyncio.get_running_loop()
            self._next_round = loop.create_future()
            if not self._running_rounds and not self._is_round_scheduled:
                self._is_round_scheduled = True
                loop.call_soon(self._start_scheduled_round)
        return self._next_round

    def retry(self) -> None:
        """Ask the voters again to confirm this leader, in case the earlier requests were lost.

        Their answers also complete the reads that are already waiting.
        """
        if self._running_rounds and not self._is_round_scheduled:
            self._start_round(self._next_round or asyncio.get_running_loop().create_future())

    def complete_round(self, read_round_id: int, commit_end: Position) -> None:
        """Give the readers of one round their commit position, because leadership was confirmed."""
        future = self._running_rounds.pop(read_round_id, None)
        if future is not None and not future.done():
            future.set_result(commit_end)
        self._schedule_next_round()

    def fail_round(self, read_round_id: int, error: Exception) -> None:
        """Fail the readers of one round, because the Raft core refused to confirm leadership."""
        future = self._running_rounds.pop(read_round_id, None)
        if future is not None:
            fail_future(future, error)
        self._schedule_next_round()

    def fail_all(self, make_error: Callable[[], Exception]) -> None:
        """Fail all running and waiting reads."""
        round_futures = [
            *self._running_rounds.values(),
            *([self._next_round] if self._next_round is not None else []),
        ]
        self._running_rounds = {}
        self._next_round = None
        for future in round_futures:
            fail_future(future, make_error())

    def _schedule_next_round(self) -> None:
        if (
            self._next_round is not None
            and not self._running_rounds
            and not self._is_round_scheduled
        ):
            self._is_round_scheduled = True
            asyncio.get_running_loop().call_soon(self._start_scheduled_round)

    def _start_scheduled_round(self) -> None:
        self._is_round_scheduled = False
        if self._next_round is not None:
            self._start_round(self._next_round)

    def _start_round(self, future: asyncio.Future[Position]) -> None:
        self._next_round = None
        self._last_round_id += 1
        self._running_rounds[self._last_round_id] = future
        self._begin_read(self._last_round_id)
