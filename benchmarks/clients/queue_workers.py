"""This module runs queue workers with streamlog's client. QueueWorkers.java does so for the peers.

The work comes in fills. Each worker takes its first message and waits until the queue is filled and
all workers have one. Then they empty the queue, so neither publishing nor connecting is timed.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any

from benchmarks.clients.process import Figures, main
from benchmarks.events import json_events
from benchmarks.processes import stopwatch
from benchmarks.summary import percentiles_ms
from streamlog.client import Admin, Client, Message, Producer, Queue

STAMP_BYTES = 20
"""A value begins with the nanosecond at which it was published, which also identifies it."""
TIMED_SHARE = 0.9
"""Only this part of a fill is timed, because some workers are idle during the rest."""
TRIAL_SHARE = 0.25
"""An untimed fill of this part of the duration finds the size of the timed one."""
POLL_S = 0.005
SCHEDULED_AT_ONCE = 100


class Workers:
    """Each worker has its own connections, and iterates over the queue.

    Like RabbitMQ's workers, it acknowledges `ack_every` messages in one call, and does not wait for
    the outcome. With `awaited`, it waits. With `keys`, the messages have this many keys in turn, and
    their order per key is checked.
    """

    def __init__(
        self,
        bootstrap: str,
        topic: str,
        workers: int,
        prefetch: int,
        ack_every: int,
        *,
        awaited: bool = False,
        keys: int = 0,
    ) -> None:
        self._topic, self._events = topic, json_events()
        self._ack_every, self._awaited = ack_every, awaited
        self._producer, self._admin = Producer(bootstrap, linger_ms=0), Admin(bootstrap)
        self._stamp_ns = self._held = self._acknowledged = self.published = 0
        self._open = asyncio.Event()
        self._keys = keys
        self._last_stamps: dict[bytes, int] = {}
        self.latencies_ns: dict[int, int] = {}
        """This holds the latency of each message that has arrived, by its stamp."""
        self._tasks = [
            asyncio.create_task(self._work(Queue(bootstrap, topic, prefetch=prefetch)))
            for _ in range(workers)
        ]

    async def _work(self, queue: Queue) -> None:
        handled: list[Message[Any]] = []
        async for message in queue:
            now_ns, stamp = time.monotonic_ns(), int((message.value or b"")[:STAMP_BYTES])
            if not self._open.is_set():
                self._held += 1
                await self._open.wait()
            if message.key:
                if stamp < self._last_stamps.get(message.key, 0):
                    raise RuntimeError(
                        f"the messages with the key {message.key!r} are out of order"
                    )
                self._last_stamps[message.key] = stamp
            self.latencies_ns.setdefault(stamp, now_ns - stamp)
            handled.append(message)
            if len(handled) == self._ack_every:
                if self._awaited:
                    await queue.ack(handled)
                else:
                    queue.ack_nowait(handled)
                self._acknowledged, handled = self._acknowledged + len(handled), []

    def publish(self) -> None:
        """Publish one message without waiting."""
        self._stamp_ns = max(self._stamp_ns + 1, time.monotonic_ns())
        event = self._events[self.published % len(self._events)]
        value = b"%0*d" % (STAMP_BYTES, self._stamp_ns) + event[STAMP_BYTES:]
        key = b"%d" % (self.published % self._keys) if self._keys else None
        self._producer.send_nowait(self._topic, value, key=key)
        self.published += 1

    async def fill(self, messages: int, pids: Sequence[int], waiting: int = 0) -> Figures:
        """Fill the queue, and measure how fast `messages` are taken. `waiting` more are left in it."""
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
        sent = self._acknowledged  # Every one of them must reach the cluster.
        while (await self._admin.describe_queue(self._topic)).totals.acknowledged < sent:
            await self._pause()
        return figures

    async def until_done(self, messages: float) -> None:
        """Wait until this many distinct messages have arrived in total."""
        while len(self.latencies_ns) < messages:
            await self._pause()

    async def _pause(self) -> None:
        await asyncio.sleep(POLL_S)
        for task in filter(asyncio.Task.done, self._tasks):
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
    awaited: bool = False,
    keys: int = 0,
) -> Figures:
    """Measure the rate and the CPU time in a fill that takes about `seconds` to work off."""
    # A message that is not acknowledged holds up the later ones with its key.
    ack_every = 1 if awaited or keys else max(1, prefetch // 2)
    crew = Workers(bootstrap, topic, workers, prefetch, ack_every, awaited=awaited, keys=keys)
    per_s = (await crew.fill(warm_up, pids))["records_per_s"]
    per_s = (await crew.fill(max(warm_up, int(per_s * seconds * TRIAL_SHARE)), pids))[
        "records_per_s"
    ]
    return await crew.fill(max(warm_up, int(per_s * seconds)), pids, waiting)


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
    """Measure the time from publishing to delivery at a steady rate, after an untimed half."""
    crew = Workers(bootstrap, topic, workers, prefetch, ack_every=1)
    await crew.fill(warm_up, pids)
    messages, begin = int(per_s * seconds), time.monotonic()
    stop = stopwatch(pids)
    for number in range(2 * messages):
        await asyncio.sleep(begin + number / per_s - time.monotonic())
        crew.publish()
    await crew.until_done(crew.published)
    timed = sorted(crew.latencies_ns.items())[-messages:]
    return stop(2 * messages) | percentiles_ms(ns / 1e9 for _, ns in timed)


async def schedule(bootstrap: str, topic: str, messages: int, delay_s: float) -> Figures:
    """Schedule messages for later, and count those that the cluster then lists."""
    client, events = Client(bootstrap), json_events()

    async def each(first: int) -> None:
        for number in range(first, messages, SCHEDULED_AT_ONCE):
            await client.schedule(topic, events[number % len(events)], delay=delay_s)

    await asyncio.gather(*map(each, range(SCHEDULED_AT_ONCE)))
    return {"records": (await client.list_scheduled(topic)).total}


if __name__ == "__main__":
    main(rate, latency, schedule)
