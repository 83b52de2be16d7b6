"""Records with a registered schema in Arrow, `streamlog export` and `streamlog query`."""

import csv
import json
import pickle
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet
import pytest

from streamlog.client import RecordUndecodable, SchemaDefinition
from streamlog.client.arrow import pipeline
from streamlog.client.sync import Client
from streamlog.schemas import join_header, parse
from tests.integration.test_export_and_query import killed_at_fsync, objects, run_after
from tests.support.processes.cli_shell import Shell

SALES = 600
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}
NANOS = {"type": "long", "logicalType": "timestamp-nanos"}
FIRST = [{"name": "id", "type": "int"}, {"name": "price", "type": PRICE}]
SECOND = [
    {"name": "id", "type": "long"},
    {"name": "price", "type": PRICE},
    {"name": "city", "type": "string", "default": "=Oslo"},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}, "default": 1},
    {"name": "clock", "type": {"type": "int", "logicalType": "time-millis"}, "default": 1},
    {"name": "seen", "type": {"type": "map", "values": NANOS}, "default": {"web": 1}},
]


@pytest.fixture(scope="module")
def client(bootstrap):
    with Client(bootstrap) as client:
        yield client


@pytest.fixture(scope="module", autouse=True)
def sales(client):
    """The values of `sales`. The second half has version 2, and a tombstone comes last."""
    values: list[bytes | None] = []
    for fields in (FIRST, SECOND):
        text = json.dumps({"type": "record", "name": "Sale", "fields": fields})
        added = client.admin().register_schema("sales-value", SchemaDefinition(text))
        schema, ids = parse("AVRO", text), range(len(values), len(values) + SALES // 2)
        values += [
            join_header(added.schema_id, schema.encode({"id": n, "price": "0.1"})) for n in ids
        ]
    write(client, "sales", [*values, None])
    return values


@pytest.fixture
def shell(bootstrap, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Shell(bootstrap, tmp_path)


def write(client, topic, values):
    client.admin().create_topic(topic, partitions=1)
    with client.producer(linger_ms=60_000) as producer:
        for number, value in enumerate(values, 1):
            producer.send_nowait(topic, value)
            if number % 100 == 0:
                producer.flush()


def test_one_table_covers_the_versions_and_splits_can_share_its_columns(client, monkeypatch):
    monkeypatch.setattr(pipeline, "CHUNK_RECORDS", 50)
    table = client.read("sales").to_arrow("schema")
    assert table["id"].type == pa.int64()
    assert table["id"].to_pylist() == [*range(SALES), None]
    assert table["city"].to_pylist() == [None] * (SALES // 2) + ["=Oslo"] * (SALES // 2) + [None]
    fields = pickle.loads(pickle.dumps(client.read("sales").value_schema()))
    splits = client.read("sales").splits(max_records=250)
    assert pa.concat_tables(client.read_splits(s).to_arrow(fields) for s in splits) == table
    with pytest.raises(RecordUndecodable, match="not a JSON object"):
        client.read("sales").to_arrow("json")


def test_query_notices_schemas_also_after_plain_json(shell, client, sales):
    write(client, "migrated", [b'{"id": -1, "old": true}', *sales])
    sql = "select sum(price)::text as total, max(day) as d, max(clock) as c from sales"
    assert objects(shell.ok("query", sql, "-o", "json")) == [
        {"total": "60.00", "d": "1970-01-02", "c": "00:00:00.001"}
    ]
    sql = "select min(id) as low, count(price) as prices, count(old) as olds from migrated"
    assert objects(shell.ok("query", sql, "-o", "json")) == [
        {"low": -1, "prices": SALES, "olds": 1}
    ]
    assert "DECIMAL(6,2)" in shell.ok("query", "show all tables")


def test_export_notices_schemas_in_every_file_format(shell):
    assert "--values bytes" in shell.run("export", "sales", "--to", "s.parquet").stderr
    assert pyarrow.parquet.read_table("s.parquet")["price"][0].as_py() == Decimal("0.10")
    shell.ok("export", "sales", "--to", "s.jsonl")
    last = objects(Path("s.jsonl").read_text())[-2]
    assert [last[name] for name in ("price", "day", "clock", "seen")] == [
        "0.10",
        "1970-01-02",
        "00:00:00.001000",
        [["web", 1]],
    ]
    shell.ok("export", "sales", "--to", "s.csv")
    row = list(csv.DictReader(Path("s.csv").read_text().splitlines()))[-2]
    assert (row["price"], row["city"], row["day"]) == ("0.10", "'=Oslo", "1970-01-02")


def test_export_keeps_bytes_if_asked_or_if_other_values_would_change(shell, client, sales):
    topics = {
        "asked": sales[:2],
        "then-json": [sales[0], b'{"id": 1}'],
        "then-text": [sales[0], b"text"],
        "numbers": [(1 << 24).to_bytes(8), (1 << 40).to_bytes(8)],  # The first has the id 1.
    }
    for topic, values in topics.items():
        write(client, topic, values)
        options = ["--values", "bytes"] if topic == "asked" else []
        done = shell.run("export", topic, "--to", f"{topic}.parquet", *options)
        assert pyarrow.parquet.read_table(f"{topic}.parquet")["value"].to_pylist() == values
        assert ("--values schema" in done.stderr) == topic.startswith("then")


def test_an_export_resumes_with_the_columns_that_it_chose(shell):
    command = ("export", "sales", "--to", "s.parquet")
    assert run_after(shell, killed_at_fsync("len(calls) == 7"), *command).returncode == -9
    assert "--start-over" in shell.run(*command, "--values", "bytes").stderr
    assert "resuming after" in shell.run(*command).stderr
    assert pyarrow.parquet.read_table("s.parquet")["id"].to_pylist() == [*range(SALES), None]


def test_a_bad_value_stops_a_query_unless_it_is_kept(shell, client, sales):
    write(client, "damaged", [sales[0], sales[0][:-1], join_header(9_999, b"")])
    sql = "select count(id) as good, count(invalid_value) as bad from damaged"
    assert objects(shell.ok("query", sql, "--keep-invalid", "-o", "json")) == [
        {"good": 1, "bad": 2}
    ]
    unknown = shell.run("query", "from damaged")
    assert "damaged/0 at offset 2 begins with the id of schema 9999, which the" in unknown.stderr
    cut = shell.run("query", "from damaged", "--from", "0:2")
    assert cut.returncode == 1
    assert "damaged/0 at offset 1 does not match schema 1 (the field 'price' is cut" in cut.stderr


def test_without_the_extra_a_query_names_it_and_an_export_keeps_the_bytes(shell):
    hidden = "import sys; sys.modules['fastavro'] = None"
    query = run_after(shell, hidden, "query", "from sales")
    assert (query.returncode, "Traceback" in query.stderr) == (1, False)
    assert "extra `schemas`" in query.stderr
    export = run_after(shell, hidden, "export", "sales", "--to", "s.csv")
    assert (export.returncode, "the values stay bytes" in export.stderr) == (0, True)
