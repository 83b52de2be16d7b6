"""This workload has Kafka's consumer read over TLS, from Kafka and from streamlog."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.clients.process import Figures, call
from benchmarks.kafka_drivers import CONFLUENT, CONSUMER_SETTINGS, batched
from benchmarks.peers.kafka import Kafka
from benchmarks.platform import Platform
from benchmarks.system import counted
from benchmarks.workloads import PARTITIONS, Amounts
from streamlog.tools.certs import directory as certificates
from streamlog.tools.local_cluster import ADMIN, HOST, free_ports

UNTIMED_READS = 3
"""These reads let the JVM compile its code for TLS."""


class TlsPlatform(Platform):
    """This secured cluster's Kafka clients use TLS, and log in once for each connection."""

    secure = True

    def tls_settings(self) -> dict[str, object]:
        """Return the settings with which confluent-kafka connects."""
        return {
            "bootstrap.servers": self.kafka_bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": self.variables["STREAMLOG_CA_FILE"],
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": ADMIN,
            "sasl.password": Path(self.variables["STREAMLOG_PASSWORD_FILE"]).read_text().strip(),
        }


class TlsKafka(Kafka):
    """This cluster has a second listener for clients, which uses TLS and needs no login."""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        self._certificates = directory / "certs"
        certificates.init(self._certificates, dict.fromkeys(self._addresses, (HOST,)))
        ports = free_ports(nodes)
        self._tls_addresses = {number: f"{HOST}:{ports[number - 1]}" for number in self._addresses}

    def _client_listeners(self, number: int) -> Sequence[str]:
        return [*super()._client_listeners(number), f"SSL://{self._tls_addresses[number]}"]

    def _broker_settings(self, number: int) -> Mapping[str, object]:
        folder = self._certificates / f"node-{number}"
        key_store = folder / "kafka.pem"
        key_store.write_text(
            "".join((folder / f"server.{end}").read_text() for end in ("key", "crt"))
        )
        return {**self.settings, "ssl.keystore.type": "PEM", "ssl.keystore.location": key_store}

    def tls_settings(self) -> dict[str, object]:
        """Return the settings with which confluent-kafka connects."""
        return {
            "bootstrap.servers": ",".join(self._tls_addresses.values()),
            "security.protocol": "SSL",
            "ssl.ca.location": str(self._certificates / "ca.crt"),
        }


async def consume(system: TlsPlatform | TlsKafka, amounts: Amounts) -> Figures:
    """Produce uncompressed JSON events, and time their reading from the start."""

    async def run(function: str, records: float, settings: Mapping[str, object]) -> Figures:
        arguments = {"topic": topic, "records": int(records), "pids": system.pids()}
        settings = {**settings, **system.tls_settings()}
        return await call("kafka", function, {}, bootstrap="", settings=settings, **arguments)

    async with system.topic("tls", PARTITIONS) as topic:
        written = (await run("produce", amounts.kafka_events, batched(CONFLUENT, "none")))[
            "records"
        ]
        for _ in range(UNTIMED_READS):
            await run("consume", written, CONSUMER_SETTINGS[CONFLUENT])
        await system.settle()
        return counted(await run("consume", written, CONSUMER_SETTINGS[CONFLUENT]), written)
