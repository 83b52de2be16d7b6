"""This client declares queues and publishes over AMQP 0-9-1, for RabbitMQ and streamlog alike.

It uses only pika's codec, so that a connection costs one socket and the client adds little time.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import cycle
from typing import Any

from pika import frame
from pika.spec import Basic, BasicProperties, Channel, Confirm, Connection, Queue

from benchmarks.clients.process import Figures, main
from benchmarks.processes import resident_mb, stopwatch
from benchmarks.summary import percentiles_ms

BODY = bytes(166)
AT_ONCE = 30
"""This many connections declare queues at the same time."""
REST_S = 5.0
WARM_UP_CALLS = 100


@dataclass(frozen=True, slots=True)
class Client:
    """A client is a connection with one channel and no heartbeats."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    @classmethod
    async def connect(cls, address: str) -> Client:
        host, port = address.split(":")
        client = cls(*await asyncio.open_connection(host, port))
        client.writer.write(frame.ProtocolHeader().marshal())
        await client.answer()
        tune = await client.call(Connection.StartOk({}, "PLAIN", "\0guest\0guest"), 0)
        client.writer.write(frame.Method(0, Connection.TuneOk(1, tune.frame_max, 0)).marshal())
        await client.call(Connection.Open(), 0)
        await client.call(Channel.Open())
        return client

    async def call(self, method: Any, channel: int = 1) -> Any:
        self.writer.write(frame.Method(channel, method).marshal())
        return await self.answer()

    async def publish(self, exchange: str, key: str) -> None:
        """Publish a message, and wait for its confirm or its delivery."""
        self.writer.write(
            frame.Method(1, Basic.Publish(0, exchange, key, mandatory=True)).marshal()
            + frame.Header(1, len(BODY), BasicProperties(delivery_mode=2)).marshal()
            + frame.Body(1, BODY).marshal()
        )
        await self.answer()

    async def answer(self) -> Any:
        """Return the next method. Raises RuntimeError if it is a refusal."""
        found = None
        while not isinstance(found, frame.Method):
            start = await self.reader.readexactly(7)
            rest = await self.reader.readexactly(int.from_bytes(start[3:]) + 1)
            _, found = frame.decode_frame(start + rest)
        if type(found.method) in {Connection.Close, Channel.Close, Basic.Nack, Basic.Return}:
            raise RuntimeError(f"the broker answered {found.method}")
        return found.method


async def bind_quorum_queue(addresses: Sequence[str], queue: str, key: str) -> Figures:
    client = await Client.connect(addresses[0])
    await client.call(Queue.Declare(0, queue, durable=True, arguments={"x-queue-type": "quorum"}))
    await client.call(Queue.Bind(0, queue, "amq.topic", key))
    return {}


async def delete(addresses: Sequence[str], queue: str) -> Figures:
    deleted = await (await Client.connect(addresses[0])).call(Queue.Delete(queue=queue))
    return {"records": deleted.message_count}


async def declare_and_delete(addresses: Sequence[str], seconds: float) -> Figures:
    """Use all nodes in turn, because only one of them leads the metadata."""
    clients = cycle([await Client.connect(address) for address in addresses])

    async def once() -> None:
        client = next(clients)
        declared = await client.call(Queue.Declare(exclusive=True))
        await client.call(Queue.Delete(queue=declared.queue))

    return await _repeat(once, seconds, [])


async def hold(addresses: Sequence[str], queues: int, durable: bool, pids: list[int]) -> Figures:
    """Give each connection two queues with a consumer, and pass one message through each queue."""
    clients, numbers, begin = [], iter(range(queues // 2)), time.perf_counter()

    async def add_clients() -> None:
        for number in numbers:
            clients.append(client := await Client.connect(addresses[number % len(addresses)]))
            for name in f"first-{number}", f"second-{number}":
                await client.call(Queue.Declare(queue=name, durable=durable, exclusive=not durable))
                await client.call(Basic.Consume(queue=name, no_ack=True))
                await client.publish("", name)

    await asyncio.gather(*(add_clients() for _ in range(AT_ONCE)))
    seconds = time.perf_counter() - begin
    await asyncio.sleep(REST_S)
    mb = max(map(resident_mb, pids))
    for client in clients:  # The figure counts only if the broker has kept every connection.
        await client.call(Basic.Qos())
    return {"mb": mb, "queues": queues, "connections": len(clients), "seconds": seconds}


async def publish_past(
    addresses: Sequence[str], queues: int, seconds: float, pids: list[int]
) -> Figures:
    """Publish one confirmed message at a time to one queue, without and with other queues."""

    async def add_queues(numbers: range, kind: str) -> None:
        client = await Client.connect(addresses[numbers.start % len(addresses)])
        for name in map(str, numbers):
            await client.call(
                Queue.Declare(queue=name, durable=True, arguments={"x-queue-type": kind})
            )
            await client.call(Queue.Bind(0, name, "amq.topic", f"orders.{name}.*"))
        await client.call(Connection.Close(200, "", 0, 0), 0)

    async def measure() -> Figures:
        await asyncio.sleep(REST_S)
        return await _repeat(lambda: sender.publish("amq.topic", "orders.0.new"), seconds, pids)

    sender = await Client.connect(addresses[0])
    await sender.call(Confirm.Select())
    await add_queues(range(1), "quorum")
    alone = await measure()
    shares = [range(first + 1, queues + 1, AT_ONCE) for first in range(AT_ONCE)]
    await asyncio.gather(*(add_queues(share, "classic") for share in shares))
    among = await measure()
    return {
        "queues": queues,
        "alone_cpu_us": alone["nodes_cpu_us"],
        "among_cpu_us": among["nodes_cpu_us"],
        "factor": among["nodes_cpu_us"] / alone["nodes_cpu_us"],
    }


async def _repeat(once: Callable[[], Awaitable[None]], seconds: float, pids: list[int]) -> Figures:
    for _ in range(WARM_UP_CALLS):
        await once()
    stop, end, times = stopwatch(pids), time.perf_counter() + seconds, []
    while (begin := time.perf_counter()) < end:
        await once()
        times.append(time.perf_counter() - begin)
    return stop(len(times)) | percentiles_ms(times)


if __name__ == "__main__":
    main(bind_quorum_queue, delete, declare_and_delete, hold, publish_past)
