"""The manual's examples pass messages between pika, a Kafka client and SQL on a real node."""

import asyncio
import re
from pathlib import Path

import pika
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from streamlog.tools.local_cluster import LocalCluster, free_ports
from tests.support.processes.cli_shell import Shell

PAGE = Path(__file__).parents[2] / "docs/developers/exchanges-and-topics.md"
PATIENCE_S = 120


@pytest.fixture
def cluster(tmp_path):
    cluster = LocalCluster(tmp_path / "node", 1, free_ports(1), kafka=True, amqp=True)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")
def test_one_log_is_under_all_protocols(cluster, tmp_path):
    shell, kafka = (
        Shell(cluster.bootstrap, tmp_path),
        {"bootstrap.servers": cluster.kafka_bootstrap},
    )
    for command in re.findall("^streamlog (.*)", PAGE.read_text(), re.MULTILINE):
        shell.ok(*command.split())
    url = f"{cluster.amqp_urls[1]}?heartbeat=0&stack_timeout={PATIENCE_S}"
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for block in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL):
            exec(block, {"pika": pika, "channel": channel})
        channel.queue_bind("reminders", "amq.direct", "card")
        deliveries = channel.consume("reminders", auto_ack=True, inactivity_timeout=PATIENCE_S)
        assert next(deliveries)[2] == b"Call back"

        producer = Producer(kafka)
        producer.produce("payments", b"paid", key="card", headers={"bank": "acme"})
        assert producer.flush(PATIENCE_S) == 0
        _, properties, body = next(deliveries)
        assert properties is not None
        assert properties.headers is not None
        assert (body, properties.headers["bank"]) == (b"paid", "acme")

    consumer = Consumer(kafka | {"group.id": "g", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", 0, 0)])
    record = consumer.poll(PATIENCE_S)
    consumer.close()
    assert record is not None
    assert (record.key(), record.value()) == (b"order.paid", b'{"cents": 1200}')
    assert shell.ok("query", "select sum(cents) from orders", "-o", "csv").split()[-1] == "1200"


@pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")
def test_the_first_example_of_connecting(cluster, capsys):
    text = PAGE.with_stem("rabbitmq-clients").read_text()
    (block,) = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    url = f"{cluster.amqp_urls[1]}?stack_timeout={PATIENCE_S}"
    exec(block.replace("amqp://127.0.0.1:5672", url), {})
    assert capsys.readouterr().out == "b'Welcome'\n"
