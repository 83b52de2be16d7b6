"""This module publishes to an offline MQTT session on three real nodes, and then resumes it.

    python -m benchmarks.mqtt_backlog

It prints both rates and the growth of each node's memory. The run fails if a message is lost,
doubled or out of order.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import queue
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from paho.mqtt.client import Client, MQTTMessageInfo
from paho.mqtt.enums import CallbackAPIVersion

from benchmarks.local_nodes import local_nodes
from benchmarks.processes import peak_watch, run_and_exit

WINDOW: Final = 200
PATIENCE_S: Final = 60.0


@contextmanager
def _connected(address: str, name: str) -> Iterator[tuple[Client, queue.Queue[int]]]:
    """Yield the client of a persistent session, and the numbers that it gets. A SUBACK is -1."""
    client = Client(CallbackAPIVersion.VERSION2, name, clean_session=False)
    arrived = queue.Queue[int]()
    client.on_message = lambda _, __, message: arrived.put(int.from_bytes(message.payload[:8]))
    client.on_subscribe = lambda *_: arrived.put(-1)
    client.max_inflight_messages_set(WINDOW)
    host, _, port = address.rpartition(":")
    client.connect(host, int(port))
    client.loop_start()
    try:
        yield client, arrived
    finally:
        client.disconnect()
        client.loop_stop()


def _publish(address: str, count: int, size_bytes: int) -> None:
    with _connected(address, "away") as (client, arrived):
        client.subscribe("backlog", qos=1)
        arrived.get(timeout=PATIENCE_S)
    with _connected(address, "publisher") as (client, _):
        unconfirmed = deque[MQTTMessageInfo]()
        for number in range(count):
            payload = number.to_bytes(8) + os.urandom(size_bytes - 8)  # It cannot be compressed.
            unconfirmed.append(client.publish("backlog", payload, qos=1))
            while len(unconfirmed) > (WINDOW if number < count - 1 else 0):
                unconfirmed[0].wait_for_publish(PATIENCE_S)
                if not unconfirmed.popleft().is_published():
                    raise RuntimeError(f"message {number - len(unconfirmed)} was not acknowledged")


def _receive(address: str, count: int, _size_bytes: int) -> None:
    with _connected(address, "away") as (_, arrived):
        for number in range(count):
            if (found := arrived.get(timeout=PATIENCE_S)) != number:
                raise RuntimeError(f"message {found} arrived in the place of message {number}")


async def main(megabytes: int, size_bytes: int) -> int:
    """Run both steps on a new cluster, and return the exit code."""
    count = megabytes * 1_000_000 // size_bytes
    async with local_nodes(3, protocols=["mqtt"]) as cluster:
        watches = [peak_watch(each) for each in cluster.pids()]
        for name, step in (("published", _publish), ("received", _receive)):
            began_s = time.monotonic()
            await asyncio.to_thread(step, cluster.listeners["mqtt"][1], count, size_bytes)
            rate = count / (time.monotonic() - began_s)
            growth = ", ".join(f"{each():.0f}" for each in watches)
            print(f"{name} {rate:,.0f} messages/s; memory grew by {growth} MB", flush=True)
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m benchmarks.mqtt_backlog", description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1_000, help="The backlog. Default: 1000.")
    parser.add_argument("--size", type=int, default=10_000, help="Bytes a message. Default: 10000.")
    options = parser.parse_args()
    run_and_exit(main(options.megabytes, max(options.size, 8)))
