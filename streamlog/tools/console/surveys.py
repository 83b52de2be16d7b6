"""Runs surveys, which are queries whose cost grows with the cluster.

A survey runs in the background, and pages show its latest result. It runs again only when a page
needs it, and only after a pause of ten times the CPU time that it took. An open tab therefore
cannot keep the nodes busy, and time spent waiting for a dead node does not lengthen the pause.

Each session has its own surveys, because users have different permissions.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Hashable
from math import inf
from typing import Any, Final, Generic, TypeVar

from streamlog.client import ClientError
from streamlog.tools.console.fairness import NOBODY, Requester, TooBusy, key_to_evict

T = TypeVar("T")

SURVEYS_MAX: Final = 48
"""The maximum number of background queries that one console session caches.

Beyond it, the visitor who has the most queries loses the one that was least recently used.
"""
TIMEOUT_S: Final = 30
PAUSE_FACTOR: Final = 10
"""The pause before a background query may run again, as a multiple of the CPU time of its last run."""
PAUSE_S_MIN = 1.0
PAUSE_S_MAX = 30.0
RESULT_AGE_S_MAX: Final = 120
"""The age beyond which a background query's cached result is no longer shown while it runs again."""


class BackgroundQuery(Generic[T]):
    """A costly query to the cluster that runs in the background, with its cached result.

    The result is in `value` or `error`. Both are None while there is no recent result.
    """

    def __init__(self, owner: Requester = NOBODY) -> None:
        self.owner = owner
        self.is_shared = False
        """Whether this query was also requested by a visitor other than the one who started it."""
        self.value: T | None = None
        self.error: Exception | None = None
        self.task: asyncio.Task[None] | None = None
        self._last_duration_s = self._cooldown_s = 0.0
        self._answered_at_s = -inf

    @property
    def _is_running(self) -> bool:
        return self.task is not None and not self.task.done()

    @property
    def is_pending(self) -> bool:
        """Whether the query is running or has never finished, so that the page should reload soon."""
        return self._is_running or self._answered_at_s == -inf

    async def refresh_if_due(self, run_query: Callable[[], Awaitable[T]], wait_s: float) -> None:
        """Run the query again if the cooldown after its last run is over, and wait up to `wait_s`.

        Do not wait for the result if the previous run took longer than `wait_s`.
        """
        age_s = time.monotonic() - self._answered_at_s
        if age_s > RESULT_AGE_S_MAX:
            self.value = self.error = None
        if not self._is_running and age_s > self._cooldown_s:
            self.task = asyncio.create_task(self._run(run_query))
        if self.task is not None and self._is_running and self._last_duration_s < wait_s:
            await asyncio.wait([self.task], timeout=wait_s)
        if self.task is not None and self.task.done() and not self.task.cancelled():
            self.task.result()  # Raise any unexpected exception of the task.

    def end_cooldown(self) -> None:
        """End the cooldown after the last run, so that the next `refresh_if_due` runs the query."""
        self._cooldown_s = 0

    async def _run(self, run_query: Callable[[], Awaitable[T]]) -> None:
        started_at_s = time.monotonic()
        cpu_time_before_s = time.thread_time()
        try:
            async with asyncio.timeout(TIMEOUT_S):
                self.value = await run_query()
                self.error = None
        except (ClientError, TooBusy, ValueError) as error:
            self.value = None
            self.error = error
        except TimeoutError:
            self.value, self.error = None, TimeoutError(f"no answer within {TIMEOUT_S} s")
        self._answered_at_s = time.monotonic()
        self._last_duration_s = self._answered_at_s - started_at_s
        cpu_time_used_s = 0 if self.error else time.thread_time() - cpu_time_before_s
        self._cooldown_s = min(max(PAUSE_S_MIN, PAUSE_FACTOR * cpu_time_used_s), PAUSE_S_MAX)


class BackgroundQueryCache:
    """The background queries of one console session, with their cached results, by key.

    A key must include everything that its query depends on.
    """

    def __init__(self) -> None:
        self._background_queries_by_key: dict[Hashable, BackgroundQuery[Any]] = {}
        self._cancelled_tasks: set[asyncio.Task[None]] = set()

    def of(self, key: Hashable, caller: Requester = NOBODY) -> BackgroundQuery[Any]:
        """Return the background query with this key, and create it if it is not cached."""
        background_query = (
            self._background_queries_by_key.pop(key)
            if key in self._background_queries_by_key
            else BackgroundQuery[Any](caller)
        )
        background_query.is_shared |= background_query.owner != caller
        self._background_queries_by_key[key] = background_query
        if len(self._background_queries_by_key) > SURVEYS_MAX:
            self._drop(
                key_to_evict(
                    {
                        key: cached_query.owner
                        for key, cached_query in self._background_queries_by_key.items()
                    }
                )
            )
        return background_query

    def invalidate(self, caller: Requester) -> None:
        """Expire the cached results, so that a visitor's next page shows the change that they made.

        Queries that other visitors also use are not cancelled.
        """
        for key, background_query in list(self._background_queries_by_key.items()):
            if background_query.owner == caller and not background_query.is_shared:
                self._drop(key)
            else:
                background_query.end_cooldown()

    async def close(self) -> None:
        """Cancel all running background queries, and wait until they have ended."""
        for key in list(self._background_queries_by_key):
            self._drop(key)
        await asyncio.gather(*self._cancelled_tasks, return_exceptions=True)

    def _drop(self, key: Hashable) -> None:
        task = self._background_queries_by_key.pop(key).task
        if task is not None and task.cancel():
            self._cancelled_tasks.add(task)
            task.add_done_callback(self._cancelled_tasks.discard)
