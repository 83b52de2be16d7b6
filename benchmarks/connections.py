"""This benchmark measures a node with thousands of connections, of which most are idle.

Usage: python -m benchmarks.connections [--idle 5000] [--busy 1000] [--records 50000]

Idle clients have made their handshake, like a consumer without records. Each busy client has its own
connection and publishes one record at a time, first beside the idle clients and then alone. The run
takes a minute or two, and needs file descriptors for both ends of each connection.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from benchmarks.clients.crowd import crowd
from benchmarks.processes import cpu_seconds, resident_mb
from replication.errors import invariant
from streamlog.adapters.process import reserve_descriptors
from streamlog.client import Admin
from streamlog.client.connections.connection import NodeConnection, NodeConnectionPool
from streamlog.client.connections.real_environment import real_environment
from streamlog.tools.local_cluster import LocalCluster

TOPIC, PARTITIONS = "events", 8
AT_A_TIME = 50
"""This many connections are opened concurrently."""
REST_S = 10.0
"""The idle connections are watched for this long."""


@dataclass(frozen=True, slots=True)
class Figures:
    """These are the figures of one run."""

    connect_s: float
    """All idle clients had made their handshake after this time."""
    idle_kib: float
    """The node uses this much memory for each idle connection."""
    idle_cpu: float
    """The node uses this many cores while all clients are idle."""
    beside: dict[str, float]
    """These are the busy clients' figures beside the idle clients."""
    alone: dict[str, float]
    """These are the busy clients' figures after the idle clients have left."""


async def measure(directory: Path, idle: int, busy: int, records: int, rest_s: float) -> Figures:
    """Measure one node, with all clients in this process. Raises if any call fails."""
    cluster = LocalCluster(directory, nodes=1)
    try:
        await cluster.start()
        return await _measured(cluster, idle, busy, records, rest_s)
    finally:
        await cluster.stop()


async def _measured(
    cluster: LocalCluster, idle: int, busy: int, records: int, rest_s: float
) -> Figures:
    (pid,) = cluster.pids()
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(TOPIC, partitions=PARTITIONS)
    memory, began_s = resident_mb(pid), time.perf_counter()
    pools = [NodeConnectionPool(real_environment()) for _ in range(idle)]
    clients = [pool.to(cluster.bootstrap) for pool in pools]
    await _all_ready(clients)
    connect_s, memory = time.perf_counter() - began_s, resident_mb(pid) - memory
    invariant(_descriptors(pid) > idle, "each client has its own connection")
    cpu = cpu_seconds([pid])
    await asyncio.sleep(rest_s)
    cpu = cpu_seconds([pid]) - cpu
    beside = await crowd(cluster.bootstrap, TOPIC, records, busy)
    for client in clients:
        client.forget_handshake()
    await _all_ready(clients)
    for pool in pools:
        await pool.close()
    alone = await crowd(cluster.bootstrap, TOPIC, records, busy)
    return Figures(
        connect_s=connect_s,
        idle_kib=memory * 1e6 / idle / 1024,
        idle_cpu=cpu / rest_s,
        beside=beside,
        alone=alone,
    )


async def _all_ready(clients: list[NodeConnection]) -> None:
    """Have each client make its handshake, on its existing connection if it has one."""
    for first in range(0, len(clients), AT_A_TIME):
        await asyncio.gather(*(each.ready() for each in clients[first : first + AT_A_TIME]))


def _descriptors(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))  # noqa: PTH208 - names are enough


def main() -> int:
    """Measure, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--idle", type=int, default=5_000)
    parser.add_argument("--busy", type=int, default=1_000)
    parser.add_argument("--records", type=int, default=50_000)
    given = parser.parse_args()
    reserve_descriptors(0, given.idle + given.busy)
    with tempfile.TemporaryDirectory(prefix="streamlog-bench-") as scratch:
        figures = asyncio.run(measure(Path(scratch), given.idle, given.busy, given.records, REST_S))
    print(f"{given.idle} idle connections after {figures.connect_s:.1f} s")
    print(f"each takes {figures.idle_kib:.0f} KiB of the node's memory")
    print(f"together they take {figures.idle_cpu:.2f} cores of it")
    for name, found in (("beside them", figures.beside), ("alone", figures.alone)):
        print(
            f"{given.busy} busy clients {name}: {found['records_per_s']:.0f} records/s,"
            f" p50 {found['p50_ms']:.0f} ms, p99 {found['p99_ms']:.0f} ms"
        )
    return 0


if __name__ == "__main__":
    sys.exit(main())
