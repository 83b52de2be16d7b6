"""The commands that write, read, measure and trim, against a real cluster."""

from __future__ import annotations

import json
import os
import pty
import re
import select
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from streamlog.client import Consumer, Producer
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.cli_shell import TIMEOUT_S, Shell, dev
from tests.support.processes.forked_commands import COMMAND
from tests.support.processes.node_processes import until


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shell(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Shell]:
    """One node; every test has topics of its own."""
    directory = tmp_path_factory.mktemp("work")
    cluster = LocalCluster(directory, nodes=1)
    try:
        await cluster.start()
        yield Shell(cluster.bootstrap, directory)
    finally:
        await cluster.stop()


@pytest.fixture(autouse=True)
def nothing_of_a_first_try(request: pytest.FixtureRequest, shell: Shell) -> None:
    """A test that is tried again makes its topics again."""
    if getattr(request.node, "execution_count", 1) > 1:
        topics = [each["topic"] for each in json.loads(shell.ok("topic", "list", "-o", "json"))]
        if left := [topic for topic in topics if not topic.startswith("__")]:
            shell.ok("topic", "delete", *left, "--yes")


def lines_of(shell: Shell, *arguments: str) -> list[dict[str, Any]]:
    """Objects, a line each."""
    return [json.loads(line) for line in shell.ok(*arguments).splitlines()]


def at_a_terminal(shell: Shell, *arguments: str, typed: bytes = b"") -> tuple[int, str]:
    """Exit code, and all that the terminal shows."""
    master, slave = pty.openpty()
    process = subprocess.Popen(
        [*COMMAND, *arguments], stdin=slave, stdout=slave, stderr=slave, env=shell.environment
    )
    os.close(slave)
    os.write(master, typed)
    shown = b""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        readable, _, _ = select.select([master], [], [], 0.1)
        if readable:
            try:
                shown += os.read(master, 65_536)
            except OSError:
                break  # the other side is closed
        elif process.poll() is not None:
            break
    process.kill()
    os.close(master)
    return process.wait(), shown.decode()


def test_where_records_were_stored(shell: Shell) -> None:
    """--report tells of each record as it is acknowledged, -o json sums up."""
    shell.ok("topic", "create", "told", "-p", "2")
    done = shell.run("produce", "told", "-p", "1", "--report", stdin="a\nb\nc\n")
    assert done.stderr == "3 records are stored\n"
    assert [line.split(" offset ")[0] for line in done.stdout.splitlines()] == [
        f"record {n}: told/1" for n in (1, 2, 3)
    ]
    first = int(done.stdout.split()[4])
    told = shell.run("produce", "told", "-p", "1", "--report", "-o", "json", stdin="d\n")
    (content,) = [json.loads(line) for line in told.stdout.splitlines()]
    stamp_ms = content.pop("timestamp_ms")
    assert content == {"record": 1, "topic": "told", "partition": 1, "offset": first + 3}
    assert abs(stamp_ms - time.time() * 1_000) < 3_600_000
    summed = json.loads(shell.run("produce", "told", "-o", "json", stdin="e\nff\n" * 50).stdout)
    assert (summed["records"], summed["failed"], summed["bytes"]) == (100, 0, 150)
    assert sum(partition["records"] for partition in summed["partitions"]) == 100
    empty = shell.run("produce", "told", "--report", "-o", "json")
    assert (empty.returncode, empty.stdout) == (0, "")
    assert empty.stderr == "0 records are stored\n"


def test_records_that_are_refused_are_reported(shell: Shell) -> None:
    """One of two is too large for the topic: it is told of by its number, and the exit code is
    1."""
    shell.ok("topic", "create", "small", "-c", "max.batch.bytes=1024")
    large = os.urandom(3_000).hex()
    done = shell.run(
        "produce", "small", "--report", "-o", "json", "--compression", "none", stdin=f"{large}\n"
    )
    assert done.returncode == 1
    (content,) = [json.loads(line) for line in done.stdout.splitlines()]
    assert content["record"] == 1
    assert "BATCH_TOO_LARGE" in content["error"]
    assert done.stderr.startswith(
        "error: 1 record not acknowledged; the first, of line 1: BATCH_TOO"
    )
    several = shell.run("produce", "small", "--compression", "none", stdin=f"a\n{large}\nb\n")
    assert several.returncode == 1
    assert "the first, of line 2: BATCH_TOO_LARGE" in several.stderr
    assert several.stderr.endswith("; 2 records are stored\n")
    assert shell.ok("consume", "small", "--from", "start", "-e") == "a\nb\n"


def test_the_line_without_a_key_is_named_and_not_the_first_of_its_batch(shell: Shell) -> None:
    shell.create("keyed", "-p", "1", "-c", "cleanup.policy=compact")
    lines = "a:1\nnokey\nb:2\n"
    done = shell.run("produce", "keyed", "--key-separator=:", "--report", stdin=lines)
    assert done.returncode == 1
    assert "; line 2: INVALID_BATCH: this record has no key" in done.stderr
    (blamed,) = [line for line in done.stdout.splitlines() if "this record has no key" in line]
    assert blamed.startswith("record 2:")
    assert "index" not in done.stdout + done.stderr

    ids = ["" if line in {4_321, 5_900} else f"k{line}" for line in range(2, 6_000)]
    rows = "id,text\n" + "".join(f"{each},{'x' * 500}\n" for each in ids)
    done = shell.run("produce", "keyed", "-f", "csv", "--key-field=id", stdin=rows)
    assert "; line 4321: INVALID_BATCH: this record has no key" in done.stderr


def test_every_way_of_giving_a_record(shell: Shell, tmp_path: Path) -> None:
    """Template, time, partition, headers and nulls; what JSON printed, JSON copies."""
    shell.ok("topic", "create", "given", "-p", "3")
    file = tmp_path / "lines"
    file.write_bytes(b"2|1700000000001|k1|red|v1\n1|1700000000002|NULL|blue|6e\xff\n")
    shell.ok(
        *("produce", "given", "--file", str(file), "-f", r"%p|%T|%k|%h{colour}|%v\n"),
        *("--null", "NULL", "-H", "from=test"),
    )
    shell.ok("produce", "given", "-p", "0", "--timestamp", "@2001-01-01T00:00:00Z", stdin="old\n")
    shell.ok("produce", "given", "-p", "0", "-f", "%v{hex}", stdin="00ff0a0d\n")
    records = lines_of(shell, "consume", "given", "--from", "start:end", "-o", "json")
    records.sort(key=lambda record: (record["partition"], record["offset"]))
    told = [(r["partition"], r["key"], r["value"], r.get("value_encoding")) for r in records]
    assert told == [
        (0, None, "old", None),
        (0, None, "AP8KDQ==", "base64"),
        (1, None, "NmX/", "base64"),
        (2, "k1", "v1", None),
    ]
    assert records[0]["timestamp_ms"] == 978_307_200_000
    assert records[3]["timestamp_ms"] == 1_700_000_000_001
    assert records[3]["headers"] == [
        {"name": "colour", "value": "red"},
        {"name": "from", "value": "test"},
    ]

    shell.ok("topic", "create", "copy", "-c", "retention.ms=infinite")
    code, _, errors = shell.sh(
        "streamlog consume given --from start -e -o json | streamlog produce copy -f json"
    )
    assert (code, errors) == (0, "4 records are stored\n")
    copied = lines_of(shell, "consume", "copy", "--from", "start", "-e", "-o", "json")
    places = ("topic", "partition", "offset")

    def content(each: list[dict[str, Any]]) -> list[str]:
        return sorted(
            json.dumps({k: v for k, v in record.items() if k not in places}) for record in each
        )

    assert content(copied) == content(records)


@pytest.mark.parametrize(
    ("typed", "between"),
    [
        ("\\t", "\t"),
        ("\t", "\t"),
        ("\\x1f", "\x1f"),
        ("\\u001f", "\x1f"),
        ("\\0", "\0"),
        ("\\", "\\"),
    ],
)
def test_a_key_separator_as_it_is_typed(shell: Shell, typed: str, between: str) -> None:
    """An escape that the shell hands on as it is means what it does elsewhere."""
    topic = f"typed-{typed.encode().hex()}"
    shell.ok("topic", "create", topic)
    shell.ok("produce", topic, "--key-separator", typed, stdin=f"k{between}v\n")
    assert shell.ok("consume", topic, "--from", "start", "-e", "-f", "%k %v") == "k v"


async def test_copies_are_exact(shell: Shell) -> None:
    """By JSON whatever a record holds; by a template whatever is on one line, a carriage return at
    its end included."""
    records = [
        (b"k", b"scanner 12345\r", [("h", b"\r"), ("h", None)], 1_700_000_000_001),
        (None, b"", None, 2),
        (b"", None, None, 3),
        (b"\t\n\0", b"\xff\xfe\r\n\n", [("x", b"\xff")], 4),
        (b"\xef\xbb\xbf", "\ufeffü\u2028".encode(), None, 5),
    ]
    for topic in ("original", "by-json", "by-template"):
        shell.ok("topic", "create", topic, "-p", "1")
    async with Producer(shell.bootstrap) as producer:
        for key, value, headers, stamp_ms in records:
            await producer.send("original", value, key=key, headers=headers, timestamp_ms=stamp_ms)
    read = "streamlog consume original --from start:end"
    assert shell.sh(f"{read} -o json | streamlog produce by-json -f json")[0] == 0
    line = r"'%k\t%v\n'"
    assert shell.sh(f"{read} -n 1 -f {line} | streamlog produce by-template -f {line}")[0] == 0

    async def stored(topic: str) -> list[tuple[Any, ...]]:
        async with Consumer(shell.bootstrap) as consumer:
            consumer.assign([(topic, 0)], start="earliest")
            first = await consumer.getone(timeout_ms=60_000)
            rest = await consumer.getmany(timeout_ms=1_000)
            assert first is not None
            return [
                (record.key, record.value, [*record.headers] or None, record.timestamp_ms)
                for record in [first, *(each for taken in rest.values() for each in taken)]
            ]

    assert await stored("by-json") == await stored("original") == records
    assert (await stored("by-template"))[0][:2] == (b"k", b"scanner 12345\r")


def test_a_file_from_windows(shell: Shell, tmp_path: Path) -> None:
    """Its line ends are in no value, whatever reads the lines; nor are its mark and its last blank
    lines."""
    file = tmp_path / "windows.txt"
    file.write_bytes("a\t1\r\nb\tü\r\n\r\n".encode("utf-16"))
    for topic, *how in (("win-f", "-f", r"%k\t%v\n"), ("win-k", "--key-separator", "\\t")):
        shell.ok("topic", "create", topic)
        done = shell.run("produce", topic, "--file", str(file), *how)
        assert done.stderr.splitlines() == [
            "note: skipped the trailing blank lines; use --raw to store them",
            "2 records are stored",
        ]
        read = shell.ok("consume", topic, "--from", "start", "-e", "-f", r"%k %v{json}\n")
        assert read == 'a "1"\nb "ü"\n'


def test_records_that_retention_deletes_at_once(shell: Shell) -> None:
    """Whoever copies history learns it before he deletes the original."""
    shell.ok("topic", "create", "history", "--config", "retention.ms=30d")
    for place, told in (
        ("-29d", []),
        ("-31d", ["are older than the topic's retention (retention.ms is 30d)."]),
        ("@1767225600", ["have timestamps like 1767225600: are those seconds, not milliseconds?"]),
    ):
        done = shell.run("produce", "history", "--timestamp", place, stdin="x\n")
        assert [line.partition(". To keep them")[0] for line in done.stderr.splitlines()] == [
            *(
                f"note: records {cause} They are deleted soon after they are stored"
                for cause in told
            ),
            "1 record is stored",
        ]


def test_a_node_that_does_not_come_back(tmp_path: Path) -> None:
    """Ends a producer whose input is still open; it says where to go on."""
    with dev(tmp_path, nodes=1) as alone:
        producer = alone.start("produce", "numbers", "--report", "--timeout", "2")
        try:
            assert producer.stdin is not None
            assert producer.stdout is not None
            producer.stdin.write(b"a\nb\n")
            producer.stdin.flush()
            assert [producer.stdout.readline()[:9] for _ in range(2)] == [
                b"record 1:",
                b"record 2:",
            ]
            os.kill(int((tmp_path / "node-1.pid").read_text()), signal.SIGKILL)
            producer.stdin.write(b"c\nd\n")
            producer.stdin.flush()
            assert producer.wait(TIMEOUT_S) == 1
            assert producer.stderr is not None
            told = producer.stderr.read().decode()
        finally:
            producer.kill()
            producer.communicate()
    assert "not acknowledged" in told
    assert "the first, of line 3: " in told
    assert told.endswith("; 2 records are stored; resume with --from-line 3\n")


def test_a_line_that_is_no_record(shell: Shell) -> None:
    """Ends the command with its number; what went before it is stored."""
    shell.ok("topic", "create", "broken")
    done = shell.run("produce", "broken", "-f", r"%k\t%v\n", stdin="a\t1\nb\t2\nplain\nc\t3\n")
    assert done.returncode == 1
    assert done.stderr == (
        "error: line 3 is not a valid record: it does not look like '%k\\\\t%v\\\\n';"
        " 2 records are stored; resume with --from-line 3\n"
    )
    assert shell.ok("consume", "broken", "--from", "start", "-e") == "1\n2\n"
    repaired = "a\t1\nb\t2\nplain\t\nc\t3\n"
    shell.ok("produce", "broken", "-f", r"%k\t%v\n", "--from-line", "3", stdin=repaired)
    assert shell.ok("consume", "broken", "--from", "start", "-e") == "1\n2\n\n3\n"
    beyond = shell.run("produce", "broken", "--from-line", "9", stdin="a\n")
    assert beyond.stderr == ("error: --from-line 9: the input has 1 line; 0 records are stored\n")


def test_a_rate_is_kept(shell: Shell) -> None:
    """Fifty records at a hundred a second take half a second, not less."""
    shell.ok("topic", "create", "slow")
    lines = "".join(f"{n}\n" for n in range(50))
    done = shell.run("produce", "slow", "--rate", "100", "-o", "json", stdin=lines)
    assert json.loads(done.stdout)["seconds"] >= 0.38
    stamps = [
        int(line)
        for line in shell.ok("consume", "slow", "--from", "start", "-e", "-f", r"%T\n").splitlines()
    ]
    assert stamps[-1] - stamps[0] >= 300


def test_ranges(shell: Shell) -> None:
    """From and to an offset, a time, the last ones: of several partitions and topics."""
    shell.ok("topic", "create", "range")
    for second in range(10):
        shell.ok("produce", "range", "--timestamp", f"@{1_000_000 + second * 1_000}", stdin="x\n")
    offsets = [
        int(line)
        for line in shell.ok("consume", "range", "--from", "start", "-e", "-f", r"%o\n").split()
    ]
    assert len(offsets) == 10

    def found(place: str, *more: str) -> list[int]:
        arguments = ("consume", "range", "--from", place, "-f", r"%o\n", *more)
        return [int(line) for line in shell.ok(*arguments).split()]

    assert found(f"{offsets[2]}:{offsets[5]}") == offsets[2:5]
    assert found(f"start:{offsets[3]}") == offsets[:3]
    assert found("@1003000:@1006000") == offsets[3:6]
    assert found("@1003000:end") == offsets[3:]
    assert found("-4:end") == offsets[-4:]
    assert found("-4", "-n", "2") == offsets[-4:-2]
    assert found("@-1h:end") == []
    assert found("start:@-1h") == offsets
    assert found("end:end") == []

    shell.ok("topic", "create", "range-2", "-p", "3")
    for partition in range(3):
        shell.ok("produce", "range-2", "-p", str(partition), stdin=f"{partition}\n")
    both = shell.ok(
        *("consume", "range-2", "range", "-p", "0", "--from", "start", "-e", "-f", r"%t %v\n")
    )
    assert sorted(set(both.splitlines())) == ["range x", "range-2 0"]
    two = shell.ok("consume", "range-2", "-p", "0", "-p", "2", "--from", "start:end")
    assert sorted(two.split()) == ["0", "2"]


def test_the_last_records(shell: Shell) -> None:
    """-N is the last N records of each partition to every command that takes a place, although a
    trim left a control batch between them and the end."""
    shell.ok("topic", "create", "last", "-p", "2")
    for value in ("a", "b", "c", "d"):  # a batch each
        shell.ok("produce", "last", "-p", "0", stdin=value)
    shell.ok("produce", "last", "-p", "1", stdin="e")
    for _ in range(2):
        first = json.loads(shell.ok("offsets", "last", "-o", "json"))[0]["start"]
        shell.ok("topic", "trim", "last", "-p", "0", "--before", str(first + 1), "--yes")
    last_two = ("consume", "last", "--from", "-2", "--exit", "-f", r"%v %o\n")
    lines = sorted(line.split() for line in shell.ok(*last_two).splitlines())
    assert [value for value, _ in lines] == ["c", "d", "e"]

    shell.ok("group", "reset", "tail", "-t", "last", "--to", "-2", "--create", "--yes")
    read = shell.ok("consume", "last", "--group", "tail", "--exit")
    assert sorted(read.split()) == ["c", "d", "e"]
    shell.ok("topic", "trim", "last", "--before", "-1", "--yes")
    assert sorted(shell.ok("consume", "last", "--from", "start", "-e").split()) == ["d", "e"]


def test_new_partitions_are_read_too(shell: Shell) -> None:
    """Whoever waits for new records gets those of partitions that are added meanwhile."""
    shell.ok("topic", "create", "grows", "-p", "1")
    consumer = shell.start("consume", "grows", "--from", "start", "-f", r"%p %v\n")
    try:
        assert consumer.stdout is not None
        shell.ok("produce", "grows", stdin="a\n")
        assert consumer.stdout.readline() == b"0 a\n"
        shell.ok("topic", "add-partitions", "grows", "2", "--yes")
        until(
            lambda: shell.run("produce", "grows", "-p", "1", stdin="b\n").returncode == 0,
            "the partition takes records",
        )
        assert consumer.stdout.readline() == b"1 b\n"
    finally:
        consumer.kill()
        consumer.communicate()


def test_a_closed_pipe_is_noticed_while_nothing_comes(shell: Shell) -> None:
    """`consume | head -1` ends although no second record comes."""
    shell.ok("topic", "create", "quiet")
    shell.ok("produce", "quiet", stdin="one\n")
    code, printed, errors = shell.sh("streamlog consume quiet --from start | head -1")
    assert (code, printed, errors) == (141, "one\n", "")


def test_who_is_terminated_tells_what_is_stored(shell: Shell) -> None:
    """As with Ctrl-C; the exit code is that of the signal."""
    shell.ok("topic", "create", "ended")
    process = shell.start("produce", "ended")
    assert process.stdin is not None
    process.stdin.write(b"first\n")
    process.stdin.flush()
    until(
        lambda: shell.ok("consume", "ended", "--from", "start", "-e") == "first\n", "it is stored"
    )
    process.terminate()
    assert process.wait(TIMEOUT_S) == 143  # its input is open to the end
    assert process.stderr is not None
    assert process.stderr.read() == b"interrupted: 1 record is stored; resume with --from-line 2\n"
    process.communicate()


def test_a_report_that_nobody_reads_ends_the_command(shell: Shell) -> None:
    """`produce --report | head -1` does not go on writing unseen."""
    shell.ok("topic", "create", "unread")
    code, printed, errors = shell.sh(
        "seq 3000000 | streamlog produce unread --report | head -1; exit ${PIPESTATUS[1]}"
    )
    assert (code, printed.count("\n")) == (141, 1)
    told = re.search(
        r"^interrupted: (\d+) records are stored; resume with --from-line (\d+)\n\Z",
        errors,
        re.MULTILINE,
    )
    assert told is not None, errors
    assert int(told[2]) == int(told[1]) + 1
    there = shell.ok("consume", "unread", "--from", "start", "-e", "-f", "x")
    assert len(there) == int(told[1])


def test_arguments_that_are_no_text(shell: Shell) -> None:
    """Bytes of the command line are stored as they are; names are refused in one line."""
    shell.ok("topic", "create", "octets")
    code, _, errors = shell.sh(
        "echo $'v\\xff' | streamlog produce octets --raw -k $'k\\xff' -H $'h=\\xfe'; exit ${PIPESTATUS[1]}"
    )
    assert (code, errors) == (0, "1 record is stored\n")
    line = r"%k{hex} %v{hex} %h{%v{hex}}\n"
    assert shell.ok("consume", "octets", "--from", "start", "-e", "-f", line) == "6bff 76ff fe\n"
    for command in (
        "consume $'\\xff' -e",
        "topic create $'\\xff'",
        "produce octets -H $'\\xff=1'",
        "topic create t -c $'a\\xff=1'",
    ):
        code, printed, errors = shell.sh(f"streamlog {command} < <(echo x)")
        assert code in {1, 2}, command
        assert printed == ""
        assert errors.startswith("error: "), errors
        assert errors.count("\n") == 1, errors


def test_misspelt_topics(shell: Shell) -> None:
    """Each command that takes a topic suggests the nearest name."""
    shell.ok("topic", "create", "customers")
    for line in (
        "consume custmers --from start -e",
        "produce custmers",
        "offsets custmers",
        "topic describe custmers",
        "topic alter custmers --set retention.ms=1000",
        "topic add-partitions custmers 2 --yes",
        "topic trim custmers --before end --yes",
        "topic delete custmers --yes",
        "topic delete custmers --dry-run",
        "bench produce --topic custmers --records 1",
        "bench consume --topic custmers",
        "consume customers custmers --from start -e",
    ):
        words = "there is no topic 'custmers'; did you mean 'customers'?"
        done = shell.told(words, *line.split())
        assert done.returncode == 1, line
        assert words in done.stderr, line
        assert done.stderr.count("\n") == 1


def test_measuring(shell: Shell) -> None:
    """Records are written and counted, latencies are in order, and reading finds them all."""
    result = json.loads(
        shell.ok(
            *("bench", "produce", "--topic", "load", "--create", "2", "--records", "5000"),
            *("--record-bytes", "50", "--acks-latency", "-o", "json"),
        )
    )
    assert (result["records"], result["bytes"]) == (5_000, 250_000)
    assert result["records_per_second"] > 0
    assert 0 < result["sent_bytes"] < 250_000
    latency = result["acks_latency_ms"]
    assert 0 < latency["p50"] <= latency["p95"] <= latency["p99"] <= latency["max"]
    paced = json.loads(
        shell.ok(
            *("bench", "produce", "--topic", "load", "--rate", "200", "--seconds", "1"),
            *("--compression", "none", "-o", "json"),
        )
    )
    assert 1 <= paced["records"] <= 221
    assert paced["seconds"] >= 1
    read = json.loads(shell.ok("bench", "consume", "--topic", "load", "-o", "json"))
    assert read["records"] == 5_000 + paced["records"]
    assert 0 < read["first_record_ms"] <= read["seconds"] * 1_000 + 1
    assert (
        json.loads(
            shell.ok("bench", "consume", "--topic", "load", "--records", "77", "-o", "json")
        )["records"]
        == 77
    )
    table = shell.ok("bench", "produce", "--topic", "load", "-n", "10", "--acks-latency")
    assert [line.split()[0] for line in table.splitlines()] == [
        *("measure", "records", "seconds", "records/s", "bytes", "bytes/s", "sent,"),
        *("ack", "ack", "ack", "ack"),
    ]
    shell.ok("topic", "create", "empty")
    assert "holds no records" in shell.ok("bench", "consume", "--topic", "empty")


def test_trimming(shell: Shell) -> None:
    """A preview, a refusal without --yes, and then the records are gone."""
    shell.ok("topic", "create", "old", "-p", "2")
    for partition in (0, 1):
        for _ in range(3):  # a batch each
            shell.ok("produce", "old", "-p", str(partition), stdin="x\ny\n")

    def starts() -> list[int]:
        return [row["start"] for row in json.loads(shell.ok("offsets", "old", "-o", "json"))]

    before = starts()
    preview = shell.ok("topic", "trim", "old", "--before", "end", "--dry-run")
    assert preview.splitlines()[0].split() == ["partition", "start", "new", "start", "deleted"]
    assert "would delete 12 records" in preview
    refused = shell.run("topic", "trim", "old", "--before", "end", stdin="y\n")
    assert refused.returncode == 2
    assert "this needs --yes" in refused.stderr
    assert starts() == before

    nothing = shell.ok("topic", "trim", "old", "--before", "start", "--yes")
    assert "nothing is before that" in nothing
    one = json.loads(
        shell.ok("topic", "trim", "old", "--before", "end", "-p", "1", "--yes", "-o", "json")
    )
    assert [row["partition"] for row in one["partitions"]] == [1]
    assert one["let_go"] == one["partitions"][0]["new_start"] - one["partitions"][0]["start"] > 0
    assert starts()[0] == before[0]
    assert starts()[1] == one["partitions"][0]["new_start"]
    assert shell.ok("consume", "old", "-p", "1", "--from", "start", "-e") == ""
    assert len(shell.ok("consume", "old", "--from", "start", "-e").splitlines()) == 6
    shell.ok("topic", "trim", "old", "--before", "@2001-01-01", "--yes")
    assert len(shell.ok("consume", "old", "--from", "start", "-e").splitlines()) == 6
    beyond = shell.run("topic", "trim", "old", "--before", "10000", "--yes")
    assert beyond.returncode == 1
    assert f"offset 10000 is out of range: old/0 has {starts()[0]} to " in beyond.stderr
    assert len(shell.ok("consume", "old", "--from", "start", "-e").splitlines()) == 6
    wrong = shell.run("topic", "trim", "old", "--before", "end", "-p", "5", "--yes")
    assert (wrong.returncode, "old has partitions 0 to 1, not 5" in wrong.stderr) == (2, True)
    code, shown = at_a_terminal(shell, "topic", "trim", "old", "--before", "end", typed=b"n\n")
    assert code == 1
    assert "delete 6 records" in shown
    assert "nothing was done" in shown
    code, shown = at_a_terminal(shell, "topic", "trim", "old", "--before", "end", typed=b"y\n")
    assert (code, "deleted " in shown) == (0, True)
    assert shell.ok("consume", "old", "--from", "start", "-e") == ""


def test_records_that_go_before_they_are_read(shell: Shell) -> None:
    """Somebody who follows a topic and is slower than its trimming goes on, and is told; what a
    given range lacks is an error."""
    shell.ok(
        *("bench", "produce", "--topic", "gone", "--create", "1", "--compression", "none"),
        *("--record-bytes", "1000", "--records", "60000"),
    )
    follower = shell.start("consume", "gone", "--from", "start")
    reader = shell.start("consume", "gone", "--from", "start:end")
    try:
        for process in (follower, reader):
            assert process.stdout is not None
            assert len(process.stdout.readline()) == 1_001
        shell.ok("topic", "trim", "gone", "--before", "end", "--yes")
        shell.ok("produce", "gone", stdin="last\n")
        assert follower.stdout is not None
        lines = 1
        while follower.stdout.readline() != b"last\n":
            lines += 1
        assert lines < 60_000
        follower.terminate()
        told = follower.communicate(timeout=TIMEOUT_S)[1].decode()
        assert told.startswith("note: gone/0 now begins at offset ")
        assert told.count("\n") == 1
        errors = reader.communicate(timeout=TIMEOUT_S)[1].decode()
        assert reader.returncode == 1
        assert errors.startswith("error: OFFSET_OUT_OF_RANGE")
    finally:
        for process in (follower, reader):
            process.kill()
            process.communicate()


def test_sizes(shell: Shell) -> None:
    """What is stored is told per topic, per replica and per node, and they agree."""
    shell.ok("topic", "create", "big", "-p", "2")
    shell.ok("produce", "big", "--compression", "none", stdin=f"{os.urandom(500).hex()}\n" * 300)

    def described() -> dict[str, Any]:
        content: dict[str, Any] = json.loads(shell.ok("topic", "describe", "big", "-o", "json"))
        return content

    def listed() -> dict[str, Any]:
        rows = json.loads(shell.ok("topic", "list", "--size", "-o", "json"))
        return next(row for row in rows if row["topic"] == "big")

    def of_the_node() -> dict[str, Any]:
        (row,) = json.loads(shell.ok("cluster", "nodes", "--size", "-o", "json"))
        return dict(row)

    def sized(look: Callable[[], dict[str, Any]], least_bytes: int) -> dict[str, Any]:
        """What it tells, once there is so much. Who answers too late is left out of sizes."""
        told: list[dict[str, Any]] = []

        def is_sized() -> bool:
            told.append(look())
            return (told[-1]["size_bytes"] or 0) >= least_bytes

        until(is_sized, "the records are in files, and the node says so")
        return told[-1]

    content = sized(described, 300_000)
    size_bytes = content["size_bytes"]
    assert [replica["partition"] for replica in content["replicas"]] == [0, 1]
    assert {replica["role"] for replica in content["replicas"]} == {"leader"}
    assert size_bytes == sum(r["size_bytes"] for r in content["replicas"])
    assert size_bytes == sum(p["size_bytes"] for p in content["partitions"])
    in_list = sized(listed, size_bytes)
    assert in_list["size_bytes"] == size_bytes
    assert in_list["largest_replica_bytes"] == max(r["size_bytes"] for r in content["replicas"])
    node = sized(of_the_node, size_bytes)
    assert node["disk_free_bytes"] > 0
    until(
        lambda: "KiB on disk, all replicas together" in shell.ok("topic", "describe", "big"),
        "the size is told to people",
    )
    header = shell.ok("cluster", "nodes", "--size").splitlines()[0]
    assert header.split()[-4:] == ["replicas", "size", "disk", "free"]
    assert "size" in shell.ok("topic", "list", "--size").splitlines()[0]


def test_profiles_reach_the_cluster(shell: Shell) -> None:
    """A name is enough; the variable goes before it and says so."""
    shell.ok("topic", "create", "named")
    shell.ok("profile", "create", "here", "-b", shell.bootstrap)
    shell.ok("profile", "create", "away", "-b", "127.0.0.1:1")
    address = shell.environment.pop("STREAMLOG_BOOTSTRAP")
    try:
        assert "named" in shell.ok("topic", "list")
        assert "named" in shell.ok("topic", "list", "--profile", "here")
        lost = shell.run("topic", "list", "--profile", "away")
        assert "from the profile 'away' (--profile)" in lost.stderr
    finally:
        shell.environment["STREAMLOG_BOOTSTRAP"] = address
    noted = shell.run("topic", "list", "--profile", "away")
    assert noted.returncode == 0
    assert noted.stderr == "note: STREAMLOG_BOOTSTRAP overrides the addresses of --profile away\n"


def completed(shell: Shell, words: str, **environment: str) -> list[str]:
    """What the shell would offer for the last word, to somebody who has a minute to wait for it."""
    patient = "from streamlog.cli import completion, main; completion.CLUSTER_TIMEOUT_S = 60"
    done = subprocess.run(
        [*COMMAND[:1], "-c", f"{patient}; main.main()"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
        env={
            **shell.environment,
            **environment,
            "_STREAMLOG_COMPLETE": "complete_bash",
            "COMP_WORDS": words,
            "COMP_CWORD": str(len(words.split(" ")) - 1),
        },
    )
    assert done.stderr == ""
    return done.stdout.split()


def test_completion(shell: Shell) -> None:
    """Commands, topics, profiles and settings; nothing at all from a cluster that is not there."""
    for name in ("tab-one", "tab-two"):
        shell.ok("topic", "create", name)
    assert completed(shell, "streamlog prod") == ["produce"]
    assert completed(shell, "streamlog consume tab-") == ["tab-one", "tab-two"]
    assert completed(shell, "streamlog consume tab-one tab-") == ["tab-two"]
    assert completed(shell, "streamlog topic describe tab-t") == ["tab-two"]
    assert completed(shell, "streamlog bench consume --topic tab-o") == ["tab-one"]
    assert completed(shell, "streamlog topic alter x --set retention.m") == ["retention.ms="]
    absent = {"STREAMLOG_BOOTSTRAP": "127.0.0.1:1"}
    assert completed(shell, "streamlog consume tab-", **absent) == []
    option = f"streamlog consume -b {shell.bootstrap} tab-o"
    assert completed(shell, option, **absent) == ["tab-one"]
    assert completed(shell, "streamlog consume tab-", STREAMLOG_BOOTSTRAP="nonsense") == []


def test_what_a_terminal_is_told(shell: Shell) -> None:
    """Hints where somebody would wait in vain, the progress of a long command, and rates."""
    shell.ok("topic", "create", "typed")
    code, shown = at_a_terminal(shell, "produce", "typed", typed=b"one\ntwo\n\x04")
    assert code == 0
    assert "each line becomes a record; Ctrl-D ends the input" in shown
    assert "2 records are stored: 6 B in" in shown
    code, shown = at_a_terminal(shell, "consume", "typed", "--exit")
    assert (code, "no records in that range" in shown) == (0, True)
    code, shown = at_a_terminal(shell, "bench", "produce", "-t", "typed", "--seconds", "2")
    assert code == 0
    assert " records/s" in shown.partition("measure")[0]
    assert "measure" in shown


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("consume typed -f %z", 2, "%z is unknown; known are %t topic, %p partition"),
        ("consume typed -f %v -o json", 2, "--format works with -o text, not with -o json"),
        ("consume typed --from 9:3", 2, "ends before it begins"),
        ("consume", 2, "Missing argument 'TOPIC...'"),
        ("produce typed -f %z", 2, "%z is unknown; known are %k key"),
        ("produce typed -f %v -k x", 2, "--key and --format exclude each other"),
        ("produce typed --rate 0", 2, "'0' is not a whole number, 1 to 10000000"),
        ("produce typed --timestamp noon", 2, "--timestamp 'noon' is not a time"),
        ("produce typed --key-separator=", 2, "--key-separator is empty"),
        (r"produce typed --key-separator=\n", 2, "--key-separator cannot contain a newline"),
        (r"produce typed --key-separator=\q", 2, r"\q is unknown; known are \t tab"),
        ("bench produce", 2, "Missing option '--topic'"),
        ("bench produce -t typed --record-bytes 0", 2, "'0' is not a whole number, 1 to 1000000"),
        ("topic trim typed", 2, "Missing option '--before'"),
        ("topic trim typed --before last", 2, "--before 'last' is none of start, end"),
        ("topic list --profile none", 2, "there is no profile 'none'"),
    ],
)
def test_wrong_input_of_these_commands(shell: Shell, line: str, code: int, words: str) -> None:
    """One line, and what is allowed."""
    done = shell.run(*line.split(), stdin="x\n")
    assert done.returncode == code, done.stderr
    assert words in done.stderr
    assert done.stderr.count("\n") == 1


def test_a_retention_without_a_unit_is_pointed_out(shell: Shell) -> None:
    created = shell.run("topic", "create", "no-unit", "--config", "retention.ms=7")
    assert "retention.ms=7 means 7 ms" in created.stderr
    altered = shell.run("topic", "alter", "no-unit", "--set", "retention.bytes=10")
    assert "as in retention.bytes=10GiB" in altered.stderr
    assert shell.run("topic", "alter", "no-unit", "--set", "retention.ms=7d").stderr == ""
    assert shell.run("topic", "delete", "no-unit", "--yes").returncode == 0


def test_kafkas_value_for_no_limit_is_accepted(shell: Shell) -> None:
    keys = "max.compaction.lag.ms", "retention.ms"
    shell.create("copied", *(f"--config={key}=9223372036854775807" for key in keys))
    settings = json.loads(shell.ok("topic", "describe", "copied", "-o", "json"))["settings"]
    assert [row["value"] for row in settings if row["setting"] in keys] == ["-1", "-1"]


def test_records_without_keys_are_refused_with_the_options_that_give_keys(shell: Shell) -> None:
    shell.create("unkeyed", "--config=cleanup.policy=compact")
    refused = shell.decided("produce", "unkeyed", "-f", "csv", stdin="id,n\na,1\n")
    assert (refused.returncode, "line 2: INVALID_BATCH" in refused.stderr) == (1, True)
    assert "--key-field" in refused.stderr
    assert "--key-separator" in refused.stderr
    assert "cleanup.policy" not in refused.stderr
    shell.ok("produce", "unkeyed", "--key-separator", ":", "--null", "NULL", stdin="bob:NULL\n")
    tombstone = json.loads(shell.ok("consume", "unkeyed", "--from=start", "-e", "-o", "json"))
    assert (tombstone["key"], tombstone["value"]) == ("bob", None)


def test_changes_that_endanger_a_compacted_topic_are_pointed_out(shell: Shell) -> None:
    shell.create("state", "--config=cleanup.policy=compact")
    alter = ("topic", "alter", "state", "--unset=cleanup.policy")
    refused = shell.decided(*alter)
    assert (refused.returncode, "beyond retention.ms = 7d" in refused.stderr) == (2, True)
    assert (
        "deleted beyond" not in shell.decided(*alter, "--set=retention.ms=-1", "--dry-run").stderr
    )
    added = shell.decided("topic", "add-partitions", "state", "9", "--dry-run")
    assert "state is compacted" in added.stderr
    assert shell.decided(*alter, "--yes").returncode == 0
