"""Caches a node's latest answers from the schema registry, so that few batches need a lookup.

A caller can reject a cached answer, for example one that lacks the schema id that it needs.

Invariants:
- A caller gets an answer that it would reject only if that was looked up after its call began. A
  schema that has just been registered is therefore never refused.
- An answer that its callers accept is looked up again every `REFRESH_INTERVAL_S`, and it keeps
  serving while the registry is unavailable.
- At most one lookup per key is in progress.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from replication.tasks import TaskOwner
from streamlog.model.errors import Reason, StreamlogError

REFRESH_INTERVAL_S: Final = 10.0
REFRESH_WAIT_S: Final = 0.25
"""How long a caller waits for the refresh of a stale cached registry answer before it uses that one."""
LOOKUP_TIMEOUT_S: Final = 3.0
"""How long a lookup at the registry may take. It is long enough for the election of a leader."""
FAILURE_PAUSE_S: Final = 0.5
"""How long callers fail at once after a lookup has failed.

Otherwise, each batch of a connection would wait its turn for a registry that is down.
"""

KeyT = TypeVar("KeyT")
AnswerT = TypeVar("AnswerT")


@dataclass(slots=True)
class _CachedAnswer(Generic[AnswerT]):
    answer: AnswerT
    size_bytes: int
    fresh_until_s: float


class RegistryLookupCache(Generic[KeyT, AnswerT]):
    """A size-limited cache for one kind of query to the schema registry, such as schemas by id."""

    def __init__(
        self,
        ask: Callable[[KeyT], Awaitable[AnswerT]],
        size_of: Callable[[AnswerT], int],
        bytes_max: int,
        tasks: TaskOwner,
    ) -> None:
        """Take `ask`, which queries the registry for a key and raises StreamlogError on failure."""
        self._look_up = ask
        self._size_of = size_of
        self._free_bytes = bytes_max
        self._tasks = tasks
        self._cached_answers: dict[KeyT, _CachedAnswer[AnswerT]] = {}
        """The cached answers by key, oldest first."""
        self._lookups_in_progress: dict[KeyT, asyncio.Future[_CachedAnswer[AnswerT] | None]] = {}
        self._last_failure = ""
        self._fail_fast_until_s = 0.0

    async def get(
        self, key: KeyT, satisfies: Callable[[AnswerT], bool] = lambda _: True
    ) -> AnswerT:
        """Return the cached result for the key if `satisfies` accepts it, or else query the registry.

        An old cached result is refreshed, but is still returned if that is slow or fails. Raises
        SCHEMA_REGISTRY_UNAVAILABLE if there is no acceptable cached result and the query fails.
        """
        now_s = asyncio.get_running_loop().time()
        cache_entry = self._cached_answers.get(key)
        if cache_entry is not None and satisfies(cache_entry.answer):
            if now_s >= cache_entry.fresh_until_s:
                await asyncio.wait(
                    [lookup := self._start_or_join_lookup(key)], timeout=REFRESH_WAIT_S
                )
                cache_entry.fresh_until_s = now_s + REFRESH_INTERVAL_S
                cache_entry = (lookup.done() and lookup.result()) or cache_entry
            return cache_entry.answer
        if now_s < self._fail_fast_until_s:
            raise self._unavailable_error()
        if key in self._lookups_in_progress and satisfies(
            earlier_answer := await self._wait_for_lookup(key)
        ):
            return earlier_answer
        return await self._wait_for_lookup(key)

    async def _wait_for_lookup(self, key: KeyT) -> AnswerT:
        if (cache_entry := await asyncio.shield(self._start_or_join_lookup(key))) is None:
            raise self._unavailable_error()
        return cache_entry.answer

    def _start_or_join_lookup(self, key: KeyT) -> asyncio.Future[_CachedAnswer[AnswerT] | None]:
        """Return the future of the running registry query for the key, starting one if necessary.

        The future's result is None if the query fails.
        """
        if (lookup := self._lookups_in_progress.get(key)) is None:
            lookup = asyncio.get_running_loop().create_future()
            if self._tasks.start(self._run_lookup(key, lookup), "question to the registry") is None:
                self._last_failure = "the node is stopping"
                raise self._unavailable_error()
            self._lookups_in_progress[key] = lookup
        return lookup

    async def _run_lookup(
        self, key: KeyT, lookup: asyncio.Future[_CachedAnswer[AnswerT] | None]
    ) -> None:
        loop = asyncio.get_running_loop()
        cache_entry = None
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                answer = await self._look_up(key)
            self._cache_answer(
                key,
                cache_entry := _CachedAnswer(
                    answer, self._size_of(answer), loop.time() + REFRESH_INTERVAL_S
                ),
            )
        except (StreamlogError, TimeoutError) as error:
            has_timed_out = isinstance(error, TimeoutError)
            self._last_failure = (
                f"it gave no answer within {LOOKUP_TIMEOUT_S:g} s" if has_timed_out else str(error)
            )
            self._fail_fast_until_s = loop.time() + FAILURE_PAUSE_S
        finally:
            del self._lookups_in_progress[key]
            lookup.set_result(cache_entry)

    def _cache_answer(self, key: KeyT, cache_entry: _CachedAnswer[AnswerT]) -> None:
        if (replaced_entry := self._cached_answers.pop(key, None)) is not None:
            self._free_bytes += replaced_entry.size_bytes
        while self._cached_answers and self._free_bytes < cache_entry.size_bytes:
            self._free_bytes += self._cached_answers.pop(
                next(iter(self._cached_answers))
            ).size_bytes
        self._cached_answers[key] = cache_entry
        self._free_bytes -= cache_entry.size_bytes

    def _unavailable_error(self) -> StreamlogError:
        return StreamlogError(
            Reason.SCHEMA_REGISTRY_UNAVAILABLE,
            f"the records cannot be validated, because the schema registry is unavailable: {self._last_failure}",
            retry_after_ms=int(FAILURE_PAUSE_S * 1_000),
        )
