"""These workloads run on streamlog's queues, RabbitMQ's quorum queues and Kafka's share groups."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from benchmarks.clients.process import Figures, call
from benchmarks.kafka_drivers import run_java
from benchmarks.peers import rabbitmq
from benchmarks.peers.kafka import KafkaWithShareGroups
from benchmarks.platform import Platform
from benchmarks.system import System, counted
from benchmarks.workloads import PARTITIONS, Amounts

SOURCE = Path(__file__).with_name("clients") / "QueueWorkers.java"
PREFETCH = 10
WORKERS = 50
PACED_PER_S = 200
ORDERED_KEYS = 1_000
WAITING = 1_000_000
DELAYED = 10_000
DAY_S = 86_400
REST_S = 4.0
WARM_UP_MESSAGES_MIN = 1_500
WARM_UP_SHARE = 0.5
"""Java workers warm up for this part of `java_warm_up_s`."""


async def rate(
    system: System,
    amounts: Amounts,
    workers: int = WORKERS,
    prefetch: int = PREFETCH,
    *,
    java: bool = False,
    awaited: bool = False,
) -> Figures:
    """Have workers empty a full queue.

    With `java`, streamlog gets Kafka's share consumers in place of its own client. With `awaited`,
    its own client acknowledges each message separately, and waits until that is committed.
    """
    async with _queue(system, f"queue-{workers}-{prefetch}") as name:
        return await _run(
            system,
            amounts,
            "rate",
            name,
            workers=workers,
            prefetch=prefetch,
            java=java,
            awaited=awaited,
        )


async def ordered(system: Platform, amounts: Amounts) -> Figures:
    """Have workers empty a full queue that keeps the order per key."""
    async with _queue(system, "queue-ordered", order="key") as name:
        return await _run(system, amounts, "rate", name, keys=ORDERED_KEYS)


async def latency(system: System, amounts: Amounts) -> Figures:
    """Measure the time from publishing a message until a waiting worker has it."""
    async with _queue(system, "queue-latency") as name:
        return await _run(system, amounts, "latency", name, per_s=PACED_PER_S)


async def backlog(system: Platform, amounts: Amounts) -> Figures:
    """Measure busy and idle nodes without a backlog, with one, and with scheduled messages."""
    figures: Figures = {}
    for case, waiting, delayed in (
        ("plain", 0, 0),
        ("waiting", WAITING, 0),
        ("delayed", 0, DELAYED),
    ):
        async with _queue(system, f"queue-{case}") as name:
            if delayed:
                later = await _python(system, "schedule", name, messages=delayed, delay_s=DAY_S)
                counted(later, delayed)
            found = await _run(system, amounts, "rate", name, waiting=waiting)
            await system.settle()
            found["rest_percent"] = 100 * sum(await system.cores_used(REST_S))
            found["mb"] = system.memory_mb()
        if figures:
            found["factor"] = found["nodes_cpu_us"] / figures["plain_nodes_cpu_us"]
        figures |= {f"{case}_{key}": value for key, value in found.items()}
    return figures


@asynccontextmanager
async def _queue(system: System, prefix: str, **settings: str) -> AsyncIterator[str]:
    """Yield the name of a new topic, which has a queue of the same name and with these settings."""
    async with system.topic(prefix, PARTITIONS) as name:
        if isinstance(system, KafkaWithShareGroups):
            await system.create_share_group(name)
        if isinstance(system, Platform):
            async with system.admin() as admin:
                await admin.create_queue(name, topic=name, settings={"lease.ms": "60s", **settings})
                yield name
                await admin.delete_queue(name)
        else:
            yield name


async def _run(
    system: System,
    amounts: Amounts,
    function: str,
    name: str,
    *,
    workers: int = WORKERS,
    prefetch: int = PREFETCH,
    java: bool = False,
    **more: float,
) -> Figures:
    arguments: dict[str, object] = {
        **more,
        "workers": workers,
        "prefetch": prefetch,
        # In each fill every worker must get messages, however they are spread over partitions.
        "warm_up": max(3 * workers * prefetch, WARM_UP_MESSAGES_MIN),
        "seconds": amounts.queue_s,
        "pids": system.pids(),
    }
    if isinstance(system, Platform) and not java:
        return await _python(system, function, name, **arguments)
    await rabbitmq.install_client()
    is_amqp = isinstance(system, rabbitmq.RabbitMq)
    arguments |= {
        "bootstrap": system.bootstrap if is_amqp else system.kafka_bootstrap,
        "topic": name,
        "protocol": "amqp" if is_amqp else "kafka",
        "warm_up_s": amounts.java_warm_up_s * WARM_UP_SHARE,
    }
    return await run_java(system, SOURCE, function, arguments, rabbitmq.LIBS)


async def _python(system: System, function: str, name: str, **arguments: object) -> Figures:
    arguments |= {"bootstrap": system.bootstrap, "topic": name}
    return await call("queue_workers", function, system.variables, **arguments)
