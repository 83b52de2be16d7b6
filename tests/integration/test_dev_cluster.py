"""`streamlog dev` as a developer uses it."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import Producer
from websockets.sync.client import connect

from streamlog.cli import profiles
from streamlog.cli.node.dev import serve_pubsub, serve_registry
from streamlog.cli.node.dev_protocols import chosen_protocols
from streamlog.client import TopicUnknown
from streamlog.client.sync import Client
from streamlog.model.command_failure import CommandFailed
from streamlog.model.settings.listener_protocols import MESSAGING_PORTS
from streamlog.tools.local_cluster import LocalCluster, _is_port_free, free_ports
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import NodeProcess, free_addresses, until
from tests.support.processes.pubsub_calls import bearer, channel_to, status

TIMEOUT_S = 120


@contextmanager
def dev(
    directory: Path, port: int, nodes: int | None, *options: str
) -> Iterator[subprocess.Popen[str]]:
    """The command, killed at the end if it still runs."""
    process = subprocess.Popen(
        [
            sys.executable,
            "-m",
            "streamlog.cli.main",
            "dev",
            *([] if nodes is None else [f"--nodes={nodes}"]),
            f"--data-dir={directory}",
            f"--port={port}",
            *options,
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        bufsize=1,
    )
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def until_greeted(process: subprocess.Popen[str]) -> str:
    """What it prints when the cluster serves."""
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        lines.append(line)
        if "Ctrl-C" in line:
            return "".join(lines)
    assert process.stderr is not None
    raise AssertionError("".join(lines) + process.stderr.read())


def test_a_cluster_that_is_restarted_keeps_its_data(tmp_path: Path) -> None:
    """It says how to talk to it, Ctrl-C ends it with code 0, and a second start goes on."""
    port = int(free_addresses(4)[0].rpartition(":")[2])
    node = NodeProcess(tmp_path, 1, [f"127.0.0.1:{port}"])
    for round_ in range(2):
        with dev(tmp_path, port, 2) as process:
            greeting = until_greeted(process)
            assert f"127.0.0.1:{port}" in greeting
            assert f"127.0.0.1:{port + 1}" in greeting
            console = re.match(r"Console: (http://127.0.0.1:\d+)\n", greeting)
            assert console, greeting
            with urllib.request.urlopen(f"{console[1]}/topics", timeout=TIMEOUT_S) as page:
                assert (b">kept<" in page.read()) == (round_ == 1)
            (registry,) = re.findall(r"schema.registry.url=(\S+)", greeting)
            with urllib.request.urlopen(f"{registry}/health", timeout=TIMEOUT_S) as page:
                assert page.read() == b"ok\n"
            (management,) = re.findall(r"management API: (\S+)", greeting)
            with urllib.request.urlopen(f"{management}/api/whoami", timeout=TIMEOUT_S) as page:
                assert b"administrator" in page.read()
            kafka = re.findall(r"bootstrap.servers=127.0.0.1:(\d+),", greeting)
            socket.create_connection(("127.0.0.1", int(kafka[0])), TIMEOUT_S).close()
            for number in (2, 3):
                url = f"http://127.0.0.1:{port + number}/metrics"
                assert url in greeting
                with urllib.request.urlopen(url, timeout=TIMEOUT_S) as scraped:
                    assert b"streamlog_node_healthy 1.0" in scraped.read()
            if round_ == 0:
                node.create_topic("kept", 1, 2)
            else:
                assert node.topics() == ["kept"]
            process.send_signal(signal.SIGINT)
            assert process.wait(TIMEOUT_S) == 0
        assert not node.serves()


async def test_the_registry_needs_neither_its_port_nor_its_extra(tmp_path, monkeypatch) -> None:
    cluster = LocalCluster(tmp_path, 1)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        async with AsyncExitStack() as stack:
            line = await serve_registry(cluster, port, stack)
            assert re.search(rf"url=http://127.0.0.1:\d+  \(port {port} is not available", line)
            monkeypatch.setitem(sys.modules, "uvicorn", None)
            line = await serve_registry(cluster, port, stack)
            assert line.startswith("No schema registry, because uvicorn is not installed")


def test_kafka_takes_other_ports_when_its_own_are_in_use(tmp_path: Path) -> None:
    """A --port that leaves room only for nodes and metrics works."""
    port = int(free_addresses(3)[0].rpartition(":")[2])
    usual = LocalCluster(tmp_path, 1, [port], kafka=True).kafka_bootstrap
    assert usual == f"127.0.0.1:{port + 2}"
    with socket.create_server(("127.0.0.1", port + 2)):
        assert LocalCluster(tmp_path, 1, [port], kafka=True).kafka_bootstrap != usual


@pytest.mark.parametrize("variable", [None, "false"])
def test_topics_are_created_on_first_use_for_kafka_only(tmp_path, monkeypatch, variable) -> None:
    """The variable of the setting still turns that off."""
    if variable:
        monkeypatch.setenv("STREAMLOG_AUTO_CREATE_TOPICS", variable)
    port = int(free_addresses(4)[0].rpartition(":")[2])
    with dev(tmp_path, port, 1) as process:
        (kafka,) = re.findall(r"bootstrap.servers=(\S+)", until_greeted(process))
        told = Producer({"bootstrap.servers": kafka}).list_topics("by-kafka", TIMEOUT_S)
        assert bool(told.topics["by-kafka"].error) == bool(variable)
        with Client(f"127.0.0.1:{port}") as client:
            with pytest.raises(TopicUnknown):
                client.producer().send("by-native", b"x")
            names = [each.name for each in client.admin().list_topics()]
        assert names == ([] if variable else ["by-kafka"])


def test_what_it_prints_works(tmp_path: Path) -> None:
    """The commands of the greeting, run as they are printed, create, write and read."""
    port = int(free_addresses(4)[0].rpartition(":")[2])
    with dev(tmp_path, port, 1) as process:
        lines = [line.strip() for line in until_greeted(process).splitlines()]
        commands = [line for line in lines if "streamlog " in line]
        assert len(commands) == 3
        for command in commands:
            shown = command.replace("consume hello", "consume hello --number 1").replace(
                "streamlog ", f"{sys.executable} -m streamlog.cli.main "
            )
            done = subprocess.run(
                ["/bin/sh", "-c", shown],
                capture_output=True,
                text=True,
                timeout=TIMEOUT_S,
                check=False,
            )
            assert done.returncode == 0, f"{command}: {done.stderr}"
        assert "a record" in done.stdout


def test_nodes_do_not_outlive_the_command(tmp_path: Path) -> None:
    """Even when it is killed: their standard input ends, and they stop."""
    port = int(free_addresses(4)[0].rpartition(":")[2])
    node = NodeProcess(tmp_path, 1, [f"127.0.0.1:{port}"])
    with dev(tmp_path, port, 1) as process:
        until_greeted(process)
        until(node.serves, "the node serves")
        os.kill(process.pid, signal.SIGKILL)
        process.wait()
        until(lambda: not node.serves(), "the node stops")
        until(lambda: not (tmp_path / "node-1" / "running").exists(), "its stop is clean")


def refused(directory: Path, port: int, nodes: int | None, *options: str) -> str:
    """What a start says that can not go on; nothing was started."""
    with dev(directory, port, nodes, *options) as process:
        assert process.wait(TIMEOUT_S) == 2
        assert process.stderr is not None
        return process.stderr.read()


@pytest.mark.exhaustive
def test_a_kept_cluster_says_how_it_is_started(tmp_path: Path) -> None:
    """Too few nodes would wait for the others, and a second start would end in the middle. Without
    a number all nodes start that there are, on other ports too."""
    port = int(free_addresses(8)[0].rpartition(":")[2])
    with dev(tmp_path, port, 2) as first:
        until_greeted(first)
        assert f"a cluster runs in {tmp_path} already" in refused(tmp_path, port + 4, None)
        first.send_signal(signal.SIGINT)
        assert first.wait(TIMEOUT_S) == 0
    server = [sys.executable, "-m", "streamlog.cli.main", "server", f"--data-dir={tmp_path}"]
    alone = subprocess.run(server, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert f"holds the nodes of a cluster: streamlog dev --data-dir {tmp_path}" in alone.stderr
    told = refused(tmp_path, port, 1)
    assert "holds a cluster of 2 nodes, which needs a majority of nodes 1, 2" in told
    assert "--nodes 2" in told
    assert f"streamlog dev --data-dir {tmp_path}" in refused(tmp_path / "node-1", port, None)
    with dev(tmp_path, port + 4, None) as again:
        assert "\n2 nodes serving" in until_greeted(again)


def test_directories_of_another_kind_are_refused(tmp_path: Path) -> None:
    """With the command that fits, and nothing is written there."""
    (tmp_path / "file").touch()
    assert "is a file" in refused(tmp_path / "file", 1, None)
    (tmp_path / "one").mkdir()
    (tmp_path / "one" / "node.identity").touch()
    assert f"streamlog server --data-dir {tmp_path}/one" in refused(tmp_path / "one", 1, 1)
    assert [path.name for path in (tmp_path / "one").iterdir()] == ["node.identity"]
    (tmp_path / "theirs" / "node-1").mkdir(parents=True)
    (tmp_path / "theirs" / "node-1" / "node.identity").touch()
    (tmp_path / "theirs" / "node-1" / "lock").symlink_to(
        "lock"
    )  # can not be opened, by root either
    assert f"cannot use the cluster in {tmp_path}/theirs: " in refused(tmp_path / "theirs", 1, 1)


def test_a_second_cluster_on_the_same_ports_is_refused(tmp_path: Path) -> None:
    """It does not take the nodes of the first one, which answer there, for its own."""
    port = int(free_addresses(4)[0].rpartition(":")[2])
    with dev(tmp_path / "first", port, 1) as first:
        until_greeted(first)
        with dev(tmp_path / "second", port, 1) as second:
            assert second.wait(TIMEOUT_S) == 1
            assert second.stderr is not None
            told = second.stderr.read()
            assert second.stdout is not None
            assert second.stdout.read() == ""
        assert f"the address 127.0.0.1:{port} is in use by another process" in told
        assert "--port" in told
        assert "Traceback" not in told


@pytest.fixture
def user(tmp_path, monkeypatch):
    """A shell without an address in its environment, its file of profiles, and a free port."""
    shell = Shell("", tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", shell.environment["XDG_CONFIG_HOME"])
    return shell, profiles.profiles_file(os.environ), int(free_addresses(2)[0].rpartition(":")[2])


def test_a_secure_cluster_works_as_printed_and_stays_closed(tmp_path, user):
    """Its profile goes with it, and the user's own stays as it is."""
    shell, file, port = user
    own = profiles.Profiles({"mine": f"127.0.0.1:{port}"}, "mine")
    profiles.save_profiles(file, own)
    data = tmp_path / "my data"
    with dev(data, port, 1, "--secure") as process:
        greeting = until_greeted(process)
        commands = [line for line in greeting.splitlines() if "streamlog " in line]
        assert shell.sh(" && ".join(commands))[1].endswith("a record\n")
        with urllib.request.urlopen(greeting.split()[1], timeout=TIMEOUT_S) as page:
            assert "/login" in page.url, "the console must not use the admin's login"
        assert profiles.load_profiles(file).current == "mine"
        secrets = {path: path.read_text().strip() for path in data.glob("admin.*")}
        process.send_signal(signal.SIGTERM)
        assert process.wait(TIMEOUT_S) == 0
    assert profiles.load_profiles(file) == own
    with dev(data, port, None) as process:
        assert until_greeted(process) == greeting
        anonymous = shell.decided("topic", "list", f"--ca-file={data}/certs/ca.crt")
        assert "AUTHENTICATION_REQUIRED" in anonymous.stderr
        (export,) = (line for line in greeting.splitlines() if "export " in line)
        stubs = f"{sys.executable} -m examples.plain_path --bootstrap 127.0.0.1:{port}"
        assert "bike-1 back" in shell.sh(f"{export}; {stubs}")[1]
    assert len(secrets) == 2
    for path, secret in secrets.items():
        assert (path.read_text().strip(), path.stat().st_mode & 0o777) == (secret, 0o600)
        assert secret not in greeting + (data / "node-1.log").read_text()


@pytest.mark.exhaustive
def test_a_killed_secure_cluster_does_not_hinder_an_open_one(tmp_path, user):
    shell, file, port = user
    with dev(tmp_path / "closed", port, 1, "--secure") as process:
        until_greeted(process)
    left = profiles.load_profiles(file)
    assert (list(left.bootstraps), left.current) == ([f"streamlog-dev-{port}"], None)
    until(lambda: _is_port_free(port) and _is_port_free(port + 1), "its node stops")
    with dev(tmp_path / "open", port, 1) as process:
        until_greeted(process)
        shell.create("t", "--bootstrap", f"127.0.0.1:{port}")
        process.terminate()
        process.wait(TIMEOUT_S)
    assert "holds an unsecured cluster" in refused(tmp_path / "open", port, None, "--secure")


def test_mqtt_is_served_at_the_printed_urls_although_its_port_is_taken(tmp_path):
    port = free_ports(8)[0]
    with (
        socket.create_server(("127.0.0.1", port + 6)),
        dev(tmp_path, port, 1, "--protocols=mqtt") as process,
    ):
        printed, url = until_greeted(process), f"ws://127.0.0.1:{port + 7}/mqtt"
        assert f"(port {port + 6} is not available)\nMQTT clients on WebSocket: {url}\n" in printed
        address = re.findall(r"mqtt://(.+):(\d+)", printed)[0]
        with (
            socket.create_connection(address) as plain,
            connect(url, proxy=None, open_timeout=None) as web,
        ):
            for client in (plain, web):
                client.send(b"\x10\x0c\0\4MQTT\4\2\0\0\0\0")
            assert plain.recv(4) == web.recv(TIMEOUT_S) == b"\x20\2\0\0"


def test_the_names_of_protocols():
    assert "mqtt" not in chosen_protocols([])
    assert all("mqtt" in chosen_protocols([each]) for each in ("all", "kafka, MQTT"))
    for name, advice in (("mqt", "Did you mean mqtt"), ("mqtt-wss", "--secure"), ("", "or all")):
        with pytest.raises(CommandFailed, match=advice):
            chosen_protocols([name])


def test_pubsub_is_served_at_the_printed_address_although_its_port_is_taken(tmp_path):
    port, *_, wanted = free_ports(6 + len(MESSAGING_PORTS))
    with (
        socket.create_server(("127.0.0.1", wanted)),
        dev(tmp_path, port, 1, "--protocols=pubsub") as process,
    ):
        line = rf"export PUBSUB_EMULATOR_HOST=(\S+)\n  \(port {wanted} is not available"
        with channel_to(re.findall(line, until_greeted(process))[0]) as channel:
            assert status(channel) == "OK"


def test_secured_pubsub_needs_the_key_and_a_hangup_still_stops_the_cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with dev(
        data := tmp_path / "data",
        free_ports(7 + len(MESSAGING_PORTS))[0],
        1,
        "--protocols=all",
        "--secure",
    ) as process:
        printed = until_greeted(process)
        assert "NATS clients: tls://127.0.0.1:" in printed
        assert "connection string: Endpoint=sb://127.0.0.1:" in printed
        address = re.findall(r"api_endpoint=(\S+)", printed)[0]
        login = bearer((data / "admin.token").read_text().strip())
        with channel_to(address, data / "certs/ca.crt") as channel:
            assert [status(channel), status(channel, metadata=login)] == ["UNAUTHENTICATED", "OK"]
        process.send_signal(signal.SIGHUP)
        assert process.wait(TIMEOUT_S) == 0


def test_the_extra_for_pubsub_is_required_only_if_pubsub_is_named(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "google.pubsub_v1", None)
    with pytest.raises(CommandFailed, match="extra `pubsub`"):
        chosen_protocols(["pubsub"])
    assert "pubsub" in chosen_protocols(["all"])
    line = asyncio.run(serve_pubsub(LocalCluster(tmp_path, 1), 0, AsyncExitStack()))
    assert line.startswith("No Google Pub/Sub, because")
