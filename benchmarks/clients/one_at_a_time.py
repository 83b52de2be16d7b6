"""This module drives asyncio clients that await each acknowledgement before the next record."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

from benchmarks.clients.process import Figures
from benchmarks.events import json_events
from benchmarks.processes import stopwatch
from benchmarks.summary import percentiles_ms

Send = Callable[[bytes], Awaitable[object]]


def shares(records: int, clients: int) -> tuple[int, int]:
    """Return how many records each client sends to warm up, and how many are then timed."""
    each = max(1, records // clients)
    return max(1, each // 4), each


async def one_at_a_time(clients: Sequence[Send], records: int, pids: Sequence[int] = ()) -> Figures:
    """Measure the total rate, the latencies, and the CPU time per record here and in the nodes."""
    values = json_events()
    warm_up, each = shares(records, len(clients))
    latencies: list[float] = []

    async def client(number: int, count: int) -> None:
        for index in range(number * count, (number + 1) * count):
            begin = time.perf_counter()
            await clients[number](values[index % len(values)])
            latencies.append(time.perf_counter() - begin)

    await asyncio.gather(*(client(number, warm_up) for number in range(len(clients))))
    latencies.clear()
    stop = stopwatch(pids)
    await asyncio.gather(*(client(number, each) for number in range(len(clients))))
    return {
        "records": (warm_up + each) * len(clients),
        **stop(len(latencies)),
        **percentiles_ms(latencies),
    }
