"""This module measures how long stored queues pause while three real nodes restart one by one.

    python -m benchmarks.rolling_restart

The AMQP clients use a node that stays up. Each step prints the longest time that any message took
from its publisher to its consumer. The run fails if a message is lost, doubled or out of order.
"""

from __future__ import annotations

import argparse
import asyncio
import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from threading import Event
from typing import Any, Final

import pika

from benchmarks.local_nodes import local_nodes
from benchmarks.processes import run_and_exit
from streamlog.tools.local_cluster import LocalCluster

NODES: Final = 3
INTERVAL_S: Final = 0.02
"""Each queue gets one message in this time."""
PREFETCH: Final = 100
STEADY_S: Final = 3.0
RETURN_S: Final = 25.0
"""The leaders return to a restarted node within this time."""
PATIENCE_S: Final = 60.0


class Load:
    """Publishes to some queues and consumes from them, on one connection."""

    def __init__(self, url: str, queues: int) -> None:
        self._url, self._names = url, [f"queue-{number}" for number in range(queues)]
        self._sent_at_s: list[float] = []
        self._received = dict.fromkeys(self._names, 0)
        self.is_flowing, self.must_end = Event(), Event()
        self.longest_s = 0.0

    def run(self) -> None:
        """Run until `must_end` is set and all messages have arrived."""
        parameters = pika.URLParameters(f"{self._url}/?heartbeat=0&stack_timeout={PATIENCE_S}")
        with closing(pika.BlockingConnection(parameters)) as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=PREFETCH)
            for name in self._names:
                channel.queue_declare(name, durable=True)
                channel.basic_consume(name, self._receive)
            self.is_flowing.set()
            while not self.must_end.is_set():
                self._sent_at_s.append(time.monotonic())
                for name in self._names:
                    channel.basic_publish("", name, b"%d" % (len(self._sent_at_s) - 1))
                connection.sleep(INTERVAL_S)
            while min(self._received.values()) < len(self._sent_at_s):
                if time.monotonic() > self._sent_at_s[-1] + PATIENCE_S:
                    raise RuntimeError(f"{len(self._sent_at_s)} were sent, but {self._received}")
                connection.sleep(INTERVAL_S)

    def _receive(self, channel: Any, method: Any, _properties: Any, body: bytes) -> None:
        name, number = method.routing_key, int(body)
        if number != self._received[name]:
            raise RuntimeError(f"{name} delivered message {number}, not {self._received[name]}")
        self._received[name] += 1
        self.longest_s = max(self.longest_s, time.monotonic() - self._sent_at_s[number])
        channel.basic_ack(method.delivery_tag)


async def _stop(cluster: LocalCluster, node: int) -> None:
    cluster.signal(node, signal.SIGTERM)
    async with asyncio.timeout(PATIENCE_S):
        while cluster.exit_code(node) is None:
            await asyncio.sleep(0.05)
    cluster.kill(node)  # This closes its pipe.


async def _restart(cluster: LocalCluster, node: int, queues: int) -> None:
    load = Load(cluster.amqp_urls[node % NODES + 1], queues)
    running = asyncio.create_task(asyncio.to_thread(load.run))

    async def step(name: str, act: Callable[[], Awaitable[None]] | None, then_s: float) -> None:
        load.longest_s = 0
        if act:
            await act()
        await asyncio.sleep(then_s)
        if running.done():
            running.result()
        print(f"{name:40}{1_000 * load.longest_s:8.0f} ms", flush=True)

    try:
        await asyncio.to_thread(load.is_flowing.wait, PATIENCE_S)
        await asyncio.sleep(STEADY_S)
        await step("all nodes run", None, STEADY_S)
        await step(f"node {node} stops", partial(_stop, cluster, node), STEADY_S + 1)
        await step(f"node {node} starts, and leads again", partial(cluster.restart, node), RETURN_S)
    finally:
        load.must_end.set()
        await running


async def main(queues: int) -> int:
    """Restart each node of a new cluster, and return the exit code."""
    async with local_nodes(NODES, amqp=True) as cluster:
        for node in range(1, NODES + 1):
            await _restart(cluster, node, queues)
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m benchmarks.rolling_restart", description=__doc__)
    parser.add_argument("--queues", type=int, default=3, help="The number of queues. Default: 3.")
    run_and_exit(main(parser.parse_args().queues))
