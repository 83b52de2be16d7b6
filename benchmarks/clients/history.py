"""These clients are a producer and readers of old records, which work in three phases.

From `begin_s` on, the readers sleep, then spin, and then read. The second phase shows what their CPU
use alone does to nodes on the same cores. All processes share the clock CLOCK_MONOTONIC.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from contextlib import aclosing

from benchmarks.clients.process import Figures
from benchmarks.events import json_events
from benchmarks.summary import percentiles_ms
from streamlog.client import Client, Producer

RECORDS_PER_S = 200


async def tail(bootstrap: str, topic: str, begin_s: float, phase_s: float) -> Figures:
    """Measure the p99 latency of each phase. Records before the first phase are a warm-up.

    Records go out at a fixed rate, acknowledged or not, so that a stall counts for every record
    that it delays.
    """
    values = json_events()
    latencies: dict[float, list[float]] = defaultdict(list)

    async def send(value: bytes) -> None:
        sent_s = time.monotonic()
        await producer.send(topic, value, key=value[:16])
        latencies[(sent_s - begin_s) // phase_s].append(time.monotonic() - sent_s)

    async with Producer(bootstrap, linger_ms=0) as producer, asyncio.TaskGroup() as tasks:
        first_s = time.monotonic()
        for number in range(int((begin_s + 3 * phase_s - first_s) * RECORDS_PER_S)):
            await asyncio.sleep(first_s + number / RECORDS_PER_S - time.monotonic())
            tasks.create_task(send(values[number % len(values)]))
    return {
        "records": sum(map(len, latencies.values())),
        "alone": percentiles_ms(latencies[0])["p99_ms"],
        "spinning": percentiles_ms(latencies[1])["p99_ms"],
        "reading": percentiles_ms(latencies[2])["p99_ms"],
    }


async def replay(bootstrap: str, topic: str, begin_s: float, phase_s: float) -> Figures:
    """Read the topic from its start repeatedly during the last phase, as fast as possible."""
    got = 0
    async with Client(bootstrap) as client:
        await client.admin().describe_topic(topic)
        if time.monotonic() > begin_s:
            raise RuntimeError(
                "a reader was still starting in the first phase; the machine is busy"
            )
        await asyncio.sleep(begin_s + phase_s - time.monotonic())
        while time.monotonic() < begin_s + 2 * phase_s:
            pass
        while True:
            async with aclosing(client.read(topic).batches()) as batches:
                async for batch in batches:
                    got += len(batch.records)
                    if time.monotonic() > begin_s + 3 * phase_s:
                        return {"records": got, "records_per_s": got / phase_s}
