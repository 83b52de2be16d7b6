"""These workloads give Kafka and streamlog the same clients, with the same settings."""

from __future__ import annotations

from benchmarks.clients.kafka import UNBATCHED
from benchmarks.clients.process import Figures
from benchmarks.kafka_drivers import batched, consume, run
from benchmarks.system import System
from benchmarks.workloads import PARTITIONS, Amounts


async def bulk(system: System, amounts: Amounts, client: str, compression: str) -> Figures:
    """Produce JSON events in batches, and then read them from the start."""
    settings, warm_up_s = batched(client, compression), amounts.java_warm_up_s
    async with system.topic(f"{client}-{compression}", PARTITIONS) as topic:
        counts = {"records": amounts.kafka_events, "untimed": amounts.events // 20}
        arguments = {"topic": topic, **counts, "settings": settings}
        sent = await run(system, client, warm_up_s, "produce", arguments)
        await system.settle()
        read = await consume(system, client, warm_up_s, topic, sent["records"])
    return sent | {f"read_{key}": value for key, value in read.items()}


async def crowd(system: System, amounts: Amounts, client: str, clients: int) -> Figures:
    """Have independent producers each send one record at a time."""
    records, partitions = (amounts.singles, 1) if clients == 1 else (amounts.crowd, PARTITIONS)
    async with system.topic(f"{client}-{clients}", partitions) as topic:
        arguments = {"topic": topic, "records": records, "clients": clients, "settings": UNBATCHED}
        arguments["seconds_max"] = amounts.crowd_s_max
        sent = await run(system, client, amounts.java_warm_up_s, "crowd", arguments)
        await system.read_back(topic, sent["records"])
    return sent
