"""These workloads measure the cleaner. Both systems get the same data from the same client.

Each fills one partition with compaction switched off, closes its last segment, and then switches
compaction on. Afterwards it checks that exactly the latest record of each key is left.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from statistics import mean

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from benchmarks.cleaners import CHECK_MS, CleaningKafka, CleaningPlatform, Pass
from benchmarks.clients.history import RECORDS_PER_S
from benchmarks.clients.kafka import UNBATCHED
from benchmarks.clients.process import Figures, call
from benchmarks.events import EVENT_BYTES
from benchmarks.kafka_drivers import CONFLUENT, batched
from benchmarks.processes import cpu_seconds, peak_watch
from benchmarks.summary import percentiles_ms
from benchmarks.system import counted
from benchmarks.workloads import Amounts

Cleaning = CleaningPlatform | CleaningKafka

SINGLE_RECORDS = {**UNBATCHED, "batch.num.messages": 1, "queue.buffering.max.messages": 500}
MANY_KEYS = 10_000_000
SEGMENT_BYTES = 256 << 20
"""This is streamlog's default. Kafka's is 1 GiB."""
FREEING_S = 3.0
"""The old segments are deleted within this time after the last pass."""


@dataclass(slots=True)
class Changelog:
    """A filled partition that is not compacted yet."""

    system: Cleaning
    topic: str
    records: int
    bytes: float = 0
    restored: Figures = field(default_factory=dict)
    """The figures of reading the compacted partition, once the context has ended."""

    async def compact(self) -> list[list[Pass]]:
        """Switch compaction on, wait until all replicas are compacted, and return their passes."""
        await self.configure({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"})
        while True:
            await asyncio.sleep(0.1)
            passes = self.system.passes(self.topic)
            if all(each and each[-1].end_offset >= self.records for each in passes):
                return passes

    async def configure(self, settings: Mapping[str, object]) -> None:
        """Change the topic's settings."""
        entry = partial(ConfigEntry, incremental_operation=AlterConfigOpType.SET)
        entries = [entry(name, str(value)) for name, value in settings.items()]
        resource = ConfigResource("topic", self.topic, incremental_configs=entries)
        admin = AdminClient({"bootstrap.servers": self.system.kafka_bootstrap, "log_level": 0})
        await asyncio.wrap_future(admin.incremental_alter_configs([resource])[resource])

    async def close_segment(self) -> None:
        """Close the active segment, because Kafka does not clean that one."""
        await self.configure({"segment.ms": 1_000})
        await asyncio.sleep(1 + 2 * CHECK_MS / 1e3)
        producer = Producer({"bootstrap.servers": self.system.kafka_bootstrap})
        producer.produce(self.topic, b"", b"end")
        await asyncio.to_thread(producer.flush)
        await self.configure({"segment.ms": 86_400_000})


@asynccontextmanager
async def changelog(
    system: Cleaning,
    records: int,
    keys: int,
    settings: Mapping[str, object],
    value_bytes: int = EVENT_BYTES,
) -> AsyncIterator[Changelog]:
    """Yield a changelog once the nodes are idle. Raises RuntimeError unless it ends up compacted."""
    async with system.topic("changelog", 1) as topic:
        log = Changelog(system, topic, records)
        client = partial(call, "changelog", bootstrap=system.kafka_bootstrap, topic=topic)
        await log.configure({"segment.bytes": SEGMENT_BYTES})
        written = await client(
            "fill", {}, records=records, keys=keys, value_bytes=value_bytes, settings=settings
        )
        log.bytes = written["bytes"]
        await log.close_segment()
        await system.settle()
        yield log
        await system.settle()
        log.restored = counted(await client("restore", {}, end=records, pids=system.pids()), keys)
        if log.restored["offsets"] != written["offsets"]:
            raise RuntimeError("compaction did not keep the latest record of each key")


async def rate(system: Cleaning, amounts: Amounts, compression: str | None) -> Figures:
    """Compact two records per key. Without `compression`, each record is a batch of its own."""
    records = amounts.changelog if compression else amounts.changelog // 25
    settings = batched(CONFLUENT, compression) if compression else SINGLE_RECORDS
    if isinstance(system, CleaningKafka) and compression not in system.warmed_up:
        system.warmed_up.add(compression)
        await rate(system, amounts, compression)  # The JVM compiles the cleaner's code meanwhile.
    async with changelog(system, records, records // 2, settings) as log:
        cpu_s = cpu_seconds(system.pids())
        seconds = _working_seconds(await log.compact())
        cpu_s = cpu_seconds(system.pids()) - cpu_s
    return {
        "mb_per_s": log.bytes / seconds / 1e6,
        "nodes_cpu_us": cpu_s / records * 1e6,
        "restore_per_s": log.restored["records_per_s"],
    }


async def latency(system: Cleaning, amounts: Amounts) -> Figures:
    """Measure a producer's p99 latency before its partition is compacted, and meanwhile."""
    records, settings = amounts.changelog, batched(CONFLUENT, "none")
    async with changelog(system, records, records // 2, settings) as log:
        stop = threading.Event()
        sending = asyncio.create_task(asyncio.to_thread(_send_steadily, log, stop))
        try:
            await asyncio.sleep(1)  # The producer connects.
            quiet_from_s = time.time()
            await asyncio.sleep(amounts.cleaner_quiet_s)
            passes = await log.compact()
            await asyncio.sleep(FREEING_S)
        finally:
            stop.set()
            sent = await sending
    begin_s, end_s = min(each[0].begin_s for each in passes), max(each[-1].end_s for each in passes)
    quiet_to_s = quiet_from_s + amounts.cleaner_quiet_s
    alone = percentiles_ms(took for at, took in sent if quiet_from_s <= at < quiet_to_s)["p99_ms"]
    cleaning = percentiles_ms(took for at, took in sent if begin_s <= at < end_s)["p99_ms"]
    return {
        "alone": alone,
        "freeing": percentiles_ms(took for at, took in sent if begin_s <= at)["p99_ms"],
        "cleaning": cleaning,
        "factor": cleaning / alone,
        "mb_per_s": log.bytes / _working_seconds(passes) / 1e6,
    }


async def many_keys(system: CleaningPlatform, _: Amounts) -> Figures:
    """Compact MANY_KEYS keys with short values, and measure by how much a node's memory grows."""
    records, settings = MANY_KEYS * 11 // 10, batched(CONFLUENT, "zstd")
    async with changelog(system, records, MANY_KEYS, settings, value_bytes=16) as log:
        growth_mb = [peak_watch(pid) for pid in system.pids()]
        passes = await log.compact()
        extra_mb = max(each() for each in growth_mb)
    return {"extra_mb": extra_mb, "seconds": _working_seconds(passes), "passes": len(passes[0])}


def _working_seconds(passes: list[list[Pass]]) -> float:
    """Return the time that a node's passes took together, as the mean of the nodes."""
    return mean(sum(each.end_s - each.begin_s for each in of_node) for of_node in passes)


def _send_steadily(log: Changelog, stop: threading.Event) -> list[tuple[float, float]]:
    """Send records at a fixed rate, acknowledged or not. Return when each was sent, and its latency."""
    producer = Producer({"bootstrap.servers": log.system.kafka_bootstrap, **UNBATCHED})
    sent: list[tuple[float, float]] = []

    def note(at_s: float, error: KafkaError | None, _: Message) -> None:
        if error is not None:
            raise KafkaException(error)
        sent.append((at_s, time.time() - at_s))

    due_s = time.time()
    while not stop.is_set():
        producer.produce(
            log.topic, bytes(EVENT_BYTES), b"live", on_delivery=partial(note, time.time())
        )
        due_s += 1 / RECORDS_PER_S
        while (left_s := due_s - time.time()) > 0:
            producer.poll(max(left_s, 0.001))
    producer.flush()
    return sent
