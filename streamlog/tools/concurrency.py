"""Runs a coroutine for each of many items, with a limit on how many run at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

DEFAULT_CONCURRENCY: Final = 64

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")


async def map_concurrently(
    arguments: Iterable[ItemT],
    work: Callable[[ItemT], Awaitable[ResultT]],
    max_concurrency: int = DEFAULT_CONCURRENCY,
) -> dict[ItemT, ResultT]:
    """Run `work` for each item, at most `max_concurrency` at a time, and return the results by item.

    The first error cancels the other calls. It is raised as it is, not in an ExceptionGroup.
    """
    semaphore = asyncio.Semaphore(max_concurrency)

    async def one(argument: ItemT) -> ResultT:
        async with semaphore:
            return await work(argument)

    try:
        async with asyncio.TaskGroup() as task_group:
            tasks = {argument: task_group.create_task(one(argument)) for argument in arguments}
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return {argument: task.result() for argument, task in tasks.items()}
