"""Blocking work of a command, off its event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

INTERRUPT_EVERY_S: Final = 0.05

ResultT = TypeVar("ResultT")


async def in_thread(
    work: Callable[[], ResultT], interrupt: Callable[[], None] = lambda: None
) -> ResultT:
    """As `asyncio.to_thread`; but when it is cancelled it interrupts the work and waits for its end,
    so that the caller may close what the work uses."""
    running = asyncio.get_running_loop().run_in_executor(None, work)
    try:
        await asyncio.wait([running])
    finally:
        while not running.done():
            interrupt()
            await asyncio.wait([running], timeout=INTERRUPT_EVERY_S)
        running.exception()  # else asyncio logs that of interrupted work
    return running.result()
