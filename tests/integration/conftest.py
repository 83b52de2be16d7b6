"""What all tests on real nodes have in common."""

from __future__ import annotations

import asyncio
import os
import re
import uuid
from collections.abc import AsyncIterator, Generator, Iterator
from pathlib import Path

import pytest

from streamlog.client.sync import Admin
from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import LocalCluster

LOG_LINES = 40


@pytest.fixture(scope="session", autouse=True)
def retention_is_not_due() -> Iterator[None]:
    """Nodes let nothing go while a test goes on: many write records with old timestamps. Tests of
    retention set the variable themselves."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("STREAMLOG_RETENTION_CHECK_MS", "3600000")
        yield


@pytest.fixture(scope="session", autouse=True)
def ports_of_its_own() -> Iterator[None]:
    """Of tests that run side by side none takes a port that another one's node is about to bind, or
    has left for a moment, or where a test wants nobody to listen."""
    worker = os.environ.get("PYTEST_XDIST_WORKER", "gw0")
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ports = local_cluster.PORTS
    share = len(ports) // workers
    first = ports.start + share * int(worker.removeprefix("gw"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_cluster, "PORTS", range(first, first + share))
        yield


@pytest.fixture(scope="session", autouse=True)
def nodes_take_their_time() -> Iterator[None]:
    """To start: somebody at a terminal would lose patience earlier."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_cluster, "START_TIMEOUT_S", 300.0)
        yield


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """One node for all tests of a module; each has topics of its own."""
    cluster = LocalCluster(tmp_path_factory.mktemp("node"), nodes=1)
    try:
        asyncio.run(cluster.start())
        yield cluster.bootstrap
    finally:
        cluster.kill_all()


@pytest.fixture(scope="session")
def kafka_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """One open node for all tests with Kafka's clients; each has topics and groups of its own."""
    cluster = LocalCluster(tmp_path_factory.mktemp("kafka"), nodes=1, kafka=True)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.fixture
def topic(bootstrap: str, request: pytest.FixtureRequest) -> str:
    """One partition, named after the test; another one when the test is tried again."""
    test = re.sub("[^A-Za-z0-9]+", "-", request.node.name)[:200]
    with Admin(bootstrap) as admin:
        return admin.create_topic(f"{test}-{uuid.uuid4().hex[:8]}").name


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LocalCluster]:
    """Three nodes. Who needs other settings puts them into the environment, in a fixture that is
    used by itself."""
    cluster = LocalCluster(tmp_path, nodes=3)
    try:
        await cluster.start()
        yield cluster
    finally:
        cluster.kill_all()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """With a failed test: what each node logged last."""
    report = yield
    cluster = getattr(item, "funcargs", {}).get("cluster")
    if report.failed and isinstance(cluster, LocalCluster):
        for node in cluster.addresses:
            log = cluster.log_of(node)
            lines = log.read_text().splitlines() if log.exists() else []
            report.sections.append((f"log of node {node}", "\n".join(lines[-LOG_LINES:])))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """How often each fault took effect, and what caught each planted bug, by which of how many
    seeds: that these tests pass says little."""
    for told, title in (("struck", "faults"), ("planted", "planted bugs")):
        lines = sorted(
            str(value)
            for report in terminalreporter.getreports("passed")
            for name, value in report.user_properties
            if name == told
        )
        if lines:
            terminalreporter.section(title)
            for line in lines:
                terminalreporter.write_line(line)
