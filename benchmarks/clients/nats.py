"""These clients use nats-py. A topic is a JetStream stream with one subject of the same name."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial

import nats
from nats.aio.msg import Msg

from benchmarks.clients.one_at_a_time import one_at_a_time
from benchmarks.clients.process import Figures, main
from benchmarks.events import chunks, values_of

PATIENCE_S = 20.0


async def produce(bootstrap: str, topic: str, records: int, random_bytes: int = 0) -> Figures:
    """Produce with as many unacknowledged records as nats-py allows by default."""
    values = values_of(random_bytes)
    async with await nats.connect(await _leader(bootstrap, topic)) as connection:
        stream = connection.jetstream()
        begin = time.perf_counter()
        acknowledgements = [
            await stream.publish_async(topic, value)
            for chunk in chunks(values, records)
            for value in chunk
        ]
        for acknowledgement in acknowledgements:
            await acknowledgement
        return {"records": records, "records_per_s": records / (time.perf_counter() - begin)}


async def consume(bootstrap: str, topic: str, records: int) -> Figures:
    """Read from the start with an ordered push consumer, which acknowledges nothing."""
    got = size = 0
    done = asyncio.Event()

    async def on_message(message: Msg) -> None:
        nonlocal got, size
        got += 1
        size += len(message.data)
        if got >= records:
            done.set()

    async with await nats.connect(await _leader(bootstrap, topic)) as connection:
        begin = time.perf_counter()
        await connection.jetstream().subscribe(topic, cb=on_message, ordered_consumer=True)
        await done.wait()
        seconds = time.perf_counter() - begin
    return {"records": got, "bytes": size, "records_per_s": got / seconds}


async def single(bootstrap: str, topic: str, records: int) -> Figures:
    """Send one record at a time, each after the previous one is acknowledged."""
    return await crowd(bootstrap, topic, records, 1)


async def crowd(
    bootstrap: str, topic: str, records: int, clients: int, pids: Sequence[int] = ()
) -> Figures:
    """Have independent connections each send one record at a time."""
    leader = await _leader(bootstrap, topic)
    async with AsyncExitStack() as stack:
        senders = []
        for _ in range(clients):
            connection = await stack.enter_async_context(await nats.connect(leader))
            senders.append(partial(connection.jetstream(timeout=PATIENCE_S).publish, topic))
        return await one_at_a_time(senders, records, pids)


async def _leader(bootstrap: str, topic: str) -> str:
    """Return the address of the stream's leader. Any other server would add a hop."""
    addresses = bootstrap.split(",")
    async with await nats.connect(addresses) as connection:
        cluster = (await connection.jetstream().stream_info(topic)).cluster
    if cluster is None or not cluster.leader:
        raise RuntimeError(f"the stream {topic} has no leader")
    return addresses[int(cluster.leader) - 1]  # servers are named by their numbers


if __name__ == "__main__":
    main(produce, consume, single, crowd)
