"""These clients read a topic with one partition, for the growth curves."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Sequence
from statistics import median

from benchmarks.clients.process import Figures
from benchmarks.events import json_events
from benchmarks.processes import cpu_seconds
from benchmarks.summary import percentiles_ms
from streamlog.client import Consumer, Producer, TopicPartition
from streamlog.model.batch import CONTROL

SEEKS = 40
ONE_BATCH_BYTES = 65_536
"""This is less than a batch, so each batch comes alone. Reading ahead would delay the next seek."""


async def seek(bootstrap: str, topic: str, records: int) -> Figures:
    """Measure the time from a seek to its first record, by random offsets and then by time."""
    partition = TopicPartition(topic, 0)
    by_offset, by_time, found = [], [], []
    async with Consumer(
        bootstrap, prefetch_bytes=ONE_BATCH_BYTES, response_bytes=ONE_BATCH_BYTES
    ) as consumer:
        consumer.assign([partition], start="latest")
        for offset in random.Random(records).sample(range(records), SEEKS):
            begin = time.perf_counter()
            await consumer.seek(partition, offset)
            record = await consumer.getone()
            by_offset.append(time.perf_counter() - begin)
            if record is None or record.offset != offset:
                raise RuntimeError(f"a seek to offset {offset} found {record}")
            found.append(record.timestamp_ms)
        for timestamp_ms in found:
            begin = time.perf_counter()
            await consumer.seek_to_time({partition: timestamp_ms})
            record = await consumer.getone()
            by_time.append(time.perf_counter() - begin)
            if record is None or record.timestamp_ms != timestamp_ms:
                raise RuntimeError(f"a seek to time {timestamp_ms} found {record}")
    return {"by_offset_ms": median(by_offset) * 1e3, "by_time_ms": median(by_time) * 1e3}


async def count(bootstrap: str, topic: str) -> Figures:
    """Fetch all batches, and count their records without decoding them."""
    partition = TopicPartition(topic, 0)
    records = 0
    async with Consumer(bootstrap) as consumer:
        end = (await consumer.end_offsets([partition]))[partition]
        consumer.assign([partition], start="earliest")
        async for stored in consumer.stored_batches():
            if not stored.batch.format_and_flags & CONTROL:
                records += stored.batch.record_count
            if stored.end_offset >= end:
                break
    return {"records": records}


async def fan_out(
    bootstrap: str, topic: str, records: int, clients: int, pids: Sequence[int]
) -> Figures:
    """Measure independent consumers. A record is sent when all have the previous one."""

    async def deliver(value: bytes) -> float:
        begin = time.perf_counter()
        await producer.send(topic, value)
        for record in await asyncio.gather(*(each.getone() for each in consumers)):
            if record is None or record.value != value:
                raise RuntimeError(f"{value!r} was sent, {record} came")
        return time.perf_counter() - begin

    values = json_events()[:records]
    async with Producer(bootstrap, linger_ms=0) as producer:
        consumers = [await Consumer(bootstrap).__aenter__() for _ in range(clients)]
        for consumer in consumers:
            consumer.assign([(topic, 0)], start="earliest")
        await deliver(b"connected")
        cpu = cpu_seconds(pids)
        latencies = [await deliver(value) for value in values]
        cpu = cpu_seconds(pids) - cpu
    return {"nodes_cpu_us": cpu / (records * clients) * 1e6, **percentiles_ms(latencies)}
