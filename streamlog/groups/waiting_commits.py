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
from consumer_groups.responses import BatchedCommitsResult
from replication.errors import CommitTimedOut, LeadershipLost, Overloaded, ReplicationError
from replication.group import ReplicatedGroup
from streamlog.model.errors import StreamlogError

WAITING_COMMITS_MAX: Final = 10_000
COMMAND_SIZE_MAX: Final = 128 << 10
"""The size limit of one batch of offset commits, unless its only commit is larger.

Each offset counts as the characters of its metadata string plus `SIZE_PER_OFFSET`.
"""
SIZE_PER_OFFSET: Final = 64
"""How much each offset adds to the size of a command, in addition to its metadata."""

_WaitingCommit = tuple[MemberCommit, "asyncio.Future[None]"]


class CommitBatcher:
    """Queues members' offset commits and executes them in batches, during one term as the leader."""

    def __init__(
        self,
        group: ReplicatedGroup,
        execute: Callable[[tuple[MemberCommit, ...]], Awaitable[BatchedCommitsResult]],
        not_leader: Callable[[], Exception],
        start: Callable[[Coroutine[object, object, None], str], object],
    ) -> None:
        """Create the batcher for the current term of `group`, the coordinator's Raft replica.

        `execute` commits one batch, and `not_leader` builds the error for commits that were never
        submitted. `start` starts a background task. That task may outlive this node's leadership, to learn
        the outcome of a commit in flight.
        """
        self._leadership_lost_error = LeadershipLost(group.creation.group_id, group.term)
        self._execute = execute
        self._make_not_leader_error = not_leader
        self._start_task = start
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[_WaitingCommit] = deque()
        self._is_running = False

    def add(self, commit: MemberCommit) -> asyncio.Future[None]:
        """Queue a commit, and return a future that completes once its offsets are committed.

        The future fails with a GroupError or an error of the runtime. Raises Overloaded.
        """
        if len(self._waiting) >= WAITING_COMMITS_MAX:
            raise Overloaded("queue of offset commits", len(self._waiting), WAITING_COMMITS_MAX)
        commit_future: asyncio.Future[None] = self._loop.create_future()
        self._waiting.append((commit, commit_future))
        if not self._is_running:
            self._is_running = True
            self._start_task(self._run_until_empty(), "offset commits")
        return commit_future

    def fail_queued_commits(self) -> None:
        """Fail the queued commits that were not submitted yet, with a not-leader error.

        They have had no effect.
        """
        while self._waiting:
            _complete_future(self._waiting.popleft()[1], self._make_not_leader_error())

    async def _run_until_empty(self) -> None:
        try:
            while self._waiting:
                await self._execute_batch(self._take_batch())
        finally:
            self._is_running = False

    def _take_batch(self) -> list[_WaitingCommit]:
        batch: list[_WaitingCommit] = []
        batch_size_estimate = 0
        while self._waiting:
            for offset in self._waiting[0][0].offsets:
                batch_size_estimate += SIZE_PER_OFFSET + len(offset.metadata)
            if batch and batch_size_estimate > COMMAND_SIZE_MAX:
                break
            batch.append(self._waiting.popleft())
        return batch

    async def _execute_batch(self, batch: list[_WaitingCommit]) -> None:
        errors: tuple[Exception | None, ...] = (self._leadership_lost_error,) * len(batch)
        try:
            errors = (await self._execute(tuple([commit for commit, _ in batch]))).refusals
        except (ReplicationError, StreamlogError) as error:
            errors = (error,) * len(batch)
            if isinstance(error, CommitTimedOut):
                self.fail_queued_commits()  # Otherwise they would wait for a second timeout.
        finally:
            for (_, future), refusal in zip(batch, errors, strict=True):
                _complete_future(future, refusal)


def _complete_future(commit_future: asyncio.Future[None], error: Exception | None) -> None:
    if commit_future.done():
        return
    if error is None:
        commit_future.set_result(None)
    else:
        commit_future.set_exception(error)
