"""Times out the commits that the application awaits, with one timer for all of them.

All commits have the same timeout, so the oldest one is always due first. The timer keeps running
when that commit is answered in time, because setting a timer for each commit is expensive.
"""

from __future__ import annotations

import asyncio
from typing import Any, TypeVar

AnswerT = TypeVar("AnswerT")


class CommitTimeouts:
    """Times out offset commits that the coordinator does not answer within `timeout_ms`.

    One timer serves all commits.
    """

    def __init__(self, timeout_ms: float) -> None:
        self.timeout_ms = timeout_ms
        self._deadlines_s: dict[asyncio.Future[Any], float] = {}
        """The deadline of each awaited future, oldest first."""
        self._timer: asyncio.TimerHandle | None = None

    async def wait(self, answer: asyncio.Future[AnswerT]) -> AnswerT:
        """Return the future's result. If it comes too late, the future fails with TimeoutError."""
        loop = answer.get_loop()
        deadline_s = self._deadlines_s[answer] = loop.time() + self.timeout_ms / 1_000
        if self._timer is None:
            self._timer = loop.call_at(deadline_s, self._expire, deadline_s)
        try:
            return await answer
        finally:
            del self._deadlines_s[answer]

    def close(self) -> None:
        """Stop the timer. The caller must complete the futures that are still awaited."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _expire(self, now_s: float) -> None:
        self._timer = None
        for response_future, deadline_s in self._deadlines_s.items():
            if deadline_s > now_s:
                self._timer = response_future.get_loop().call_at(
                    deadline_s, self._expire, deadline_s
                )
                return
            if not response_future.done():
                response_future.set_exception(TimeoutError())
