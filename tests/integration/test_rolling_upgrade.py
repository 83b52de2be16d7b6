"""Nodes of two releases in one cluster: the code of now, and the same with a newer cluster version."""

import shutil
import threading
from pathlib import Path

import pytest

import streamlog
from streamlog.client import ClientError
from streamlog.client.sync import Admin, Client, Producer
from streamlog.model import cluster_version
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import NodeProcess, nodes, until

NOW, NEXT = cluster_version.NEWEST, cluster_version.NEWEST + 1


@pytest.fixture
def next_release(tmp_path):
    """Where it begins."""
    tree = tmp_path / "next"
    source = Path(streamlog.__file__).parents[1]
    for package in ("streamlog", "replication", "consumer_groups"):
        shutil.copytree(
            source / package, tree / package, ignore=shutil.ignore_patterns("__pycache__")
        )
    module = tree / "streamlog/model/cluster_version.py"
    text = module.read_text()
    assert f"NEWEST: Final = {NOW}\n" in text
    module.write_text(text.replace(f"NEWEST: Final = {NOW}\n", f"NEWEST: Final = {NEXT}\n"))
    return str(tree / "streamlog/cli/entry.py")


def restart(node: NodeProcess, release: str) -> None:
    assert node.stop() == 0, node.log.read_text()
    node.entry = release
    node.start()
    node.until_healthy()


class Load:
    """Records one after the other, from a thread, until it is ended."""

    def __init__(self, bootstrap: str) -> None:
        self.acknowledged: list[bytes] = []
        self._ended = threading.Event()
        self._bootstrap = bootstrap
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        with Producer(self._bootstrap, policy=PATIENT) as producer:
            while not self._ended.is_set():
                value = b"%d" % len(self.acknowledged)
                producer.send("t", value)
                self.acknowledged.append(value)

    def end(self) -> None:
        self._ended.set()
        self._thread.join()


def test_nodes_are_upgraded_one_by_one_and_back(tmp_path, next_release) -> None:
    """Under load, of which nothing is lost. What is new waits until all nodes know it and an
    operator says so; from then on the old release is refused, and says why."""
    with nodes(tmp_path, 3) as cluster:
        for node in cluster:
            node.start()
        for node in cluster:
            node.until_healthy()
        this_release = cluster[0].entry
        bootstrap = ",".join(node.address for node in cluster)
        with Admin(bootstrap, policy=PATIENT) as admin:
            admin.create_topic("t", partitions=1, replication_factor=3)
            load = Load(bootstrap)
            try:
                restart(cluster[0], next_release)
                with pytest.raises(ClientError, match=rf"version {NEXT} is not known to all nodes"):
                    admin.raise_cluster_version(NEXT)
                restart(cluster[0], this_release)
                for node in cluster:
                    restart(node, next_release)
                until(
                    lambda: admin.describe_cluster().newest_cluster_version == NEXT, "all know it"
                )
                assert admin.describe_cluster().cluster_version == NOW
                shell = Shell(bootstrap, tmp_path)
                assert (
                    "streamlog cluster raise-version"
                    in shell.run("cluster", "status", "-b", bootstrap).stdout
                )
                assert f"would have version {NEXT}" in shell.ok(
                    "cluster", "raise-version", "--dry-run"
                )
                assert admin.describe_cluster().cluster_version == NOW
                assert f"has version {NEXT}" in shell.ok("cluster", "raise-version")
                assert admin.raise_cluster_version() == NEXT
                assert admin.describe_cluster().cluster_version == NEXT
                assert cluster[2].stop() == 0
                cluster[2].entry = this_release
                refused = cluster[2].run_to_its_end()
                assert refused.returncode != 0
                assert "start the release that the other nodes run" in refused.stderr
            finally:
                load.end()
        with Client(bootstrap, policy=PATIENT) as client:
            stored = [record.value for record in client.read("t")]
        assert stored == load.acknowledged
        assert len(stored) > 100
