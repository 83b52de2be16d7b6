"""An old copy of a node's directory is put back: real processes, and the commands that operators have."""

from __future__ import annotations

import json
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from streamlog.client.sync import Producer
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import NodeProcess, free_addresses, until

TOPIC, YOUNGER = "rides", "younger"


class Cluster:
    """Three nodes, of which the third one's directory is copied, and put back later."""

    def __init__(self, directory: Path) -> None:
        addresses = free_addresses(3)
        self.nodes = [NodeProcess(directory, n, addresses) for n in (1, 2, 3)]
        self.third = self.nodes[2]
        self.shell = Shell(",".join(addresses), directory)
        self._copy = directory / "copy"
        self._written: dict[str, int] = {}

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.until_healthy()

    def write(self, topic: str, count: int) -> None:
        """So many more records, acknowledged."""
        first = self._written.get(topic, 0)
        self._written[topic] = first + count
        with Producer(self.shell.bootstrap.split(",")) as producer:
            for number in range(first, first + count):
                producer.send(topic, b"%d" % number)

    def grow_old(self) -> None:
        """The node is stopped, copied and started; then more is written, also to a new topic; then it
        is stopped, and has the copy in the place of its directory."""
        self.shell.create(TOPIC, "--partitions", "4")
        self.write(TOPIC, 200)
        assert self.third.stop() == 0
        shutil.copytree(self.third.directory, self._copy)
        self.third.start()
        self.third.until_healthy()
        self.write(TOPIC, 300)
        self.shell.create(YOUNGER, "--partitions", "2")
        self.write(YOUNGER, 100)
        assert self.third.stop() == 0
        shutil.rmtree(self.third.directory)
        self._copy.rename(self.third.directory)

    def until_another_may_stop(self) -> None:
        """By what the command says; while it says no, the third node is no help."""
        done = self.shell.decided("node", "restart-check", "2", "--timeout", "120")
        assert done.returncode == 0, done.stdout + done.stderr

    def read(self, topic: str) -> list[int]:
        """All records."""
        done = self.shell.decided("consume", topic, "--from", "start", "--exit")
        assert done.returncode == 0, done.stderr
        return sorted(map(int, done.stdout.split()))

    def all_is_there(self) -> bool:
        return all(self.read(topic) == list(range(count)) for topic, count in self._written.items())


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    made = Cluster(tmp_path)
    try:
        yield made
    finally:
        for node in made.nodes:
            node.kill()


def test_the_next_node_may_die_when_the_operator_is_told_so(cluster: Cluster) -> None:
    """The node notices, says so, and has its replicas replaced; then another one is killed, and
    everything that was acknowledged is there."""
    cluster.start()
    cluster.grow_old()
    cluster.third.start()
    cluster.write(TOPIC, 100)
    cluster.until_another_may_stop()
    cluster.third.until_told("directory_outdated", "replica_lost", "metadata_replica_lost")
    until(
        lambda: cluster.shell.run("cluster", "status").returncode == 0,
        "the cluster says all is well",
    )
    status = json.loads(cluster.shell.ok("cluster", "status", "-o", "json"))
    assert (status["lost_replicas"], status["under_replicated_partitions"]) == (0, 0)
    cluster.nodes[1].kill()
    assert cluster.all_is_there()
    cluster.write(TOPIC, 10)
    assert cluster.all_is_there()


@pytest.mark.exhaustive
def test_a_node_that_hears_of_it_late_starts_over(cluster: Cluster) -> None:
    """The others do not answer while it starts. They tell it before anything else when they do, and
    its process starts once more by itself."""
    cluster.start()
    cluster.grow_old()
    others = [node.process for node in cluster.nodes[:2] if node.process is not None]
    for process in others:
        process.send_signal(signal.SIGSTOP)
    recovered = cluster.third.events().count("store_recovered")
    cluster.third.start()
    until(
        lambda: cluster.third.events().count("store_recovered") > recovered, "it started on its own"
    )
    assert "directory_outdated" not in cluster.third.events()
    for process in others:
        process.send_signal(signal.SIGCONT)
    cluster.third.until_told("node_failed", "directory_outdated")
    cluster.third.until_healthy()
    cluster.until_another_may_stop()
    cluster.nodes[1].kill()
    assert cluster.all_is_there()
