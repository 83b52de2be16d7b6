"""Kafka's jars, its tools, one real Kafka and three real nodes, all on loopback.

`make test-kafka` runs this folder. Servers are shared: each test has topics and groups of its own.
"""

import asyncio
import subprocess

import pytest

from benchmarks.peers import kafka
from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import HOST, LocalCluster, free_ports
from tests.outside.kafka_brokers import SmallKafka

PATIENCE_S = 300


class SingleKafka(SmallKafka):
    """Anybody may do anything at `bootstrap`; `sasl_address` wants a login and rights."""

    def __init__(self, directory):
        settings = {
            "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "group.share.enable": "true",
            "share.coordinator.state.topic.num.partitions": 1,
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
            "group.initial.rebalance.delay.ms": 0,
            "allow.everyone.if.no.acl.found": "false",
            "super.users": "User:ANONYMOUS",
        }
        super().__init__(directory, 1, settings)
        free = {f"{HOST}:{port}" for port in free_ports(3)}
        self.sasl_address = min(free - {self.bootstrap, self._internal_addresses[1]})
        self.listen(self.bootstrap, self.sasl_address)


@pytest.fixture(scope="session", autouse=True)
def nodes_take_their_time():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_cluster, "START_TIMEOUT_S", PATIENCE_S)
        yield


@pytest.fixture(scope="session")
def java():
    """The command, with Kafka's jars; a class or a source file follows."""
    asyncio.run(kafka.install())
    return [*kafka.JAVA, *kafka.QUICK_START, "-Duser.language=en"]


@pytest.fixture(scope="session")
def kafka_tool(java):
    """Runs a class of `org.apache.kafka.tools`, or one of `kafka` by its whole name; gives what it
    printed, errors last."""

    def run(name, *arguments, stdin="", code=0):
        main = name if name.startswith("kafka.") else f"org.apache.kafka.tools.{name}"
        command = [*java, main, *map(str, arguments)]
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S, check=False
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


@pytest.fixture(scope="session")
def kafka_broker(tmp_path_factory):
    broker = SingleKafka(tmp_path_factory.mktemp("kafka"))
    try:
        asyncio.run(broker.start())
        yield broker
    finally:
        broker.stop()


@pytest.fixture(scope="session")
def real_kafka(kafka_broker):
    """The address of one broker."""
    return kafka_broker.bootstrap


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """Three open nodes."""
    cluster = LocalCluster(tmp_path_factory.mktemp("nodes"), nodes=3, kafka=True)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.fixture(scope="session")
def secured(tmp_path_factory):
    """One node with TLS and logins."""
    cluster = LocalCluster(tmp_path_factory.mktemp("secured"), 1, kafka=True, secure=True)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()
