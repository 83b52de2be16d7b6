"""The manual's drill on real processes and a real S3 server, and the commands' refusals."""

import asyncio
import json
import re
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import confluent_kafka
import pytest

from streamlog.client import Acl, ClientError, Operation, ResourceType, Security
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import WAIT_SECONDS, until
from tests.support.s3_server import BUCKET, S3Server

PAGE = Path(__file__).parents[2] / "docs/operators/backup.md"
PASSWORD = "a password for the drill"


def steps_of_the_drill():
    section = PAGE.read_text().partition("## Restore a cluster")[2].partition("\n##")[0]
    blocks = re.findall(
        r"```\n(.*?)\n *```", section.replace("//backups", f"//{BUCKET}"), re.DOTALL
    )
    return [[line.split()[1:] for line in block.splitlines()] for block in blocks]


@contextmanager
def running(directory, nodes, environment=(), **options):
    """Yield a cluster, its shell and its client. The cluster loses all its disks afterwards."""
    cluster = LocalCluster(directory, nodes, **options)
    try:
        asyncio.run(cluster.start())
        shell = Shell(cluster.bootstrap, directory)
        shell.environment |= {**dict(environment), **cluster.client_environment}
        with Client(cluster.bootstrap, security=cluster.security, policy=PATIENT) as client:
            yield cluster, shell, client
    finally:
        cluster.kill_all()
        shutil.rmtree(directory)


def records_of(client, topic):
    return {(r.partition, r.offset): (r.key, r.value, r.timestamp_ms) for r in client.read(topic)}


def pay(client, paid, stop):
    producer = client.producer(transactional_id="payer")
    for number in count():
        if stop.is_set():
            return
        with suppress(ClientError):
            with producer.transaction() as transaction:
                for topic in ("debits", "credits"):
                    transaction.send(topic, b"%d" % number, key=b"%d" % number)
            paid.append(b"%d" % number)


def test_a_cluster_that_lost_all_its_disks_comes_back(tmp_path):
    before_the_loss, *after_the_loss = steps_of_the_drill()
    paid, stop = list[bytes](), threading.Event()
    with S3Server(tmp_path) as s3:
        with running(tmp_path / "lost", 3, s3.environment, secure=True) as (_, shell, client):
            for topic, partitions in (("debits", "3"), ("credits", "3"), ("jobs", "1")):
                shell.create(topic, "-p", partitions)
            client.admin().create_user("alice", PASSWORD)
            client.admin().alter_access(
                put=[Acl("User:alice", Operation.READ, ResourceType.TOPIC, "jobs")]
            )
            client.admin().create_queue("work", topic="jobs")
            client.producer().send("jobs", b"done")
            next(iter(client.queue("work"))).ack()
            with client.consumer(group="audit", topics=["jobs"]) as consumer:
                assert consumer.getone().value == b"done"
                consumer.commit()
            client.producer().send("jobs", b"waiting")
            client.schedule("jobs", b"tomorrow", delay=86_400)
            with ThreadPoolExecutor() as pool:
                load = pool.submit(pay, client, paid, stop)
                try:
                    until(lambda: len(paid) > 20, "payments")
                    promised = set(paid)
                    for command in before_the_loss:
                        shell.ok(*command)
                finally:
                    stop.set()
                load.result()
            written = {topic: records_of(client, topic) for topic in ("debits", "credits", "jobs")}

        with running(tmp_path / "new", 3, s3.environment, secure=True) as (cluster, shell, client):
            for command in (each for step in after_the_loss for each in step):
                shell.ok(*command)
            restored = {topic: records_of(client, topic) for topic in written}
            assert all(restored[topic].items() <= written[topic].items() for topic in written)
            debits, credits_ = (
                {each[1] for each in restored[t].values()} for t in ("debits", "credits")
            )
            assert promised <= debits == credits_
            assert next(iter(client.queue("work"))).value == b"waiting"
            assert client.list_scheduled("jobs").total == 1
            with client.consumer(group="audit", topics=["jobs"]) as consumer:
                assert consumer.getone().value == b"waiting"
            alice = Security(ca_file=cluster.ca_file, user="alice", password=PASSWORD)
            with Client(cluster.bootstrap, security=alice, policy=PATIENT) as hers:
                assert records_of(hers, "jobs") == written["jobs"]
            assert "its own folder or prefix" in shell.run(*before_the_loss[0]).stderr


@pytest.fixture(scope="module")
def one_node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("node"), 1, kafka=True) as parts:
        yield parts


def test_a_followed_topic_of_a_kafka_producer_is_restored_for_a_kafka_consumer(one_node, tmp_path):
    cluster, shell, _ = one_node
    settings, folder = {"bootstrap.servers": cluster.kafka_bootstrap}, str(tmp_path)
    for left_by_a_failed_attempt in ("events", "copy"):
        shell.run("topic", "delete", left_by_a_failed_attempt, "--yes")
    shell.create("events", "-p", "1")
    with shell.start(
        "backup", "create", folder, "--follow", "--interval", "1s", "-o", "json"
    ) as follower:
        try:
            assert json.loads(follower.stdout.readline())["records"] == 0
            assert "another backup is writing" in shell.run("backup", "create", folder).stderr
            producer = confluent_kafka.Producer(
                {**settings, "compression.type": "lz4", "enable.idempotence": True}
            )
            for number in range(1_000):
                producer.produce("events", b"event %d" % number)
            assert producer.flush(WAIT_SECONDS) == 0
            until(lambda: json.loads(follower.stdout.readline())["records"] == 1_000, "a backup")
        finally:
            follower.send_signal(signal.SIGINT)
        assert b"Traceback" not in follower.communicate()[1]
    assert list((tmp_path / "locks").iterdir()) == []
    assert "events" in shell.ok("backup", "describe", folder)
    assert "1,000 records" in shell.ok(
        "backup", "restore", folder, "--topic", "events", "--as", "copy"
    )
    consumer = confluent_kafka.Consumer({**settings, "group.id": "g", "check.crcs": True})
    consumer.assign([confluent_kafka.TopicPartition("copy", 0, 0)])
    found = [(each.offset(), each.value()) for each in consumer.consume(1_000, WAIT_SECONDS)]
    consumer.close()
    assert found == [(number, b"event %d" % number) for number in range(1_000)]


@pytest.mark.parametrize(
    ("line", "code", "why"),
    [
        ("create {} --keep 30", 2, "such as 10s, 12h or 30d"),
        ("create {} --interval 5s", 2, "needs --follow"),
        ("create gs://bucket", 2, "s3://BUCKET/PREFIX"),
        ("restore {}", 1, "there is no backup in"),
        ("restore {} --as copy", 2, "--topic"),
        ("restore {} --without users", 2, "'access'"),
        ("verify {}", 1, "there is no backup in"),
    ],
)
def test_a_wrong_command_says_why_and_writes_nothing(one_node, tmp_path, line, code, why):
    done = one_node[1].run("backup", *line.format(tmp_path).split())
    assert (done.returncode, why in done.stderr, list(tmp_path.iterdir())) == (code, True, [])
