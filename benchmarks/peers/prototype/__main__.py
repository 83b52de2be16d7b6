"""This program runs one server of the prototype.

Usage: python -m benchmarks.peers.prototype DIRECTORY INDEX ADDRESSES
ADDRESSES is a JSON object with a list of addresses for each listener. Server 0 gets the first of each.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import uvloop

from benchmarks.peers.prototype import amqp, kafka, mqtt, redis
from benchmarks.peers.prototype.log import FollowerConnection, LeaderConnection, ReplicatedLog
from streamlog.adapters.process import MALLOC_WARM_UP_BYTES


async def _serve(directory: Path, index: int, addresses: dict[str, list[tuple[str, int]]]) -> None:
    loop = asyncio.get_running_loop()
    log = ReplicatedLog(directory / f"entries-{index}")
    broker = kafka.Broker(log, directory / "topics", addresses["kafka"])
    lengths, subscribers, queues = Counter[bytes](), mqtt.Subscribers(), amqp.Consumers()
    protocols: dict[str, Callable[[], asyncio.Protocol]] = {
        "peers": lambda: FollowerConnection(log),
        "kafka": lambda: kafka.KafkaConnection(broker),
        "amqp": lambda: amqp.AmqpConnection(log, queues),
        "redis": lambda: redis.RedisConnection(log, lengths),
        "mqtt": lambda: mqtt.MqttConnection(subscribers),
    }
    for name, protocol in protocols.items():
        for address in addresses[name][index : index + 1]:
            await loop.create_server(protocol, *address, backlog=1_000)
    for address in addresses["peers"][:index] + addresses["peers"][index + 1 :]:
        while True:
            try:
                log.followers.append((await loop.create_connection(LeaderConnection, *address))[1])
                break
            except ConnectionRefusedError:
                await asyncio.sleep(0.1)
    print("ready", flush=True)
    await loop.create_future()


def main() -> None:
    """Serve until the process is killed."""
    directory, index, listeners = sys.argv[1:]
    addresses = {
        name: [(host, int(port)) for host, port in (each.split(":") for each in texts)]
        for name, texts in json.loads(listeners).items()
    }
    bytes(MALLOC_WARM_UP_BYTES)
    uvloop.run(_serve(Path(directory), int(index), addresses))


main()
