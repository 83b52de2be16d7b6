"""`streamlog doctor` and `streamlog debug bundle` with real processes; most sick clusters are in
tests/unit/streamlog/tools/doctor."""

import asyncio
import base64
import json
import os
import shlex
import signal
import zipfile
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest
from typer.testing import CliRunner

from streamlog.cli.main import build
from streamlog.client import (
    Acl,
    Binding,
    HeaderCondition,
    OffsetAndMetadata,
    Operation,
    ResourceType,
    TopicPartition,
)
from streamlog.client.sync import Client
from streamlog.model.command_failure import CommandFailed
from streamlog.tools import debug_bundle
from streamlog.tools.certs import directory, files
from streamlog.tools.doctor.survey import DoctorSurvey
from streamlog.tools.local_cluster import LocalCluster
from tests.support.doctor_commands import proves
from tests.support.processes.cli_shell import dev
from tests.support.processes.node_processes import NodeProcess, free_addresses, until

SECRET = "pl4nted"


def typed(line, **environment):
    """In this process, which is cheap."""
    words = shlex.split(line)[1:]
    return CliRunner().invoke(build(words[:1]), words, env=environment, catch_exceptions=False)


def finds(checks, **environment):
    """Wait until the doctor finds just these."""
    found = []

    def is_so():
        found[:] = json.loads(typed("streamlog doctor -o json", **environment).stdout)
        return [each["check"] for each in found] == checks

    try:
        until(is_so, f"the doctor finds {checks}")
    finally:
        print(found)
    return found


def unpacked(path):
    with zipfile.ZipFile(path) as archive:
        return {name: archive.read(name).decode() for name in archive.namelist()}


@pytest.fixture(autouse=True)
def _in_its_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    cluster = LocalCluster(tmp_path_factory.mktemp("closed"), nodes=1, secure=True)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_LOG_LEVEL", "debug")
            asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.fixture
def as_admin(closed):
    return {"STREAMLOG_BOOTSTRAP": closed.bootstrap, **closed.client_environment}


def test_a_fresh_dev_cluster_does_not_alarm_and_a_dying_one_is_reported(tmp_path):
    with dev(tmp_path / "dev") as shell:
        there = {"STREAMLOG_BOOTSTRAP": shell.bootstrap}
        finds(["cluster_open"], **there)
        assert shell.decided("doctor").stdout.startswith("NOTICE    the cluster is unsecured")
        for node in (2, 3):
            os.kill(int((tmp_path / f"dev/node-{node}.pid").read_text()), signal.SIGKILL)
        sick = ["no_majority", "partitions_without_leader", "node_down", "node_down"]
        finds([*sick, "under_replicated", "cluster_open"], **there)
        done = shell.run("doctor", "-b", shell.bootstrap)
        assert done.returncode == 1
        assert f"run     STREAMLOG_BOOTSTRAP={shell.bootstrap} streamlog cluster" in done.stdout
        shell.ok("debug", "bundle", "--to", "half.zip")
        parts = unpacked("half.zip")
        assert parts["findings.txt"].startswith("CRITICAL  the metadata has no leader")
        assert [each["name"] for each in json.loads(parts["topics.json"])] == ["numbers"]
        assert [each["node_id"] for each in json.loads(parts["replicas.json"])] == [1]
    said = shell.ok("debug", "bundle", "--to", "dead.zip", "--log", "dev/node-2.log")
    assert "1 question got no answer" in said
    parts = unpacked("dead.zip")
    assert "[cluster_unreachable]" in parts["findings.txt"]
    assert parts["logs/1-node-2.log"] == Path("dev/node-2.log").read_text()


@proves("certificate_expiring", "certs renew")
@proves("certificate_expired", "certs renew")
@pytest.mark.exhaustive
def test_a_certificate_is_about_to_expire(closed, as_admin, monkeypatch):
    finds([], **as_admin)
    directory.renew(closed.certs, timedelta(minutes=10))
    (due,) = finds(["certificate_expiring"], **as_admin)
    assert due["problem"].startswith("a certificate of node 1 expires in")
    begin = DoctorSurvey.__init__  # The doctor's clock is set ahead, so that it can still connect.
    monkeypatch.setattr(
        DoctorSurvey, "__init__", lambda it, admin, at: begin(it, admin, at + 3_600_000)
    )
    (expired,) = finds(["certificate_expired"], **as_admin)
    assert expired["command"] == due["command"]
    monkeypatch.chdir(closed.directory)
    assert typed(due["command"]).exit_code == 0
    finds([], **as_admin)


@proves("cluster_open", "certs init")
def test_the_first_step_to_secure_a_cluster_leads_to_the_second(tmp_path):
    addresses = free_addresses(1)
    there = {"STREAMLOG_BOOTSTRAP": addresses[0]}
    certs = (f"--certs-dir={tmp_path}/certs/node-1", "--peer-tls=optional", "--bind-protocol=grpc")
    for options, step in (((), "streamlog certs init"), (certs, "peer.tls = required")):
        node = NodeProcess(tmp_path, 1, addresses, *options)
        node.start()
        try:
            node.until_healthy()
            assert step in finds(["cluster_open"], **there)[0]["remedy"]
        finally:
            node.stop()
        if not options:
            assert typed("streamlog certs init certs --node 1=127.0.0.1").exit_code == 0


def test_dead_letters_that_a_user_may_not_read_get_no_command_that_would_not_help(closed, as_admin):
    files.write_atomically(Path("password"), b"of the counter", files.PRIVATE_MODE)
    counter = as_admin | {"STREAMLOG_USER": "counter", "STREAMLOG_PASSWORD_FILE": "password"}
    with Client(closed.bootstrap, security=closed.security) as client:
        admin = client.admin()
        admin.create_user("counter", "of the counter")
        admin.create_topic("mails", partitions=1)
        admin.create_queue("mails", topic="mails")
        client.producer().send("mails", b"")
        queue = client.queue("mails")
        queue.reject(queue.receive(1, timeout_ms=60_000))
        finds(["dead_letters"], **as_admin)
        printed = typed(f"streamlog doctor -b {closed.bootstrap} -o json", **as_admin).stdout
        assert f"(STREAMLOG_BOOTSTRAP={closed.bootstrap} streamlog queue dlq list" in printed
        typed(finds(["not_permitted"], **counter)[0]["command"], **as_admin)
        (left,) = finds(["not_permitted"], **counter)
        assert ("dead letters of mails" in left["problem"], left["command"]) == (True, "")
        admin.alter_access(
            put=[Acl("User:counter", Operation.READ, ResourceType.TOPIC, "mails.dlq")]
        )
        finds(["dead_letters"], **counter)
        admin.delete_queue("mails")


@proves("not_permitted", "acl allow")
def test_what_a_user_may_not_see_is_not_told_as_well(closed, as_admin, tmp_path):
    files.write_atomically(tmp_path / "password", b"of the watcher", files.PRIVATE_MODE)
    watcher = as_admin | {"STREAMLOG_USER": "watcher", "STREAMLOG_PASSWORD_FILE": "password"}
    finds(["login_refused"], **watcher)
    with Client(closed.bootstrap, security=closed.security) as client:
        client.admin().create_user("watcher", "of the watcher")
        (blind,) = finds(["not_permitted"], **watcher)
        assert "lack of permissions: the cluster" in blind["problem"]
        client.admin().alter_access(
            put=[Acl("User:watcher", Operation.DESCRIBE, ResourceType.CLUSTER)]
        )
    (partly,) = finds(["not_permitted"], **watcher)
    assert "some topics, some groups and queues" in partly["problem"]
    assert typed(partly["command"], **as_admin).exit_code == 0
    finds([], **watcher)


def test_a_bundle_has_no_secret_and_no_record(closed, as_admin):
    secret = SECRET.encode()
    with Client(closed.bootstrap, security=closed.security) as client:
        admin = client.admin()
        admin.create_user("bob", f"{SECRET}-password")
        token = admin.create_api_key("admin", description=SECRET).token
        admin.create_topic("orders", partitions=1)
        client.producer().send("orders", secret, key=secret, headers={SECRET: secret})
        wanted = Binding("orders", key=SECRET, all_of=[HeaderCondition(SECRET, equals=SECRET)])
        admin.create_queue("work", bindings=[wanted], labels={SECRET: SECRET})
        queue = client.queue("work")
        queue.reject(queue.receive(1, timeout_ms=60_000), SECRET)
        with client.consumer(group="billing", topics=["orders"], client_id=token) as consumer:
            topic_partition, record = TopicPartition("orders", 0), next(iter(consumer))
            consumer.commit({topic_partition: OffsetAndMetadata(record.offset + 1, SECRET)})
            assert admin.group_offsets("billing")[topic_partition].metadata == SECRET
            finds(["dead_letters"], **as_admin)
            key = (closed.certs / "node-1/peer.key").read_text()
            Path("other.log").write_text(f"{token} https://me:{SECRET}@idp/ {key} the end")
            Path("node.toml").write_text(
                f'node.id = 1 # {SECRET}\n"admin.password.file" = "{SECRET}"\npasswd = "{SECRET}"\n'
                f'oidc.issuer = "https://me:{SECRET}@idp/"'
            )
            line = f"--log {closed.log_of(1)} --log other.log --config node.toml"
            assert typed(f"streamlog debug bundle --to b.zip {line}", **as_admin).exit_code == 0
        admin.delete_queue("work")
    parts = unpacked("b.zip")
    everything = "".join(parts.values())
    password = closed.password_file.read_text().strip()
    encoded = (secret.hex(), base64.b64encode(secret).decode()[:8])
    for each in (SECRET, *encoded, token[-20:], password, key.splitlines()[1]):
        assert not [name for name, text in parts.items() if each in text], each
    for each in (
        '"billing"',
        '"work"',
        '"retention.ms"',
        '"node.id": "1"',
        "the end",
        "records_in",
    ):
        assert each in everything
    assert Path("b.zip").stat().st_mode & 0o777 == 0o600
    stored = [path for path in closed.data_directories[0].rglob("*") if path.is_file()]
    with_records = []
    for path in stored:
        with suppress(FileNotFoundError):  # The node has replaced a checkpoint meanwhile.
            with_records += [path] * (secret in path.read_bytes())
    assert with_records
    for path in with_records:
        with pytest.raises(CommandFailed, match="is not text"):
            typed(f"streamlog debug bundle --log {path}", **as_admin)


def test_of_a_long_log_the_last_whole_lines_are_kept(as_admin, monkeypatch):
    monkeypatch.setattr(debug_bundle, "LOG_BYTES_MAX", 10)
    lines = "first\n" * 1_000 + "last\n"
    Path("log").write_text(lines)
    reader, writer = os.pipe()
    os.write(writer, lines.encode())
    os.close(writer)
    typed(f"streamlog debug bundle --to b.zip --log log --log /dev/fd/{reader}", **as_admin)
    os.close(reader)
    assert [text for name, text in unpacked("b.zip").items() if "logs/" in name] == ["last\n"] * 2


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--to mine", "mine exists"),
        ("--log missing", "missing: No such file"),
        ("--log mine", "mine is not text"),
        ("--config mine", "mine is not TOML"),
        ("--to missing/b.zip", "cannot write missing/b.zip"),
    ],
)
def test_a_bundle_that_is_refused_leaves_no_file(as_admin, options, words):
    Path("mine").write_bytes(b"\0")
    with pytest.raises(CommandFailed, match=words):
        typed(f"streamlog debug bundle {options}", **as_admin)
    assert {path.name: path.read_bytes() for path in Path().iterdir()} == {"mine": b"\0"}
