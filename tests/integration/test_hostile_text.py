"""What clients wrote stays text on a terminal and in a spreadsheet; a pipe gets their bytes."""

import csv
import io
import json
import os
import pty
import shlex
import subprocess
import tty
from contextlib import suppress

import pytest

from streamlog.client import ClientError
from streamlog.client.sync import Client
from tests.support.processes.cli_shell import TIMEOUT_S, Shell
from tests.support.processes.forked_commands import COMMAND

HOSTILE = "\x1b]0;title\x07\x1b[2J\x9b2J\r\u202e\u200b\u200fZürich"
RECORD = {"=name": "=1+1", "text": HOSTILE, "cents": -5, "share": "-0.5"}
VALUE = json.dumps(RECORD, ensure_ascii=False).encode()


@pytest.fixture(scope="module")
def shell(kafka_node, tmp_path_factory):
    """The topic -hostile, with a queue, a dead letter, and a group."""
    text = HOSTILE.encode()
    with Client(kafka_node.bootstrap) as client:
        admin = client.admin()
        admin.create_topic("-hostile", partitions=1)
        with client.producer() as producer:
            for key in (text + b"\xff", b"@key"):
                last = producer.send("-hostile", VALUE, key=key, headers={HOSTILE: text})
        admin.create_queue("hostile", topic="-hostile", labels={HOSTILE: HOSTILE})
        queue = client.queue("hostile")
        queue.reject(queue.receive(1, timeout_ms=60_000), HOSTILE)
        admin.reset_group_offsets("hostile", {("-hostile", 0): last.offset}, create=True)
        with pytest.raises(ClientError, match="not printable"):  # so none has to be escaped
            client.consumer(group="hostile", topics=["-hostile"], client_id=HOSTILE).getone()
        yield Shell(kafka_node.bootstrap, tmp_path_factory.mktemp("hostile"))
        # A worker may come back to this module later, and then sets all of this up again.
        admin.delete_queue("hostile")
        for topic in admin.list_topics():
            if "hostile" in topic.name:
                admin.delete_topic(topic.name)


def on_terminal(shell, line):
    """What the terminal is sent, from both streams."""
    ours, theirs = pty.openpty()
    tty.setraw(theirs)
    command = [*COMMAND, *shlex.split(line)]
    environment = shell.environment | {"TERM": "dumb"}  # no progress, which moves the cursor
    with subprocess.Popen(command, stdout=theirs, stderr=theirs, env=environment) as process:
        os.close(theirs)
        screen = b""
        with os.fdopen(ours, "rb", 0) as terminal, suppress(OSError):  # EIO at its end
            while data := terminal.read(65_536):
                screen += data
        process.wait(TIMEOUT_S)
    return screen.decode()


@pytest.mark.parametrize(
    "line",
    [
        "consume --from start:end -f '%k %v %v{json} %h %h{%k=%v}' -- -hostile",
        "consume --from start:end -o raw -- -hostile",
        "consume --from start:end -o json -- -hostile",
        "queue receive hostile --timeout 60 -f %v%h",
        "queue describe hostile",
        "queue dlq show hostile 0/0",
        "query 'from \"-hostile\"'",
        "query 'from \"-hostile\"' -o csv",
        "query 'from \"-hostile\"' -o json",
        "query 'select text::int from \"-hostile\"'",
    ],
)
def test_a_terminal_gets_no_control_character_of_a_client(shell, line):
    screen = on_terminal(shell, line)
    assert "Zürich" in screen
    assert screen.replace("\n", "").isprintable(), ascii(screen)


def test_a_template_may_colour_and_a_pipe_gets_the_bytes(shell):
    line = r"consume --from start -n 1 -f '\x1b[1m%k' -- -hostile"
    assert on_terminal(shell, line).startswith("\x1b[1m" + r"\x1b]0;title\x07")
    piped, _ = shell.start(*shlex.split(line)).communicate(timeout=TIMEOUT_S)
    assert piped == b"\x1b[1m" + HOSTILE.encode() + b"\xff"


@pytest.mark.parametrize(("form", "mark"), [("csv", "'"), ("raw-csv", "")])
def test_csv_has_formulas_only_on_request(shell, tmp_path, form, mark):
    file = tmp_path / "o.csv"
    shell.ok("export", "--to", str(file), "--format", form, "--values", "json", "--", "-hostile")
    for text in (file.read_bytes().decode(), shell.ok("query", 'from "-hostile"', "-o", form)):
        _, row = csv.DictReader(io.StringIO(text, newline=""))
        cells = [row[name] for name in ("topic", "key", f"{mark}=name", "cents", "share", "text")]
        assert cells == [f"{mark}-hostile", f"{mark}@key", f"{mark}=1+1", "-5", "-0.5", HOSTILE]


def test_the_csv_of_a_group_is_read_back(shell):
    text = shell.ok("group", "describe", "hostile", "-o", "csv")
    assert text.splitlines()[1].startswith("'-hostile,0,")
    assert "\n-hostile " in shell.ok("group", "reset", "hostile", "--from-file", "-", stdin=text)
