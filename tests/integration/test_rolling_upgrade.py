"""Nodes of an earlier release and of today's code serve in one cluster."""

import io
import os
import re
import shutil
import subprocess
import tarfile
import threading
from pathlib import Path

import pytest

import streamlog
from deploy.release import previous_release
from streamlog.client import ClientError
from streamlog.client.sync import Admin, Client, Producer
from streamlog.model.cluster_version import (
    NEWEST_VERSION,
    VERSION_WITH_DENSE_OFFSETS,
    VERSION_WITH_QUEUES,
)
from tests.support.archives import extract_all
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import NodeProcess, nodes, until

SOURCE = Path(streamlog.__file__).parents[1]
PACKAGES = ("streamlog", "replication", "consumer_groups")


def without_dense_offsets(tree: Path) -> int:
    """Copy today's code with an older cluster version, and return that version."""
    for package in PACKAGES:
        shutil.copytree(
            SOURCE / package, tree / package, ignore=shutil.ignore_patterns("__pycache__")
        )
    module, older = tree / "streamlog/model/cluster_version.py", VERSION_WITH_DENSE_OFFSETS - 1
    text, count = re.subn(
        r"(?m)^NEWEST_VERSION: Final = .*", f"NEWEST_VERSION: Final = {older}", module.read_text()
    )
    assert count == 1
    module.write_text(text)
    return older


def unpack(commit: str, tree: Path) -> None:
    packed = subprocess.check_output(["git", "archive", commit, *PACKAGES], cwd=SOURCE)
    with tarfile.open(fileobj=io.BytesIO(packed)) as files:
        extract_all(files, tree)


def release_1133edc(tree: Path) -> int:
    """Take that release from the repository's history, and return its cluster version."""
    unpack("1133edc", tree)
    return VERSION_WITH_QUEUES


def restart(node: NodeProcess, release: str) -> None:
    assert node.stop() == 0, node.log.read_text()
    node.entry = release
    node.start()
    node.until_healthy()


class Load:
    """Records one after the other, from a thread, until it is ended."""

    def __init__(self, bootstrap: str) -> None:
        self.acknowledged: list[tuple[int, bytes]] = []
        self._ended = threading.Event()
        self._bootstrap = bootstrap
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        with Producer(self._bootstrap, policy=PATIENT) as producer:
            while not self._ended.is_set():
                value = b"%d" % len(self.acknowledged)
                self.acknowledged.append((producer.send("t", value).offset, value))

    def until_it_advances(self) -> None:
        count = len(self.acknowledged)
        until(lambda: len(self.acknowledged) > count + 10, "more records are acknowledged")

    def end(self) -> None:
        self._ended.set()
        self._thread.join()


def check_dense_offsets(admin: Admin, bootstrap: str, node: NodeProcess) -> None:
    """A topic that is created now counts records, also after its leader has been restarted."""
    assert admin.create_topic("new", partitions=3, replication_factor=3).dense_offsets
    assert not admin.describe_topic("t").dense_offsets
    with Producer(bootstrap, policy=PATIENT) as producer:
        for offset in range(2):
            assert [producer.send("new", b"", partition=n).offset for n in range(3)] == [offset] * 3
            if offset == 0:
                restart(node, node.entry)


@pytest.mark.parametrize(
    "earlier", [without_dense_offsets, pytest.param(release_1133edc, marks=pytest.mark.exhaustive)]
)
def test_nodes_are_upgraded_one_by_one_and_back(tmp_path, earlier) -> None:
    """No record of the load is lost or moves. New features wait until all nodes support them and an
    operator raises the version. From then on the old release is refused, and says why."""
    old_version = earlier(tmp_path / "old")
    old_release = str(tmp_path / "old/streamlog/cli/entry.py")
    with nodes(tmp_path, 3) as cluster:
        new_release = cluster[0].entry
        for node in cluster:
            node.entry = old_release
            node.start()
        for node in cluster:
            node.until_healthy()
        bootstrap = ",".join(node.address for node in cluster)
        with Admin(bootstrap, policy=PATIENT) as admin:
            admin.create_topic("t", partitions=1, replication_factor=3)
            load = Load(bootstrap)
            try:
                restart(cluster[0], new_release)
                with pytest.raises(
                    ClientError, match=rf"version {NEWEST_VERSION} is not known to all"
                ):
                    admin.raise_cluster_version(NEWEST_VERSION)
                restart(cluster[0], old_release)
                for node in cluster:
                    restart(node, new_release)
                until(
                    lambda: admin.describe_cluster().newest_cluster_version == NEWEST_VERSION,
                    "all know it",
                )
                assert not admin.create_topic("early", partitions=1).dense_offsets
                shell = Shell(bootstrap, tmp_path)
                assert (
                    "streamlog cluster raise-version"
                    in shell.run("cluster", "status", "-b", bootstrap).stdout
                )
                assert f"would have version {NEWEST_VERSION}" in shell.ok(
                    "cluster", "raise-version", "--dry-run"
                )
                assert admin.describe_cluster().cluster_version == old_version
                assert f"has version {NEWEST_VERSION}" in shell.ok("cluster", "raise-version")
                assert admin.raise_cluster_version() == NEWEST_VERSION
                assert admin.describe_cluster().cluster_version == NEWEST_VERSION
                check_dense_offsets(admin, bootstrap, cluster[1])
                assert cluster[2].stop() == 0
                cluster[2].entry = old_release
                refused = cluster[2].run_to_its_end()
                assert refused.returncode != 0
                assert "start the release that the other nodes run" in refused.stderr
            finally:
                load.end()
        with Client(bootstrap, policy=PATIENT) as client:
            stored = [(record.offset, record.value) for record in client.read("t")]
        assert stored == load.acknowledged
        assert stored[-1][0] > len(stored) > 100, "elections take offsets in the old topic"


@pytest.mark.exhaustive
def test_upgrade_from_the_previous_release(tmp_path) -> None:
    """Every mix of old and new nodes takes writes. `make release` sets RELEASE_ENTRY to its wheel."""
    unpack(previous_release(SOURCE), tmp_path / "old")
    old_release = str(tmp_path / "old/streamlog/cli/entry.py")
    with nodes(tmp_path, 3) as cluster:
        new_release = os.environ.get("RELEASE_ENTRY", cluster[0].entry)
        for node in cluster:
            node.entry = old_release
            node.start()
        for node in cluster:
            node.until_healthy()
        bootstrap = ",".join(node.address for node in cluster)
        there_and_back = [(cluster[0], new_release), (cluster[0], old_release)]
        with Admin(bootstrap, policy=PATIENT) as admin:
            admin.create_topic("t", partitions=1, replication_factor=3)
            load = Load(bootstrap)
            try:
                for node, release in there_and_back + [(each, new_release) for each in cluster]:
                    load.until_it_advances()
                    restart(node, release)
                until(
                    lambda: admin.describe_cluster().newest_cluster_version == NEWEST_VERSION,
                    "all know it",
                )
                assert admin.raise_cluster_version() == NEWEST_VERSION
                load.until_it_advances()
            finally:
                load.end()
        with Client(bootstrap, policy=PATIENT) as client:
            assert [(each.offset, each.value) for each in client.read("t")] == load.acknowledged
