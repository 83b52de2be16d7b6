"""Measures the client's CPU time per record with tracing off and on, against one real node.

The modes take turns within each round. The SDK has no exporter, so exporting is not included.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, Final
from uuid import uuid4

from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.sampling import ALWAYS_OFF

from streamlog.client import Client, Worker
from streamlog.tools.local_cluster import LocalCluster

RECORDS: Final = 10_000
ROUNDS: Final = 5
VALUE: Final = b"x" * 100


async def measure(bootstrap: str, **options: Any) -> dict[str, float]:
    """Return the microseconds of CPU time per record of each workload, for a client's options."""
    async with Client(bootstrap, **options) as client:
        topic, producer = uuid4().hex, client.producer()
        await client.admin().create_queue(topic, partitions=1)
        await producer.send(topic, VALUE)

        async def send_nowait() -> None:
            for _ in range(RECORDS):
                producer.send_nowait(topic, VALUE)
            await producer.flush()

        async def send_many() -> None:
            await producer.send_many(topic, [VALUE] * RECORDS)
            await producer.flush()

        async def group_worker() -> None:
            def stop() -> None:
                worker.stop()

            async with client.consumer(
                group=topic, topics=[topic], auto_commit_ms=None
            ) as consumer:
                worker = Worker(consumer, _until_the_last(stop))
                await worker.run()

        async def queue_worker() -> None:
            queue = client.queue(topic)
            await queue.run(_until_the_last(queue.stop), concurrency=100)

        figures = {}
        for work in (send_nowait, send_many, group_worker, queue_worker):
            began_s = time.process_time()
            await work()
            figures[work.__name__] = (time.process_time() - began_s) / RECORDS * 1e6
        return figures


def _until_the_last(stop: Callable[[], None]) -> Callable[[Any], Awaitable[None]]:
    async def handle(record: Any) -> None:
        if record.offset == RECORDS:
            stop()

    return handle


async def main() -> None:
    """Print the median of the rounds for each mode."""
    modes = {
        "off": False,
        "not sampled": TracerProvider(sampler=ALWAYS_OFF),
        "sampled": TracerProvider(),
    }
    rounds: dict[str, list[dict[str, float]]] = {name: [] for name in modes}
    with TemporaryDirectory() as folder:
        cluster = LocalCluster(Path(folder), nodes=1)
        try:
            await cluster.start()
            for _ in range(ROUNDS):
                for name, tracing in modes.items():
                    rounds[name].append(await measure(cluster.bootstrap, tracing=tracing))
        finally:
            cluster.kill_all()
    for name, figures in rounds.items():
        medians = (f"{work} {median(each[work] for each in figures):.2f} µs" for work in figures[0])
        print(f"{name}: {', '.join(medians)}")


if __name__ == "__main__":
    asyncio.run(main())
