"""Tracks a group's pending leadership transfer, membership change and moves of the log's start.

When leadership ends, every request except a transfer fails with LeadershipLost or NotLeader.
Nothing is retried here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from replication.multiraft.proposals import fail_future
from replication.types import Membership, Position


class PendingGroupRequests:
    """The futures of a group's pending leadership transfer, membership change and log trims.

    Invariant: at most one transfer and one membership change are pending at a time.
    """

    __slots__ = (
        "_leadership_waiters",
        "_log_start_waiters",
        "_membership_change_done",
        "_membership_target",
        "_transfer",
    )

    def __init__(self) -> None:
        self._transfer: asyncio.Future[None] | None = None
        self._membership_change_done: asyncio.Future[None] | None = None
        self._membership_target: Membership | None = None
        self._log_start_waiters: list[tuple[Position, asyncio.Future[None]]] = []
        self._leadership_waiters: list[asyncio.Future[None]] = []

    # -- transfer ------------------------------------------------------------------------------

    @property
    def is_transferring(self) -> bool:
        """Whether a leadership transfer is in progress."""
        return self._transfer is not None

    def begin_transfer(self) -> asyncio.Future[None]:
        """Return a future that completes when another replica leads."""
        self._transfer = _new_future()
        return self._transfer

    def complete_transfer(self) -> None:
        """Complete the pending transfer, because another replica now leads."""
        if self._transfer is not None and not self._transfer.done():
            self._transfer.set_result(None)

    def forget_transfer(self) -> None:
        """Forget the pending leadership transfer, because its caller no longer waits for it."""
        self._transfer = None

    # -- membership ----------------------------------------------------------------------------

    @property
    def is_changing_membership(self) -> bool:
        """Whether a membership change is pending."""
        return self._membership_change_done is not None

    def begin_membership_change(self, target: Membership) -> asyncio.Future[None]:
        """Return a future that completes when `target` is committed."""
        self._membership_change_done = _new_future()
        self._membership_target = target
        return self._membership_change_done

    def on_membership_committed(self, membership: Membership) -> None:
        """Complete the pending change if the committed configuration is its target."""
        target = self._membership_target
        future = self._membership_change_done
        if future is not None and membership == target:
            self._membership_change_done = None
            self._membership_target = None
            if not future.done():
                future.set_result(None)

    def fail_membership_change(self, error: Exception) -> None:
        """Fail the pending membership change."""
        future = self._membership_change_done
        self._membership_change_done = None
        self._membership_target = None
        if future is not None:
            fail_future(future, error)

    # -- forced recovery -----------------------------------------------------------------------

    def add_leadership_waiter(self) -> asyncio.Future[None]:
        """Return a future that completes when this replica leads and has committed in its term."""
        future = _new_future()
        self._leadership_waiters.append(future)
        return future

    def complete_leadership_waiters(self) -> None:
        """Complete the futures that wait for this replica to become an established leader."""
        waiters = self._leadership_waiters
        self._leadership_waiters = []
        for future in waiters:
            if not future.done():
                future.set_result(None)

    def fail_leadership_waiters(self, error: Exception) -> None:
        """Fail the futures that wait for this replica to become leader, because it has stopped."""
        waiters = self._leadership_waiters
        self._leadership_waiters = []
        for future in waiters:
            fail_future(future, error)

    # -- log start -----------------------------------------------------------------------------

    def begin_log_start_move(self, start: Position) -> asyncio.Future[None]:
        """Return a future that completes when a log start at or above `start` is committed."""
        future = _new_future()
        self._log_start_waiters.append((start, future))
        return future

    def on_log_start_committed(self, start: Position) -> None:
        """Complete the pending requests to trim the log that this committed `start` satisfies."""
        waiters = self._log_start_waiters
        self._log_start_waiters = []
        for requested_start, future in waiters:
            if requested_start > start:
                self._log_start_waiters.append((requested_start, future))
            elif not future.done():
                future.set_result(None)

    def fail(self, make_error: Callable[[], Exception]) -> None:
        """Fail the pending membership change and log trims, because this replica no longer leads.

        A pending leadership transfer is left alone, because it may still succeed.
        """
        self.fail_membership_change(make_error())
        waiters = self._log_start_waiters
        self._log_start_waiters = []
        for _, future in waiters:
            fail_future(future, make_error())


def _new_future() -> asyncio.Future[None]:
    return asyncio.get_running_loop().create_future()
