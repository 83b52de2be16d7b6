"""Tracks a group's pending leadership transfer, membership change and moves of the log's start.

When leadership ends, every request except a transfer fails with LeadershipLost or NotLeader.
Nothing is retried here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from replication.multiraft.proposals import fail
from replication.types import Membership, Position


class Requests:
    """The futures of a group's pending leadership transfer, membership change and log trims.

    Invariant: at most one transfer and one membership change are pending at a time.
    """

    __slots__ = ("_establishing", "_log_starts", "_membership", "_membership_target", "_transfer")

    def __init__(self) -> None:
        self._transfer: asyncio.Future[None] | None = None
        self._membership: asyncio.Future[None] | None = None
        self._membership_target: Membership | None = None
        self._log_starts: list[tuple[Position, asyncio.Future[None]]] = []
        self._establishing: list[asyncio.Future[None]] = []

    # -- transfer ------------------------------------------------------------------------------

    @property
    def transferring(self) -> bool:
        """Whether a leadership transfer is in progress."""
        return self._transfer is not None

    def begin_transfer(self) -> asyncio.Future[None]:
        """Return a future that completes when another replica leads."""
        self._transfer = _future()
        return self._transfer

    def transferred(self) -> None:
        """Complete the pending transfer, because another replica now leads."""
        if self._transfer is not None and not self._transfer.done():
            self._transfer.set_result(None)

    def end_transfer(self) -> None:
        """Forget the transfer, because its caller no longer waits."""
        self._transfer = None

    # -- membership ----------------------------------------------------------------------------

    @property
    def changing(self) -> bool:
        """Whether a membership change is pending."""
        return self._membership is not None

    def begin_change(self, target: Membership) -> asyncio.Future[None]:
        """Return a future that completes when `target` is committed."""
        self._membership, self._membership_target = _future(), target
        return self._membership

    def membership_committed(self, membership: Membership) -> None:
        """Complete the pending change if the committed configuration is its target."""
        target, future = self._membership_target, self._membership
        if future is not None and membership == target:
            self._membership, self._membership_target = None, None
            if not future.done():
                future.set_result(None)

    def change_refused(self, error: Exception) -> None:
        """Fail the pending membership change."""
        future, self._membership, self._membership_target = self._membership, None, None
        if future is not None:
            fail(future, error)

    # -- forced recovery -----------------------------------------------------------------------

    def begin_establishing(self) -> asyncio.Future[None]:
        """Return a future that completes when this replica leads and has committed in its term."""
        future = _future()
        self._establishing.append(future)
        return future

    def established(self) -> None:
        """Complete the futures that wait for this replica to become an established leader."""
        waiting, self._establishing = self._establishing, []
        for future in waiting:
            if not future.done():
                future.set_result(None)

    def fail_establishing(self, error: Exception) -> None:
        """Fail the futures that wait for an established leadership, as the replica has stopped."""
        waiting, self._establishing = self._establishing, []
        for future in waiting:
            fail(future, error)

    # -- log start -----------------------------------------------------------------------------

    def begin_log_start(self, start: Position) -> asyncio.Future[None]:
        """Return a future that completes when a log start at or above `start` is committed."""
        future = _future()
        self._log_starts.append((start, future))
        return future

    def log_start_committed(self, start: Position) -> None:
        """Complete the requests for a log start at or below `start`."""
        waiting, self._log_starts = self._log_starts, []
        for wanted, future in waiting:
            if wanted > start:
                self._log_starts.append((wanted, future))
            elif not future.done():
                future.set_result(None)

    def fail(self, error: Callable[[], Exception]) -> None:
        """Fail the pending requests after leadership has ended. A transfer may still succeed."""
        self.change_refused(error())
        waiting, self._log_starts = self._log_starts, []
        for _, future in waiting:
            fail(future, error())


def _future() -> asyncio.Future[None]:
    return asyncio.get_running_loop().create_future()
