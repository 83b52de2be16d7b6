"""This module defines a system under test, which is a cluster on loopback with its clients."""

from __future__ import annotations

import asyncio
import os
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path
from typing import ClassVar, Self

from benchmarks.clients.process import Figures, call
from benchmarks.processes import cpu_seconds, resident_mb

REPLICAS = 3
TOPIC_PREFIX = "bench-"
IDLE_CORES = 0.4
"""The nodes count as idle when they use fewer cores than this together."""
IDLE_FOR_S = 0.25
IDLE_WITHIN_S = 8.0


class System(ABC):
    """A system is a cluster. Its methods wait without a limit, so callers set the timeouts."""

    name: ClassVar[str]
    clients: ClassVar[str]
    """This names its module in `benchmarks.clients`, and is empty if it has only queues."""
    bulk_share: ClassVar[float] = 1.0
    """A system that would take minutes for a bulk workload gets only this part of the records."""
    bootstrap: str
    """These are the nodes' addresses in order, separated by commas."""
    kafka_bootstrap: str
    """These are the addresses for Kafka's clients, if the system serves them."""
    amqp_addresses: list[str]
    """These are the nodes' addresses for AMQP clients, if the system serves them."""
    mqtt_addresses: list[str]
    """These are the nodes' addresses for MQTT clients, if the system serves them."""
    nats_addresses: list[str]
    """These are the nodes' addresses for NATS clients, if the system serves them."""
    redis_addresses: list[str]
    """These are the nodes' addresses for Redis clients, if the system serves them."""

    def __init__(self, directory: Path, nodes: int) -> None:
        self.directory, self.nodes = directory, nodes
        self.variables: dict[str, str] = {}
        """Its clients get these environment variables."""
        self.topic_settings: Mapping[str, str] = {}
        """Kafka gives these settings to the topics that it creates."""
        self.predecessor: System | None = None
        """This other cluster had the previous turn, and the next `settle` waits for it too."""
        self._topic_numbers = count(1)

    @classmethod
    @asynccontextmanager
    async def running(cls, nodes: int = 3) -> AsyncIterator[Self]:
        """Yield a new cluster, and remove its processes and data afterwards."""
        with tempfile.TemporaryDirectory(prefix="streamlog-bench-") as scratch:
            system = cls(Path(scratch), nodes)
            try:
                await system.start()
                yield system
            finally:
                system.stop()

    @abstractmethod
    async def start(self) -> None:
        """Start all nodes, and wait until they serve."""

    @abstractmethod
    def stop(self) -> None:
        """Kill all nodes."""

    @abstractmethod
    def description(self) -> str:
        """Return a sentence with the version and the durability of the running cluster."""

    @abstractmethod
    def pids(self) -> list[int]:
        """Return the process ids of the running nodes."""

    @abstractmethod
    async def create_topic(self, topic: str, partitions: int) -> None:
        """Create a topic, and wait until every partition has a leader."""

    @abstractmethod
    async def delete_topic(self, topic: str) -> None:
        """Delete a topic."""

    @asynccontextmanager
    async def topic(self, name: str, partitions: int) -> AsyncIterator[str]:
        """Yield a new topic once the nodes are idle. A number makes its name unique."""
        topic = f"{TOPIC_PREFIX}{name}-{next(self._topic_numbers)}"
        await self.create_topic(topic, partitions)
        await self.settle()
        yield topic
        await self.delete_topic(topic)

    async def settle(self) -> None:
        """Wait until the disk and the nodes are idle. Every workload does so before it times anything."""
        await asyncio.to_thread(os.sync)
        systems, self.predecessor = filter(None, (self, self.predecessor)), None
        await asyncio.gather(*(each.until_idle() for each in systems))

    async def until_idle(self) -> None:
        """Wait for at most IDLE_WITHIN_S until the nodes are idle."""
        deadline = time.monotonic() + IDLE_WITHIN_S
        while sum(await self.cores_used(IDLE_FOR_S)) > IDLE_CORES and time.monotonic() < deadline:
            pass

    async def cores_used(self, seconds: float) -> list[float]:
        """Return the cores that each node uses during the next `seconds`."""
        before = {pid: cpu_seconds([pid]) for pid in self.pids()}
        await asyncio.sleep(seconds)
        return [(cpu_seconds([pid]) - spent) / seconds for pid, spent in before.items()]

    def memory_mb(self) -> float:
        """Return the resident memory of the largest node."""
        return max(map(resident_mb, self.pids()))

    async def client(self, function: str, topic: str, **arguments: object) -> Figures:
        """Run a function of the system's client module in a separate process."""
        return await call(
            self.clients,
            function,
            self.variables,
            bootstrap=self.bootstrap,
            topic=topic,
            **arguments,
        )

    async def produce(self, topic: str, records: int, random_bytes: int = 0) -> Figures:
        """Produce JSON events in bulk, or random values of `random_bytes` each."""
        return await self.client("produce", topic, records=records, random_bytes=random_bytes)

    async def read_back(self, topic: str, written: float) -> Figures:
        """Consume from the start. Raises RuntimeError unless `written` records come."""
        return counted(await self.client("consume", topic, records=int(written)), written)


def counted(read: Figures, written: float) -> Figures:
    """Return a reader's figures. Raises RuntimeError unless it got as many records as were written."""
    if read["records"] != written:
        raise RuntimeError(f"{read['records']:,.0f} records were read, {written:,.0f} were written")
    return read
