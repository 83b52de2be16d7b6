"""Topics that are made while nodes are dead: on real nodes, by the commands."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import until

pytestmark = pytest.mark.exhaustive


async def test_new_partitions_go_to_live_nodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With two of five nodes dead every partition has its leader when the command ends, also where
    more replicas are asked for than nodes live; what lacks replicas is told. Without a majority
    none is made."""
    monkeypatch.setenv("STREAMLOG_ELECTION_TIMEOUT_MS", "5s")  # a slow node must not pass for dead
    cluster = LocalCluster(tmp_path, nodes=5)
    shell = Shell(cluster.bootstrap, tmp_path)

    def told(*command: str) -> Any:
        return json.loads(shell.run(*command, "-o", "json").stdout or "{}")

    def live(count: int) -> None:
        until(
            lambda: sum(node["live"] for node in told("cluster", "nodes")) == count,
            "the dead are noticed",
        )

    try:
        await cluster.start()
        for node in (4, 5):
            cluster.kill(node)
        live(3)
        for factor in ("1", "3", "4", "5"):
            made = shell.run("topic", "create", f"t{factor}", "-p", "12", "-r", factor)
            assert made.returncode == 0, made.stderr
            assert ("(down: 4" in made.stderr) == (factor in "45")
        shell.ok("topic", "add-partitions", "t4", "24", "--yes")
        until(lambda: told("cluster", "partitions", "--leaderless") == [], "all have leaders")
        until(
            lambda: told("cluster", "status")["under_replicated_partitions"] == 12 + 24,
            "those with replicas on the dead are counted",
        )
        shell.ok("produce", "t4", stdin="a\nb\n")

        def is_described() -> bool:
            topic = told("topic", "describe", "t4")
            return (
                topic["under_replicated_partitions"] == 24
                and all(row["in_sync"] == [1, 2, 3] for row in topic["partitions"])
                and (topic["records_at_most"] or 0) >= 2
            )

        until(is_described, "the topic's replicas and records are told")
        cluster.kill(3)
        live(2)
        refused = shell.told("needs 3 live nodes", "topic", "create", "none", "-r", "4")
        assert refused.returncode == 1
        assert "a majority, and 2 of 5 live: bring nodes back, or take 3 or less" in refused.stderr
        assert shell.told("cluster partitions --leaderless", "offsets", "t4").returncode == 1
    finally:
        cluster.kill_all()
