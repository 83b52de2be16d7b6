"""The transactions and the schemas of an archive, which came with cluster versions 10 and 11."""

import confluent_kafka

from streamlog.client import Admin, Client, SchemaDefinition
from tests.support.patience import PATIENT
from tests.support.processes.kafka_traffic import confluent_consumer
from tests.support.processes.node_processes import WAIT_SECONDS

TRANSACTIONAL = "transactional"
VERSIONS = 12
"""This many versions of a subject make the registry take a snapshot."""


def _producer(cluster):
    settings = {"transactional.id": "stored", "transaction.timeout.ms": 10_000}
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka_bootstrap, **settings})
    producer.init_transactions(WAIT_SECONDS)
    return producer


def _write(cluster, producer, number):
    producer.begin_transaction()
    producer.produce(TRANSACTIONAL, b"%d " % number * 2_000)
    assert producer.flush(WAIT_SECONDS) == 0
    with confluent_consumer(cluster, TRANSACTIONAL) as consumer:
        offsets = [confluent_kafka.TopicPartition(TRANSACTIONAL, 0, number)]
        group = consumer.consumer_group_metadata()
        producer.send_offsets_to_transaction(offsets, group, WAIT_SECONDS)


def _schema(version):
    symbols = ",".join(f'"S{number}"' for number in range(version))
    return SchemaDefinition(f'{{"type":"enum","name":"Stored","symbols":[{symbols}]}}')


async def fill_transactions(cluster):
    """Commit the even records and abort the odd ones, in several segments. Register schemas."""
    async with Admin(cluster.bootstrap, policy=PATIENT) as admin:
        config = {"segment.bytes": "16384", "retention.ms": "-1"}
        await admin.create_topic(TRANSACTIONAL, partitions=1, replication_factor=3, config=config)
        for version in range(1, VERSIONS + 1):
            await admin.register_schema("stored-value", _schema(version))
    producer = _producer(cluster)
    for number in range(12):
        _write(cluster, producer, number)
        (producer.abort_transaction if number % 2 else producer.commit_transaction)(WAIT_SECONDS)


def leave_transaction_open(cluster):
    """Whoever opens the archive finds that this transaction has timed out."""
    _write(cluster, _producer(cluster), 99)


async def check_transactions(cluster):
    """The transactional id and the subject continue where they were."""
    async with Client(cluster.bootstrap, policy=PATIENT) as client:
        admin = client.admin()
        for version in range(1, VERSIONS + 2):
            found = await admin.register_schema("stored-value", _schema(version))
            assert found.version == version
            # Other subjects may have taken the ids that follow the stored ones.
            assert found.schema_id == version or found.schema_id > version > VERSIONS
        async with client.producer(transactional_id="stored").transaction() as tx:
            await tx.send(TRANSACTIONAL, b"new")
        values = [record.value.split()[0] async for record in client.read(TRANSACTIONAL)]
        assert values == [b"0", b"2", b"4", b"6", b"8", b"10", b"new"]
        await admin.delete_topic(TRANSACTIONAL)
