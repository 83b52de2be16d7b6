"""These clients use streamlog's Python library."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from typing import Any

from benchmarks.clients.arrow import to_arrow
from benchmarks.clients.crowd import crowd
from benchmarks.clients.history import replay, tail
from benchmarks.clients.one_at_a_time import one_at_a_time
from benchmarks.clients.process import Figures, main
from benchmarks.clients.readers import count, fan_out, seek
from benchmarks.events import chunks, json_events, keyed_events, values_of
from streamlog.client import Admin, Consumer, Producer

SILENCE_MS = 20_000


async def produce(bootstrap: str, topic: str, records: int, random_bytes: int = 0) -> Figures:
    """Produce values without keys, as fast as the client takes them."""
    return await _produce(bootstrap, topic, records, values_of(random_bytes))


async def produce_keyed(bootstrap: str, topic: str, records: int) -> Figures:
    """Produce events with keys, as fast as the client takes them."""
    return await _produce(bootstrap, topic, records, keyed_events())


async def _produce(bootstrap: str, topic: str, records: int, distinct: list[Any]) -> Figures:
    async with Producer(bootstrap) as producer:
        await producer.send(topic, b"connected")
        begin = time.perf_counter()
        for chunk in chunks(distinct, records):
            await producer.send_many(topic, chunk)
        await producer.flush()
        return {"records": records + 1, "records_per_s": records / (time.perf_counter() - begin)}


async def consume(bootstrap: str, topic: str, records: int) -> Figures:
    """Read `records` from the start of all partitions."""
    async with Consumer(bootstrap) as consumer:
        numbers = await consumer.partitions_for(topic)
        got = size = 0
        begin = time.perf_counter()
        consumer.assign([(topic, number) for number in numbers], start="earliest")
        while got < records:
            polled = await consumer.getmany(timeout_ms=SILENCE_MS)
            if not polled:
                break
            for batch in polled.values():
                got += len(batch)
                size += sum([len(record.value or b"") for record in batch])
        seconds = time.perf_counter() - begin
    return {"records": got, "bytes": size, "records_per_s": got / seconds}


async def single(
    bootstrap: str, topic: str, records: int, clients: int = 1, pids: Sequence[int] = ()
) -> Figures:
    """Have producers with their own connections each send one record at a time.

    A key holds each to one partition, so that none connects to another node while it is timed.
    """
    producers = [Producer(bootstrap, linger_ms=0) for _ in range(clients)]
    for producer in producers:
        await producer.writer(topic)
    senders = [partial(each.send, topic, key=b"%d" % n) for n, each in enumerate(producers)]
    return await one_at_a_time(senders, records, pids)


async def costs(bootstrap: str, topic: str, records: int) -> Figures:
    """Measure this thread's CPU time per record in `send_nowait` and in `async for`.

    The second figure includes everything else that the event loop does.
    """
    events = json_events()
    chunk = 256
    sent = spent = 0.0
    async with Producer(bootstrap) as producer:
        await producer.send(topic, events[0])
        while sent < records:
            begin = time.thread_time()
            for value in events[:chunk]:
                producer.send_nowait(topic, value, key=b"0123456789abcdef")
            spent += time.thread_time() - begin
            sent += chunk
            await producer.room()
            await asyncio.sleep(0.001)
    async with Admin(bootstrap) as admin, Consumer(bootstrap) as consumer:
        described = await admin.describe_topic(topic)
        consumer.assign([(topic, partition.partition) for partition in described.partitions])
        got = 0
        begin = time.thread_time()
        async for _ in consumer:
            got += 1
            if got == sent + 1:
                break
        read = time.thread_time() - begin
    return {"records": got, "send_nowait_us": spent / sent * 1e6, "async_for_us": read / got * 1e6}


if __name__ == "__main__":
    main(
        produce,
        produce_keyed,
        consume,
        single,
        crowd,
        costs,
        tail,
        replay,
        seek,
        count,
        fan_out,
        to_arrow,
    )
