"""Three real nodes in three racks, and real clients in the second."""

import asyncio
import re
import subprocess
import sys
import time
from urllib.request import urlopen

import confluent_kafka
import pytest

from streamlog.cli import entry
from streamlog.client.sync import Admin, Consumer, Producer
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import WAIT_SECONDS

pytestmark = pytest.mark.exhaustive


class RackCluster(LocalCluster):
    def spawn(self, node):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_RACK", f"r{node}")
            super().spawn(node)

    def follower_bytes(self, topic):
        with urlopen(f"http://{self.operations[2]}/metrics", timeout=WAIT_SECONDS) as page:
            found = re.search(
                rf'follower_bytes_total{{topic="{topic}"}} (\d+)', page.read().decode()
            )
        return int(found[1]) if found else 0


@pytest.fixture
def cluster(tmp_path):
    made = RackCluster(tmp_path, nodes=3, kafka=True)
    try:
        asyncio.run(made.start())
        yield made
    finally:
        made.kill_all()


def test_clients_read_from_followers_in_their_rack_and_outlive_them(cluster):
    with Admin(cluster.bootstrap, policy=PATIENT) as admin:
        for topic in ("native", "kafka"):
            admin.create_topic(topic, partitions=3)
    settings = {
        "bootstrap.servers": cluster.kafka_bootstrap,
        "group.id": "unused",
        "enable.auto.commit": False,
    }
    with (
        Producer(cluster.bootstrap, policy=PATIENT) as producer,
        Consumer(
            cluster.bootstrap, group="g", topics=["native"], rack="r2", policy=PATIENT
        ) as native,
        confluent_kafka.Consumer({**settings, "client.rack": "r2"}) as kafka,
    ):
        kafka.assign([confluent_kafka.TopicPartition("kafka", number, 0) for number in range(3)])

        def pass_records():
            for number in range(3):
                value = b"%d" % time.monotonic_ns()
                for topic in ("native", "kafka"):
                    producer.send(topic, value, partition=number)
                producer.flush()
                record = native.getone(timeout_ms=WAIT_SECONDS * 1_000)
                message = kafka.poll(WAIT_SECONDS)
                assert (record and record.value) == (message and message.value()) == value

        deadline_s = time.monotonic() + WAIT_SECONDS
        while not (cluster.follower_bytes("native") and cluster.follower_bytes("kafka")):
            assert time.monotonic() < deadline_s
            pass_records()
        before = cluster.follower_bytes("kafka")
        consume = ["consume", "kafka", "--rack=r2", "--from=start:end", "-b", cluster.bootstrap]
        while cluster.follower_bytes("kafka") == before:
            assert time.monotonic() < deadline_s + WAIT_SECONDS
            assert subprocess.check_output([sys.executable, "-P", entry.__file__, *consume])
        cluster.kill(2)
        pass_records()
