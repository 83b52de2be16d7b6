"""Runs long computations on threads, off the event loop. Compression and hashing release the GIL."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from replication.ports import ComputeWorker, ResultT

THREADS: Final = 2


class ThreadWorker(ComputeWorker):
    """Implements `ComputeWorker` with a pool of threads, which start on first use.

    Callers must limit how much work they queue.
    """

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(THREADS, "streamlog-worker")

    async def run(self, work: Callable[[], ResultT]) -> ResultT:
        return await asyncio.get_running_loop().run_in_executor(self._threads, work)
