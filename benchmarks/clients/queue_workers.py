"""Workers of a queue, with this platform's Python library. QueueWorkers.java does the same for others.

Work comes in rounds. Each worker takes its first messages and waits, until the queue is filled and all
workers have some; then they empty it. So neither publishing nor connecting is timed.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from benchmarks.clients.process import Figures, main
from benchmarks.events import json_events
from benchmarks.processes import stopwatch
from benchmarks.summary import percentiles_ms
from streamlog.client import Client, Producer, Queue

STAMP_BYTES = 20
"""A value begins with the nanosecond of its publishing, which also tells it from others."""
TIMED_SHARE = 0.9
"""Of a round; in the rest some workers have nothing left to do."""
SCHEDULED_AT_ONCE = 100


class Workers:
    """Each has connections of its own, takes up to `prefetch` messages, and acknowledges them."""

    def __init__(self, bootstrap: str, topic: str, workers: int, prefetch: int) -> None:
        self._topic, self._events = topic, json_events()
        self._producer = Producer(bootstrap, linger_ms=0)
        self._stamp_ns = self._held = self.published = 0
        self._open = asyncio.Event()
        self.latencies_ns: dict[int, int] = {}
        """By stamp, of the messages that were acknowledged."""
        self._tasks = [
            asyncio.create_task(self._work(Queue(bootstrap, topic, prefetch=prefetch), prefetch))
            for _ in range(workers)
        ]

    async def _work(self, queue: Queue, prefetch: int) -> None:
        while True:
            messages = await queue.receive(prefetch)
            now_ns = time.monotonic_ns()
            stamps = [int((each.value or b"")[:STAMP_BYTES]) for each in messages]
            if not self._open.is_set():
                self._held += 1
                await self._open.wait()
            if not await queue.ack(messages):
                raise RuntimeError("a lease ended before its acknowledgement")
            self.latencies_ns.update((stamp, now_ns - stamp) for stamp in stamps)

    def publish(self) -> None:
        """One message, without waiting."""
        self._stamp_ns = max(self._stamp_ns + 1, time.monotonic_ns())
        event = self._events[self.published % len(self._events)]
        value = b"%0*d" % (STAMP_BYTES, self._stamp_ns) + event[STAMP_BYTES:]
        self._producer.send_nowait(self._topic, value)
        self.published += 1

    async def round(self, messages: int, pids: Sequence[int], waiting: int = 0) -> Figures:
        """Fill the queue, and take `messages` out of it; `waiting` more stay."""
        self._open.clear()
        self._held, before = 0, self.published
        for number in range(messages + waiting):
            self.publish()
            if number % 1_000 == 0:
                await self._producer.room()
        await self._producer.flush()
        while self._held < len(self._tasks):
            await self._pause()
        stop = stopwatch(pids)
        self._open.set()
        await self.until_done(before + messages * TIMED_SHARE)
        figures = stop(len(self.latencies_ns) - before)
        await self.until_done(before + messages)
        return figures

    async def until_done(self, messages: float) -> None:
        """So many different ones, in all."""
        while len(self.latencies_ns) < messages:
            await self._pause()

    async def _pause(self) -> None:
        await asyncio.sleep(0.02)
        for task in self._tasks:
            if task.done():
                task.result()


async def rate(
    bootstrap: str,
    topic: str,
    workers: int,
    prefetch: int,
    *,
    warm_up: int,
    seconds: float,
    pids: Sequence[int],
    waiting: int = 0,
) -> Figures:
    """Rate and CPU in a round of about `seconds`, by the rate of one of `warm_up` messages."""
    crew = Workers(bootstrap, topic, workers, prefetch)
    per_s = (await crew.round(warm_up, pids))["records_per_s"]
    return await crew.round(max(warm_up, int(per_s * seconds)), pids, waiting)


async def latency(
    bootstrap: str,
    topic: str,
    workers: int,
    prefetch: int,
    *,
    warm_up: int,
    seconds: float,
    pids: Sequence[int],
    per_s: float,
) -> Figures:
    """From publishing to a waiting worker, at a steady rate; the first half is not counted."""
    crew = Workers(bootstrap, topic, workers, prefetch)
    await crew.round(warm_up, pids)
    messages, begin = int(per_s * seconds), time.monotonic()
    for number in range(2 * messages):
        await asyncio.sleep(begin + number / per_s - time.monotonic())
        crew.publish()
    await crew.until_done(crew.published)
    return percentiles_ms(ns / 1e9 for _, ns in sorted(crew.latencies_ns.items())[-messages:])


async def schedule(bootstrap: str, topic: str, messages: int, delay_s: float) -> Figures:
    """Messages that are due later."""
    client, events = Client(bootstrap), json_events()

    async def each(first: int) -> None:
        for number in range(first, messages, SCHEDULED_AT_ONCE):
            await client.schedule(topic, events[number % len(events)], delay=delay_s)

    await asyncio.gather(*map(each, range(SCHEDULED_AT_ONCE)))
    return {"records": (await client.list_scheduled(topic)).total}


if __name__ == "__main__":
    main(rate, latency, schedule)
