"""One of three real nodes has a wrong wall clock: it says so, and no record is lost."""

from __future__ import annotations

import asyncio
import json
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from streamlog.client import Admin, Consumer, Producer, TopicPartition
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.cli_shell import Shell

WAIT_S = 120
DAY_MS = 86_400_000
ROUNDS_S = 2
"""Some rounds of retention."""
PAIR = TopicPartition("t", 0)
CLOCK = '''
"""Python imports this when it starts: the wall clock of node N is off by what the file N says."""
import pathlib, sys, time

node = [word.partition("=")[2] for word in sys.orig_argv if word.startswith("--node-id=")]
if node:
    offset, true_time_ns = pathlib.Path(__file__).with_name(node[0]), time.time_ns
    time.time_ns = lambda: true_time_ns() + int(offset.read_text()) * 1_000_000
'''


class Clocks:
    """Of the nodes; those that never were set are right."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        (directory / "sitecustomize.py").write_text(CLOCK)
        for node in (1, 2, 3):
            self.set(node, 0)

    def set(self, node: int, ahead_ms: int) -> None:
        new = self.directory / "new"
        new.write_text(str(ahead_ms))
        new.replace(self.directory / str(node))


@pytest.fixture
def clocks(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Clocks:
    """Before the nodes start, which look for old records all the time, and whose preferred leaders
    are elected."""
    directory = tmp_path_factory.mktemp("clocks")
    monkeypatch.setenv("PYTHONPATH", str(directory))
    monkeypatch.setenv("STREAMLOG_RETENTION_CHECK_MS", "100")
    monkeypatch.setenv("STREAMLOG_LEADER_RETURN_MS", "100")
    return Clocks(directory)


async def write(cluster: LocalCluster) -> None:
    """Records that the leader stamps: with the right time, whatever its clock says."""
    async with Producer(cluster.bootstrap) as producer:
        began_ms = time.time() * 1_000
        places = [await producer.send("t", bytes(1_000)) for _ in range(20)]
        for place in places:
            assert began_ms - 1_000 < place.timestamp_ms < time.time() * 1_000 + 1_000


async def until_leader(admin: Admin, node: int) -> None:
    """Wait until the node leads the topic."""
    async with asyncio.timeout(WAIT_S):
        while (await admin.describe_topic("t")).partitions[0].leader_node_id != node:
            await asyncio.sleep(0.1)


async def readyz(cluster: LocalCluster, node: int) -> dict[str, Any]:
    def ask() -> dict[str, Any]:
        try:
            with urllib.request.urlopen(f"http://{cluster.operations[node]}/readyz") as answer:
                told: dict[str, Any] = json.load(answer)
        except urllib.error.HTTPError as refusal:
            told = json.load(refusal)
        return told

    return await asyncio.to_thread(ask)


async def until_status(cluster: LocalCluster, wanted: int) -> str:
    """Wait until `cluster status` ends with this code; what it prints."""
    shell = Shell(cluster.bootstrap, cluster.directory)
    async with asyncio.timeout(WAIT_S):
        while True:
            done = await asyncio.to_thread(shell.run, "cluster", "status")
            if done.returncode == wanted and done.stdout:
                return done.stdout
            await asyncio.sleep(0.1)


@pytest.mark.exhaustive
async def test_a_leader_with_a_wrong_clock(clocks: Clocks, cluster: LocalCluster) -> None:
    """A month ahead while it runs, then at 1970 from its start on; set right, all is well."""
    async with Admin(cluster.bootstrap) as admin, Consumer(cluster.bootstrap) as consumer:
        config = {"message.timestamp.type": "append", "segment.bytes": "65536"}
        await admin.create_topic("t", partitions=1, replication_factor=3, config=config)
        await write(cluster)
        wrong = (await admin.describe_topic("t")).partitions[0].replica_node_ids[0]
        await until_leader(admin, wrong)
        for ahead_ms, side in ((30 * DAY_MS, "ahead of"), (-int(time.time() * 1_000), "behind")):
            clocks.set(wrong, ahead_ms)
            if ahead_ms < 0:
                cluster.kill(wrong)
                await cluster.restart(wrong)
                await until_leader(admin, wrong)
            async with asyncio.timeout(WAIT_S):
                while not any("clock" in why for why in (await readyz(cluster, wrong))["reasons"]):
                    await asyncio.sleep(0.1)
            told = await until_status(cluster, 1)
            assert f"node {wrong}: the clock is" in told
            assert f"{side} that of most nodes" in told
            await write(cluster)
            await asyncio.sleep(ROUNDS_S)
            assert (await consumer.beginning_offsets([PAIR]))[PAIR] == 0
        assert "clock_wrong" in cluster.log_of(wrong).read_text()
        clocks.set(wrong, 0)
        await until_status(cluster, 0)
        async with asyncio.timeout(WAIT_S):
            while not (await readyz(cluster, wrong))["ready"]:
                await asyncio.sleep(0.1)
        await asyncio.sleep(ROUNDS_S)
        assert (await consumer.beginning_offsets([PAIR]))[PAIR] == 0
