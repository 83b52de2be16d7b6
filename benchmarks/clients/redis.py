"""This client appends to a Redis stream, for Redis and streamlog alike.

It sends prepared bytes, because redis-py would cost more CPU time than the servers that it measures.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import cycle, islice
from typing import Any

import uvloop
from redis import Redis

from benchmarks.clients.process import Figures, main
from benchmarks.processes import stopwatch

VALUE = b"x" * 100
WARM_UP_S = 1.0


class Writer(asyncio.Protocol):
    """A writer repeats its command after each id that it gets, and closes after any other reply."""

    def __init__(self, command: bytes) -> None:
        self._command, self.reply = command, b""
        self.done, self.running, self.closed = 0, True, asyncio.Event()

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        transport.write(self._command)

    def data_received(self, data: bytes) -> None:
        self.reply += data
        if not self.reply.startswith(b"$"):
            self._transport.close()
        elif self.reply.count(b"\n") == 2:
            self.reply, self.done = b"", self.done + 1
            if self.running:
                self._transport.write(self._command)
            else:
                self._transport.close()

    def connection_lost(self, _: Exception | None) -> None:
        self.closed.set()


async def append(
    addresses: Sequence[str], key: str, clients: int, seconds: float, pids: Sequence[int]
) -> Figures:
    """Have each client send one XADD at a time, and wait for the last replies."""
    words = b"XADD", key.encode(), b"*", b"value", VALUE
    command = b"*5\r\n" + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
    loop, writers = asyncio.get_running_loop(), []
    for address in islice(cycle(addresses), clients):
        host, port = address.split(":")
        writers.append((await loop.create_connection(lambda: Writer(command), host, int(port)))[1])
    while not all(each.done or each.closed.is_set() for each in writers):
        await asyncio.sleep(0.01)
    await asyncio.sleep(WARM_UP_S)
    before, stop = sum(each.done for each in writers), stopwatch(pids)
    await asyncio.sleep(seconds)
    for each in writers:
        if each.closed.is_set():
            raise RuntimeError(f"A connection ended after the reply {each.reply!r}.")
        each.running = False
    figures = stop(sum(each.done for each in writers) - before)
    for each in writers:
        await each.closed.wait()
    return figures | {"records": sum(each.done for each in writers)}


def delete(addresses: Sequence[str], key: str) -> Figures:
    """Delete the stream, and return the number of entries that it had."""
    pipeline = Redis.from_url(f"redis://{addresses[0]}").pipeline(transaction=False)
    pipeline.xlen(key)
    pipeline.delete(key)
    return {"records": pipeline.execute()[0]}


if __name__ == "__main__":
    main(append, delete, new_loop=uvloop.new_event_loop)
