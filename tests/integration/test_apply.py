"""`streamlog apply` and `streamlog dump` on a real, secured cluster of three nodes.

The tests ask only node 1, because another node may learn of a change a moment later.
"""

import asyncio
import json
import os
import pty
import re
import signal
import subprocess
from pathlib import Path

import pytest

from streamlog.client import Binding, HeaderCondition, Quota, Security
from streamlog.client.sync import Admin
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.cli_shell import TIMEOUT_S, Shell
from tests.support.processes.forked_commands import COMMAND
from tests.support.processes.node_processes import until

PAGE = Path(__file__).parents[2] / "docs/operators/cluster-file.md"
EXAMPLE = re.findall(r"(?s)```yaml\n(.*?)```", PAGE.read_text())[0]
EVERYTHING = "--prune=topics,queues,acls,quotas"


class Operator(Shell):
    def apply(self, text, *options, code=0):
        """Apply the text, and return all that the command prints."""
        done = self.decided("apply", "-f", "-", *options, stdin=text)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def dump(self, *options):
        done = self.decided("dump", *options)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def names(self, section):
        return list(json.loads(self.dump("-o", "json"))[section])


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    cluster = LocalCluster(tmp_path_factory.mktemp("apply"), 3, secure=True)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.fixture(scope="module")
def admin(secured):
    security = Security.from_variables(secured.client_environment)
    with Admin(secured.addresses[1], security=security) as admin:
        admin.create_user("shop", "the shop's password")
        yield admin


@pytest.fixture
def operator(secured, admin, tmp_path):
    """The administrator's shell. Applying an earlier dump undoes each test."""
    shell = Operator(secured.addresses[1], tmp_path)
    shell.environment.update(secured.client_environment)
    before = shell.dump()
    yield shell
    shell.apply(before, EVERYTHING, "--yes")


@pytest.fixture
def as_shop(tmp_path):
    (path := tmp_path / "password").touch(0o600)
    path.write_text("the shop's password")
    return "--user=shop", f"--password-file={path}"


@pytest.mark.quick
def test_a_file_from_windows_is_applied_and_dumped(bootstrap, tmp_path):
    shell, file = Operator(bootstrap, tmp_path), tmp_path / "cluster.yaml"
    shell.apply("topics:\r\n  no:\r\n    partitions: 2\r\n".encode("utf-16"), "--yes")
    shell.dump("-f", str(file), "--only", "topics")
    assert file.read_text() == "topics:\n  'no':\n    partitions: 2\n    replication_factor: 1\n"
    assert "add --overwrite" in shell.decided("dump", "-f", str(file)).stderr
    assert "give one file" in shell.apply("topics: {}", "-f", str(file), code=2)


def test_the_manuals_file_is_previewed_applied_and_kept_from_drifting(operator, admin):
    before = operator.dump()
    assert "would make 10 changes" in operator.apply(EXAMPLE, "--dry-run", "--yes")
    assert "needs --yes" in operator.apply(EXAMPLE, code=2)
    operator.apply(EXAMPLE, "--check", "--yes", code=3)
    assert operator.dump() == before
    operator.apply(EXAMPLE, "--yes")
    large = Binding("orders", key="eu.#", all_of=[HeaderCondition("amount", least=1_000)])
    assert admin.describe_queue("large-orders").bindings == (large,)
    applied = operator.dump()

    admin.alter_topic("orders", config={"retention.ms": "1d", "segment.ms": "1h"})
    admin.alter_queue("emails", settings={"paused": "true"}, labels={"a": "b"})
    admin.alter_access(put=[Quota("shop", 1)])
    topic, queue, quota = json.loads(operator.apply(EXAMPLE, "--check", "-ojson", code=3))[
        "changes"
    ]
    assert topic["fields"]["retention.ms"] == {"before": 86_400_000, "after": 30 * 86_400_000}
    assert list(queue["fields"]) == ["paused", "labels.a"]
    assert quota["fields"] == {"produce_bytes_per_second": {"before": 1, "after": 10 << 20}}
    operator.apply(EXAMPLE, "--yes")
    assert operator.dump() == applied
    operator.apply(EXAMPLE, "--check")


def test_a_dump_changes_nothing_and_rebuilds_the_configuration(operator, admin):
    empty = operator.dump()
    operator.apply(EXAMPLE, "--yes")
    odd = Binding("orders", none_of=[HeaderCondition("h", prefix=b"\xff")])
    admin.create_queue("010", bindings=[odd], settings={"dead.letter.topic": ""}, labels={"é": ""})
    dumped = operator.dump()
    for text in (dumped, operator.dump("-o", "json")):
        assert operator.apply(text, EVERYTHING).startswith("nothing to change")
    operator.apply(empty, EVERYTHING, "--yes")
    assert operator.dump() == empty
    operator.apply(dumped, "--yes")
    assert operator.dump() == dumped


def test_a_late_mistake_prevents_the_earlier_changes(operator):
    operator.apply("topics: {old: {partitions: 2}}", "--yes")
    before, start = operator.dump(), "topics:\n  new:\n"
    for rest, words, code in [
        ("  b: {partitions: many}", "'many'", 2),
        ("  b: {replication_factor: 5}", "replication factor 5", 1),
        ("  old: {partitions: 1}", "none can be removed", 2),
        ("queues: {q: {bindings: [olt]}}", "did you mean 'old'", 2),
        ("quotas: {shoop: {calls_per_second: 1}}", "no user 'shoop'", 2),
    ]:
        assert re.search(f"line 3: .*{words}", operator.apply(start + rest, "--yes", code=code))
    locked_out = operator.apply(start + "acls: []", "--prune=acls", "--yes", code=1)
    assert "could not change users and ACLs" in locked_out
    assert operator.dump() == before


def test_data_is_removed_only_on_request(operator, admin):
    operator.apply("topics: {a: {settings: {retention.ms: 30d}}, b: }\nqueues: {q: }", "--yes")
    for name in (managed := ("sqs.jobs", "mq.default.jobs")):
        admin.create_queue(name, settings={"dead.letter.topic": ""})
    before = operator.dump()
    assert "LOSES DATA: records older than 7d" in operator.apply("topics: {a: }", "--yes", code=2)
    assert "does not list (see --prune): a, b" in operator.apply("topics: {}\nqueues: {}", "--yes")
    operator.apply("queues: {}\ntopics:", "--prune=topics", "--yes", code=2)
    assert operator.dump() == before
    operator.apply("topics: {a: }\nqueues: {}", "--prune=topics", "--allow-data-loss", "--yes")
    assert operator.names("topics") == ["a", "q", "q.dlq"]
    operator.apply("topics: {}\nqueues: {}", "--prune=topics,queues", "--yes")
    assert operator.names("topics") == []
    for name in managed:  # Their queues and topics are still there.
        admin.delete_queue(name)
        admin.delete_topic(name)


def test_a_topic_gains_partitions_and_replicas(operator, admin):
    operator.apply("topics: {a: {partitions: 1, replication_factor: 1}}", "--yes")
    operator.apply("topics: {a: {partitions: 2, replication_factor: 3}}", "--yes")

    def has_grown():
        return [len(p.replica_node_ids) for p in admin.describe_topic("a").partitions] == [3, 3]

    until(has_grown, "the topic has grown")
    operator.apply("topics: {a: }", "--check")
    operator.apply("topics: {a: {partitions: 1}}", "--check", code=3)


def test_permissions_are_validated_and_passwords_stay_hidden(operator, admin, as_shop):
    queue = "queues: {q: {labels: {password: sesame}}}\n"
    acls = """acls:
    - {principal: shop, allow: [create, describe], topic: '*'}
    - {principal: shop, allow: describe, group: '*'}"""
    assert "sesame" not in operator.apply(queue + acls, "--yes")
    dumped = operator.dump()
    assert "sesame" not in dumped
    operator.apply(queue, "--check", *as_shop)
    for name in ("q", "new"):
        text = f"topics: {{a: }}\nqueues: {{{name}: }}"
        assert "PERMISSION_DENIED" in operator.apply(text, "--yes", *as_shop, code=1)
    assert "nothing to change" in operator.apply(dumped, EVERYTHING)
    operator.apply(queue.replace("sesame", "other"), "--yes")
    assert admin.describe_queue("q").labels == {"password": "other"}
    admin.delete_queue("q")
    assert "the real value" in operator.apply(dumped, "--yes", code=2)


def test_an_interrupted_apply_can_be_repeated(operator, admin, as_shop, tmp_path):
    """A quota slows the command down, so that Ctrl-C arrives between its changes."""
    rules = "acls: {principal: shop, allow: all, topic: '*'}\n"
    operator.apply(rules + "quotas: {shop: {changes_per_second: 5}}", "--yes")
    text = "topics:\n" + "".join(f"  t{n}: {{partitions: 1}}\n" for n in range(15))
    (file := tmp_path / "cluster.yaml").write_text(text)
    with operator.start("apply", "-f", str(file), "--yes", *as_shop) as process:
        until(lambda: any(each.name == "t1" for each in admin.list_topics()), "it has begun")
        process.send_signal(signal.SIGINT)
        errors = process.communicate(timeout=TIMEOUT_S)[1]
    # On a slow machine, the command may have finished before the signal.
    assert b"run the command again" in errors or len(operator.names("topics")) == 15
    operator.apply(text, "--yes")
    assert len(operator.names("topics")) == 15


def test_a_confirmation_covers_only_the_changes_that_were_shown(operator, tmp_path):
    (file := tmp_path / "cluster.yaml").write_text("topics: {a: {partitions: 2}}")

    def confirm_after(meanwhile):
        keyboard, terminal = pty.openpty()
        with subprocess.Popen(
            [*COMMAND, "apply", "-f", file],
            stdin=terminal,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=operator.environment,
        ) as process:
            try:
                assert process.stdout is not None
                assert b"topic a" in process.stdout.readline()
                operator.apply(meanwhile, "--yes")
            finally:
                os.write(keyboard, b"y\n")
            said = process.communicate(timeout=TIMEOUT_S)[0]
        os.close(keyboard)
        os.close(terminal)
        return said

    assert b"changed since the preview" in confirm_after("topics: {a: {partitions: 1}}")
    assert b"made 1 change" in confirm_after("topics: {b: }")


def test_a_file_neither_has_nor_ends_an_unfinished_restore(operator, admin):
    admin.create_topic("half", config={"restore.id": "7", "restore.in.progress": "true"})
    assert "restore" not in operator.dump()
    operator.apply("topics: {half: {}}", "--check")
    refusal = operator.apply("topics: {half: {settings: {restore.id: 8}}}", "--yes", code=2)
    assert "restore.id" in refusal


def test_a_listed_dead_letter_topic_that_would_expire_is_pointed_out(operator):
    text = "queues: {q: {}}\ntopics: {q.dlq: {settings: {%s}}}"
    assert "dead letters expire after 7d" in operator.apply(text % "", "--dry-run")
    assert "expire" not in operator.apply(text % "retention.ms: unlimited", "--dry-run")
