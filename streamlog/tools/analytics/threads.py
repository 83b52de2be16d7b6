"""Runs blocking work outside the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

INTERRUPT_EVERY_S: Final = 0.05

ResultT = TypeVar("ResultT")


async def run_in_thread(
    work: Callable[[], ResultT], interrupt: Callable[[], None] = lambda: None
) -> ResultT:
    """Run `work` like `asyncio.to_thread`, but on cancellation interrupt it and wait for its end.

    The caller may therefore close whatever the work uses.
    """
    work_future = asyncio.get_running_loop().run_in_executor(None, work)
    try:
        await asyncio.wait([work_future])
    finally:
        while not work_future.done():
            interrupt()
            await asyncio.wait([work_future], timeout=INTERRUPT_EVERY_S)
        work_future.exception()  # Otherwise asyncio logs the exception of interrupted work.
    return work_future.result()
