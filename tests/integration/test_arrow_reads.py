"""`to_arrow`, `iter_arrow` and splits, on a real node; plain `read` is the reference."""

import asyncio
import json
import os
import pickle
import subprocess
import sys
import threading
from dataclasses import replace

import pyarrow as pa
import pytest

from streamlog.client import (
    CallPolicy,
    Client,
    ClientError,
    Consumer,
    DataCorrupt,
    OffsetOutOfRange,
    RecordUndecodable,
    TopicUnknown,
    sync,
)
from streamlog.client.arrow import pipeline
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.node_processes import until

RECORDS = 1_206


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    monkeypatch.setattr(pipeline, "CHUNK_RECORDS", 50)


@pytest.fixture(scope="module")
def client(bootstrap):
    """`mixed` has large and small batches in two partitions, and none in the third."""
    with sync.Client(bootstrap) as client:
        client.admin().create_topic("mixed", partitions=3)
        producer = client.producer(linger_ms=60_000)
        for size in (200, 2, 200, 200, 4, 200, 200, 200):
            for n in range(size):
                producer.send_nowait(
                    "mixed",
                    [b"%d" % n, None, b""][n % 3],
                    key=b"\xff%d" % n if n % 5 else None,
                    headers=[("é", b"1"), ("é", None)][: n % 7],
                    partition=n % 2,
                )
            producer.flush()
        yield client


def by_partition(records):
    """The order within a partition stays."""
    return sorted(map(tuple, records), key=lambda record: record[:2])


def records_of(table):
    table.validate(full=True)
    columns = table.set_column(3, "timestamp", table["timestamp"].cast("int64")).to_pydict()
    columns["headers"] = [tuple(tuple(h.values()) for h in each) for each in columns["headers"]]
    return by_partition(zip(*columns.values(), strict=True))


@pytest.mark.parametrize("threads", [1, 4])
@pytest.mark.parametrize(
    ("wanted", "count"),
    [
        ({}, RECORDS),
        ({"start": 37, "end": 450}, 826),
        ({"start": "now"}, 0),
        ({"start": 9, "end": 3}, 0),
    ],
)
def test_a_table_has_the_records_of_the_reading(client, wanted, count, threads):
    reading = client.read("mixed", **wanted)
    table = reading.to_arrow(threads=threads)
    assert records_of(table) == by_partition(client.read("mixed", **wanted))
    assert (len(table), reading.progress.records, reading.progress.share) == (count, count, 1)


async def test_batches_have_one_schema(bootstrap, topic):
    """With a field that appears in the last record, and one that changes its type there."""
    async with Client(bootstrap) as client:
        producer = client.producer()
        for _ in range(3):
            await producer.send_many(topic, [b'{"n": 1}'] * 60)
            await producer.flush()
        await producer.send(topic, b'{"n": 0.5, "late": true}')
        batches = [batch async for batch in client.read(topic).iter_arrow("json")]
        assert len(batches) > 2
        assert pa.Table.from_batches(batches).select(["n", "late"]).to_pydict() == {
            "n": [1] * 180 + [0.5],
            "late": [None] * 180 + [True],
        }
        bad = await producer.send(topic, b"plain text")
        with pytest.raises(
            RecordUndecodable, match=f"{topic}/0 at offset {bad.offset} is not a JSON"
        ):
            await client.read(topic).json_schema()
        table = await client.read(topic).to_arrow("json", keep_invalid=True)
        assert table["invalid_value"].to_pylist() == [None] * 181 + [b"plain text"]


def test_little_is_decoded_ahead_and_a_reading_that_is_left_ends(client):
    reading = client.read("mixed")
    for _ in reading.iter_arrow(threads=1):
        assert reading.progress.share < 0.3
        break
    until(lambda: not any("streamlog arrow" in t.name for t in threading.enumerate()), "they end")


def test_splits_have_each_record_once(client):
    """One by one, and several of a partition at once, with gaps between them."""
    splits = pickle.loads(pickle.dumps(client.read("mixed").splits(max_records=101)))
    tables = [client.read_splits(split).to_arrow() for split in splits]
    assert max(map(len, tables)) == 101
    assert records_of(pa.concat_tables(tables)) == by_partition(client.read("mixed"))
    some = records_of(pa.concat_tables(tables[::2]))
    assert records_of(client.read_splits(splits[::2]).to_arrow()) == some
    assert by_partition(client.read_splits(splits[::2])) == some


def test_a_split_whose_records_are_gone_is_an_error(client, topic):
    admin, producer = client.admin(), client.producer()
    offsets = [producer.send(topic, b"x").offset for _ in range(3)]
    [split] = client.read(topic).splits()
    admin.trim({(topic, 0): offsets[2]})
    with pytest.raises(OffsetOutOfRange, match=f"{topic}/0"):
        client.read_splits(split).to_arrow()
    rest = client.read_splits(split, below_start="earliest").to_arrow()
    assert rest["offset"].to_pylist() == offsets[2:]
    with pytest.raises(TopicUnknown, match="belong to cluster other"):
        client.read_splits(replace(split, cluster_id="other")).to_arrow()
    admin.delete_topic(topic)
    admin.create_topic(topic)
    with pytest.raises(TopicUnknown, match="had the same name"):
        client.read_splits(split).to_arrow()


def test_a_batch_that_is_damaged_on_its_way_is_fetched_again(client, monkeypatch):
    intact, damage = Consumer.stored_batches, [True, True, False]

    async def damaged(consumer):
        async for stored in intact(consumer):
            if damage and damage.pop():
                stored.batch.payload_crc32c ^= 1
            yield stored

    monkeypatch.setattr(Consumer, "stored_batches", damaged)
    assert records_of(client.read("mixed").to_arrow()) == by_partition(client.read("mixed"))
    damage += [True] * 100
    with pytest.raises(DataCorrupt, match="fails its checksum"):
        client.read("mixed").to_arrow()


@pytest.mark.exhaustive
async def test_a_cluster_that_dies_is_an_error(tmp_path):
    """Neither a table that lacks records nor a wait without end."""
    cluster = LocalCluster(tmp_path, nodes=1)
    try:
        await cluster.start()
        async with Client(cluster.bootstrap) as client, asyncio.timeout(120):
            await client.admin().create_topic("large")
            async with client.producer() as producer:
                await producer.send_many("large", [os.urandom(1_000) for _ in range(8_000)])
            policy = CallPolicy(total_timeout_ms=4_000)
            reading = client.read("large", prefetch_bytes=65_536, policy=policy)
            batches = reading.iter_arrow(threads=1)
            await anext(batches)
            cluster.kill_all()
            with pytest.raises(ClientError):
                _ = [batch async for batch in batches]
    finally:
        cluster.kill_all()


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda c: c.read("mixed").to_arrow("jsno"), "values is 'jsno'; allowed are"),
        (lambda c: c.read("mixed").to_arrow({"a": int}), "a pyarrow.Schema"),
        (lambda c: c.read("mixed").to_arrow(threads=0), "threads is 0; allowed are 1 to 256"),
        (lambda c: c.read("mixed", value_deserializer=json.loads).to_arrow(), "values='json'"),
        (lambda c: c.read("mixed").splits(0), "max_records is 0"),
        (lambda c: c.read_splits([("mixed", 0)]), "a split is"),
    ],
)
def test_wrong_arguments(client, call, text):
    with pytest.raises((TypeError, ValueError), match=text):
        call(client)


def test_without_pyarrow_the_error_says_what_to_install(bootstrap):
    program = (
        "import sys; sys.modules['pyarrow'] = None; from streamlog.client.sync import Client;"
        f" Client({bootstrap!r}).read('mixed').to_arrow()"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, timeout=120, check=False
    )
    assert b"pip install '.[all]'" in done.stderr
