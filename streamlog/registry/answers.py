"""Caches a node's latest answers from the schema registry, so that few batches need a lookup.

Invariants:
- An answer that does not satisfy a caller was looked up after that caller's call began. A schema that
  has just been registered is therefore never refused.
- An answer that satisfies its callers is looked up again every `FRESH_S`, and it keeps serving while
  the registry is unavailable.
- At most one lookup per key is in progress.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from replication.tasks import TaskOwner
from streamlog.model.errors import Reason, StreamlogError

FRESH_S: Final = 10.0
PATIENCE_S: Final = 0.25
"""How long a caller waits for a newer answer although the earlier one would satisfy it."""
QUESTION_S: Final = 3.0
"""How long a lookup at the registry may take. It is long enough for the election of a leader."""
PAUSE_S: Final = 0.5
"""How long callers fail at once after a lookup has failed.

Otherwise, each batch of a connection would wait its turn for a registry that is down.
"""

KeyT = TypeVar("KeyT")
AnswerT = TypeVar("AnswerT")


@dataclass(slots=True)
class _Known(Generic[AnswerT]):
    answer: AnswerT
    size_bytes: int
    fresh_until_s: float


class Answers(Generic[KeyT, AnswerT]):
    """A size-limited cache of the registry's answers to one kind of lookup."""

    def __init__(
        self,
        ask: Callable[[KeyT], Awaitable[AnswerT]],
        size_of: Callable[[AnswerT], int],
        bytes_max: int,
        tasks: TaskOwner,
    ) -> None:
        """`ask` looks a key up at the registry, and raises StreamlogError if it gets no answer."""
        self._ask, self._size_of, self._room_bytes, self._tasks = ask, size_of, bytes_max, tasks
        self._known: dict[KeyT, _Known[AnswerT]] = {}
        """The cached answers by key, oldest first."""
        self._questions: dict[KeyT, asyncio.Future[_Known[AnswerT] | None]] = {}
        self._failure = ""
        self._paused_until_s = 0.0

    async def get(
        self, key: KeyT, satisfies: Callable[[AnswerT], bool] = lambda _: True
    ) -> AnswerT:
        """Return a recent answer that satisfies the caller, or else the current answer.

        Raises SCHEMA_REGISTRY_UNAVAILABLE if there is neither.
        """
        now_s = asyncio.get_running_loop().time()
        known = self._known.get(key)
        if known is not None and satisfies(known.answer):
            if now_s >= known.fresh_until_s:
                await asyncio.wait([question := self._question(key)], timeout=PATIENCE_S)
                known.fresh_until_s = now_s + FRESH_S
                known = (question.done() and question.result()) or known
            return known.answer
        if now_s < self._paused_until_s:
            raise self._unavailable()
        if key in self._questions and satisfies(earlier := await self._answer(key)):
            return earlier
        return await self._answer(key)

    async def _answer(self, key: KeyT) -> AnswerT:
        if (known := await asyncio.shield(self._question(key))) is None:
            raise self._unavailable()
        return known.answer

    def _question(self, key: KeyT) -> asyncio.Future[_Known[AnswerT] | None]:
        """Return the key's lookup in progress, or start one. Its result is None if it has failed."""
        if (question := self._questions.get(key)) is None:
            question = asyncio.get_running_loop().create_future()
            if self._tasks.start(self._put(key, question), "question to the registry") is None:
                self._failure = "the node is stopping"
                raise self._unavailable()
            self._questions[key] = question
        return question

    async def _put(self, key: KeyT, question: asyncio.Future[_Known[AnswerT] | None]) -> None:
        loop, known = asyncio.get_running_loop(), None
        try:
            async with asyncio.timeout(QUESTION_S):
                answer = await self._ask(key)
            self._remember(
                key, known := _Known(answer, self._size_of(answer), loop.time() + FRESH_S)
            )
        except (StreamlogError, TimeoutError) as error:
            is_late = isinstance(error, TimeoutError)
            self._failure = f"it gave no answer within {QUESTION_S:g} s" if is_late else str(error)
            self._paused_until_s = loop.time() + PAUSE_S
        finally:
            del self._questions[key]
            question.set_result(known)

    def _remember(self, key: KeyT, known: _Known[AnswerT]) -> None:
        if (replaced := self._known.pop(key, None)) is not None:
            self._room_bytes += replaced.size_bytes
        while self._known and self._room_bytes < known.size_bytes:
            self._room_bytes += self._known.pop(next(iter(self._known))).size_bytes
        self._known[key] = known
        self._room_bytes -= known.size_bytes

    def _unavailable(self) -> StreamlogError:
        return StreamlogError(
            Reason.SCHEMA_REGISTRY_UNAVAILABLE,
            f"the records cannot be validated, because the schema registry is unavailable: {self._failure}",
            retry_after_ms=int(PAUSE_S * 1_000),
        )
