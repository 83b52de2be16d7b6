"""A node has as many connections as it may, or no descriptor left, and lives."""

from __future__ import annotations

import asyncio
import resource
import urllib.request
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from benchmarks.connections import measure
from streamlog.client import Admin, CallPolicy, ConnectionLost, Producer
from tests.support.processes.node_processes import NodeProcess, free_addresses, until

LIMIT = 20
IMPATIENT = CallPolicy(total_timeout_ms=500)


@pytest.fixture
def addresses() -> list[str]:
    return free_addresses(2)


@pytest.fixture
def operations(addresses: list[str]) -> str:
    return addresses[1]


@pytest.fixture
def node(tmp_path: Path, addresses: list[str]) -> Iterator[NodeProcess]:
    options = (f"--operations-bind={addresses[1]}", f"--open-connections={LIMIT}")
    node = NodeProcess(tmp_path, 1, addresses[:1], *options)
    try:
        node.start()
        node.until_healthy()
        yield node
    finally:
        node.kill()


def metric(operations: str, name: str) -> float:
    with urllib.request.urlopen(f"http://{operations}/metrics", timeout=60) as answer:
        lines = answer.read().decode().splitlines()
    (value,) = (line.rpartition(" ")[2] for line in lines if line.startswith(name))
    return float(value)


@pytest.mark.exhaustive
async def test_idle_connections_do_not_disturb_busy_ones(tmp_path: Path) -> None:
    """A small form of `python -m benchmarks.connections`: every call of every client is answered."""
    figures = await measure(tmp_path, idle=300, busy=50, records=500, rest_s=0.1)
    assert figures.beside["records"] == figures.alone["records"] == 600


async def test_connections_above_the_limit_are_turned_away(
    node: NodeProcess, operations: str
) -> None:
    """Those who are in go on; whoever is not hears why; operators are told, and when it is over."""
    async with AsyncExitStack() as stack:
        connected: list[Admin] = []

        async def connect_until_refused() -> None:
            while len(connected) <= LIMIT:
                admin = Admin(node.address, policy=IMPATIENT)
                stack.push_async_callback(admin.close)
                await admin.list_topics()
                connected.append(admin)

        with pytest.raises(ConnectionLost, match=r"open\.connections"):
            await connect_until_refused()
        assert LIMIT // 2 < len(connected) <= LIMIT
        await asyncio.to_thread(node.until_told, "connections_high", "problem_found")
        assert metric(operations, "streamlog_connections_limit") == LIMIT
        # A sample may be old, or include a connection that gRPC has accepted in order to close it.
        await asyncio.to_thread(
            until,
            lambda: metric(operations, "streamlog_connections_open") == LIMIT,
            "the node counts the connections that it serves",
        )
        assert metric(operations, 'streamlog_node_problems{problem="connections_full"}') == 1
        for admin in connected:
            await admin.list_topics()
    await asyncio.to_thread(node.until_told, "problem_over")
    async with Admin(node.address) as admin:
        await admin.list_topics()


async def test_a_node_without_a_free_descriptor_waits_for_one(
    node: NodeProcess, operations: str
) -> None:
    """Logs are made, written and checkpointed once there is one again; nothing has failed."""
    assert node.process is not None
    pid = node.process.pid
    soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    async with Admin(node.address) as admin, Producer(node.address) as producer:
        await admin.create_topic("before", partitions=2)
        await producer.send("before", b"1")
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (10, hard))
        creating = asyncio.ensure_future(admin.create_topic("orders", partitions=4))
        await asyncio.to_thread(node.until_told, "problem_found")
        await producer.send("before", b"2")
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (soft, hard))
        await creating
        await producer.send("orders", b"3")
    (problem,) = (each for each in node.logged() if each["event"] == "problem_found")
    assert problem["problem"] == "descriptors_exhausted"
    await asyncio.to_thread(node.until_told, "problem_over")
    until(lambda: metric(operations, "streamlog_node_ready") == 1, "the node is ready")
    assert node.stop() == 0
