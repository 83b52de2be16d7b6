"""Java's transactional producer, which follows KIP-890, and `kafka-transactions`."""

import subprocess
from pathlib import Path

from confluent_kafka import Producer

from streamlog.client.sync import Client
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import WAIT_SECONDS


def test_javas_producer_has_an_epoch_for_each_transaction(cluster, kafka_tool):
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        client.admin().create_topic("payments", partitions=3)
        kafka_tool(
            "ProducerPerformance",
            *("--topic=payments", "--num-records=200", "--record-size=10", "--throughput=200"),
            *("--transactional-id=payer", "--transaction-duration-ms=20", "--producer-props"),
            f"bootstrap.servers={cluster.kafka_bootstrap}",
        )
        assert len(list(client.read("payments"))) == 200
    server = f"--bootstrap-server={cluster.kafka_bootstrap}"
    described = kafka_tool("TransactionsCommand", server, "describe", "--transactional-id=payer")
    _, _, _, epoch, state, *_ = described.splitlines()[-1].split()
    assert (int(epoch) > 1, state) == (True, "CompleteCommit")


def test_a_commit_that_java_sends_ahead_of_its_batch_succeeds(cluster, java):
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        client.admin().create_topic("early", partitions=1)
        source = Path(__file__).with_name("EarlyCommit.java")
        subprocess.run([*java, source, cluster.kafka_bootstrap, "early"], check=True, timeout=300)
        assert [record.value for record in client.read("early")] == [b"first", b"second"]


def test_an_operator_finds_and_aborts_a_transaction(cluster, kafka_tool):
    def tool(*arguments):
        server = f"--bootstrap-server={cluster.kafka_bootstrap}"
        return kafka_tool("TransactionsCommand", server, *arguments)

    with Client(cluster.bootstrap, policy=PATIENT) as client:
        for topic in ("held", "held-too"):
            client.admin().create_topic(topic, partitions=1)
        settings = {"transactional.id": "stuck", "transaction.timeout.ms": 3_600_000}
        producer = Producer({"bootstrap.servers": cluster.kafka_bootstrap, **settings})
        producer.init_transactions(WAIT_SECONDS)
        producer.begin_transaction()
        for topic in ("held", "held-too"):
            producer.produce(topic, b"aborted")
            assert producer.flush(WAIT_SECONDS) == 0
            client.producer().send(topic, b"waiting")

        assert "Ongoing" in next(line for line in tool("list").splitlines() if "stuck" in line)
        assert "held-0" in tool("describe", "--transactional-id=stuck")
        place = "--topic=held", "--partition=0"
        rows = [line.split() for line in tool("describe-producers", *place).splitlines()]
        assert "0" in [row[-1] for row in rows if row]  # The transaction's first offset.
        assert "held" not in tool("find-hanging", "--topic=held", "--max-transaction-timeout=0")
        tool("abort", *place, "--start-offset=0")
        for topic in ("held", "held-too"):
            assert [record.value for record in client.read(topic)] == [b"waiting"]
