"""This module measures three real nodes with many stored queues, which AMQP clients declare.

    python -m benchmarks.stored_queues 10000 --used 1000

It prints one line for each step. The CPU time and the memory are those of the busiest node. To *use*
a queue is to publish a message with a confirm, to get that message, and to acknowledge it.
"""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import cycle, islice
from typing import Any, Final
from urllib.parse import urlsplit

from pamqp import body, commands, frame, header

from benchmarks.local_nodes import local_nodes
from benchmarks.many_queues import CALLS_AT_ONCE, IDLE_S, SAMPLE, measure
from benchmarks.processes import run_and_exit
from streamlog.tools.local_cluster import LocalCluster

SETTLE_S: Final = 10


class Channel:
    """A connection with one channel. It needs far less CPU time than a client library."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self.writer = reader, writer

    @classmethod
    async def open(cls, url: str) -> Channel:
        """Connect to a node, and turn confirms on."""
        address = urlsplit(url)
        channel = cls(*await asyncio.open_connection(address.hostname, address.port))
        await channel._call(0, header.ProtocolHeader())
        tune = await channel._call(0, commands.Connection.StartOk(response="\0guest\0guest"))
        tuned = commands.Connection.TuneOk(tune.channel_max, tune.frame_max, heartbeat=0)
        await channel._call(0, tuned, commands.Connection.Open())
        await channel._call(1, commands.Channel.Open())
        await channel._call(1, commands.Confirm.Select())
        return channel

    async def declare(self, name: str) -> None:
        """Declare a durable queue."""
        await self._call(1, commands.Queue.Declare(queue=name, durable=True))

    async def use(self, name: str) -> None:
        """Pass one message through a queue."""
        content = header.ContentHeader(body_size=1), body.ContentBody(b"m")
        await self._call(1, commands.Basic.Publish(routing_key=name), *content)
        got = await self._call(1, commands.Basic.Get(queue=name))
        if not isinstance(got, commands.Basic.GetOk):
            raise TypeError(f"{name} has lost its message")
        for _ in content:
            await self._read()
        self.writer.write(frame.marshal(commands.Basic.Ack(got.delivery_tag or 0), 1))

    async def _call(self, channel: int, *frames: Any) -> Any:
        self.writer.write(b"".join([frame.marshal(each, channel) for each in frames]))
        answer = await self._read()
        if answer.name.endswith((".Close", ".Nack")):
            raise RuntimeError(f"{frames[0].name} was answered with {answer.name} {dict(answer)}")
        return answer

    async def _read(self) -> Any:
        start = await self._reader.readexactly(7)
        rest = await self._reader.readexactly(int.from_bytes(start[3:]) + 1)
        return frame.unmarshal(start + rest)[2]


async def _for_each(
    urls: Sequence[str], call: Callable[[Channel, str], Awaitable[None]], names: Sequence[str]
) -> None:
    waiting = iter(names)

    async def work(url: str) -> None:
        channel = await Channel.open(url)
        for name in waiting:
            await call(channel, name)
        channel.writer.close()

    await asyncio.gather(*map(work, islice(cycle(urls), CALLS_AT_ONCE)))


async def _steps(cluster: LocalCluster, count: int, used: int) -> None:
    names, urls = [f"queue-{number}" for number in range(count)], [*cluster.amqp_urls.values()]

    async def fail_over(among: list[str]) -> None:
        cluster.kill(1)
        sample = among[:: max(1, len(among) // SAMPLE)]
        await measure(
            cluster, f"kill a node, use {len(sample):,}", _for_each(urls[1:], Channel.use, sample)
        )

    await measure(cluster, f"declare {count:,}", _for_each(urls, Channel.declare, names))
    if used:
        await measure(cluster, f"use {used:,}", _for_each(urls, Channel.use, names[-used:]))
        await measure(cluster, "settle", asyncio.sleep(IDLE_S))
    await fail_over(names[-used:])
    await measure(cluster, "settle", asyncio.sleep(SETTLE_S))


async def main(count: int, used: int) -> int:
    """Run all steps on a new cluster, and return the exit code."""
    async with local_nodes(3, amqp=True) as cluster:
        await _steps(cluster, count, used)
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m benchmarks.stored_queues", description=__doc__)
    parser.add_argument("queues", type=int, help="The number of queues to declare.")
    parser.add_argument(
        "--used", type=int, default=0, help="How many of them are used before a node is killed."
    )
    arguments = parser.parse_args()
    run_and_exit(main(arguments.queues, min(arguments.used, arguments.queues)))
