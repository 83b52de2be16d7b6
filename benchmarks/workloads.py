"""These workloads use each system's own client. Each reads back what it wrote."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from benchmarks import kafka_drivers as kafka
from benchmarks.clients.process import Figures
from benchmarks.groups.changes import Plan
from benchmarks.groups.kafka import COMMITTING, Variant
from benchmarks.groups.measure import measure_group
from benchmarks.peers.kafka import Kafka
from benchmarks.platform import Platform
from benchmarks.system import System

PARTITIONS = 6
BLOB_BYTES = 1_024
ARROW_RECORDS = 2_000_000
HISTORY_READERS = 2
CLIENTS_START_S = 4.0
IDLE_S = 3.0


@dataclass(frozen=True, slots=True)
class Amounts:
    """These amounts size the workloads. They count records, unless a name says otherwise."""

    events: int
    kafka_events: int
    blobs: int
    singles: int
    crowd: int
    keyed: int
    sqs_messages: int
    changelog: int
    amqp_queues: int
    amqp_s: float
    crowd_s_max: float
    """Producers of confluent-kafka that send one record at a time are timed for at most this long."""
    commits_s: float
    transactions_s: float
    queue_s: float
    history_phase_s: float
    cleaner_quiet_s: float
    group_partitions: int
    group_deaths: bool
    server_warm_up_s: float
    java_warm_up_s: float


QUICK = Amounts(
    events=2_000_000,
    kafka_events=750_000,
    blobs=200_000,
    singles=1_500,
    crowd=8_192,
    keyed=500_000,
    sqs_messages=16_000,
    changelog=1_500_000,
    amqp_queues=400,
    amqp_s=4.0,
    crowd_s_max=2.5,
    commits_s=3.0,
    transactions_s=1.5,
    queue_s=1.5,
    history_phase_s=2.0,
    cleaner_quiet_s=8.0,
    group_partitions=100,
    group_deaths=False,
    server_warm_up_s=30.0,
    java_warm_up_s=8.0,
)
FULL = Amounts(
    events=10_000_000,
    kafka_events=5_000_000,
    blobs=1_000_000,
    singles=10_000,
    crowd=65_536,
    keyed=2_000_000,
    sqs_messages=48_000,
    changelog=4_000_000,
    amqp_queues=10_000,
    amqp_s=15.0,
    crowd_s_max=120.0,
    commits_s=5.0,
    transactions_s=10.0,
    queue_s=4.0,
    history_phase_s=10.0,
    cleaner_quiet_s=20.0,
    group_partitions=1_000,
    group_deaths=True,
    server_warm_up_s=90.0,
    java_warm_up_s=20.0,
)


async def warm_up(system: System, amounts: Amounts) -> None:
    """Write and read single records without timing them. Kafka also gets batches, and more time."""
    until_s = time.monotonic() + amounts.server_warm_up_s
    function = "single" if isinstance(system, Platform) else "crowd"  # Bare stubs cannot log in.
    while system.clients:
        async with system.topic("warm-up", PARTITIONS) as topic:
            sent = await system.client(function, topic, records=amounts.crowd, clients=16)
            written = sent["records"]
            if isinstance(system, Kafka):
                for compression in "zstd", "none":
                    settings = kafka.batched(kafka.CONFLUENT, compression)
                    records = amounts.events // 10
                    sent = await system.client("produce", topic, records=records, settings=settings)
                    written += sent["records"]
            await system.read_back(topic, written)
        if not isinstance(system, Kafka) or time.monotonic() > until_s:
            break


async def events(system: System, amounts: Amounts) -> Figures:
    """Produce JSON events in bulk, and then read them from the start."""
    async with system.topic("events", PARTITIONS) as topic:
        sent = await _produce(system, amounts, topic, amounts.events)
        await system.settle()
        if isinstance(system, Kafka):
            read = await kafka.consume(
                system, kafka.JAVA, amounts.java_warm_up_s, topic, sent["records"]
            )
        else:
            read = await system.read_back(topic, sent["records"])
    return {"produce": sent["records_per_s"], "consume": read["records_per_s"]}


async def blobs(system: System, amounts: Amounts) -> Figures:
    """Produce incompressible values in bulk."""
    async with system.topic("blobs", PARTITIONS) as topic:
        sent = await _produce(system, amounts, topic, amounts.blobs, BLOB_BYTES)
        await system.read_back(topic, sent["records"])
    return {"mb_per_s": sent["records_per_s"] * BLOB_BYTES / 1e6}


async def _produce(
    system: System, amounts: Amounts, topic: str, records: int, random_bytes: int = 0
) -> Figures:
    """Produce in bulk with the system's own client, which for Kafka is the Java client."""
    if not isinstance(system, Kafka):
        return await system.produce(topic, int(records * system.bulk_share), random_bytes)
    settings = kafka.batched(kafka.JAVA, "none" if random_bytes else "zstd")
    arguments = {
        "topic": topic,
        "records": records,
        "settings": settings,
        "random_bytes": random_bytes,
    }
    return await kafka.run(system, kafka.JAVA, amounts.java_warm_up_s, "produce", arguments)


async def crowd(system: System, amounts: Amounts, clients: int) -> Figures:
    """Have independent clients each send one record at a time."""
    async with system.topic(f"crowd-{clients}", PARTITIONS) as topic:
        sent = await system.client(
            "crowd", topic, records=amounts.crowd, clients=clients, pids=system.pids()
        )
        await system.read_back(topic, sent["records"])
    return sent


async def single(system: System, amounts: Amounts) -> Figures:
    """Have one client send one record at a time."""
    async with system.topic("single", 1) as topic:
        sent = await system.client("single", topic, records=amounts.singles)
        await system.read_back(topic, sent["records"])
    return sent


async def costs(system: Platform, _: Amounts) -> Figures:
    """Measure the client's CPU time in the calls that send and return single records."""
    async with system.topic("costs", PARTITIONS) as topic:
        return await system.client("costs", topic, records=100_000)


async def memory(system: System, _: Amounts) -> Figures:
    """Measure the memory of the largest node, after the workloads before this one."""
    return {"mb": system.memory_mb()}


async def idle(system: System, _: Amounts) -> Figures:
    """Measure the CPU use of nodes without clients, and then the memory of the largest."""
    await system.settle()
    return {"rest_percent": sum(await system.cores_used(IDLE_S)) * 100, "mb": system.memory_mb()}


async def arrow(system: Platform, _: Amounts) -> Figures:
    """Read events from the start into Arrow's columns."""
    figures: Figures = {}
    async with system.topic("arrow", PARTITIONS) as topic:
        written = (await system.produce(topic, ARROW_RECORDS))["records"]
        await system.settle()
        for threads in 1, 2:
            figures |= await system.client("to_arrow", topic, records=written, threads=threads)
    return figures


async def history(system: Platform, amounts: Amounts) -> Figures:
    """Measure a producer's p99 latency without and with readers of its partitions' old records."""
    async with system.topic("history", PARTITIONS) as topic:
        written = (await system.produce(topic, amounts.events))["records"]
        await system.settle()
        await asyncio.to_thread(system.evict_segments)
        begin_s = time.monotonic() + CLIENTS_START_S
        tail, *readers = await asyncio.gather(
            *(
                system.client(function, topic, begin_s=begin_s, phase_s=amounts.history_phase_s)
                for function in ["tail"] + ["replay"] * HISTORY_READERS
            )
        )
        await system.read_back(topic, written + tail["records"])
    read_per_s = sum(each["records_per_s"] for each in readers)
    return tail | {"read_per_s": read_per_s, "factor": tail["reading"] / tail["alone"]}


async def commits(system: System, amounts: Amounts, *, kafka_client: bool = False) -> Figures:
    """Have 100 members of one consumer group each make one commit at a time."""
    plan = Plan(
        100, amounts.group_partitions, commits_s=amounts.commits_s, node_pids=tuple(system.pids())
    )
    found = await measure_group(system, "commits", plan, COMMITTING, kafka_client=kafka_client)
    return {"per_s": found.commits_per_s, "nodes_cpu_us": found.nodes_cpu_us}


async def group(system: System, amounts: Amounts, members: int, variant: Variant) -> Figures:
    """Measure the seconds until all partitions are read again after each change of the members."""
    plan = Plan(
        members, amounts.group_partitions, with_arrival=True, with_deaths=amounts.group_deaths
    )
    took = (await measure_group(system, f"group-{members}", plan, variant)).took
    return {
        **{change: each.seconds for change, each in took.items()},
        "untouched": max(each.stayed_worst_s for each in took.values()),
    }


async def keyed(system: Platform, amounts: Amounts) -> Figures:
    """Produce events in bulk, spread over 1,000 partitions by their keys."""
    async with system.topic("keyed", 1_000) as topic:
        sent = await system.client("produce_keyed", topic, records=amounts.keyed)
        await system.read_back(topic, sent["records"])
    return sent


async def failover(system: Platform | Kafka, _: Amounts) -> Figures:
    """Kill a node, and measure the time until all partitions have leaders again."""
    await system.create_topic("failover", 600)
    await system.settle()
    return {"seconds": await system.fail_over("failover")}
