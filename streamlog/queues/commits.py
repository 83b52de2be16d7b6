"""Decides when a queue's state changes are committed, and wakes the tasks that wait for a commit.

A change, such as a lease or an acknowledgement, is committed at once if a caller waits for it.
Other changes wait up to LAZY_COMMIT_MS to join the next such commit. A queue has only one commit
in progress at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from math import inf
from typing import Final

from replication.ports import Clock
from replication.wakeup import Wakeup
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.core.dispatcher import QueueDispatcher
from streamlog.queues.v1.queues_pb2 import QueueChange

LAZY_COMMIT_MS: Final = 50
"""The longest time for which a change to a queue's state stays uncommitted if nobody waits for it."""
CURSOR_COMMIT_MS: Final = 1_000
"""The interval between a queue's commits while only its read positions in its topics have changed."""


class QueueCommitter:
    """Commits one queue's state changes to `__queues`, and wakes the tasks that wait for a commit.

    It also holds the signal that wakes the queue's main loop for its next round.
    """

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        execute: Callable[[QueueChange], Awaitable[object]],
        clock: Clock,
    ) -> None:
        self._dispatcher = dispatcher
        self._commit_change = execute
        self._clock = clock
        self.committed_revision, self._committed_at_ms = dispatcher.head.revision, -inf
        """The last revision of the queue's state that is known to be committed. Each commit adds one."""
        self.has_ended = self._is_deleted = False
        self.task_failure: BaseException | None = None
        self._commit_deadline_ms = inf
        self._wakeup = Wakeup()
        self._is_woken = False
        self._callbacks_by_revision: dict[int, dict[Callable[[], None], None]] = {}

    @property
    def next_revision(self) -> int:
        """The revision of the queue's next commit, which will contain the changes that are made now."""
        return self._dispatcher.head.revision + 1

    def wake(self) -> None:
        """Wake the queue's main loop, so that it checks for work again."""
        self._is_woken = True
        self._wakeup.notify()

    def fail(self, error: BaseException) -> None:
        """Pass the exception of a failed background task to the queue's main loop, which raises it."""
        self.task_failure = error
        self.wake()

    def request_commit(self, *, at_once: bool = False) -> None:
        """Have the queue's uncommitted changes committed, at once or within LAZY_COMMIT_MS."""
        if at_once or self._commit_deadline_ms == inf:
            self._commit_deadline_ms = (
                -inf if at_once else self._clock.monotonic_ms() + LAZY_COMMIT_MS
            )
        self.wake()

    def is_commit_planned_before(self, time_ms: float) -> bool:
        """Return whether a commit of the queue's changes is already planned for before this time."""
        return self._commit_deadline_ms < time_ms

    def call_when_committed(self, revision: int, callback: Callable[[], None]) -> None:
        """Call the function when this revision is committed, or when the queue ends."""
        self._callbacks_by_revision.setdefault(revision, {})[callback] = None

    async def wait_for_commit(self, revision: int = 0) -> None:
        """Wait until a revision of the queue is committed. By default, commit all changes so far."""
        if not revision:
            revision = self.next_revision
            self.request_commit(at_once=True)
        if self.committed_revision < revision and not self.has_ended:
            commit_event = asyncio.Event()
            self.call_when_committed(revision, commit_event.set)
            await commit_event.wait()
        if self.committed_revision < revision:
            self._check_not_deleted()
            error_message = (
                f"the coordinator of queue {self._dispatcher.head.name} could not commit"
            )
            raise StreamlogError(Reason.LEADERSHIP_LOST, error_message)

    def check_running(self) -> None:
        """Raise UNKNOWN_QUEUE if the queue was deleted, or a retriable error if it has ended."""
        if self.has_ended:
            self._check_not_deleted()
            name = self._dispatcher.head.name
            raise leader_unavailable_error(
                f"queue {name} is moving to another node, or is being restarted"
            )

    def _check_not_deleted(self) -> None:
        if self._is_deleted:
            name = self._dispatcher.head.name
            error_message = f"queue {name!r} was deleted"
            raise StreamlogError(Reason.UNKNOWN_QUEUE, error_message, {"queue": name})

    # Methods for the queue's rounds.

    def begin_round(self) -> None:
        """Clear the wake-up flag, because the loop's next pass handles all wake-ups so far."""
        self._is_woken = False

    def is_commit_due(self, now_ms: float) -> bool:
        """Return whether the queue's uncommitted changes must be committed now."""
        if self._dispatcher.open_messages.has_changes:
            self._commit_deadline_ms = min(self._commit_deadline_ms, now_ms + LAZY_COMMIT_MS)
        return self._next_commit_ms() <= now_ms

    async def commit(self, change: QueueChange, now_ms: float) -> bool:
        """Commit the dispatcher's latest change, and return whether it was accepted."""
        self._commit_deadline_ms = inf
        if not await self._commit_change(change):
            return False
        self._is_deleted = change.deleted
        self._dispatcher.reservation.on_committed()
        self.committed_revision = change.head.revision
        self._committed_at_ms = now_ms
        for callback in self._callbacks_by_revision.pop(self.committed_revision, ()):
            callback()
        return True

    async def wait_for_next_round(self, deadline_ms: float) -> None:
        """Wait until the queue is woken or a commit is due, but at most until this time."""
        if self._is_woken:
            await asyncio.sleep(0)
            return
        timeout_s = (
            max(1, min(deadline_ms, self._next_commit_ms()) - self._clock.monotonic_ms()) / 1_000
        )
        timer = (
            None
            if timeout_s == inf
            else asyncio.get_running_loop().call_later(timeout_s, self.wake)
        )
        try:
            await self._wakeup.wait()
        finally:
            if timer is not None:
                timer.cancel()

    def end(self) -> None:
        """Mark the queue as ended, and wake everything that waits for a commit."""
        self.has_ended = True
        for callbacks in self._callbacks_by_revision.values():
            for callback in callbacks:
                callback()

    def _next_commit_ms(self) -> float:
        cursor_commit_deadline_ms = (
            self._committed_at_ms + CURSOR_COMMIT_MS if self._dispatcher.has_moved_cursors else inf
        )
        return min(
            self._commit_deadline_ms,
            cursor_commit_deadline_ms,
            self._dispatcher.reservation.lapses_at_ms,
        )
