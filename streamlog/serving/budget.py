"""Limits the bytes that a node holds for clients. At the limit, callers wait for room."""

from __future__ import annotations

import asyncio
from collections import deque

from streamlog.model.shares import ANONYMOUS, SharedLimit


class ByteBudget:
    """A semaphore that counts bytes of memory, and is shared fairly among users.

    `streamlog.model.shares` describes each user's share. The calls of one user are served in order, and
    waiting users take turns. A user may skip ahead of the next one only if it holds fewer bytes than
    that user, so nobody starves.

    Invariant: `used` stays within the limit plus the reserve for other users. The exceptions are
    `overdraw`, and a request larger than the limit, which is granted when nothing else is held.
    """

    def __init__(self, limit: int) -> None:
        self.wait_count = 0
        """How many calls of `take` have had to wait for bytes to become free, since the budget was created.
        """
        self._bytes_by_user = SharedLimit(limit)
        self._waiters: dict[str, deque[tuple[int, asyncio.Future[None]]]] = {}
        """The size and the future of each waiting `take`, by user, with the users in round-robin order.

        A user without waiting calls has no entry.
        """

    @property
    def limit(self) -> int:
        """The configured limit, which is also the most bytes that a single user can hold."""
        return self._bytes_by_user.limit

    @property
    def used(self) -> int:
        """The number of bytes that all users hold."""
        return self._bytes_by_user.used

    @property
    def has_waiters(self) -> bool:
        """Whether any caller is waiting for room."""
        return bool(self._waiters)

    def fits(self, size: int, user: str = ANONYMOUS) -> bool:
        """Return whether the user can take `size` bytes now."""
        if self._waiters and (user in self._waiters or not self._may_be_served_next(user)):
            return False
        return self._has_room(size, user)

    async def take(self, size: int, user: str = ANONYMOUS) -> None:
        """Reserve `size` bytes, waiting until they are available. A cancelled call reserves nothing."""
        bytes_by_user = self._bytes_by_user
        if (not self._waiters and bytes_by_user.used + size <= bytes_by_user.limit) or self.fits(
            size, user
        ):
            bytes_by_user.take(user, size)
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
        """Reserve bytes at once, even beyond the limit, for memory that is already in use."""
        self._bytes_by_user.take(user, size)

    def set_limit(self, limit: int) -> None:
        """Change the limit. Bytes that are already taken stay taken."""
        self._bytes_by_user.limit = limit
        self._serve_waiters()

    def give_back(self, size: int, user: str = ANONYMOUS) -> None:
        """Give back `size` bytes that the user took."""
        self._bytes_by_user.take(user, -size)
        assert self._bytes_by_user.held_by(user) >= 0, (user, size)
        if self._waiters:
            self._serve_waiters()

    def _has_room(self, size: int, user: str) -> bool:
        bytes_by_user = self._bytes_by_user
        if bytes_by_user.used == 0 or bytes_by_user.used + size <= bytes_by_user.limit:
            return True
        return bytes_by_user.available_to(user) >= max(size, 1)

    def _may_be_served_next(self, user: str) -> bool:
        """Return whether this user may be served ahead of the other waiting users.

        That is so if the user is first in line, or holds fewer bytes than the user who is. Call this only
        while somebody is waiting.
        """
        first_waiting_user = next(iter(self._waiters))
        return user == first_waiting_user or self._bytes_by_user.held_by(
            user
        ) < self._bytes_by_user.held_by(first_waiting_user)

    def _serve_waiters(self) -> None:
        while self._waiters and (user := self._next_user_to_serve()) is not None:
            user_waiters = self._waiters[user]
            size, waiter = user_waiters.popleft()
            is_still_waiting = not waiter.done()
            if is_still_waiting or not user_waiters:
                del self._waiters[user]
            if is_still_waiting:
                self._bytes_by_user.take(user, size)
                waiter.set_result(None)
                if user_waiters:
                    self._waiters[user] = user_waiters

    def _next_user_to_serve(self) -> str | None:
        """Return a user whose oldest waiting `take` can now be granted or was cancelled, or None."""
        for user, queue in self._waiters.items():
            size, waiter = queue[0]
            if waiter.done() or (self._may_be_served_next(user) and self._has_room(size, user)):
                return user
        return None
