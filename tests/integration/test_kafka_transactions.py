"""The transactional producers of librdkafka and aiokafka, on a real node."""

import aiokafka
import confluent_kafka
import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition

from streamlog.client.sync import Client
from tests.support.patience import PATIENT
from tests.support.processes import kafka_traffic as traffic
from tests.support.processes.node_processes import WAIT_SECONDS


@pytest.fixture
def bootstrap(kafka_node):
    return kafka_node.bootstrap


def producer_for(cluster, name, **settings):
    settings |= {"bootstrap.servers": cluster.kafka_bootstrap, "transactional.id": name}
    producer = confluent_kafka.Producer({"linger.ms": 0, "log_level": 0, **settings})
    producer.init_transactions(WAIT_SECONDS)
    return producer


def write(producer, topic, *values):
    producer.begin_transaction()
    for value in values:
        producer.produce(topic, value, partition=0)
    assert producer.flush(WAIT_SECONDS) == 0


def read(cluster, topic, isolation="read_committed"):
    """Return the values up to the end that the isolation level has, and the position there."""
    with traffic.confluent_consumer(cluster, **{"isolation.level": isolation}) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        values = []
        while not (message := consumer.poll(WAIT_SECONDS)).error():
            values.append(message.value())
        assert message.error().code() == KafkaError._PARTITION_EOF
        return values, consumer.position([TopicPartition(topic, 0)])[0].offset


def test_committed_readers_see_only_committed_records(kafka_node, topic):
    producer = producer_for(kafka_node, topic)
    write(producer, topic, b"a", b"b")
    producer.commit_transaction(WAIT_SECONDS)
    write(producer, topic, b"aborted")
    producer.abort_transaction(WAIT_SECONDS)
    write(producer, topic, b"c")
    producer.commit_transaction(WAIT_SECONDS)
    write(producer, topic, b"open")
    assert read(kafka_node, topic) == ([b"a", b"b", b"c"], 4)
    everything = [b"a", b"b", b"aborted", b"c", b"open"]
    assert read(kafka_node, topic, "read_uncommitted") == (everything, 5)

    producer.abort_transaction(WAIT_SECONDS)
    assert read(kafka_node, topic) == ([b"a", b"b", b"c"], 5)  # The position passes the last one.
    with Client(kafka_node.bootstrap, policy=PATIENT) as client:
        found = [(record.offset, record.value) for record in client.read(topic)]
    assert found == [(0, b"a"), (1, b"b"), (3, b"c")]


def test_a_new_instance_fences_the_old_one_and_discards_its_records_and_offsets(kafka_node, topic):
    with traffic.confluent_consumer(kafka_node, topic) as consumer:

        def stage(producer, offset):
            group = consumer.consumer_group_metadata()
            offsets = [TopicPartition(topic, 0, offset)]
            producer.send_offsets_to_transaction(offsets, group, WAIT_SECONDS)

        old = producer_for(kafka_node, topic)
        write(old, topic, b"first")
        stage(old, 1)
        old.commit_transaction(WAIT_SECONDS)
        write(old, topic, b"zombie")
        stage(old, 2)

        new = producer_for(kafka_node, topic)
        with pytest.raises(KafkaException) as refused:
            old.commit_transaction(WAIT_SECONDS)
        assert refused.value.args[0].code() == KafkaError._FENCED
        write(new, topic, b"second")
        new.commit_transaction(WAIT_SECONDS)
        assert consumer.committed([TopicPartition(topic, 0)], WAIT_SECONDS)[0].offset == 1
    assert read(kafka_node, topic)[0] == [b"first", b"second"]


def test_a_timeout_above_the_limit_is_refused(kafka_node, topic):
    with pytest.raises(KafkaException) as refused:
        producer_for(kafka_node, topic, **{"transaction.timeout.ms": 3_600_001})
    assert refused.value.args[0].code() == KafkaError.INVALID_TRANSACTION_TIMEOUT


async def test_aiokafka_commits_and_aborts(kafka_node, topic):
    servers = {"bootstrap_servers": kafka_node.kafka_bootstrap}
    async with aiokafka.AIOKafkaProducer(transactional_id=topic, **servers) as producer:
        for value, end in ((b"no", "abort"), (b"yes", "commit"), (b"no", "abort")):
            await producer.begin_transaction()
            await producer.send_and_wait(topic, value, partition=0)
            await getattr(producer, f"{end}_transaction")()
        async with producer.transaction():
            await producer.send(topic, b"last", partition=0)
    options = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    async with aiokafka.AIOKafkaConsumer(topic, **options, **servers) as consumer:
        assert [(await consumer.getone()).value for _ in range(2)] == [b"yes", b"last"]
