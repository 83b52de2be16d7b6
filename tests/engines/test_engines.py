"""The Spark data source, and the examples for Polars, pandas, Dask and Spark."""

import asyncio
import json
from pathlib import Path

import pytest
from pyspark.errors import StreamingQueryException
from pyspark.sql.datasource import CaseInsensitiveDict

from streamlog.client import Acl, Operation, ResourceType, SchemaDefinition, Security
from streamlog.client.spark import StreamlogDataSource
from streamlog.client.sync import Client
from streamlog.schemas import join_header, parse
from streamlog.tools.local_cluster import LocalCluster
from tests.integration.test_examples import EVERYWHERE, compiled, pieces
from tests.support.processes.node_processes import until

PAGE = Path(__file__).parents[2] / "docs" / "developers" / "analytics.md"
WAIT_S = 300

# What the engines say of each other's versions, and of their own sockets.
pytestmark = pytest.mark.filterwarnings("default")


def send(client, topic, numbers, partitions=3):
    with client.producer() as producer:
        for n in numbers:
            producer.send_nowait(topic, b"%d" % n, partition=n % partitions, headers=[("h", None)])


def numbers(frame):
    return sorted(int(row.value) for row in frame.collect())


@pytest.fixture
def stream(spark, bootstrap, topic, tmp_path):
    """Starts a query from the test's checkpoint, into Parquet files or a function."""

    def start(sink=None, *, stops=True, **options):
        frame = spark.readStream.load(topic, "streamlog", bootstrap=bootstrap, **options)
        writer = frame.writeStream.option("checkpointLocation", str(tmp_path / "checkpoint"))
        if stops:
            writer = writer.trigger(availableNow=True)
        query = writer.foreachBatch(sink).start() if sink else writer.start(str(tmp_path / "out"))
        assert not stops or query.awaitTermination(WAIT_S)
        return query

    yield start
    for query in spark.streams.active:
        query.stop()


def test_a_batch_query_has_a_task_for_each_split(spark, bootstrap, client, topic):
    def load(**options):
        return spark.read.load(format="streamlog", bootstrap=bootstrap, topics=topic, **options)

    send(client, topic, range(300))
    frame = load(maxRecordsPerPartition=70)
    assert frame.rdd.getNumPartitions() == 6
    order = [("partition", "ascending"), ("offset", "ascending")]
    expected = client.read(topic).to_arrow().sort_by(order).to_pylist()
    assert frame.toArrow().sort_by(order).to_pylist() == expected
    assert load(end="2020-01-01T00:00Z").count() == 0


def test_values_with_a_schema_become_columns(spark, stream, bootstrap, client, topic, tmp_path):
    """Both schemas have types that Spark lacks."""
    fields = [
        {"name": "offset", "type": "int"},
        {"name": "clock", "type": {"type": "int", "logicalType": "time-millis"}},
        {"name": "local", "type": {"type": "long", "logicalType": "local-timestamp-millis"}},
    ]
    written = {
        "AVRO": (
            json.dumps({"type": "record", "name": "R", "fields": fields}),
            {"offset": 7, "clock": "01:02:03", "local": "2030-01-31T12:00:00"},
        ),
        "PROTOBUF": (
            'syntax = "proto3"; message R { map<uint32, uint64> big = 1; }',
            {"big": {1: 2**64 - 1}},
        ),
    }
    for schema_type, (text, value) in written.items():
        added = client.admin().register_schema(schema_type, SchemaDefinition(text, schema_type))
        payload = parse(schema_type, text).encode(value)
        client.producer().send(topic, join_header(added.schema_id, payload), partition=0)
    client.producer().send(topic, b"text", partition=0)
    options = {"values": "schema", "keepInvalid": "true"}
    rows = spark.read.load(topic, "streamlog", bootstrap=bootstrap, **options).collect()
    avro, protobuf, text_row = rows
    assert (avro.value_offset, avro.clock, avro.local.hour) == (7, "01:02:03", 12)
    assert (protobuf.big, text_row.invalid_value) == ({1: 2**64 - 1}, b"text")
    stream(**options)
    assert spark.read.parquet(str(tmp_path / "out")).sort("offset").collect() == rows


def test_each_record_once_over_restarts(spark, stream, client, topic, tmp_path):
    """Within the limit, also right after a restart; with a partition that is added, and with a
    micro-batch whose commit was lost."""
    send(client, topic, range(90))
    first = stream(maxOffsetsPerTrigger=50)
    for commit in (tmp_path / "checkpoint" / "commits").glob("*1*"):
        commit.unlink()
    client.admin().add_partitions(topic, 4)
    send(client, topic, range(90, 170), partitions=4)
    second = stream(maxOffsetsPerTrigger=50, stops=False)
    second.processAllAvailable()
    send(client, topic, [170])
    until(lambda: 170 in numbers(spark.read.parquet(str(tmp_path / "out"))), "it follows")
    assert numbers(spark.read.parquet(str(tmp_path / "out"))) == list(range(171))
    assert 0 < max(p.numInputRows for q in (first, second) for p in q.recentProgress) <= 50


def test_a_failed_micro_batch_is_run_again_as_it_was(stream, client, topic):
    """The first one, too, although "latest" is another offset by then."""
    seen = []

    def fails_once(frame, batch_id):
        seen.append((batch_id, numbers(frame)))
        if seen.count(seen[-1]) == 1:
            raise LookupError

    for first in (0, 3):
        send(client, topic, range(first, first + 3))
        with pytest.raises(StreamingQueryException, match="LookupError"):
            stream(fails_once, start="latest")
    stream(fails_once, start="latest")
    assert seen == [(0, []), (0, []), (1, [3, 4, 5]), (1, [3, 4, 5])]


@pytest.mark.parametrize("planned", [False, True])
def test_deleted_records_stop_a_stream(stream, client, topic, planned):
    """Whether they go before their micro-batch is planned, or before it is read."""
    seen = []

    def trim():
        client.admin().trim({(topic, 0): client.read(topic).splits()[0].end})

    def sink(frame, _):
        trim()
        seen.extend(numbers(frame))

    if not planned:
        stream(lambda frame, _: frame.count())
    send(client, topic, range(6))
    if not planned:
        trim()
    with pytest.raises(StreamingQueryException, match=f"(?s){topic}/0.*failOnDataLoss=false"):
        stream(sink)
    stream(sink, failOnDataLoss=False)
    assert seen == [1, 2, 4, 5]


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"subscribe": "t"}, "no option 'subscribe'; allowed are bootstrap, topics"),
        ({"end": "5"}, "no option 'end'"),
        ({"start": "yesterday"}, "start is 'yesterday'"),
        ({"start": "2026-01-31"}, "no time zone"),
        ({"maxOffsetsPerTrigger": "0"}, "maxOffsetsPerTrigger is '0'"),
        ({"failOnDataLoss": "no"}, "allowed are true and false"),
    ],
)
def test_wrong_options(bootstrap, options, text):
    source = StreamlogDataSource(CaseInsensitiveDict(options, bootstrap=bootstrap, topics="t"))
    with pytest.raises(ValueError, match=text):
        source.streamReader(source.schema())


def test_the_page(spark, bootstrap):
    """All of its Python; what it claims, it asserts."""
    names = {"__name__": "__main__", "spark": spark}
    for line, piece in pieces(PAGE):
        exec(compiled(piece.replace(EVERYWHERE, bootstrap), PAGE, line), names)


def test_a_closed_cluster_is_read_with_no_right_but_read(spark, tmp_path):
    cluster, key = LocalCluster(tmp_path, nodes=1, secure=True), tmp_path / "key"
    try:
        asyncio.run(cluster.start())
        security = Security.from_variables(cluster.client_environment)
        with Client(cluster.bootstrap, security=security) as client, client.admin() as admin:
            admin.create_topic("t", partitions=1)
            admin.create_user("spark", None)
            admin.alter_access(put=[Acl("User:spark", Operation.READ, ResourceType.TOPIC, "t")])
            key.touch(0o600)
            key.write_text(admin.create_api_key("spark").token)
            send(client, "t", range(3), partitions=1)
        files = {"caFile": str(cluster.ca_file), "tokenFile": str(key)}
        frame = spark.read.load("t", "streamlog", bootstrap=cluster.bootstrap, **files)
        assert numbers(frame) == [0, 1, 2]
    finally:
        cluster.kill_all()
