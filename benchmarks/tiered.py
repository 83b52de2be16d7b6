"""Measures how fast a topic is read that is much larger than the nodes' disks.

One cluster reads a topic from its own files, which gives the local rate. A second one, with small
disks, moves a topic to MinIO on this machine, and reads it from there. The local rate is the mean of
a reading before and one after, because the speed of a shared machine drifts.

Each small disk is a tmpfs, and mounting it needs root. With `--disk-gb 0`, the nodes use the ordinary
disk instead.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import mean

from benchmarks.clients.process import call
from benchmarks.platform import Platform, conditions
from benchmarks.processes import cpu_seconds, peak_watch, resident_mb, run_and_exit
from benchmarks.system import counted
from tests.support.s3_server import BUCKET, S3Server

TOPIC = "measured"
NODES = 3
LOCAL_GB_MAX = 2.0
SMALL_JOURNAL = {"STREAMLOG_JOURNAL_FILES": "3"}
SEGMENTS = {"segment.bytes": "32MiB"}
TIERED = {**SEGMENTS, "remote.storage.enable": "true", "local.retention.bytes": "32MiB"}
SHARE_MIN = 0.5
"""The promised share of the local rate."""


@contextmanager
def small_disk(path: Path, gigabytes: float) -> Iterator[None]:
    """Mount a file system of this size at a new path."""
    path.mkdir(parents=True)
    options = f"size={round(gigabytes * 1e9)},mode=700"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


async def read(system: Platform, client: str, records: float, pids: Sequence[int]) -> list[float]:
    """Read the whole topic, and return the MB/s and the CPU seconds of the processes per GB."""
    bootstrap = system.kafka_bootstrap if client == "kafka" else system.bootstrap
    cpu_s = cpu_seconds(pids)
    figures = await call(client, "consume", {}, bootstrap=bootstrap, topic=TOPIC, records=records)
    megabytes = counted(figures, records)["bytes"] / 1e6
    return [
        figures["records_per_s"] * megabytes / records,
        1e3 * (cpu_seconds(pids) - cpu_s) / megabytes,
    ]


async def compare(
    local: Platform, tiered: Platform, store_pid: int, options: argparse.Namespace
) -> bool:
    """Print the figures, and return whether both clients got the promised share."""
    size, is_kept = options.record_bytes, True
    watches = [(resident_mb(pid), peak_watch(pid)) for pid in tiered.pids()]
    await local.create_topic(TOPIC, options.partitions, SEGMENTS)
    await tiered.create_topic(TOPIC, options.partitions, TIERED)
    written = await tiered.produce(TOPIC, round(options.gb * 1e9 / size), size)
    print(f"produced {options.gb:g} GB at {written['records_per_s'] * size / 1e6:.0f} MB/s")
    print(f"{await _uploaded(tiered) / 1e9:.2f} GB are in the object store")
    few = await local.produce(TOPIC, round(min(options.gb, LOCAL_GB_MAX) * 1e9 / size), size)
    await local.until_idle()
    for name, client in (("native", "platform"), ("Kafka", "kafka")):
        before = await read(local, client, few["records"], local.pids())
        rate, cpu_s = await read(tiered, client, written["records"], [*tiered.pids(), store_pid])
        after = await read(local, client, few["records"], local.pids())
        local_rate, local_cpu_s = map(mean, zip(before, after, strict=True))
        is_kept &= rate >= SHARE_MIN * local_rate
        print(
            f"{name} client: {rate:.0f} MB/s, which is {rate / local_rate:.0%} of the local rate"
            f" ({before[0]:.0f} before, {after[0]:.0f} after). The servers took {cpu_s:.1f} CPU"
            f" seconds per GB, and {local_cpu_s:.1f} locally.",
            flush=True,
        )
    print(f"peak memory of a node: {max(first + growth() for first, growth in watches):.0f} MB")
    return is_kept


async def _uploaded(system: Platform) -> int:
    """Wait until the replicas have dropped what is due, and return the size of the objects."""
    async with system.admin() as admin:
        while True:
            await asyncio.sleep(2)
            replicas = await admin.describe_replicas(TOPIC)
            if not any(each.tier and each.tier.due_bytes for each in replicas):
                return sum(r.tier.remote_bytes for r in replicas if r.tier and r.role == "leader")


async def main() -> int:
    """Print the figures, and return 1 if a reader got less than half the local rate."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.tiered", description=__doc__)
    parser.add_argument("--gb", type=float, default=10.0, help="the size of the topic")
    parser.add_argument("--disk-gb", type=float, default=1.0, help="the size of each node's disk")
    parser.add_argument("--partitions", type=int, default=3)
    parser.add_argument("--record-bytes", type=int, default=1_000)
    options = parser.parse_args()
    print(conditions())
    with tempfile.TemporaryDirectory(prefix="streamlog-bench-") as scratch, ExitStack() as stack:
        for node in range(1, NODES + 1) if options.disk_gb else ():
            stack.enter_context(small_disk(Path(scratch, f"node-{node}"), options.disk_gb))
        server = stack.enter_context(S3Server(Path(scratch)))
        # These override the shell's variables, which could name a real store.
        os.environ.update(server.environment | SMALL_JOURNAL)
        os.environ["STREAMLOG_REMOTE_STORAGE_LOCATION"] = f"s3://{BUCKET}"
        tiered = Platform(Path(scratch), NODES)
        stack.callback(tiered.stop)
        await tiered.start()
        async with Platform.running(NODES) as local:
            return int(not await compare(local, tiered, server.process.pid, options))


if __name__ == "__main__":
    run_and_exit(main())
