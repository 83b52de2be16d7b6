"""This package runs the least that a Python server can do for some of the benchmarks' workloads.

Its figures show how much of a gap to another system is due to the clients, to Python's event loop and
to system calls. It understands only the benchmarks' own clients, and has no checks, logins, elections
or recovery.

- `log` fsyncs entries on a majority of the servers.
- `kafka`, `amqp`, `redis` and `mqtt` each serve one protocol, and `__main__` runs one server.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path

from benchmarks.peers.peer import Peer
from streamlog.tools.local_cluster import HOST, free_ports


class Prototype(Peer):
    """This system is a cluster of this package's servers."""

    name = "Python prototype"
    clients = "kafka"

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        self.kafka_bootstrap = self.bootstrap
        addresses = [f"{HOST}:{port}" for port in free_ports(3)]
        self.amqp_addresses, self.redis_addresses, self.mqtt_addresses = ([a] for a in addresses)

    def description(self) -> str:
        return (
            "The Python prototype fsyncs on a majority, except MQTT's messages, and checks nothing."
        )

    async def _install(self) -> None:
        (self.directory / "topics").mkdir()

    async def _configure(self, number: int) -> Sequence[str]:
        addresses = {
            "kafka": [*self._addresses.values()],
            "peers": [*self._internal_addresses.values()],
            "amqp": self.amqp_addresses,
            "redis": self.redis_addresses,
            "mqtt": self.mqtt_addresses,
        }
        return [
            sys.executable,
            "-m",
            __name__,
            str(self.directory),
            str(number - 1),
            json.dumps(addresses),
        ]

    async def _is_ready(self) -> bool:
        return all(b"ready" in (self.directory / f"{n}.log").read_bytes() for n in self._addresses)

    async def create_topic(self, topic: str, partitions: int) -> None:
        (self.directory / "topics" / topic).write_text(str(partitions))

    async def delete_topic(self, topic: str) -> None:
        (self.directory / "topics" / topic).unlink()


class SinglePrototype(Prototype):
    """This system is one of this package's servers."""

    clients = ""

    def __init__(self, directory: Path, nodes: int = 1) -> None:
        super().__init__(directory, min(nodes, 1))
