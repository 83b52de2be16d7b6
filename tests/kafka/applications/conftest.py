"""Gives each test three nodes of its own, and runs Kafka's applications against them."""

import asyncio
import subprocess
import time
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_BEGINNING, KafkaError, TopicPartition

from benchmarks.peers import kafka
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.kafka.applications import jars
from tests.support.patience import PATIENT
from tests.support.processes.kafka_traffic import confluent_consumer

HERE = Path(__file__).parent
PATIENCE_S = 300
LOG_END_CHARACTERS = 3_000


class Program:
    """A JVM whose output goes to a file."""

    def __init__(self, log, arguments, class_path):
        self.log = log
        flags = [
            *kafka.QUICK_START,
            f"-Dlog4j2.configurationFile={HERE / 'log4j2.properties'}",
            f"-Djava.io.tmpdir={log.parent}",
        ]
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                ["java", "-cp", class_path, *flags, *map(str, arguments)],
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=subprocess.STDOUT,
                bufsize=0,
            )
        self.is_needed = True

    @property
    def output(self):
        return self.log.read_text(errors="replace")

    def stop(self):
        self.is_needed = False
        self.process.terminate()
        self.process.wait(PATIENCE_S)

    def kill(self):
        self.is_needed = False
        self.process.kill()
        self.process.communicate()


class Site:
    """Three nodes that clean often, a native client, and the programs that a test has started."""

    cleaning = {"segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}  # noqa: RUF012
    """With these settings, a compacted topic is cleaned within seconds."""

    def __init__(self, directory):
        self.directory, self.programs = directory, []
        defaults = {"STREAMLOG_RETENTION_CHECK_MS": "500"}
        self.cluster = LocalCluster(directory / "nodes", 3, kafka=True, defaults=defaults)
        self.bootstrap = self.cluster.kafka_bootstrap
        self.client = Client(self.cluster.bootstrap, policy=PATIENT)
        self.admin = self.client.admin()

    def start(self, name, *arguments, class_path=f"{jars.APPLICATIONS}/*"):
        self.programs.append(Program(self.directory / f"{name}.log", arguments, class_path))
        return self.programs[-1]

    def properties(self, name, settings):
        path = self.directory / f"{name}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path

    def until(self, condition, what):
        """Return the condition's first true result. Fail at once if a program has failed."""
        deadline = time.monotonic() + PATIENCE_S
        while not (result := condition()):
            failed = [each for each in self.programs if each.is_needed and each.process.poll()]
            if failed or time.monotonic() > deadline:
                ends = (f"{p.log}:\n{p.output[-LOG_END_CHARACTERS:]}" for p in self.programs)
                pytest.fail("\n".join((f"waited in vain until {what}", *ends)))
            time.sleep(0.5)
        return result

    def kill_leader_of(self, topic):
        """Kill the node that leads the topic's first partition, and return its id."""
        node = self.until(
            lambda: self.admin.describe_topic(topic).partitions[0].leader_node_id, "it has a leader"
        )
        self.cluster.kill(node)
        return node

    def restart(self, node):
        asyncio.run(self.cluster.restart(node))

    def records(self, topic):
        exists = topic in {each.name for each in self.admin.list_topics()}
        return list(self.client.read(topic)) if exists else []

    def values(self, topic, isolation):
        """Return the values that librdkafka reads with this isolation level."""
        values, unread = [], set(range(len(self.admin.describe_topic(topic).partitions)))
        settings = {"isolation.level": isolation, "log_level": 0}
        with confluent_consumer(self.cluster, **settings) as consumer:
            consumer.assign([TopicPartition(topic, each, OFFSET_BEGINNING) for each in unread])
            while unread:
                message = consumer.poll(PATIENCE_S)
                if message.error() is None:
                    values.append(message.value())
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF
                    unread.discard(message.partition())
        return values

    def config(self, topic):
        return {each.key: each.value for each in self.admin.describe_topic(topic).config}

    def await_cleaning(self, topic):
        """Wait until the topic has fewer records than offsets, which only the cleaner can cause."""

        def has_holes():
            records = self.records(topic)
            ends = {each.partition: each.offset + 1 for each in records}
            return len(records) < sum(ends.values())

        self.until(has_holes, f"{topic} is cleaned")


@pytest.fixture
def site(tmp_path):
    jars.install(jars.APPLICATIONS)
    site = Site(tmp_path)
    try:
        asyncio.run(site.cluster.start())
        yield site
    finally:
        for program in site.programs:
            program.kill()
        site.client.close()
        site.cluster.kill_all()
