"""Helpers for periodic work with a changeable interval, and for work with bounded concurrency."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

ResultT = TypeVar("ResultT")

INTERVAL_RECHECK_MS: Final = 10_000
"""How often the interval is read again during a wait, because an operator may have changed it."""


async def run_periodically(
    work: Callable[[], Awaitable[object]],
    interval_ms: Callable[[], int],
    *,
    first_within_ms: float = math.inf,
) -> None:
    """Run `work` repeatedly until cancelled, waiting one interval before each run.

    While the interval is 0, `work` is not run. The first wait lasts at most `first_within_ms`.
    """
    longest_ms = first_within_ms

    def after_ms() -> float:
        now_ms = interval_ms()
        return min(now_ms, longest_ms) if now_ms else math.inf

    while True:
        waited_ms = 0.0
        while (left_ms := after_ms() - waited_ms) > 0:
            pause_ms = min(left_ms, INTERVAL_RECHECK_MS)
            await asyncio.sleep(pause_ms / 1_000)
            waited_ms += pause_ms
        longest_ms = math.inf
        await work()


async def gather_bounded(
    actions: Sequence[Callable[[], Awaitable[ResultT]]], concurrent: int
) -> list[ResultT]:
    """Start the actions in order, at most `concurrent` at a time.

    Return their results in the order of completion.
    """
    queue = deque(actions)
    results: list[ResultT] = []

    async def work() -> None:
        while queue:
            results.append(await queue.popleft()())

    await asyncio.gather(*(work() for _ in range(min(len(queue), concurrent))))
    return results
