"""Runs a coroutine for each of many items, with a limit on how many run at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

DEFAULT_CONCURRENCY: Final = 64

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")


async def map_concurrently(
    items: Iterable[ItemT],
    work: Callable[[ItemT], Awaitable[ResultT]],
    at_once: int = DEFAULT_CONCURRENCY,
) -> dict[ItemT, ResultT]:
    """Run `work` for each item, at most `at_once` at a time, and return the results by item.

    The first error cancels the other calls. It is raised as it is, not in an ExceptionGroup.
    """
    room = asyncio.Semaphore(at_once)

    async def one(item: ItemT) -> ResultT:
        async with room:
            return await work(item)

    try:
        async with asyncio.TaskGroup() as group:
            tasks = {item: group.create_task(one(item)) for item in items}
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return {item: task.result() for item, task in tasks.items()}
