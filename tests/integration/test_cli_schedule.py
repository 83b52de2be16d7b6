"""`streamlog schedule` and the blocking client at a real node."""

import json
from datetime import datetime, timedelta
from uuid import uuid4

import pytest
from typer.testing import CliRunner

from streamlog.cli.main import build
from streamlog.cli.queues import schedule
from streamlog.client.sync import Client
from streamlog.model.command_failure import CommandFailed
from tests.support.processes.node_processes import until


@pytest.mark.quick
def test_messages_are_added_listed_moved_and_cancelled(kafka_node, monkeypatch):
    monkeypatch.setattr(schedule, "PAGE_MESSAGES_MAX", 1)
    topic, application = uuid4().hex, build(["schedule"])

    def typed(line):
        verb, *rest = line.split()
        words = ["schedule", verb, topic, *rest, "-b", kafka_node.bootstrap]
        return CliRunner().invoke(application, words, catch_exceptions=False).stdout.strip()

    with Client(kafka_node.bootstrap) as client:
        client.admin().create_topic(topic, partitions=1)
        assert "nothing is scheduled" in typed("list")
        assert [typed("add v -k k -H h=1 --delay 90d --id a") for _ in range(2)] == ["a"] * 2
        again = ["schedule", "add", topic, "v", "-kk", "-Hh=1", "--delay=90d", "--id=a"]
        done = CliRunner().invoke(application, [*again, "-b", kafka_node.bootstrap])
        assert "nothing was added" in done.stderr
        other = client.schedule(topic, None, key=b"\x1b", delay=timedelta(days=1))
        listed = json.loads(typed("list -o json"))["messages"]
        assert [(each["id"], each["value"]) for each in listed] == [(other, None), ("a", "v")]
        assert typed("list -n 1").split()[-6:] == [r"\x1b", "-", "1", "of", "2", "messages"]
        typed(f"move a --at @{listed[0]['due_at_ms'] - 1}")
        assert client.list_scheduled(topic).messages[0].id == "a"
        typed(f"cancel {other}")
        typed("move a --delay 0s")
        until(lambda: not client.list_scheduled(topic).total, "it is sent")
        (record,) = client.read(topic)
        assert (record.key, record.value, dict(record.headers)) == (b"k", b"v", {"h": b"1"})
        for line, words in {
            "cancel a": "not pending",
            f"move {other} --delay 1s": "not pending",
            "add v": "one of --delay and --at",
            "add v --delay 5": "with a unit",
            "add v --at 2020-01-01T00:00Z": "has passed",
            "add w --delay 1s --id a": "another id",
        }.items():
            with pytest.raises(CommandFailed, match=words):
                typed(line)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({}, "one of them"),
        ({"delay": 1, "at": 1}, "one of them"),
        ({"delay": -1}, "delay in seconds is -1"),
        ({"at": datetime.fromisoformat("2030-01-01")}, "no time zone"),
        ({"delay": 1, "key": 5}, "key is of type int"),
    ],
)
def test_wrong_arguments_are_named(kafka_node, options, words):
    with (
        Client(kafka_node.bootstrap) as client,
        pytest.raises((TypeError, ValueError), match=words),
    ):
        client.schedule("t", b"", **options)
