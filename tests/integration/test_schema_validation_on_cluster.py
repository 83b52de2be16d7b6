"""Schema validation on a real node, with librdkafka's producer and the command line."""

import uuid

import pytest
from confluent_kafka import KafkaError, Producer

from benchmarks.schema_validation import measure
from streamlog.client.sync import Client
from streamlog.schemas import join_header
from tests.support.avro_schemas import FIRST
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import TIMEOUT_S, Shell


@pytest.fixture
def client(kafka_node):
    with Client(kafka_node.bootstrap, policy=PATIENT) as made:
        yield made


@pytest.fixture
def validating(client):
    """A topic that checks payloads, and the id of its schema."""
    topic, admin = f"validating-{uuid.uuid4().hex[:8]}", client.admin()
    admin.create_topic(topic, partitions=1, config={"value.schema.validation": "payload"})
    return topic, admin.register_schema(f"{topic}-value", FIRST).schema_id


@pytest.mark.parametrize("is_idempotent", [False, True])
def test_librdkafka_continues_after_a_refused_record(kafka_node, client, validating, is_idempotent):
    topic, schema_id = validating
    good, bad = join_header(schema_id, b"\x02"), join_header(schema_id, b"\x80")
    servers = kafka_node.kafka_bootstrap
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": is_idempotent})
    codes = []
    for value in (good, bad, b"plain", good):
        producer.produce(topic, value, on_delivery=lambda e, _: codes.append(e and e.code()))
        assert producer.flush(TIMEOUT_S) == 0
    assert codes == [None, KafkaError.INVALID_RECORD, KafkaError.INVALID_RECORD, None]
    assert [record.value for record in client.read(topic)] == [good, good]


def test_produce_names_the_line(kafka_node, validating, tmp_path):
    topic, _ = validating
    done = Shell(kafka_node.bootstrap, tmp_path).run("produce", topic, stdin=b'{"id": 1}\n')
    assert (done.returncode, "line 1" in done.stderr) == (1, True)
    assert "refuses this record, because its value does not start with a schema id" in done.stderr
    assert f"--value-subject {topic}-value" in done.stderr


@pytest.mark.exhaustive
async def test_the_benchmark_measures_every_format_and_level(tmp_path):
    rows = [row async for row in measure(tmp_path, seconds=0.1)]
    assert len(rows) == 9
    assert all(figures[0] > 0 for _, _, figures in rows)
