"""`streamlog queue` at a real node; most commands run in this process, which is quicker."""

import json
import os
import pty
import shlex
import subprocess
from pathlib import Path
from uuid import uuid4

import pytest
from typer.testing import CliRunner

from streamlog.cli.main import build
from streamlog.client.sync import Client
from streamlog.model.command_failure import CommandFailed
from tests.support.processes.cli_shell import TIMEOUT_S
from tests.support.processes.forked_commands import COMMAND
from tests.support.processes.node_processes import until


class Desk:
    """In a line, @ is the name of a topic and of the queue on it."""

    def __init__(self, client, bootstrap):
        self.client, self._bootstrap, self.name = client, bootstrap, uuid4().hex
        client.admin().create_topic(self.name, partitions=1)

    def _words(self, line):
        return ["queue", *shlex.split(line.replace("@", self.name)), "-b", self._bootstrap]

    def __call__(self, line):
        done = CliRunner().invoke(
            build(["queue"]), self._words(line), catch_exceptions=False, color=True
        )
        assert done.exit_code == 0, done.output
        return done.stdout

    def json(self, line):
        return json.loads(self(f"{line} -o json"))

    def refuses(self, line, words):
        with pytest.raises(CommandFailed, match=words.replace("@", self.name)):
            self(line)

    def into(self, stdout, line):
        command = [*COMMAND, *self._words(line)]
        return subprocess.run(command, stdout=stdout, timeout=TIMEOUT_S, check=False).returncode

    def send(self, value, key=None, **headers):
        with self.client.producer() as producer:
            producer.send(self.name, value, key=key, headers=headers)


@pytest.fixture
def desk(kafka_node):
    with Client(kafka_node.bootstrap) as client:
        yield Desk(client, kafka_node.bootstrap)


@pytest.mark.quick
def test_a_queue_from_its_creation_to_its_end(desk):
    wanted = "--key 'eu.#' --header 'n~=1.5..' --any-header 'a^=x' --any-header b= --not-header c"
    assert desk.json(f"create @ -t @ {wanted} --set lease.ms=2m")["created"]
    for value in (b"1", b"2", b"3", b"4"):
        desk.send(value, b"eu.de", n=value, a=b"xy")
    assert desk.json("describe @")["bindings"] == [{"topic": desk.name, "filter": wanted}]
    assert desk("receive @ -n 9") == "2\n3\n4\n"
    assert desk.json("receive @ --then ack")["deliveries"] == 1
    desk("alter @ --set paused=true --unset lease.ms")
    assert "! paused by its setting" in desk("describe @")
    assert "state=PAUSED backlog=2 ready=2" in desk("watch @ -n 1")
    for verb in ("purge", "delete"):
        desk.refuses(f"{verb} @", "2 messages.*needs --yes")
        desk(f"{verb} @ --dry-run")
    assert desk.json("list --prefix @")[0]["ready"] == 2
    desk("purge @ -y")
    assert desk.json("delete @ -y")["messages_at_most"] == 0
    assert desk.json("list --prefix @") == []


def test_slips_change_nothing(desk, monkeypatch):
    monkeypatch.setattr("streamlog.cli.remote.SUGGESTION_TIMEOUT_S", TIMEOUT_S)
    desk("create @ -t @")
    before = desk.json("describe @")
    for line, words in {
        "describe @x": "did you mean '@'",
        "alter @ -t @x": "did you mean '@'",
        "alter @": "nothing to change",
        "alter @ --set lease=1": "did you mean lease.ms",
        "alter @ --set order=key --unset order": "both",
        "alter @ --set order=key --key a": "need --topic",
        "alter @ -t @ --header n>=3": "not a valid condition",
        "alter @ -t @ --header n~=3": "not a valid condition",
        "alter @ --unbind @": "needs --yes",
        "alter @ --unbind @ -y": "would have no topics left",
        "alter @ --unbind other -y": "reads @, not 'other'",
    }.items():
        desk.refuses(line, words)
    assert desk.json("describe @") == before
    desk.client.admin().create_topic(f"{desk.name}2", partitions=1)
    assert len(desk.json("alter @ -t @2")["bindings"]) == 2
    assert len(desk.json("alter @ --unbind @ -y")["bindings"]) == 1


def test_what_is_not_written_stays_and_a_terminal_gets_only_text(desk):
    desk("create @ -t @ --label '\x1b[2J=\x1b' --not-header '\x1b'")
    assert "\x1b" not in desk("describe @")
    desk.send(b"\x1b[2J\xff")
    with Path("/dev/full").open("wb") as full:
        assert desk.into(full, "receive @ --then ack") == 1
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "rb", 0) as screen:
        assert desk.into(theirs, "receive @") == 0
        os.close(theirs)
        assert screen.read(99).strip() == rb"\x1b[2J\xff"


def test_dead_letters_are_shown_chosen_and_resolved(desk):
    desk("create @ -t @")
    for key in (b"a", b"b", b"c"):
        desk.send(b"\x1b" * 50, key, **{"\x1b": b"\x1b"})
    queue = desk.client.queue(desk.name)
    queue.reject(queue.receive(3, timeout_ms=0), "bad\x1b")
    until(lambda: len(desk.json("dlq list @")) == 3, "dead letters")
    id_ = desk.json("dlq list @ --key b --since -1h")[0]["id"]
    for line in ("list @", f"show @ {id_}", "purge @ --dry-run -y", "redrive @ --dry-run"):
        assert r"bad\x1b" in (shown := desk(f"dlq {line}"))
        assert "\x1b" not in shown
    desk.refuses("dlq purge @", "3 dead letters.*needs --yes")
    desk.refuses("dlq purge @ -y --error ''", "is empty")
    desk.refuses("dlq show @ 17", "such as 0/17")
    assert desk.json(f"dlq purge @ --id {id_} -y")["dead_letters"] == 1
    desk.refuses(f"dlq show @ {id_}", "has no dead letter")
    assert desk("dlq redrive @ --rate 50 -y").startswith("redrove 2 ")
    assert desk("receive @ -n 9 -f %k") == "ac"


def test_create_makes_the_topic_too(desk):
    assert desk.json("create @.own --partitions 2")["created"]
    assert len(desk.client.admin().describe_topic(f"{desk.name}.own").partitions) == 2
    desk.refuses("create @ -t @.new", "@.new")
    desk.refuses("create @ -t @.new --partitions 2", "add --create-topic")
    assert desk.json("create @ -t @.new --create-topic")["created"]
