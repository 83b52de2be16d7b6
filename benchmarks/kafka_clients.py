"""Workloads that give Kafka and this platform the same clients, with the same settings."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from benchmarks.clients.kafka import UNBATCHED
from benchmarks.clients.process import Figures, call
from benchmarks.events import json_events
from benchmarks.peers import kafka
from benchmarks.platform import Platform
from benchmarks.processes import output_of
from benchmarks.system import System, counted
from benchmarks.workloads import PARTITIONS, Amounts

JAVA, CONFLUENT = "java", "confluent"
SOURCE = Path(__file__).with_name("clients") / "KafkaClients.java"
HEAP_MAX = "-Xmx3g"
"""Hundreds of share consumers need more than a broker has."""
BATCHED = {"acks": "all", "linger.ms": 5, "batch.size": 256 << 10, "enable.idempotence": True}
ZSTD_LEVEL = {JAVA: "compression.zstd.level", CONFLUENT: "compression.level"}
WITHOUT_PAUSES = {
    JAVA: {"fetch.max.wait.ms": 10},
    CONFLUENT: {"fetch.wait.max.ms": 10, "fetch.queue.backoff.ms": 10},
}
"""Else a full queue, or a partition that is read to its end, holds the others up."""


async def bulk(system: System, amounts: Amounts, client: str, compression: str) -> Figures:
    """JSON events in batches, then read from the start."""
    settings = BATCHED | {"compression.type": compression, ZSTD_LEVEL[client]: 1}
    async with system.topic(f"{client}-{compression}", PARTITIONS) as topic:
        run = partial(_run, system, amounts, client, topic=topic)
        sent = await run("produce", records=amounts.events // 2, settings=settings)
        await system.settle()
        read = await run("consume", records=sent["records"], settings=WITHOUT_PAUSES[client])
    return sent | {f"read_{key}": value for key, value in counted(read, sent["records"]).items()}


async def crowd(system: System, amounts: Amounts, client: str, clients: int) -> Figures:
    """Independent producers, each one record at a time."""
    records, partitions = (amounts.singles, 1) if clients == 1 else (amounts.crowd, PARTITIONS)
    async with system.topic(f"{client}-{clients}", partitions) as topic:
        run = partial(_run, system, amounts, client, topic=topic)
        sent = await run("crowd", records=records, clients=clients, settings=UNBATCHED)
        await system.read_back(topic, sent["records"])
    return sent


async def _run(
    system: System, amounts: Amounts, client: str, function: str, **arguments: object
) -> Figures:
    arguments["pids"] = system.pids()
    if client == CONFLUENT:
        return await call("kafka", function, {}, bootstrap=_bootstrap(system), **arguments)
    arguments["warm_up_s"] = amounts.java_warm_up_s
    return await run_java(system, SOURCE, function, arguments)


async def run_java(
    system: System, source: Path, function: str, arguments: Mapping[str, object], *libs: Path
) -> Figures:
    """A function of a client in Java, with Kafka's jars and those in `libs`."""
    await kafka.install()
    values = system.directory / "events.txt"
    values.write_bytes(b"\n".join(json_events()))
    given = json.dumps({**arguments, "bootstrap": _bootstrap(system), "values": str(values)})
    jars = ":".join(f"{folder}/*" for folder in (kafka.LIBS, *libs))
    command = ["java", "-cp", jars, *kafka.Kafka.flags, HEAP_MAX, str(source), function, given]
    return Figures(json.loads((await output_of(source.name, command)).splitlines()[-1]))


def _bootstrap(system: System) -> str:
    return system.kafka_bootstrap if isinstance(system, Platform) else system.bootstrap
