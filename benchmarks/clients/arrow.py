"""This client reads a topic into Arrow, as one table and batch by batch."""

from __future__ import annotations

import os
import time
from collections.abc import Awaitable, Callable

from benchmarks.clients.process import Figures
from benchmarks.system import counted
from streamlog.client import Client


async def to_arrow(bootstrap: str, topic: str, records: int, threads: int) -> Figures:
    """Measure records per second, with this process limited to one core for each thread."""
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:threads])

    async def table() -> int:
        return len(await client.read(topic).to_arrow(threads=threads))

    async def batches() -> int:
        return sum([len(each) async for each in client.read(topic).iter_arrow(threads=threads)])

    async def rate(read: Callable[[], Awaitable[int]]) -> float:
        begin = time.perf_counter()
        counted({"records": await read()}, records)
        return records / (time.perf_counter() - begin)

    async with Client(bootstrap) as client:
        await batches()  # imports pyarrow
        return {f"{read.__name__}_{threads}": await rate(read) for read in (table, batches)}
