"""This module measures three real nodes with many queues, each of which has a topic of its own.

    python -m benchmarks.many_queues 10000

It prints one line for each step. The CPU time and the memory are those of the busiest node.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final

from benchmarks.local_nodes import local_nodes
from benchmarks.processes import cpu_seconds, resident_mb, run_and_exit
from streamlog.client import Admin, CallPolicy, Producer
from streamlog.tools.concurrency import map_concurrently
from streamlog.tools.local_cluster import LocalCluster

CALLS_AT_ONCE: Final = 64
IDLE_S: Final = 30
POLICY: Final = CallPolicy(total_timeout_ms=300_000)
SAMPLE: Final = 100
"""The number of queues that must receive a message after a node was killed."""


async def measure(cluster: LocalCluster, name: str, step: Awaitable[object]) -> None:
    """Run a step, and print its duration and what the nodes have used."""
    before, began = {pid: cpu_seconds([pid]) for pid in cluster.pids()}, time.monotonic()
    await step
    cpu_s = max(cpu_seconds([pid]) - before.get(pid, 0) for pid in cluster.pids())
    took_s, memory_mb = time.monotonic() - began, max(map(resident_mb, cluster.pids()))
    print(f"{name:28}{took_s:8.1f} s{cpu_s:8.1f} s of CPU{memory_mb:8.0f} MB", flush=True)


async def _steps(cluster: LocalCluster, admin: Admin, producer: Producer, count: int) -> None:
    names = [f"queue-{number}" for number in range(count)]
    sample = names[:: max(1, count // SAMPLE)]

    async def each(name: str, call: Callable[[str], Awaitable[None]], among: list[str]) -> None:
        await measure(
            cluster, f"{name} {len(among):,}", map_concurrently(among, call, CALLS_AT_ONCE)
        )

    async def create(name: str) -> None:
        await admin.create_topic(name, partitions=1, replication_factor=3)
        await admin.create_queue(name, topic=name, settings={"dead.letter.topic": ""})

    async def publish(name: str) -> None:
        stored = await producer.send(name, b"message")
        while (await admin.describe_queue(name)).ready <= stored.offset:
            await asyncio.sleep(0.1)

    async def delete(name: str) -> None:
        await admin.delete_queue(name)
        await admin.delete_topic(name)

    await each("create the first", create, names[: count // 2])
    await each("create another", create, names[count // 2 :])
    await each("publish to", publish, names)
    await measure(cluster, "list the queues", admin.list_queues())
    await measure(cluster, "settle", asyncio.sleep(IDLE_S))
    await measure(cluster, "stay idle", asyncio.sleep(IDLE_S))
    cluster.kill(1)
    await each("kill a node, publish to", publish, sample)
    await measure(cluster, "settle", asyncio.sleep(IDLE_S))
    await measure(cluster, "restart the node", cluster.restart(1))
    await measure(cluster, "settle", asyncio.sleep(IDLE_S))
    await each("delete", delete, sample)


async def main(count: int) -> int:
    """Run all steps on a new cluster, and return the exit code."""
    async with (
        local_nodes(3) as cluster,
        Admin(cluster.bootstrap, policy=POLICY) as admin,
        Producer(cluster.bootstrap) as producer,
    ):
        await _steps(cluster, admin, producer, count)
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m benchmarks.many_queues", description=__doc__)
    parser.add_argument("queues", type=int, help="The number of queues to create.")
    run_and_exit(main(parser.parse_args().queues))
