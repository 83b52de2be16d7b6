"""Gathers the offset commits of a coordinator's members, so that they share one command.

One command is in flight, and the commits that arrive meanwhile form the next one. Each commit is
still checked and answered by itself, but a group gets one record and one copy of its state.

Invariants:
- Commits are decided in the order of their arrival, also if their callers were cancelled.
- A commit is decided in the term in which it arrived, or never. Its member may have committed newer
  offsets at another leader before this node leads again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import Final

from consumer_groups.commands import MemberCommit
from consumer_groups.responses import CommitsDecided
from replication.errors import CommitTimedOut, LeadershipLost, Overloaded, ReplicationError
from replication.group import ReplicatedGroup
from streamlog.model.errors import StreamlogError

WAITING_MAX: Final = 10_000
COMMAND_SIZE_MAX: Final = 128 << 10
"""The most characters of metadata in one command, unless its only commit has more."""
OFFSET_SIZE: Final = 64
"""How much each offset adds to the size of a command, in addition to its metadata."""

_Waiting = tuple[MemberCommit, "asyncio.Future[None]"]


class WaitingCommits:
    """Queues members' offset commits and executes them in batches, during one term as the leader."""

    def __init__(
        self,
        group: ReplicatedGroup,
        execute: Callable[[tuple[MemberCommit, ...]], Awaitable[CommitsDecided]],
        not_leader: Callable[[], Exception],
        start: Callable[[Coroutine[object, object, None], str], object],
    ) -> None:
        """`start` starts a background task, which may outlast the term to learn a commit's outcome."""
        self._lost = LeadershipLost(group.creation.group_id, group.term)
        self._execute, self._not_leader, self._start = execute, not_leader, start
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[_Waiting] = deque()
        self._is_running = False

    def add(self, commit: MemberCommit) -> asyncio.Future[None]:
        """Queue a commit, and return a future that completes once its offsets are committed.

        The future fails with a GroupError or an error of the runtime. Raises Overloaded.
        """
        if len(self._waiting) >= WAITING_MAX:
            raise Overloaded("queue of offset commits", len(self._waiting), WAITING_MAX)
        answer: asyncio.Future[None] = self._loop.create_future()
        self._waiting.append((commit, answer))
        if not self._is_running:
            self._is_running = True
            self._start(self._run(), "offset commits")
        return answer

    def refuse(self) -> None:
        """Fail the commits that are not in flight. They have had no effect."""
        while self._waiting:
            _answer(self._waiting.popleft()[1], self._not_leader())

    async def _run(self) -> None:
        try:
            while self._waiting:
                await self._decide(self._take())
        finally:
            self._is_running = False

    def _take(self) -> list[_Waiting]:
        taken: list[_Waiting] = []
        size = 0
        while self._waiting:
            for offset in self._waiting[0][0].offsets:
                size += OFFSET_SIZE + len(offset.metadata)
            if taken and size > COMMAND_SIZE_MAX:
                break
            taken.append(self._waiting.popleft())
        return taken

    async def _decide(self, taken: list[_Waiting]) -> None:
        errors: tuple[Exception | None, ...] = (self._lost,) * len(taken)
        try:
            errors = (await self._execute(tuple([commit for commit, _ in taken]))).refusals
        except (ReplicationError, StreamlogError) as error:
            errors = (error,) * len(taken)
            if isinstance(error, CommitTimedOut):
                self.refuse()  # Otherwise they would wait for a second timeout.
        finally:
            for (_, answer), refusal in zip(taken, errors, strict=True):
                _answer(answer, refusal)


def _answer(answer: asyncio.Future[None], error: Exception | None) -> None:
    if answer.done():
        return
    if error is None:
        answer.set_result(None)
    else:
        answer.set_exception(error)
