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
    get_interval_ms: Callable[[], int],
    *,
    first_within_ms: float = math.inf,
) -> None:
    """Run `work` repeatedly until cancelled, waiting one interval before each run.

    While the interval is 0, `work` is not run. The first wait lasts at most `first_within_ms`.
    """
    wait_limit_ms = first_within_ms

    def after_ms() -> float:
        current_interval_ms = get_interval_ms()
        return min(current_interval_ms, wait_limit_ms) if current_interval_ms else math.inf

    while True:
        waited_ms = 0.0
        while (remaining_ms := after_ms() - waited_ms) > 0:
            pause_ms = min(remaining_ms, INTERVAL_RECHECK_MS)
            await asyncio.sleep(pause_ms / 1_000)
            waited_ms += pause_ms
        wait_limit_ms = math.inf
        await work()


async def gather_bounded(
    actions: Sequence[Callable[[], Awaitable[ResultT]]], concurrency_max: int
) -> list[ResultT]:
    """Start the actions in order, at most `concurrency_max` at a time.

    Return their results in the order of completion.
    """
    pending_actions = deque(actions)
    results: list[ResultT] = []

    async def work() -> None:
        while pending_actions:
            results.append(await pending_actions.popleft()())

    await asyncio.gather(*(work() for _ in range(min(len(pending_actions), concurrency_max))))
    return results
