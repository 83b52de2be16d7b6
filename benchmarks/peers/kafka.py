"""This module runs Apache Kafka 4.1 in KRaft mode on loopback. It needs Java 17 and Maven.

The jars that `kafka-pom.xml` names are downloaded once from Maven Central. Topics have three replicas
and min.insync.replicas=2. By default, the brokers do not fsync.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import ClassVar

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from confluent_kafka.cimpl import NewTopic

from benchmarks.groups.kafka import BROKER_SETTINGS
from benchmarks.peers.peer import CACHE, Peer, install_jars
from benchmarks.processes import output_of
from benchmarks.system import REPLICAS

CLUSTER_ID = "AAAAAAAAAAAAAAAAAAAAAA"
VERSION = "4.1.1"
HEAP_MB = 1_024
TRANSACTION_LOG = "__transaction_state"
LIBS = CACHE / f"kafka-{VERSION}"
JAVA = ("java", "-cp", f"{LIBS}/*")
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx512m")
"""These flags are for a JVM whose speed is not measured."""


async def install() -> None:
    """Bring all jars into `LIBS`, or none. Raises RuntimeError."""
    await install_jars("kafka-pom.xml", LIBS.name)


class Kafka(Peer):
    """This cluster's brokers are also its controllers."""

    name = "Kafka"
    clients = "kafka"
    settings: Mapping[str, object] = BROKER_SETTINGS
    flags: ClassVar[Sequence[str]] = (
        f"-Xms{HEAP_MB}m",
        f"-Xmx{HEAP_MB}m",
        "-XX:+UseG1GC",
        "-XX:MaxGCPauseMillis=20",
        "-XX:InitiatingHeapOccupancyPercent=35",
    )
    """These are the heap and the collector that Kafka's start scripts choose."""
    features: ClassVar[Sequence[str]] = ()

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        self.kafka_bootstrap = self.bootstrap
        self.has_had_transactions = False

    def description(self) -> str:
        return (
            f"Kafka {VERSION} has {HEAP_MB:,} MiB of heap, and acknowledges without an fsync."
            ' "Kafka with fsync" is the same cluster with flush.messages=1 on the topic'
            " and on the log of transactions."
        )

    async def _install(self) -> None:
        await install()

    async def _configure(self, number: int) -> Sequence[str]:
        listeners, controllers = ",".join(self._client_listeners(number)), self._internal_addresses
        settings = {
            "process.roles": "broker,controller",
            "node.id": number,
            "controller.quorum.voters": ",".join(f"{n}@{at}" for n, at in controllers.items()),
            "listeners": f"{listeners},CONTROLLER://{controllers[number]}",
            "advertised.listeners": listeners,
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            "log.dirs": self.directory / f"data{number}",
            "min.insync.replicas": 2,
            "auto.create.topics.enable": "false",
            **self._broker_settings(number),
        }
        path = self.directory / f"{number}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        storage = ["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(path)]
        storage += [f"--feature={each}" for each in self.features]
        await output_of("StorageTool", [*JAVA, *QUICK_START, *storage])
        return [*JAVA, *self.flags, "kafka.Kafka", str(path)]

    def _client_listeners(self, number: int) -> Sequence[str]:
        return [f"PLAINTEXT://{self._addresses[number]}"]

    def _broker_settings(self, number: int) -> Mapping[str, object]:
        del number
        return self.settings

    async def _is_ready(self) -> bool:
        try:
            metadata = await asyncio.to_thread(self._admin().list_topics, timeout=2)
        except KafkaException:
            return False
        return len(metadata.brokers) == self.nodes

    def _admin(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self._addresses[1], "log_level": 0})

    async def create_topic(self, topic: str, partitions: int) -> None:
        admin = self._admin()
        new = NewTopic(
            topic,
            num_partitions=partitions,
            replication_factor=REPLICAS,
            config=dict(self.topic_settings),
        )
        await asyncio.wrap_future(admin.create_topics([new])[topic])
        await self._await_leaders(topic)
        # The metadata names leaders long before the brokers have made their logs.
        while len(list(self.directory.glob(f"data*/{topic}-*[0-9]"))) < partitions * REPLICAS:
            await asyncio.sleep(0.2)

    async def delete_topic(self, topic: str) -> None:
        admin = self._admin()
        await asyncio.wrap_future(admin.delete_topics([topic])[topic])

    async def flush_transaction_log_like_topics(self) -> None:
        """Make the coordinators fsync their log exactly if new topics do. The log must exist."""
        value = self.topic_settings.get("flush.messages")
        operation = AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET
        entry = ConfigEntry("flush.messages", value, incremental_operation=operation)
        await self._alter(ConfigResource("topic", TRANSACTION_LOG, incremental_configs=[entry]))

    async def _alter(self, resource: ConfigResource) -> None:
        admin = self._admin()
        await asyncio.wrap_future(admin.incremental_alter_configs([resource])[resource])

    async def fail_over(self, topic: str) -> float:
        """Kill broker 2, and return the seconds until other brokers lead all partitions."""
        begin = time.perf_counter()
        self._processes[2].kill()
        await self._await_leaders(topic, without=2)
        return time.perf_counter() - begin

    async def _await_leaders(self, topic: str, without: int = -1) -> None:
        admin = self._admin()
        while True:
            metadata = await asyncio.to_thread(admin.list_topics, topic, timeout=30)
            partitions = metadata.topics[topic].partitions.values()
            if partitions and all(each.leader not in {-1, without} for each in partitions):
                return
            await asyncio.sleep(0.02)


class KafkaWithShareGroups(Kafka):
    """This cluster enables share groups, which are a preview in Kafka 4.1."""

    features = ("share.version=1",)
    settings: Mapping[str, object] = {
        **BROKER_SETTINGS,
        # By default, a deleted topic's files are removed a minute later, in another system's turn.
        "log.segment.delete.delay.ms": 100,
        "group.share.max.size": 1_000,
        "group.share.max.share.sessions": 5_000,
        "group.share.partition.max.record.locks": 10_000,
        "group.share.record.lock.duration.ms": 60_000,
    }

    async def create_share_group(self, group: str) -> None:
        """Configure a share group to read its topics from the start."""
        entry = ConfigEntry(
            "share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET
        )
        await self._alter(ConfigResource("group", group, incremental_configs=[entry]))
