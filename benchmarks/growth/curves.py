"""This module lists the curves. Each point has a new cluster, and reads back what it wrote."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections.abc import AsyncGenerator

from benchmarks.growth.curve import Cost, Curve
from benchmarks.platform import Platform
from benchmarks.processes import cpu_seconds
from benchmarks.system import counted

Costs = AsyncGenerator[tuple[str, float], None]

TOPIC = "growth"
REST_S = 30.0
"""This time includes each of a node's regular passes over its replicas (`retention.check.ms`)."""
AFTER_CREATION_S = 100.0
"""Many new logs keep a node busy until their first checkpoint, which may begin a minute later."""
KEYED_RECORDS = 500_000
SMALL_RECORD_BYTES = 16


async def partitions(count: int) -> Costs:
    """Measure one topic with `count` partitions on three nodes."""
    async with Platform.running() as system:
        begin = time.perf_counter()
        await system.create_topic(TOPIC, count)
        yield "create", time.perf_counter() - begin
        await asyncio.sleep(min(1 + count / 15, AFTER_CREATION_S))
        yield "rest", 100 * max(await system.cores_used(REST_S))
        yield "memory", system.memory_mb()
        sent = await system.client("produce_keyed", TOPIC, records=KEYED_RECORDS)
        await system.read_back(TOPIC, sent["records"])
        yield "keyed", 1e6 / sent["records_per_s"]
        await system.settle()
        yield "failover", await system.fail_over(TOPIC)


async def records(count: int) -> Costs:
    """Measure one partition with `count` small random records."""
    async with Platform.running() as system:
        await system.create_topic(TOPIC, 1)
        cpu = cpu_seconds(system.pids())
        bulk = await system.produce(TOPIC, count, SMALL_RECORD_BYTES)
        yield "append", (cpu_seconds(system.pids()) - cpu) / count * 1e6
        await system.settle()
        single = await system.client("single", TOPIC, records=400)
        yield "single", single["p50_ms"]
        yield "memory", system.memory_mb()
        seeks = await system.client("seek", TOPIC, records=count)
        yield "by_offset", seeks["by_offset_ms"]
        yield "by_time", seeks["by_time_ms"]
        restart_s = await system.restart(TOPIC)
        counted(await system.client("count", TOPIC), bulk["records"] + single["records"])
        yield "restart", restart_s


async def producers(count: int) -> Costs:
    """Measure producers that each send one record at a time, to one of six partitions."""
    async with Platform.running() as system:
        await system.create_topic(TOPIC, 6)
        sent = await system.client(
            "single", TOPIC, records=max(1_500, 8 * count), clients=count, pids=system.pids()
        )
        await system.read_back(TOPIC, sent["records"])
        yield "time", 1e6 / sent["records_per_s"]
        yield "cpu", sent["nodes_cpu_us"]
        yield "p99", sent["p99_ms"]
        yield "memory", system.memory_mb()


async def consumers(count: int) -> Costs:
    """Measure consumers that each get every record of one partition as it is written."""
    async with Platform.running() as system:
        await system.create_topic(TOPIC, 1)
        read = await system.client(
            "fan_out", TOPIC, records=min(500, 15_000 // count), clients=count, pids=system.pids()
        )
        yield "cpu", read["nodes_cpu_us"]
        yield "p50", read["p50_ms"]
        yield "memory", system.memory_mb()


async def record_size(size: int) -> Costs:
    """Measure random values in bulk on six partitions: 200 MB, but at most a million records."""
    count = min(1_000_000, 200_000_000 // size)
    async with Platform.running() as system:
        await system.create_topic(TOPIC, 6, {"max.batch.bytes": "16MiB"})
        cpu = cpu_seconds(system.pids())
        sent = await system.produce(TOPIC, count, size)
        cpu = cpu_seconds(system.pids()) - cpu
        await system.settle()
        read = await system.read_back(TOPIC, sent["records"])
        yield "produce", 1e9 / (sent["records_per_s"] * size)
        yield "cpu", 1e9 * cpu / (count * size)
        yield "consume", 1e9 / (read["records_per_s"] * size)
        yield "memory", system.memory_mb()


async def nodes(count: int) -> Costs:
    """Measure 90 partitions with three replicas each on `count` nodes."""
    async with Platform.running(count) as system:
        await system.create_topic(TOPIC, 90)
        await system.settle()
        yield "rest", 100 * max(await system.cores_used(5))
        yield "memory", system.memory_mb()
        cpu = cpu_seconds(system.pids())
        bulk = await system.produce(TOPIC, 1_000_000)
        cpu = cpu_seconds(system.pids()) - cpu
        single = await system.client("single", TOPIC, records=400)
        await system.read_back(TOPIC, bulk["records"] + single["records"])
        yield "append", cpu / bulk["records"] * 1e6
        yield "single", single["p50_ms"]
        yield "failover", await system.fail_over(TOPIC)


async def large_cluster(count: int) -> Costs:
    """Count the messages of simulated nodes, in another process because they have their own loops."""
    command = (sys.executable, "-m", "benchmarks.growth.large_cluster", str(count))
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise RuntimeError(f"the simulation ended with exit code {process.returncode}")
    for cost in json.loads(output).items():
        yield cost


def _powers_of_ten(first: int, last: int) -> list[int]:
    return [10**power for power in range(first, last + 1)]


MEMORY = "memory of a node [MB]"
REST = "a node at rest [% of a core]"
FAILOVER = "node killed, all led again [s]"
APPEND = Cost("append", "bulk, nodes' CPU a record [us]", 0)
SINGLE = Cost("single", "one append, p50 [ms]", 0)

CURVES = {
    "partitions": Curve(
        "Partitions",
        _powers_of_ten(1, 4),
        partitions,
        [
            Cost("create", "created and led [s]", 1, {10_000: 60}),
            Cost("rest", REST, 0, {10_000: 5}),
            Cost("memory", MEMORY, 1, {10_000: 300}),
            Cost("keyed", "keyed produce, a record [us]", 0, {1_000: 1e6 / 60_000}),
            Cost("failover", FAILOVER, 1, {10_000: 5}),
        ],
        point_within_s=400,
    ),
    "records": Curve(
        "Records in one partition",
        _powers_of_ten(5, 8),
        records,
        [
            APPEND,
            SINGLE,
            Cost("memory", MEMORY, 0),
            Cost("by_offset", "seek by offset, p50 [ms]", 0),
            Cost("by_time", "seek by time, p50 [ms]", 0),
            Cost("restart", "all nodes killed, led again [s]", 0),
        ],
        point_within_s=240,
    ),
    "producers": Curve(
        "Producers",
        _powers_of_ten(0, 3),
        producers,
        [
            Cost("time", "time a record [us]", 0),
            Cost("cpu", "nodes' CPU a record [us]", 0),
            Cost("p99", "acknowledged, p99 [ms]", 1),
            Cost("memory", MEMORY, 1),
        ],
    ),
    "consumers": Curve(
        "Consumers",
        _powers_of_ten(0, 3),
        consumers,
        [
            Cost("cpu", "nodes' CPU a delivery [us]", 0),
            Cost("p50", "until all have a record, p50 [ms]", 1),
            Cost("memory", MEMORY, 1),
        ],
    ),
    "record-size": Curve(
        "Record size in bytes",
        [10, 1_000, 100_000, 10_000_000],
        record_size,
        [
            Cost("produce", "produce, a byte [ns]", 0),
            Cost("cpu", "produce, nodes' CPU a byte [ns]", 0),
            Cost("consume", "consume, a byte [ns]", 0),
            Cost("memory", MEMORY, 1),
        ],
    ),
    "nodes": Curve(
        "Nodes",
        [3, 6, 9],
        nodes,
        [
            Cost("rest", REST, 1),
            Cost("memory", MEMORY, 0),
            APPEND,
            SINGLE,
            Cost("failover", FAILOVER, 0),
        ],
    ),
    "large-cluster": Curve(
        "Simulated nodes",
        [10, 30, 100, 300],
        large_cluster,
        [
            Cost("rest", "ordinary node at rest [messages/s]", 0),
            Cost("rest_bytes", "ordinary node at rest [B/s]", 0),
            Cost("loss", "node lost, ordinary node [messages/s]", 0),
            Cost("loss_bytes", "node lost, ordinary node [B/s]", 0),
            Cost("elections", "node lost, elections", 0),
            Cost("failover", "node lost, all know the new leaders [s]", 0),
            Cost("controller", "controller at rest [messages/s]", 1),
            Cost("controller_bytes", "controller at rest [B/s]", 1),
            Cost("controller_loss_bytes", "node lost, controller [B/s]", 1),
        ],
        point_within_s=900,
    ),
}
