"""Keeps one user from using up the resources that all users of the console share.

Work that takes time (pages, reads of records, logins) runs in `FairLimiter`. Each caller may run a
few tasks at once, and waits only behind its own work. Stored items (sessions, cached queries,
search cursors) have a limit. At that limit, `key_to_evict` picks an entry of the caller who holds
the most.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final, NamedTuple, TypeVar

KeyT = TypeVar("KeyT")


class Requester(NamedTuple):
    """Identifies the sender of a request, so that limits can be applied to it."""

    account: str
    """The user who has logged in, or else the visitor's address."""
    browser: str = ""
    """The browser's cookie, or "" if it sent none. It separates visitors who share an address."""


NOBODY: Final = Requester("")


class ConcurrencyLimit(NamedTuple):
    """The number of tasks that may run at once, and the number that may wait in addition."""

    running: int
    waiting: int


class TooBusy(Exception):
    """A browser, an account or the whole console has too many tasks in progress to start another."""


class FairLimiter:
    """Limits the concurrency of one kind of work per browser, per account and, optionally, in total.

    An account has at most `account.running` entries in the global queue, which is served in order.
    So however much one account requests, another waits for a few of its tasks at most.

    Invariant: `_semaphores` has an entry only while some task runs or waits in it.
    """

    def __init__(
        self,
        what: str,
        *,
        browser: ConcurrencyLimit,
        account: ConcurrencyLimit,
        everybody: ConcurrencyLimit | None = None,
    ) -> None:
        self._work_name = what
        self._browser_limit = browser
        self._account_limit = account
        self._global_limit = everybody
        self._semaphores: dict[tuple[str, ...], asyncio.Semaphore] = {}
        self._task_counts = Counter[tuple[str, ...]]()

    @asynccontextmanager
    async def acquire(self, caller: Requester) -> AsyncIterator[None]:
        """Wait for a free slot under each limit, and hold them during the block. Raises TooBusy."""
        async with AsyncExitStack() as held_slots:
            for key, limit, error_message_prefix in (
                (caller, self._browser_limit, "your browser has"),
                ((caller.account,), self._account_limit, "your user or address has"),
                ((), self._global_limit, "the console has"),
            ):
                if limit is not None:
                    await held_slots.enter_async_context(
                        self._acquire_one_limit(key, limit, error_message_prefix)
                    )
            yield

    @asynccontextmanager
    async def _acquire_one_limit(
        self, key: tuple[str, ...], limit: ConcurrencyLimit, error_message_prefix: str
    ) -> AsyncIterator[None]:
        if self._task_counts[key] >= sum(limit):
            raise TooBusy(
                f"{error_message_prefix} {sum(limit)} {self._work_name} in progress, which is the limit; try again soon"
            )
        semaphore = self._semaphores.setdefault(key, asyncio.Semaphore(limit.running))
        self._task_counts[key] += 1
        try:
            async with semaphore:
                yield
        finally:
            self._task_counts[key] -= 1
            if not self._task_counts[key]:
                del self._task_counts[key], self._semaphores[key]


def key_to_evict(owners: Mapping[KeyT, Requester]) -> KeyT:
    """Choose which entry to evict from a full cache, given the owner of each key.

    It is the first key of the browser that owns the most keys, within the account that owns the most.
    """
    ((account, _),) = Counter(owner.account for owner in owners.values()).most_common(1)
    ((caller, _),) = Counter(
        owner for owner in owners.values() if owner.account == account
    ).most_common(1)
    return next(key for key, owner in owners.items() if owner == caller)
