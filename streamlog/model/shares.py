"""Divides a limit among users, so that no user can use up what all of them share.

Below the limit, anyone may take what is free. Above it lies a reserve, a quarter of the limit, for
users who hold little: a user may take from the reserve only while it would hold no more than what
stays free. So one user can fill the limit, a second user can then take half of the reserve, a third
half of the rest, and so on. The total never exceeds `ceiling(limit)`.

A user who is alone gets exactly the limit. All callers without a login count as the one user
`ANONYMOUS`, so the reserve is never used in a cluster without logins.

Replicated state machines, which know who holds what from their state, call `room`. Code that
counts in memory uses a `Shares`. docs/explanation/sharing.md lists the limits, and ADR 44 gives the reasons.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

ANONYMOUS: Final = ""
"""The user that holds whatever was taken without a login."""
RESERVE_DIVISOR: Final = 4
"""The reserve is the limit divided by this number."""


def ceiling(limit: int) -> int:
    """Return the most that all users together can hold: the limit and its reserve."""
    return limit + limit // RESERVE_DIVISOR


def room(limit: int, used: int, held: int) -> int:
    """Return how much more a user may take now, which may be 0.

    `used` is what all users hold together, and `held` is this user's part of it.
    """
    return max(0, limit - used, (ceiling(limit) - used - held) // 2)


def counted(limit: int, holdings: Iterable[int]) -> int:
    """Return the users' total for `room`, with each user's holding capped at the limit.

    Use it where a user can exceed the limit without being asked. The excess is left out, so that it
    does not take the reserve from others.
    """
    return sum(min(held, limit) for held in holdings)


def limit_within(maximum: int) -> int:
    """Return the largest limit that, together with its reserve, stays within a hard maximum."""
    return maximum - maximum // (RESERVE_DIVISOR + 1)


def explain(user: str, held: int) -> str:
    """Return a clause about the user's share, for a refusal's message. It is empty for `ANONYMOUS`."""
    if user == ANONYMOUS:
        return ""
    return f" ({user} holds {held:,}, and the reserve is kept for users who hold less)"


class Shares:
    """Counts what each user holds of one limit.

    Example:
        if not receivers.fits(user):
            raise StreamlogError(Reason.OVERLOADED, "too many receivers" + receivers.explain(user))
        with receivers.holding(user):
            await wait_for_messages()

    Invariant: `used` is the sum of what the users hold, and a user who holds nothing has no entry.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0
        self._held: dict[str, int] = {}

    def held(self, user: str) -> int:
        """Return how much the user holds."""
        return self._held.get(user, 0)

    def holdings(self) -> Mapping[str, int]:
        """Return how much each user holds."""
        return self._held

    def room(self, user: str) -> int:
        """Return how much more the user may take now."""
        limit, used = self.limit, self.used
        if used > limit:
            used = counted(limit, self._held.values())
        return room(limit, used, self.held(user))

    def fits(self, user: str, amount: int = 1) -> bool:
        """Return whether the user may take this amount now."""
        return self.used + amount <= self.limit or amount <= self.room(user)

    def take(self, user: str, amount: int = 1) -> None:
        """Count the amount as held by the user. This does not check the limit: call `fits` first."""
        self.used += amount
        if held := self._held.get(user, 0) + amount:
            self._held[user] = held
        else:
            self._held.pop(user, None)

    def give(self, user: str, amount: int = 1) -> None:
        """Release an amount that the user took."""
        self.take(user, -amount)

    @contextmanager
    def holding(self, user: str, amount: int = 1) -> Iterator[None]:
        """Count the amount as held by the user until the block ends."""
        self.take(user, amount)
        try:
            yield
        finally:
            self.give(user, amount)

    def explain(self, user: str) -> str:
        """Return a clause about the user's share, to append to the message of a refusal."""
        return explain(user, self.held(user))
