"""This module runs streamlog as a system under test."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.system import REPLICAS, System
from streamlog.client import Admin, compiled
from streamlog.model.settings.listener_protocols import APIS
from streamlog.tools.local_cluster import LocalCluster, forget_client_variables

POLL_S = 0.02
POLL_S_A_PARTITION = 25e-6
"""Describing thousands of partitions without a pause would delay their elections."""


class Platform(System):
    """This cluster's nodes have their default settings, and a listener for each measured protocol."""

    name = "streamlog"
    clients = "platform"
    secure = False
    protocols: Sequence[str] = ("amqp", "mqtt", "nats", "redis")
    defaults: Mapping[str, str] = {}
    """The nodes get these environment variables."""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        forget_client_variables()
        self._cluster = LocalCluster(
            directory,
            nodes,
            secure=self.secure,
            kafka=True,
            protocols=self.protocols,
            defaults=self.defaults,
        )
        self.bootstrap = self._cluster.bootstrap
        self.kafka_bootstrap = self._cluster.kafka_bootstrap
        self.amqp_addresses = list(self._cluster.amqp.values())
        self.mqtt_addresses = list(self._cluster.listeners["mqtt"].values())
        self.nats_addresses = list(self._cluster.listeners["nats"].values())
        self.redis_addresses = list(self._cluster.listeners["redis"].values())
        self.variables = self._cluster.client_environment

    def admin(self) -> Admin:
        """Return an administrative client with all permissions."""
        return Admin(self.bootstrap, security=self._cluster.security)

    async def start(self) -> None:
        await self._cluster.start()

    def stop(self) -> None:
        self._cluster.kill_all()

    def description(self) -> str:
        return "streamlog acknowledges after an fsync on a majority."

    def pids(self) -> list[int]:
        return self._cluster.pids()

    async def create_topic(
        self, topic: str, partitions: int, config: Mapping[str, str] | None = None
    ) -> None:
        async with self.admin() as admin:
            await admin.create_topic(
                topic, partitions=partitions, replication_factor=REPLICAS, config=config
            )
            await _await_leaders(admin, topic)

    async def delete_topic(self, topic: str) -> None:
        async with self.admin() as admin:
            await admin.delete_topic(topic)

    async def fail_over(self, topic: str) -> float:
        """Kill node 2, and return the seconds until other nodes lead all partitions."""
        async with Admin(self._cluster.addresses[1]) as admin:
            await admin.describe_topic(topic)
            begin = time.perf_counter()
            self._cluster.kill(2)
            await _await_leaders(admin, topic, without=2)
            return time.perf_counter() - begin

    async def restart(self, topic: str) -> float:
        """Kill and restart all nodes, and return the seconds until all partitions have leaders."""
        self.stop()
        begin = time.perf_counter()
        await self.start()
        async with self.admin() as admin:
            await _await_leaders(admin, topic)
        return time.perf_counter() - begin

    def evict_segments(self) -> None:
        """Drop the segment files from the page cache, as time does with old ones."""
        os.sync()
        for path in self.directory.glob("node-*/**/*.segment"):
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class SingleNode(Platform):
    """This system is one node with a listener for every protocol. Its workloads do the warm-up."""

    clients = ""
    protocols = tuple(api.name for api in APIS)

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, min(nodes, 1))


async def _await_leaders(admin: Admin, topic: str, without: int = 0) -> None:
    while True:
        partitions = (await admin.describe_topic(topic)).partitions
        if all(each.leader_node_id not in {0, without} for each in partitions):
            return
        await asyncio.sleep(max(POLL_S, POLL_S_A_PARTITION * len(partitions)))


def conditions() -> str:
    """Describe the machine and the runtime, on which the figures depend."""
    python = f"Python {sys.version_info.major}.{sys.version_info.minor}"
    codec = f"off ({compiled.why_not})" if compiled.codec is None else "on"
    return f"{len(os.sched_getaffinity(0))} cores, {python}, compiled codec {codec}"
