"""`streamlog export` and `streamlog query`, against a real node."""

import csv
import fcntl
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pyarrow.csv
import pyarrow.parquet
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet

from streamlog.client.sync import Client
from streamlog.v1 import record_pb2
from tests.support.processes.cli_shell import TIMEOUT_S, Shell

ORDERS = 1_200
READERS = {
    "parquet": pyarrow.parquet.read_table,
    "csv": pyarrow.csv.read_csv,
}
SMALL_STEPS = """
import os, resource
from streamlog.tools.analytics import export, file_formats
from streamlog.client.arrow import pipeline
pipeline.CHUNK_RECORDS, export.CHECKPOINT_EVERY_S, file_formats.ROW_GROUP_BYTES = 100, 0, 20_000
"""
FULL_DISK = SMALL_STEPS + "resource.setrlimit(resource.RLIMIT_FSIZE, (15_000, 15_000))"


@pytest.fixture(scope="module", autouse=True)
def client(bootstrap):
    with Client(bootstrap) as client:
        admin, producer = client.admin(), client.producer(linger_ms=60_000)
        admin.create_topic("orders", partitions=3)
        for n in range(ORDERS):
            order = {"id": n, "city": ["Oslo", "Köln"][n % 2], "cents": 10}
            value = json.dumps(order | ({} if n else {"first": True})).encode()
            producer.send_nowait("orders", value, key=b"k%d" % n, partition=n % 3)
            if n % 300 == 299:
                producer.flush()
        admin.create_topic("odd-ones")
        for odd in (b'{"timestamp_ms":\n"a,\\"b\\n"}', None, b"", b"\xff\x00"):
            producer.send_nowait("odd-ones", odd, key=odd, headers=[("h", odd)])
        producer.flush()
        yield client


@pytest.fixture
def shell(bootstrap, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Shell(bootstrap, tmp_path)


def run_after(shell, prelude, *arguments):
    """The command, in a process that ran some Python first."""
    program = f"{prelude}\nfrom streamlog.cli.main import main; main()"
    return subprocess.run(
        [sys.executable, "-B", "-c", program, *arguments],
        env=shell.environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


def killed_at_fsync(condition):
    return f"""{SMALL_STEPS}
calls = []
os.fsync = lambda _: calls.append(1) or ({condition}) and os.kill(os.getpid(), 9)
"""


def objects(text):
    return [json.loads(line) for line in text.splitlines()]


def files():
    return sorted(path.name for path in Path().iterdir())


@pytest.mark.parametrize("form", ["parquet", "csv"])
def test_a_stopped_export_resumes_with_each_record_once(shell, form):
    """After a write that fails half way, then SIGKILL before a checkpoint, within one, and when the
    file has just appeared. The rest has the columns of the beginning."""
    name = f"o.{form}"
    command = ("export", "orders", "--to", name, "--values", "json")
    full = run_after(shell, FULL_DISK, *command)
    assert full.returncode == 1
    assert f"error: {name} cannot be written" in full.stderr
    assert "the same command resumes it" in full.stderr
    for condition in ("len(calls) == 4", "len(calls) == 5", f"os.path.exists({name!r})"):
        assert files() == [f"{name}.streamlog-partial"]
        killed = run_after(shell, killed_at_fsync(condition), *command)
        assert killed.returncode == -signal.SIGKILL, killed.stderr
        assert re.search("resuming after [1-9]", killed.stderr)
    assert f"exported {ORDERS} records" in shell.ok(*command)
    table = READERS[form](name).sort_by("id")
    assert table["id"].to_pylist() == list(range(ORDERS))
    assert table["first"].to_pylist() == [True] + [None] * (ORDERS - 1)
    assert files() == [name]


def test_an_export_that_can_not_be_resumed(shell, client, topic):
    """With other arguments, while another one runs, when records are gone, when its file is cut."""
    producer = client.producer()
    for _ in range(4):
        producer.send_many(topic, [b"x"] * 100)
        last = producer.send(topic, b"x")
    command = ("export", topic, "--to", "o.jsonl")
    run_after(shell, killed_at_fsync("len(calls) == 4"), *command)
    assert "--from start --values bytes'; these" in shell.run(*command, "--from", "5").stderr
    folder = os.open("o.jsonl.streamlog-partial", os.O_RDONLY)
    fcntl.flock(folder, fcntl.LOCK_EX)
    assert "another export is writing" in shell.run(*command, "--start-over").stderr
    os.close(folder)
    client.admin().trim({(topic, 0): last.offset + 1})
    assert "OFFSET_OUT_OF_RANGE" in shell.run(*command).stderr
    os.truncate("o.jsonl.streamlog-partial/data", 10)
    assert "is damaged" in shell.run(*command).stderr
    assert "exported 0 records" in shell.ok(*command, "--start-over")


def test_a_file_is_not_replaced_unasked(shell):
    """Nor one that appears while the export runs."""
    command = ("export", "orders", "--to", "o.csv", "--from", "-2", "-p", "1")
    appears = "import os; os.fsync = lambda _: open('o.csv', 'w').write('mine')"
    assert "o.csv exists; --overwrite" in run_after(shell, appears, *command).stderr
    assert shell.run(*command, "--start-over").returncode == 2
    assert Path("o.csv").read_text() == "mine"
    shell.ok(*command, "--overwrite")
    assert READERS["csv"]("o.csv")["key"].to_pylist() == ["k1195", "k1198"]


@pytest.mark.quick
def test_json_lines_can_be_produced_again(shell, client, topic):
    shell.ok("export", "odd-ones", "--to", "o.jsonl")
    shell.ok("produce", topic, "-f", "json", "--file", "o.jsonl")
    assert [r[3:] for r in client.read(topic)] == [r[3:] for r in client.read("odd-ones")]


def test_invalid_values_are_kept_on_request(shell):
    shell.ok("export", "odd-ones", "--to", "o.csv", "--values", "json", "--keep-invalid")
    with Path("o.csv").open(newline="") as file:
        first, tombstone, _, binary = csv.DictReader(file)
    assert first["value_timestamp_ms"] == 'a,"b\n'
    assert tombstone["tombstone"] == "true"
    assert (binary["invalid_value"], binary["invalid_value_encoding"]) == ("/wA=", "base64")


def test_protobuf_by_a_descriptor_set(shell, client, topic):
    descriptors = FileDescriptorSet()
    record_pb2.DESCRIPTOR.CopyToProto(descriptors.file.add())
    Path("d.binpb").write_bytes(descriptors.SerializeToString())
    client.producer().send(topic, record_pb2.Header(name="n", value=b"v").SerializeToString())
    shell.ok("export", topic, "--to", "o.jsonl", "--values", "protobuf:d.binpb:streamlog.v1.Header")
    [row] = objects(Path("o.jsonl").read_text())
    assert (row["name"], row["value"]) == ("n", "dg==")


@pytest.mark.quick
def test_queries(shell):
    """Filters, a self-join, a scan that is left early, names twice; no extension is fetched."""
    sql = """
        select city, sum(cents) as total from orders where id >= 3 group by city order by total;
        select count(*) as pairs from orders a join orders b on a.id = b.id + 1;
        create table one as from orders limit 1;
        select topic, 1 / 0 as infinite, 1 / 2 as half from one;
        select key, first as key from orders where key = 'k7';
        select current_setting('autoinstall_known_extensions') as downloads
    """
    done = run_after(shell, SMALL_STEPS, "query", sql, "-o", "json")
    assert (done.returncode, done.stderr) == (0, "")
    assert objects(done.stdout) == [
        {"city": "Oslo", "total": 5_980},
        {"city": "Köln", "total": 5_990},
        {"pairs": ORDERS - 1},
        {"topic": "orders", "infinite": "inf", "half": 0.5},
        {"key": "k7", "key_1": None},
        {"downloads": False},
    ]


def test_a_table_has_a_line_for_each_row(shell):
    sql = 'select timestamp_ms, invalid_value from "odd-ones"'
    lines = shell.ok("query", sql, "--keep-invalid").splitlines()
    assert [line.split() for line in lines] == [
        ["timestamp_ms", "invalid_value"],
        ['a,"b\\n', "-"],
        ["-", "-"],
        ["-"],
        ["-", "\\xFF\\x00"],
    ]


@pytest.mark.exhaustive
def test_a_query_streams(shell, client, topic):
    """With a limit it ends before it comes to a value that it would fail on."""
    producer = client.producer()
    producer.send_many(topic, [b'{"n": 1}'] * 400_000 + [b"no JSON"])
    producer.flush()
    sql = f'set threads = 1; select n from "{topic}" limit 1; select sum(n) from "{topic}"'
    done = shell.run("query", sql, "--values", "json:n=int64", "-o", "csv")
    assert (done.returncode, done.stdout.split()) == (1, ["n", "1"])
    assert re.fullmatch(
        f"error: the value of {topic}/0 at offset .*--keep-invalid.*\n", done.stderr
    )


def test_ctrl_c_ends_a_query(shell):
    sql = "from orders limit 0; select sum(hash(id + range)) from orders, range(1000000000000)"
    with shell.start("query", sql) as process:
        try:
            process.stdout.readline()
            process.send_signal(signal.SIGINT)
            assert process.wait(TIMEOUT_S) == 130
        finally:
            process.kill()


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (["export", "orders", "--to", "o.xls"], "give --format"),
        (["export", "odd-ones", "--to", "o.csv", "--values", "json"], "odd-ones/0 at offset"),
        (["query", "from orders", "--values", "json:id=int"], "types are string, int64"),
        (["query", "from ordres"], "did you mean 'orders'?"),
        (["query", "from odd-ones"], "need double quotes"),
        (["query", "install './none.duckdb_extension'"], "neither installed nor loaded"),
    ],
)
def test_what_is_refused_leaves_nothing(shell, arguments, text):
    done = shell.told(text, *arguments)
    assert done.returncode in (1, 2)
    assert text in done.stderr
    assert done.stderr.count("\n") == 1
    assert files() == []


def test_topics_that_differ_in_case_only_are_not_mixed_up(shell, client, topic):
    client.admin().create_topic(topic.upper())
    assert "cannot tell" in shell.run("query", f'from "{topic}" a, "{topic.upper()}" b').stderr


def test_without_the_extras(shell):
    """All commands load, and the error says what to install."""
    absent = "import sys; sys.modules['pyarrow'] = sys.modules['duckdb'] = None"
    assert "export" in run_after(shell, absent, "--help").stdout
    assert run_after(shell, absent, "query", "select 1").stderr == (
        "error: pyarrow is not installed. It is in the extra `query`. In a clone of streamlog, run:"
        " pip install '.[all]'\n"
    )


def test_the_commands_of_the_page(shell):
    page = (Path(__file__).parents[2] / "docs" / "developers" / "analytics.md").read_text()
    lines = re.findall(r"^\$ (streamlog .*)", page, re.MULTILINE)
    assert lines
    for line in lines:
        code, _, errors = shell.sh(line)
        assert (code, errors) == (0, ""), line


def test_a_field_that_is_hidden_by_a_built_in_column_is_pointed_out(shell, client, topic):
    client.producer().send(topic, b'{"Key": "PROJ-1", "size": 3}')
    hidden = shell.run("query", f'select Key from "{topic}"')
    assert f"the field Key of the values of {topic} is the column value_Key" in hidden.stderr
    found = shell.run("query", f'select value_Key from "{topic}"')
    assert ("PROJ-1" in found.stdout, found.stderr) == (True, "")


def test_json_values_are_pointed_out_unless_a_form_was_chosen(shell):
    def suggests(*arguments):
        done = shell.run("export", *arguments, "--to", "o.parquet", "--overwrite")
        assert done.returncode == 0, done.stderr
        return done.stderr.count("--values json")

    assert suggests("orders") == 1
    assert suggests("orders", "--values", "bytes") == 0
    assert suggests("odd-ones", "--from", "-3") == 0
