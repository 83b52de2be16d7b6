"""Divides a limit among users, so that no user can use up what all of them share.

Below the limit, anyone may take what is free. Above it lies a reserve, a quarter of the limit, for
users who hold little: a user may take from the reserve only while it would hold no more than what
stays free. So one user can fill the limit, a second user can then take half of the reserve, a third
half of the rest, and so on. The total never exceeds `limit_with_reserve(limit)`.

A user who is alone gets exactly the limit. All callers without a login count as the one user
`ANONYMOUS`, so the reserve is never used in a cluster without logins.

Replicated state machines, which know who holds what from their state, call `available_to_user`.
Code that counts in memory uses a `SharedLimit`. docs/explanation/sharing.md lists the limits, and ADR 44
gives the reasons.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

ANONYMOUS: Final = ""
"""The user that holds whatever was taken without a login."""
RESERVE_DIVISOR: Final = 4
"""The number by which a shared limit is divided to get the size of its reserve.

The reserve is extra capacity above the limit, for users who hold little of the resource.
"""


def limit_with_reserve(limit: int) -> int:
    """Return the hard maximum of a limit that users share: the limit plus a reserve for light users."""
    return limit + limit // RESERVE_DIVISOR


def available_to_user(limit: int, total_usage: int, user_usage: int) -> int:
    """Return how much more of a resource with a shared `limit` one user may take, which may be 0.

    `total_usage` is what all users hold together, and `user_usage` is this user's part of it.
    """
    return max(0, limit - total_usage, (limit_with_reserve(limit) - total_usage - user_usage) // 2)


def total_capped_per_user(limit: int, user_usages: Iterable[int]) -> int:
    """Return the total that all users hold of a shared resource, counting at most `limit` per user.

    Pass it to `available_to_user` where a user can exceed the limit without a check. That user's excess
    then does not use up the reserve that is kept for others.
    """
    return sum(min(user_usage, limit) for user_usage in user_usages)


def limit_for_hard_maximum(maximum: int) -> int:
    """Return the largest shared limit that stays within `maximum` once its 25% reserve is added."""
    return maximum - maximum // (RESERVE_DIVISOR + 1)


def describe_user_share(user: str, user_usage: int) -> str:
    """Return text to append to a "limit reached" error, which says how much the user holds.

    It is empty for a caller without a login.
    """
    if user == ANONYMOUS:
        return ""
    return f" ({user} holds {user_usage:,}, and the reserve is kept for users who hold less)"


class SharedLimit:
    """Counts each user's use of a limited resource, so that no user can take all of it.

    Example:
        if not receivers.may_take(user):
            why = "too many receivers" + receivers.describe_user_share(user)
            raise StreamlogError(Reason.OVERLOADED, why)
        with receivers.holding(user):
            await wait_for_messages()

    Invariant: `used` is the sum of what the users hold, and a user who holds nothing has no entry.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0
        self._held_by_user: dict[str, int] = {}

    def held_by(self, user: str) -> int:
        """Return how much of the limited resource the user holds."""
        return self._held_by_user.get(user, 0)

    def holdings(self) -> Mapping[str, int]:
        """Return how much of the limited resource each user holds."""
        return self._held_by_user

    def available_to(self, user: str) -> int:
        """Return how much more of the limited resource the user may take now."""
        limit = self.limit
        total_usage = self.used
        if total_usage > limit:
            total_usage = total_capped_per_user(limit, self._held_by_user.values())
        return available_to_user(limit, total_usage, self.held_by(user))

    def may_take(self, user: str, amount: int = 1) -> bool:
        """Return whether the user may take this amount now."""
        return self.used + amount <= self.limit or amount <= self.available_to(user)

    def take(self, user: str, amount: int = 1) -> None:
        """Count the amount as held by the user. This does not check the limit: call `may_take` first."""
        self.used += amount
        if user_usage := self._held_by_user.get(user, 0) + amount:
            self._held_by_user[user] = user_usage
        else:
            self._held_by_user.pop(user, None)

    def release(self, user: str, amount: int = 1) -> None:
        """Release an amount that the user took."""
        self.take(user, -amount)

    @contextmanager
    def holding(self, user: str, amount: int = 1) -> Iterator[None]:
        """Count the amount as held by the user until the block ends."""
        self.take(user, amount)
        try:
            yield
        finally:
            self.release(user, amount)

    def describe_user_share(self, user: str) -> str:
        """Return text to append to a "limit reached" error, which says how much the user holds."""
        return describe_user_share(user, self.held_by(user))
