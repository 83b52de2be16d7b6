"""Long computations on threads; those of compression and hashing release the interpreter's lock."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from replication.ports import ResultT, Worker

THREADS: Final = 2


class ThreadWorker(Worker):
    """Its threads begin with the first work. Callers bound how much waits."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(THREADS, "streamlog-worker")

    async def run(self, work: Callable[[], ResultT]) -> ResultT:
        return await asyncio.get_running_loop().run_in_executor(self._threads, work)
