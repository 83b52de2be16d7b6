"""This module runs Kafka's Java client and confluent-kafka against Kafka or against streamlog.

Both systems get the same settings, and only `bootstrap.servers` differs.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from benchmarks.clients.kafka import WITHOUT_PAUSES
from benchmarks.clients.process import Figures, call
from benchmarks.events import values_of
from benchmarks.peers import kafka
from benchmarks.processes import output_of
from benchmarks.system import System, counted

JAVA, CONFLUENT = "java", "confluent"
SOURCE = Path(__file__).with_name("clients") / "KafkaClients.java"
HEAP_MAX = "-Xmx3g"
"""Hundreds of share consumers need a larger heap than a broker has."""
BATCHED = {"acks": "all", "linger.ms": 5, "batch.size": 256 << 10, "enable.idempotence": True}
ZSTD_LEVEL = {JAVA: "compression.zstd.level", CONFLUENT: "compression.level"}
CONSUMER_SETTINGS = {JAVA: {"fetch.max.wait.ms": 10}, CONFLUENT: WITHOUT_PAUSES}


def batched(client: str, compression: str) -> dict[str, object]:
    """Return the settings of a producer that is tuned for throughput."""
    return BATCHED | {"compression.type": compression, ZSTD_LEVEL[client]: 1}


async def consume(
    system: System, client: str, warm_up_s: float, topic: str, written: float
) -> Figures:
    """Consume from the start. Raises RuntimeError unless `written` records arrive."""
    arguments = {"topic": topic, "records": int(written), "settings": CONSUMER_SETTINGS[client]}
    return counted(await run(system, client, warm_up_s, "consume", arguments), written)


async def run(
    system: System, client: str, warm_up_s: float, function: str, arguments: Mapping[str, object]
) -> Figures:
    """Run "produce", "consume" or "crowd". The Java client first works untimed for `warm_up_s`."""
    arguments = {**arguments, "pids": system.pids(), "bootstrap": system.kafka_bootstrap}
    if client == CONFLUENT:
        return await call("kafka", function, {}, **arguments)
    return await run_java(system, SOURCE, function, {**arguments, "warm_up_s": warm_up_s})


async def run_java(
    system: System, source: Path, function: str, arguments: Mapping[str, Any], *libs: Path
) -> Figures:
    """Run a function of a Java client, with Kafka's jars and those in `libs`."""
    await kafka.install()
    values = values_of(size := arguments.get("random_bytes", 0))
    if size:  # The file has lines of text. Without compression, they cost what any bytes cost.
        values = [base64.b64encode(value)[:size] for value in values]
    file = system.directory / "values.txt"
    file.write_bytes(b"\n".join(values))
    given = json.dumps({**arguments, "values": str(file)})
    jars = ":".join(f"{folder}/*" for folder in (kafka.LIBS, *libs))
    classes = system.directory / source.stem
    if not (classes / f"{source.stem}.class").exists():  # Compiling takes seconds.
        await output_of(
            "javac", ["javac", "-proc:none", "-cp", jars, "-d", str(classes), str(source)]
        )
    java = ["java", "-cp", f"{classes}:{jars}", *kafka.Kafka.flags, HEAP_MAX]
    command = [*java, source.stem, function, given]
    return Figures(json.loads((await output_of(source.name, command)).splitlines()[-1]))
