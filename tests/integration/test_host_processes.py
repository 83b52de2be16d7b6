"""Tests `streamlog server --processes` with real supervisors and nodes."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from streamlog.client import Security
from streamlog.client.sync import Admin, Consumer, Producer
from streamlog.tools.local_cluster import NODE_ENTRY_SCRIPT, free_ports
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import WAIT_SECONDS, until

PARTITIONS = 12


class Host:
    """A server with one configuration file, in a process group of its own."""

    def __init__(self, folder, number, port, controllers):
        self.address = f"127.0.0.1:{port}"
        self.data, self.file, self.log = (
            folder / f"{number}.{end}" for end in ("d", "toml", "log")
        )
        self.file.write_text(
            f'node.id = {number}\nbind = "{self.address}"\ncontrollers = "{controllers}"\n'
            'process.port.step = 1\njournal.file.bytes = "16MiB"\ndisk.reserve.bytes = "1MiB"\n'
        )
        self.process = None

    def configure(self, line):
        self.file.write_text(f"{self.file.read_text()}{line}\n")

    def start(self, processes=2, *, is_new=True, **environment):
        options = [f"--config={self.file}", f"--data-dir={self.data}", f"--processes={processes}"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [
                    sys.executable,
                    "-P",
                    NODE_ENTRY_SCRIPT,
                    "server",
                    *["--new-cluster"] * is_new,
                    "--log-format=json",
                    *options,
                ],
                stderr=log,
                env={**os.environ, **environment},
                start_new_session=True,
            )

    def events(self, name):
        lines = self.log.read_text().split("\n")[:-1]
        return [json.loads(line) for line in lines if line.startswith(f'{{"event": "{name}"')]

    def until(self, name, count=1):
        until(lambda: len(self.events(name)) >= count, f"{count} of {name} in {self.log}")

    def exit_code(self):
        assert self.process is not None
        return self.process.wait(WAIT_SECONDS)

    def kill(self):
        if self.process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
            self.process = None


@pytest.fixture
def hosts_of(tmp_path):
    def configured(count):
        ports = dict(enumerate(free_ports(2 * count)[::2], start=1))
        controllers = ",".join(f"{number}@127.0.0.1:{port}" for number, port in ports.items())
        hosts = [Host(tmp_path, number, port, controllers) for number, port in ports.items()]
        for host in hosts:
            stack.callback(host.kill)
        return hosts

    with ExitStack() as stack:
        yield configured


def read(bootstrap, count, **options):
    with Consumer(bootstrap, group="g", topics=["t"], policy=PATIENT, **options) as consumer:
        return [consumer.getone(timeout_ms=WAIT_SECONDS * 1_000) for _ in range(count)]


def test_losing_one_host_of_three_loses_nothing(hosts_of):
    """Every partition keeps accepting records, and has all acknowledged ones at their offsets."""
    hosts = hosts_of(3)
    for host in hosts:
        host.start()
    for host in hosts:
        host.until("host_ready")
    bootstrap = ",".join(host.address for host in hosts)
    with Admin(bootstrap, policy=PATIENT) as admin:
        admin.create_topic("t", partitions=PARTITIONS)
        placed = [each.replica_node_ids for each in admin.describe_topic("t").partitions]
        metadata_leader = admin.describe_cluster().metadata_leader_node_id
    assert all(sorted(node % 1000 for node in nodes) == [1, 2, 3] for nodes in placed)
    assert len({nodes[0] for nodes in placed}) == 6
    acknowledged, done = [[] for _ in range(PARTITIONS)], threading.Event()

    def write(producer, number):
        while not done.is_set():
            value = os.urandom(100)
            acknowledged[number].append((producer.send("t", value, partition=number).offset, value))

    def until_each_partition_has_more():
        wanted = max(map(len, acknowledged)) + 100
        until(lambda: min(map(len, acknowledged)) >= wanted, "every partition accepts records")

    with Producer(bootstrap, policy=PATIENT) as producer, ThreadPoolExecutor(PARTITIONS) as threads:
        writers = [threads.submit(write, producer, number) for number in range(PARTITIONS)]
        try:
            until_each_partition_has_more()
            hosts[metadata_leader - 1].kill()
            until_each_partition_has_more()
        finally:
            done.set()
        for writer in writers:
            writer.result()
    records = read(bootstrap, sum(map(len, acknowledged)))
    for number, written in enumerate(acknowledged):
        assert [(r.offset, r.value) for r in records if r.partition == number] == written
    hosts[metadata_leader - 1].start()
    hosts[metadata_leader - 1].until("host_ready")


def test_a_secured_node_becomes_several(hosts_of, tmp_path):
    """It keeps its records, although it crashed and its journal's files become smaller."""
    (host,) = hosts_of(1)
    shell, certs, password = (
        Shell(host.address, tmp_path),
        tmp_path / "certs",
        tmp_path / "password",
    )
    shell.ok("certs", "init", str(certs), "--node=1=127.0.0.1")
    password.touch(0o600)
    password.write_text("a long enough password")
    host.configure(f'certs.dir = "{certs}/node-1"\nadmin.password.file = "{password}"')
    security = Security(ca_file=certs / "ca.crt", user="admin", password_file=password)
    host.start(1)
    host.until("node_started")
    with Admin(host.address, security=security, policy=PATIENT) as admin:
        admin.create_topic("t")
    values = [os.urandom(100_000) for _ in range(100)]
    with Producer(host.address, security=security, policy=PATIENT) as producer:
        for value in values:
            producer.send("t", value)
    host.kill()

    assert (
        "node-1001/peer.crt" in shell.run("config", "check", str(host.file), "--processes=2").stdout
    )
    host.start()
    assert host.exit_code() == 2
    shell.ok("certs", "init", str(certs), "--node=1=127.0.0.1", "--processes=2")
    host.start()
    host.until("host_ready")
    assert [each.value for each in read(host.address, len(values), security=security)] == values
    host.process.terminate()
    assert host.exit_code() == 0
    assert len(host.events("node_stopped")) == 2

    host.start(1)
    assert host.exit_code() == 2
    assert "node 1001 has data" in host.log.read_text()


@pytest.mark.exhaustive
def test_a_removed_node_stays_stopped_and_its_process_gets_a_new_id(hosts_of, tmp_path):
    controller, host = hosts_of(2)
    shell, certs, password = Shell(controller.address, tmp_path), tmp_path / "c", tmp_path / "p"
    nodes = [f"--node={number}=127.0.0.1" for number in (1, 2, 1002, 7)]
    shell.ok("certs", "init", str(certs), *nodes)
    password.touch(0o600)
    password.write_text("a long enough password")
    security = Security(ca_file=certs / "ca.crt", user="admin", password_file=password)

    def start(which, first, processes, **more):
        which.kill()
        settings = {"NODE_ID": first, "CERTS_DIR": certs / f"node-{first}", **more}
        settings |= {"CONTROLLERS": f"1@{controller.address}", "ADMIN_PASSWORD_FILE": password}
        variables = {f"STREAMLOG_{name}": str(value) for name, value in settings.items()}
        which.start(processes, is_new=which is controller, **variables)
        which.until("host_ready" if processes > 1 else "node_started")

    def remove(number):
        with Admin(controller.address, security=security, policy=PATIENT) as admin:
            admin.remove_node(number)
        host.until("process_removed")
        host.kill()

    start(controller, 1, 1)
    start(host, 2, 2)
    remove(2)
    assert "keep any subdirectories" in host.log.read_text()
    start(host, 2, 2)
    assert host.events("host_ready")[-1]["nodes"] == [1002]

    for path in set(host.data.iterdir()) - {host.data / "node-1002"}:
        (shutil.rmtree if path.is_dir() else os.unlink)(path)
    start(host, 7, 2, HOST_NAME="host-2", PROCESS_NODE_IDS=1002)
    assert host.events("host_ready")[-1]["nodes"] == [7, 1002]

    remove(1002)
    shutil.rmtree(host.data / "node-1002")
    start(host, 7, 2, HOST_NAME="host-2", PROCESS_NODE_IDS=1002)
    assert host.events("host_ready")[-1]["nodes"] == [7]
    start(host, 7, 1)  # What the refused node has left does not count as data.


def test_the_supervisor_reports_reloads_restarts_and_leaves_no_node_behind(hosts_of, tmp_path):
    (host,) = hosts_of(1)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(WAIT_SECONDS)
        host.start(NOTIFY_SOCKET=str(tmp_path / "notify"))
        assert systemd.recv(100) == b"STATUS=Nodes that are not ready: 1001"
        assert systemd.recv(100).startswith(b"READY=1\n")

    host.configure('fetch.buffer.bytes = "1GiB"\nhost.name = "other"')
    host.process.send_signal(signal.SIGHUP)
    host.until("settings_changed", 2)
    host.until("settings_need_restart")
    for event in host.events("settings_changed"):
        assert event["settings"] == {"fetch.buffer.bytes": str(512 << 20)}

    os.kill(host.events("process_started")[1]["pid"], signal.SIGKILL)
    host.until("host_ready", 2)
    assert [each["child"] for each in host.events("process_started")] == [1, 1001, 1001]
    with Admin(host.address, policy=PATIENT) as admin:
        assert [node.host for node in admin.describe_cluster().nodes] == ["host-1"] * 2

    host.process.kill()
    host.until("node_stopped", 2)


def test_no_cluster_forms_with_two_controllers_on_one_host(hosts_of):
    """The first node fails, so the supervisor fails too and creates no further node."""
    first, second = hosts_of(2)
    first.start(STREAMLOG_HOST_NAME="a")
    second.start(1, STREAMLOG_HOST_NAME="a")
    assert first.exit_code() == 1
    assert "nodes 1 and 2 both run on a" in first.log.read_text()
    assert not (first.data / "node-1001").exists()
