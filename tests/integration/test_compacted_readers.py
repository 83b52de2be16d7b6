"""Every kind of reader, on a topic that the cleaner of a real node has compacted.

The topic has merged batches that span far more offsets than a producer's batch can, a long run of
holes, a start offset inside a batch, and a tail in which every offset is a hole. Its second
partition has lost all its records, so it consists of an empty batch.
"""

import asyncio
import json
import subprocess
import sys
import time
from dataclasses import dataclass
from itertools import pairwise

import confluent_kafka
import grpc
import pyarrow.parquet
import pytest

from streamlog.client import Client as AsyncClient
from streamlog.client.sync import Client
from streamlog.model.batch import RECORDS_PER_BATCH_MAX
from streamlog.tools.local_cluster import LocalCluster
from streamlog.v1.record_service_pb2 import SubscribeRequest, SubscribeResponse
from tests.support.patience import deadline
from tests.support.processes.cli_shell import TIMEOUT_S, Shell
from tests.support.processes.console_process import Visitor, console
from tests.support.processes.node_processes import until
from tests.support.processes.sqs_gateway import gateway

TOPIC = "sqs.compacted"
"""A queue with the same name is an SQS queue."""
PAIR = (TOPIC, 0)
FIRST_MS = time.time_ns() // 1_000_000 - 200_000
BEGINNING = confluent_kafka.OFFSET_BEGINNING
STARTS = [(0, BEGINNING), (0, 70_000), (0, 110_000), (1, BEGINNING)]
"""The partitions and offsets at which Kafka's clients start."""
SETTINGS = {
    "cleanup.policy": "compact",
    "segment.bytes": "16KiB",
    "segment.ms": "1s",
    "min.cleanable.dirty.ratio": "0",
    "delete.retention.ms": "0",
}
SHOWS_LAST_PROGRESS = """
from streamlog.cli.main import main
from streamlog.cli.progress import ProgressDisplay
async def show(progress, *_):
    print(progress.render_line(0))
ProgressDisplay.__aexit__ = show
main()
"""


@dataclass
class Stored:
    values: dict[int, bytes]
    """The records that are left, by offset."""
    start: int
    end: int

    @property
    def offsets(self):
        return list(self.values)

    def between(self, start, end=2**63):
        return {at: value for at, value in self.values.items() if start <= at < end}


def written():
    """Yield (key, value, timestamp). Only the keys that begin with "k" survive."""
    for number in range(130_000):
        stays = number % 20 == 7 and not 60_000 <= number < 80_000 and number < 100_000
        key = b"k%d" % number if stays else b"hot%d" % (number % 3)
        yield key, (b"%d" % number).ljust(100 if stays else 0), FIRST_MS + number
    yield from ((b"hot%d" % number, None, FIRST_MS) for number in range(3))


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    cluster = LocalCluster(tmp_path_factory.mktemp("node"), nodes=1, kafka=True)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_RETENTION_CHECK_MS", "100")
            asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.fixture(scope="module")
def client(node):
    with Client(node.bootstrap) as made:
        yield made


@pytest.fixture(scope="module")
def stored(client):
    admin, records = client.admin(), list(written())
    admin.create_topic(TOPIC, partitions=1, config=SETTINGS)
    with client.producer() as producer:
        producer.send_many(TOPIC, records)
    admin.add_partitions(TOPIC, 2)
    with client.producer() as producer:
        for value in (b"1", b"2", None):
            producer.send(TOPIC, value, key=b"gone", partition=1)
    admin.erase_keys(TOPIC, [b"hot2", b"gone"])  # Compaction keeps a partition's last record.
    until(lambda: not any(client.read(TOPIC, partitions=[1])), "the second partition is empty")
    values = {at: value for at, (key, value, _) in enumerate(records) if key.startswith(b"k")}
    last = max(values)
    until(lambda: not any(client.read(TOPIC, start=last + 1)), "the tail is cleaned")
    admin.trim({PAIR: 1_010})
    whole = Stored(values, 1_010, len(records))
    return Stored(whole.between(whole.start), whole.start, whole.end)


@pytest.fixture
def shell(node, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Shell(node.bootstrap, tmp_path)


def by_offset(records):
    found = [(record.offset, record.value) for record in records]
    assert all(a[0] < b[0] for a, b in pairwise(found))
    return dict(found)


async def test_the_topic_has_the_batches_that_this_file_is_about(node, stored):
    batches = []
    async with AsyncClient(node.bootstrap) as client, client.consumer() as consumer:
        consumer.assign([PAIR])
        async for each in consumer.stored_batches():
            batches.append(each.batch)
            if each.end_offset == stored.end:
                break
        consumer.assign([(TOPIC, 1)])
        assert (await anext(consumer.stored_batches())).batch.record_count == 0
    assert batches[0].base_offset < stored.start
    assert any(
        each.record_count > 1_000 and each.last_offset_delta > RECORDS_PER_BATCH_MAX
        for each in batches
    )


def test_readings_splits_and_arrow(client, stored):
    assert by_offset(client.read(TOPIC)) == stored.values
    for start, end in ((30_008, 85_000), (61_000, 79_000), (110_000, stored.end)):
        wanted = stored.between(start, end)
        assert by_offset(client.read(TOPIC, start=start, end=end)) == wanted
        columns = client.read(TOPIC, start=start, end=end).to_arrow().to_pydict()
        assert dict(zip(columns["offset"], columns["value"], strict=True)) == wanted
    splits = client.read(TOPIC).splits(max_records=9_000)
    assert by_offset(client.read_splits(splits)) == stored.values
    assert client.read_splits(splits).to_arrow()["offset"].to_pylist() == stored.offsets
    assert client.table(TOPIC).copy() == {
        b"k" + each.strip(): each for each in stored.values.values()
    }


def test_consume(shell, stored):
    def consumed(*options):
        return [int(each) for each in shell.ok("consume", TOPIC, "-f", r"%o\n", *options).split()]

    offsets = stored.offsets
    assert consumed("--from", "start", "--exit") == offsets
    assert consumed("--from", "-3", "--exit") == offsets[-3:]
    assert consumed("--from", "-1500", "-n", "2") == offsets[-1_500:-1_498]
    assert consumed("--from", "-9000", "--exit") == offsets
    assert consumed("-p", "0", "--from", "59990:80030") == [80_007, 80_027]
    assert consumed("-p", "0", "--from", "120000", "--exit") == []
    assert consumed("--from", f"@{FIRST_MS + 60_000}", "-n", "1") == [80_007]
    assert consumed("--from", f"@{FIRST_MS + 110_000}", "--exit") == []
    assert consumed("--group", "cli", "-n", "10") == offsets[:10]
    assert "lag: up to " in shell.ok("group", "describe", "cli")
    assert consumed("--group", "cli", "--exit") == offsets[10:]
    assert "lag: none" in shell.ok("group", "describe", "cli")


@pytest.mark.exhaustive
def test_export_and_query(shell, stored):
    command = [sys.executable, "-c", SHOWS_LAST_PROGRESS, "export", TOPIC, "--to", "all.parquet"]
    shown = subprocess.check_output(command, env=shell.environment, text=True, timeout=TIMEOUT_S)
    assert f"{len(stored.values):,} records (77%)" in shown  # The remaining offsets are holes.
    assert pyarrow.parquet.read_table("all.parquet")["offset"].to_pylist() == stored.offsets
    sql = f'select count(*) as n, sum("offset") as total from "{TOPIC}"'
    assert json.loads(shell.ok("query", sql, "--values", "bytes", "-o", "json")) == {
        "n": len(stored.offsets),
        "total": sum(stored.offsets),
    }


@pytest.mark.exhaustive
def test_the_console(node, client, stored):
    with client.consumer(group="browsing") as consumer:
        consumer.commit({PAIR: 70_000})
    with console(node.bootstrap) as address, Visitor(address) as visitor:
        newest = visitor.read("/topic", topic=TOPIC)
        assert f"Records ≤ {stored.end - stored.start + 3:,}" in newest
        assert all(f"k{at}" in newest for at in stored.offsets[-50:])
        assert "k1027" in visitor.read("/topic", topic=TOPIC, **{"from": "start"})
        assert "offset 80007" in visitor.read("/record", topic=TOPIC, partition=0, offset=60_000)
        assert "has no record" in visitor.read("/record", topic=TOPIC, offset=110_000)
        for page in (visitor.read("/group", group="browsing"), visitor.read("/groups")):
            assert f"≤ {stored.end - 80_007:,}" in page


@pytest.mark.parametrize("message_bytes", [0, 10_000])
def test_subscribe(node, stored, message_bytes):
    with grpc.insecure_channel(node.bootstrap) as channel:
        subscribe = channel.unary_stream(
            "/streamlog.v1.RecordService/Subscribe",
            SubscribeRequest.SerializeToString,
            SubscribeResponse.FromString,
        )
        for start in (stored.start, 70_000, 110_000):
            request = SubscribeRequest(topic=TOPIC, until_end=True, max_message_bytes=message_bytes)
            request.offsets.add(offset=start)
            found = [
                (response.base_offset + record.offset_delta, record.value)
                for response in subscribe(request, timeout=120)
                for record in response.records
            ]
            assert found == list(stored.between(start).items())


@pytest.mark.exhaustive
def test_a_queue_and_sqs(node, client, shell, stored):
    admin, in_time = client.admin(), deadline()
    admin.create_queue(TOPIC, topic=TOPIC, settings={"lease.ms": "10m", "max.open": 1_000})
    until(lambda: admin.describe_queue(TOPIC).ready, "the queue has read")
    assert "upper bounds" in shell.ok("queue", "describe", TOPIC)
    with gateway(node.bootstrap, "--no-signatures") as served:
        sqs = served.client("sqs")
        url = sqs.get_queue_url(QueueName="compacted")["QueueUrl"]
        (first,) = sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"]
        sqs.delete_message(QueueUrl=url, ReceiptHandle=first["ReceiptHandle"])
    received = {int(first["Body"]): first["Body"].encode()}
    with client.queue(TOPIC) as queue:
        while len(received) < len(stored.values):
            in_time()
            queue.ack(messages := queue.receive(500))
            received |= {each.offset: each.value for each in messages}
    assert received == stored.values
    until(lambda: not admin.describe_queue(TOPIC).backlog, "the queue has passed the tail")
    totals = admin.describe_queue(TOPIC).totals
    assert (totals.acknowledged, totals.deleted, totals.filtered) == (len(received), 0, 0)


@pytest.mark.exhaustive
def test_a_share_group(node, client, stored):
    client.admin().create_queue("sharing", topic=TOPIC, settings={"lease.ms": "10m"})
    settings = {"bootstrap.servers": node.kafka_bootstrap, "group.id": "sharing"}
    received, in_time = {}, deadline()
    with confluent_kafka.ShareConsumer(settings) as consumer:
        consumer.subscribe([TOPIC])
        while len(received) < len(stored.values):
            in_time()
            received |= {each.offset(): each.value() for each in consumer.poll(0.1)}
    assert received == stored.values


@pytest.mark.parametrize(("number", "start"), STARTS)
def test_librdkafka(node, stored, number, start):
    settings = {"bootstrap.servers": node.kafka_bootstrap, "group.id": "rd", "check.crcs": True}
    consumer = confluent_kafka.Consumer({**settings, "enable.partition.eof": True})
    found, in_time = [], deadline()
    try:
        consumer.assign([confluent_kafka.TopicPartition(TOPIC, number, start)])
        while (message := consumer.poll(0.1)) is None or not message.error():
            in_time()
            found += [] if message is None else [(message.offset(), message.value())]
    finally:
        consumer.close()
    assert (error := message.error()) is not None
    assert (error.name(), message.offset()) == (
        "_PARTITION_EOF",
        3 if number else stored.end,
    )
    assert found == ([] if number else list(stored.between(start).items()))


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(("number", "start"), STARTS)
@pytest.mark.exhaustive
def test_kafka_python(node, stored, number, start):
    import kafka  # Importing it warns.

    consumer = kafka.KafkaConsumer(bootstrap_servers=node.kafka_bootstrap)
    topic_partition, found, in_time = kafka.TopicPartition(TOPIC, number), [], deadline()
    try:
        consumer.assign([topic_partition])
        consumer.seek_to_beginning() if start == BEGINNING else consumer.seek(
            topic_partition, start
        )
        while consumer.position(topic_partition) < (3 if number else stored.end):
            in_time()
            found += consumer.poll(timeout_ms=100).get(topic_partition, [])
    finally:
        consumer.close()
    assert by_offset(found) == ({} if number else stored.between(start))
