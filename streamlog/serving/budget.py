"""Limits the bytes that a node holds for clients. At the limit, callers wait for room."""

from __future__ import annotations

import asyncio
from collections import deque

from streamlog.model.shares import ANONYMOUS, SharedLimit


class ByteBudget:
    """A limit on the bytes held at a time, divided among users as `streamlog.model.shares` describes.

    The callers of one user are served in the order in which they came, and waiting users take turns.
    A user may overtake the user whose turn it is only if it holds less, so nobody starves.

    Invariant: `used` stays within the limit and its reserve. The exceptions are `overdraw`, and a
    request larger than the limit, which is let through when nothing else is held.
    """

    def __init__(self, limit: int) -> None:
        self.wait_count = 0
        """How many calls of `take` had to wait."""
        self._shares = SharedLimit(limit)
        self._waiters: dict[str, deque[tuple[int, asyncio.Future[None]]]] = {}
        """The waiting calls of each user, with the users in turn order. No queue is empty."""

    @property
    def limit(self) -> int:
        """The number of bytes that one user can hold."""
        return self._shares.limit

    @property
    def used(self) -> int:
        """The number of bytes that all users hold."""
        return self._shares.used

    @property
    def has_waiters(self) -> bool:
        """Whether any caller is waiting for room."""
        return bool(self._waiters)

    def fits(self, size: int, user: str = ANONYMOUS) -> bool:
        """Return whether the user can take `size` bytes now."""
        if self._waiters and (user in self._waiters or not self._may_go_next(user)):
            return False
        return self._has_room(size, user)

    async def take(self, size: int, user: str = ANONYMOUS) -> None:
        """Take `size` bytes, waiting until they fit. Cancelling takes nothing."""
        shares = self._shares
        if (not self._waiters and shares.used + size <= shares.limit) or self.fits(size, user):
            shares.take(user, size)
            return
        self.wait_count += 1
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.setdefault(user, deque()).append((size, waiter))
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled():
                self.give_back(size, user)
            else:
                self._serve_waiters()
            raise

    def overdraw(self, size: int, user: str = ANONYMOUS) -> None:
        """Count bytes that are held already, whether they fit or not."""
        self._shares.take(user, size)

    def set_limit(self, limit: int) -> None:
        """Change the limit. Bytes that are already taken stay taken."""
        self._shares.limit = limit
        self._serve_waiters()

    def give_back(self, size: int, user: str = ANONYMOUS) -> None:
        """Give back `size` bytes that the user took."""
        self._shares.take(user, -size)
        assert self._shares.held_by(user) >= 0, (user, size)
        if self._waiters:
            self._serve_waiters()

    def _has_room(self, size: int, user: str) -> bool:
        shares = self._shares
        if shares.used == 0 or shares.used + size <= shares.limit:
            return True
        return shares.available_to(user) >= max(size, 1)

    def _may_go_next(self, user: str) -> bool:
        """Return whether it is the user's turn, or the user may overtake. There must be waiters."""
        first = next(iter(self._waiters))
        return user == first or self._shares.held_by(user) < self._shares.held_by(first)

    def _serve_waiters(self) -> None:
        while self._waiters and (user := self._next_user()) is not None:
            queue = self._waiters[user]
            size, waiter = queue.popleft()
            is_served = not waiter.done()
            if is_served or not queue:
                del self._waiters[user]
            if is_served:
                self._shares.take(user, size)
                waiter.set_result(None)
                if queue:
                    self._waiters[user] = queue

    def _next_user(self) -> str | None:
        """Return a user whose first waiting call can be served or was cancelled."""
        for user, queue in self._waiters.items():
            size, waiter = queue[0]
            if waiter.done() or (self._may_go_next(user) and self._has_room(size, user)):
                return user
        return None
