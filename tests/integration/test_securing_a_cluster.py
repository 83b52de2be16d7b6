"""docs/operators/securing-a-cluster.md, followed on real nodes: its own settings and commands are used."""

from __future__ import annotations

import json
import re
import signal
import threading
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from streamlog.cli import entry
from streamlog.client import Security
from streamlog.client.sync import Admin, Client, Producer
from streamlog.tools.certs import directory
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import UNDECIDED, Shell
from tests.support.processes.node_processes import NodeProcess, free_addresses, until

PAGE = (Path(__file__).parents[2] / "docs/operators/securing-a-cluster.md").read_text()
RELEASE_BEFORE = """
from streamlog.cli import entry
from streamlog.model import cluster_version
cluster_version.NEWEST_VERSION = cluster_version.VERSION_WITH_ACLS - 1
entry.main()
"""


def blocks(step: int, kind: str) -> str:
    section = PAGE.partition(f"\n### {step}. ")[2].partition("\n#")[0]
    return "".join(re.findall(rf"```{kind}\n(.*?)```", section, re.DOTALL))


def logged_anew(node: NodeProcess, event: str, times: int = 1) -> Callable[[], bool]:
    """Whether it came so often from now on."""
    wanted = times + (node.events().count(event) if node.log.exists() else 0)

    def came() -> bool:
        assert node.process is not None
        assert node.process.poll() is None, node.log.read_text()
        return node.events().count(event) >= wanted

    return came


def start(*cluster: NodeProcess) -> None:
    started = [logged_anew(node, "node_started") for node in cluster]
    for node in cluster:
        node.start()
    until(lambda: all(each() for each in started), "the nodes serve")


class Operator:
    """Of three nodes, in the working directory."""

    def __init__(self, root: Path) -> None:
        addresses = free_addresses(6)
        self.ports = {"9092": addresses[:3], "9192": addresses[3:]}
        self.nodes = [NodeProcess(root, n, addresses[:3], f"--config={n}.toml") for n in (1, 2, 3)]
        self.shell = Shell("", root)
        self.settings: dict[str, object] = {"insecure": True, "disk.reserve.bytes": 0}
        self._configure()

    def here(self, text: str, node_id: int = 1) -> str:
        """With the addresses and paths of this run."""
        text = text.replace("0.0.0.0:9192/node-1", f"node-{node_id}")
        text = re.sub(
            r"node-(\d)\.example\.com:(\d+)", lambda m: self.ports[m[2]][int(m[1]) - 1], text
        )
        text = re.sub(r"node-\d\.example\.com", "127.0.0.1", text)
        text = text.replace("/etc/streamlog/certs", f"certs/node-{node_id}")
        return text.replace("/etc/streamlog/", "")

    def follow(self, step: int, then: str) -> None:
        """Its settings by a rolling restart, its commands; `then` is in the next step that is named."""
        if settings := tomllib.loads(blocks(step, "toml")):
            self.settings |= settings
            self._configure()
            for node in self.nodes:
                assert node.stop() == 0
                start(node)
        for line in blocks(step, "console").splitlines():
            self.type(line.removeprefix("$ "))
        self.is_told(then, is_open=step < 5)

    def type(self, command: str) -> None:
        code, _, errors = self.shell.sh(self.here(command))
        if code and UNDECIDED.search(errors):
            code, _, errors = self.shell.sh(self.here(command))
        assert code == 0, (command, errors)

    def is_told(self, step: str, *, is_open: bool) -> None:
        """By `cluster status`, whose exit code is 0 all the way."""

        def told() -> bool:
            done = self.shell.run("cluster", "status")
            if done.returncode == 0:
                assert ("the cluster is unsecured" in done.stderr) == is_open
            # This shell has an empty STREAMLOG_BOOTSTRAP, which every command points out.
            advice = re.sub(r"note: STREAMLOG_BOOTSTRAP is set but empty.*\n", "", done.stderr)
            return done.returncode == 0 and (step in advice if step else not advice)

        until(told, f"the next step has {step!r}")

    def _configure(self) -> None:
        text = "".join(f'"{key}" = {json.dumps(value)}\n' for key, value in self.settings.items())
        for node in self.nodes:
            Path(f"{node.node_id}.toml").write_text(self.here(text, node.node_id))


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Operator]:
    """Whose open cluster was founded by the release before, and is upgraded."""
    monkeypatch.chdir(tmp_path)
    operator = Operator(tmp_path)
    first = operator.nodes[0]
    Path("before.py").write_text(RELEASE_BEFORE)
    first.entry = "before.py"
    try:
        start(*operator.nodes)
        assert first.stop() == 0
        first.entry = entry.__file__
        start(first)
        operator.type("streamlog profile create open -b node-1.example.com:9092 --use")
        yield operator
    finally:
        for node in operator.nodes:
            node.kill()


@contextmanager
def producing(
    bootstrap: str, acknowledged: list[bytes], security: Security | None = None
) -> Iterator[None]:
    """Record after record, of which none may fail."""
    ended, before = threading.Event(), len(acknowledged)

    def produce() -> None:
        with Producer(bootstrap, policy=PATIENT, security=security) as producer:
            while not ended.wait(0.02):
                producer.send("orders", value := b"%d" % len(acknowledged))
                acknowledged.append(value)

    with ThreadPoolExecutor(1) as pool:
        work = pool.submit(produce)
        try:
            yield
        finally:
            ended.set()
        work.result()
    assert len(acknowledged) > before + 10


@pytest.mark.exhaustive
def test_an_open_cluster_is_closed_without_losing_a_record(operator: Operator) -> None:
    """Under a live producer, which also sees certificates and CAs replaced."""
    bind, secure = (",".join(each) for each in operator.ports.values())
    acknowledged: list[bytes] = []
    with Admin(bind, policy=PATIENT) as admin:
        admin.create_topic("orders", partitions=1, replication_factor=3)
    with producing(bind, acknowledged):
        operator.is_told("raise-version", is_open=True)
        operator.follow(1, then="peer.tls = optional")
        operator.follow(2, then="peer.tls = required")
        operator.follow(3, then="authentication = optional")
        operator.follow(4, then="authentication = required")
    shop = Security(ca_file="certs/ca.crt", user="shop", password_file="shop.password")
    with producing(secure, acknowledged, shop):
        operator.follow(5, then="bind.protocol = grpc-tls")
        operator.follow(6, then="")
        renewals = re.findall("`(streamlog certs renew .*?)`", PAGE)
        assert len(renewals) == 4
        for command in renewals:
            reloaded = [logged_anew(node, "certificate_reloaded", 2) for node in operator.nodes]
            operator.type(command)
            for node, is_done in zip(operator.nodes, reloaded, strict=True):
                assert node.process is not None
                node.process.send_signal(signal.SIGHUP)
                until(is_done, "both certificates are in force")
        operator.is_told("", is_open=False)
    reader = Security(ca_file="certs/ca.crt", user="admin", password_file="admin.password")
    with Client(bind, policy=PATIENT, security=reader) as client:
        assert [record.value for record in client.read("orders")] == acknowledged
    assert any("peer_connection_ended" in node.events() for node in operator.nodes)
    assert operator.nodes[1].events().count("node_is_open") == 4  # at its starts before step 5


def test_a_node_certificate_is_the_way_back_in(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After the admin's password and the majority were lost; and no more once its node is removed."""
    monkeypatch.chdir(tmp_path)
    directory.init(Path("certs"), {1: ["127.0.0.1"], 2: ["127.0.0.1"]}, ["admin"])
    Path("lost").touch(0o600)
    Path("lost").write_text("nobody remembers this")
    addresses = free_addresses(2)
    options = ("--admin-password-file=lost", "--disk-reserve-bytes=0")
    left, gone = (
        NodeProcess(tmp_path, n, addresses, f"--certs-dir=certs/node-{n}", *options) for n in (1, 2)
    )
    shell = Shell(left.address, tmp_path)
    as_node, other = "--node-certs-dir=certs/node-1", "--node-certs-dir=certs/node-2"
    force = ("cluster", "force-recover", f"--node={left.address}")

    def succeeds(*command: str) -> str:
        tries = []

        def is_done() -> bool:
            tries.append(shell.run(*command))
            return tries[-1].returncode == 0

        until(is_done, " ".join(command))
        return tries[-1].stdout

    try:
        start(left, gone)
        gone.kill()
        left.kill()
        started = logged_anew(left, "node_started")
        left.start()  # it waits for the other one, and knows no user
        wrong = shell.told("certs.dir", *force, "--node-certs-dir=certs/client-admin")
        assert (wrong.returncode, "takes the certs.dir of a node" in wrong.stderr) == (2, True)
        name = json.loads(succeeds(*force, other, "--dry-run", "-o", "json"))["name"]
        shell.ok(*force, as_node, "--yes", f"--confirm={name}")
        until(started, "the node serves alone")
        succeeds("user", "password", "admin", "--save-to=new", "--yes", as_node)
        as_admin = ("--ca-file=certs/ca.crt", "--user=admin", "--password-file=new")
        assert "PERMISSION_DENIED" in shell.decided(*force, "--dry-run", *as_admin).stderr
        succeeds("cluster", "controllers", "1", *as_admin)
        succeeds("node", "remove", "2", "--yes", *as_admin)
        assert "was removed" in shell.told("was removed", "user", "list", other).stderr
    finally:
        left.kill()
        gone.kill()
