"""Measures how fast a backup is made and restored, and how long it delays transactions.

It runs the `streamlog backup` commands against three local nodes, with a folder as the location.
The times include the start of each command.
"""

from __future__ import annotations

import argparse
import asyncio
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable
from statistics import quantiles

from benchmarks.platform import Platform, conditions
from benchmarks.processes import run_and_exit
from streamlog.client import Client
from streamlog.tools.local_cluster import NODE_ENTRY_SCRIPT

TOPIC = "measured"
PARTITIONS = 6
RECORD_BYTES = 1_000
INCREMENTS = 20


async def backup(*arguments: str) -> float:
    """Run a command, and return its seconds."""
    command, began = (
        [sys.executable, "-P", str(NODE_ENTRY_SCRIPT), "backup", *arguments],
        time.monotonic(),
    )
    await asyncio.to_thread(subprocess.run, command, stdout=subprocess.DEVNULL, check=True)
    return time.monotonic() - began


async def transactions_during(work: Awaitable[object], bootstrap: str) -> str:
    """Commit one record at a time until the work is done, and describe the latencies."""
    async with Client(bootstrap) as client:
        producer = client.producer(transactional_id=TOPIC)

        async def commit() -> float:
            began = time.monotonic()
            async with producer.transaction() as transaction:
                await transaction.send(TOPIC, b"x")
            return 1_000 * (time.monotonic() - began)

        await commit()  # The first one also creates the coordinator's topic.
        task, times_ms = asyncio.ensure_future(work), []
        while not task.done():
            times_ms.append(await commit())
        await task
    cuts = quantiles(times_ms, n=100)
    return f"median {cuts[49]:.1f} ms, p99 {cuts[98]:.1f} ms, slowest {max(times_ms):.0f} ms"


async def measure(system: Platform, location: str, megabytes: float) -> None:
    """Fill a topic, and print the figures."""
    cluster = f"--bootstrap={system.bootstrap}"
    await system.create_topic(TOPIC, PARTITIONS)
    written = await system.produce(TOPIC, round(megabytes * 1e6 / RECORD_BYTES), RECORD_BYTES)
    print(f"produce: {written['records_per_s'] * RECORD_BYTES / 1e6:.0f} MB/s")
    for command in (
        ("create", location, cluster),
        ("verify", location),
        ("restore", location, cluster, f"--topic={TOPIC}", "--as=copy"),
    ):
        await system.until_idle()
        print(f"{command[0]}: {megabytes / await backup(*command):.0f} MB/s", flush=True)
    await system.delete_topic("copy")
    await system.until_idle()

    async def increments() -> None:
        for _ in range(INCREMENTS):
            await backup("create", location, cluster)

    print("transactions alone:", await transactions_during(asyncio.sleep(10), system.bootstrap))
    print(
        f"during {INCREMENTS} backups:", await transactions_during(increments(), system.bootstrap)
    )


async def main() -> int:
    """Run the benchmark with the options of the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.backup", description=__doc__)
    parser.add_argument("--gb", type=float, default=1.0, help="the size of the topic")
    options = parser.parse_args()
    print(conditions())
    with tempfile.TemporaryDirectory(prefix="streamlog-bench-") as location:
        async with Platform.running(3) as system:
            await measure(system, location, 1_000 * options.gb)
    return 0


if __name__ == "__main__":
    run_and_exit(main())
