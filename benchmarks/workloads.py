"""The work, described once for all systems. Each reads back what it wrote, and returns figures."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from statistics import median

from benchmarks.clients.process import Figures
from benchmarks.groups.changes import Plan
from benchmarks.groups.kafka import Variant
from benchmarks.groups.measure import measure_group
from benchmarks.peers.kafka import Kafka
from benchmarks.platform import Platform
from benchmarks.summary import medians
from benchmarks.system import System, counted

PARTITIONS = 6
BLOB_BYTES = 1_024
ARROW_RECORDS = 2_000_000
HISTORY_READERS = 2
HISTORY_ROUNDS = 3
CLIENTS_START_S = 4.0


@dataclass(frozen=True, slots=True)
class Amounts:
    """How much work: records, unless the name says otherwise."""

    events: int
    blobs: int
    singles: int
    crowd: int
    keyed: int
    queue_s: float
    history_phase_s: float
    group_partitions: int
    group_arrivals: int
    group_deaths: bool
    secure_rounds: int
    java_warm_up_s: float


QUICK = Amounts(
    events=2_000_000,
    blobs=200_000,
    singles=1_500,
    crowd=8_192,
    keyed=500_000,
    queue_s=1.5,
    history_phase_s=2.0,
    group_partitions=100,
    group_arrivals=1,
    group_deaths=False,
    secure_rounds=4,
    java_warm_up_s=6.0,
)
FULL = Amounts(
    events=10_000_000,
    blobs=1_000_000,
    singles=10_000,
    crowd=65_536,
    keyed=2_000_000,
    queue_s=4.0,
    history_phase_s=10.0,
    group_partitions=1_000,
    group_arrivals=3,
    group_deaths=True,
    secure_rounds=6,
    java_warm_up_s=20.0,
)


async def warm_up(system: System, amounts: Amounts) -> None:
    """Requests that are not timed: a Java broker is slow until its code has been compiled."""
    async with system.topic("warm-up", PARTITIONS) as topic:
        sent = await system.client("crowd", topic, records=amounts.crowd, clients=16)
        await system.read_back(topic, sent["records"])


async def events(system: System, amounts: Amounts) -> Figures:
    """JSON events in bulk, then read from the start."""
    async with system.topic("events", PARTITIONS) as topic:
        sent = await system.produce(topic, int(amounts.events * system.bulk_share))
        await system.settle()
        read = await system.read_back(topic, sent["records"])
        figures = {"produce": sent["records_per_s"], "consume": read["records_per_s"]}
        if isinstance(system, Kafka):
            # By default it stops fetching for a second whenever its queue is full.
            tuned = {"fetch.queue.backoff.ms": 10}
            read = await system.client("consume", topic, records=amounts.events, settings=tuned)
            figures["consume_tuned"] = counted(read, sent["records"])["records_per_s"]
            read = await system.consume_with_java(topic, amounts.events)
            figures["consume_java"] = counted(read, sent["records"])["records_per_s"]
    return figures


async def blobs(system: System, amounts: Amounts) -> Figures:
    """Incompressible values in bulk."""
    async with system.topic("blobs", PARTITIONS) as topic:
        sent = await system.produce(topic, int(amounts.blobs * system.bulk_share), BLOB_BYTES)
        await system.read_back(topic, sent["records"])
    return {"mb_per_s": sent["records_per_s"] * BLOB_BYTES / 1e6}


async def crowd(system: System, amounts: Amounts, clients: int) -> Figures:
    """Independent clients, each one record at a time."""
    async with system.topic(f"crowd-{clients}", PARTITIONS) as topic:
        sent = await system.client(
            "crowd", topic, records=amounts.crowd, clients=clients, pids=system.pids()
        )
        await system.read_back(topic, sent["records"])
    return sent


async def single(system: System, amounts: Amounts) -> Figures:
    """One client, one record at a time."""
    async with system.topic("single", 1) as topic:
        sent = await system.client("single", topic, records=amounts.singles)
        await system.read_back(topic, sent["records"])
    return sent


async def costs(system: Platform, _: Amounts) -> Figures:
    """The client's CPU in the calls that take and give single records."""
    async with system.topic("costs", PARTITIONS) as topic:
        return await system.client("costs", topic, records=100_000)


async def memory(system: System, _: Amounts) -> Figures:
    """Of the largest node, after the workloads before this one."""
    return {"mb": system.memory_mb()}


async def arrow(system: Platform, _: Amounts) -> Figures:
    """Events from the start into Arrow's columns."""
    figures: Figures = {}
    async with system.topic("arrow", PARTITIONS) as topic:
        written = (await system.produce(topic, ARROW_RECORDS))["records"]
        await system.settle()
        for threads in 1, 2:
            figures |= await system.client("to_arrow", topic, records=written, threads=threads)
    return figures


async def history(system: Platform, amounts: Amounts) -> Figures:
    """A producer's p99 without and with readers of its partitions' history, in turn."""
    rounds = []
    phase_s = amounts.history_phase_s
    async with system.topic("history", PARTITIONS) as topic:
        written = (await system.produce(topic, amounts.events))["records"]
        await system.settle()
        for _ in range(HISTORY_ROUNDS):
            await asyncio.to_thread(system.evict_segments)
            begin_s = time.monotonic() + CLIENTS_START_S
            tail, *readers = await asyncio.gather(
                *(
                    system.client(function, topic, begin_s=begin_s, phase_s=phase_s)
                    for function in ["tail"] + ["replay"] * HISTORY_READERS
                )
            )
            written += tail["records"]
            rounds.append(tail | {"read_per_s": sum(each["records_per_s"] for each in readers)})
        await system.read_back(topic, written)
    return medians(rounds)


async def commits(system: System, amounts: Amounts) -> Figures:
    """100 members of one group, each one commit at a time."""
    plan = Plan(100, amounts.group_partitions, arrivals=0, with_deaths=False, with_commits=True)
    return {"per_s": (await measure_group(system, "commits", plan)).commits_per_s}


async def group(system: System, amounts: Amounts, members: int, variant: Variant) -> Figures:
    """Seconds until everybody reads again after each kind of change in a group."""
    arrivals = amounts.group_arrivals
    plan = Plan(members, amounts.group_partitions, arrivals, amounts.group_deaths)
    took = (await measure_group(system, f"group-{members}-{variant.name}", plan, variant)).took
    return {
        **{change: median(each.seconds for each in some) for change, some in took.items()},
        "untouched": max(each.stayed_worst_s for some in took.values() for each in some),
    }


async def keyed(system: Platform, amounts: Amounts) -> Figures:
    """Events in bulk, spread over 1,000 partitions by their keys."""
    async with system.topic("keyed", 1_000) as topic:
        sent = await system.client("produce_keyed", topic, records=amounts.keyed)
        await system.read_back(topic, sent["records"])
    return sent


async def failover(system: Platform | Kafka, _: Amounts) -> Figures:
    """A node is killed, and stays dead."""
    await system.create_topic("failover", 600)
    await system.settle()
    return {"seconds": await system.fail_over("failover")}
