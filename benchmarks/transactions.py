"""This workload gives Kafka and streamlog the same transactional producer."""

from __future__ import annotations

from benchmarks.clients.process import Figures, call
from benchmarks.kafka_drivers import JAVA, SOURCE, batched, run_java
from benchmarks.peers.kafka import Kafka
from benchmarks.system import System, counted
from benchmarks.workloads import PARTITIONS, Amounts

SIZES = (1, 100, 10_000)
WARM_UP_CLIENTS = 16
WARM_UP_SHARE = 1 / 4
"""Kafka's transactions get this part of the time of its general warm-up."""


async def rate(system: System, amounts: Amounts, client: str, size: int) -> Figures:
    """Have one producer commit one transaction of `size` records at a time."""
    if isinstance(system, Kafka):
        await _prepare(system, amounts)
    async with system.topic(f"{client}-transactions-{size}", PARTITIONS) as topic:
        where = {"bootstrap": system.kafka_bootstrap, "topic": topic}
        settings = batched(client, "none") | {"linger.ms": 0, "transactional.id": topic}
        arguments = {**where, "size": size, "seconds": amounts.transactions_s}
        arguments |= {"settings": settings, "pids": system.pids()}
        if client == JAVA:
            arguments["warm_up_s"] = amounts.java_warm_up_s
            sent = await run_java(system, SOURCE, "transact", arguments)
        else:
            sent = await call("transactions", "transact", {}, **arguments)
        await system.until_idle()  # Kafka answers a commit before it has written the markers.
        counted(await call("transactions", "count_committed", {}, **where), sent["records"])
    return sent | {
        "per_s": sent["records_per_s"] / size,
        **{key: sent[key] * size for key in ("client_cpu_us", "nodes_cpu_us")},
    }


async def _prepare(kafka: Kafka, amounts: Amounts) -> None:
    """Have the JVM compile Kafka's code for transactions, and set the durability of this turn."""
    if not kafka.has_had_transactions:
        async with kafka.topic("transactions-warm-up", PARTITIONS) as topic:
            where = {"bootstrap": kafka.kafka_bootstrap, "topic": topic}
            seconds = amounts.server_warm_up_s * WARM_UP_SHARE
            await call(
                "transactions", "warm_up", {}, **where, clients=WARM_UP_CLIENTS, seconds=seconds
            )
        kafka.has_had_transactions = True
    await kafka.flush_transaction_log_like_topics()
