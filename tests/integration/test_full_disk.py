"""A disk that fills up under a real node, on a small file system of its own."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from streamlog.client import Admin, ClientError, Consumer, Producer
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENT

SMALL, LARGER = "size=200m", "size=400m"
VALUE = os.urandom(64 * 1024)
WAIT_S = 60


@pytest.fixture
def file_system(tmp_path: Path) -> Iterator[Path]:
    """200 MB in memory."""
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", SMALL, "tmpfs", str(tmp_path)],
        capture_output=True,
        text=True,
        check=False,
    )
    if mounted.returncode != 0:
        pytest.skip(f"no file system of its own can be mounted here: {mounted.stderr.strip()}")
    try:
        yield tmp_path
    finally:
        subprocess.run(["umount", "--lazy", str(tmp_path)], check=True)


@pytest.fixture
async def cluster(
    file_system: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[LocalCluster]:
    """One node on it."""
    monkeypatch.setenv("STREAMLOG_DISK_RESERVE_BYTES", str(16 << 20))
    monkeypatch.setenv("STREAMLOG_JOURNAL_FILE_BYTES", str(4 << 20))
    cluster = LocalCluster(file_system, nodes=1)
    try:
        await cluster.start()
        yield cluster
    finally:
        cluster.kill_all()


async def fill(cluster: LocalCluster) -> tuple[list[int], ClientError]:
    """Send until the node has no room; the offsets that were acknowledged, and the refusal. A node
    that stands still for a while is none."""
    stored: list[int] = []
    async with Producer(
        cluster.bootstrap, compression="none", linger_ms=0, delivery_timeout_ms=3_000
    ) as producer:
        for number in range(8_000):
            try:
                place = await producer.send("t", b"%08d" % number + VALUE, partition=0)
            except ClientError as error:
                if "DISK_FULL" not in str(error):
                    continue
                return stored, error
            stored.append(place.offset)
    raise AssertionError("the disk never filled up")


async def read(cluster: LocalCluster) -> list[tuple[int, bytes]]:
    """Offsets and values of everything that is committed."""
    found: list[tuple[int, bytes]] = []
    async with Consumer(cluster.bootstrap) as consumer:
        (end,) = (await consumer.end_offsets([("t", 0)])).values()
        consumer.assign([("t", 0)])
        while await consumer.position(("t", 0)) < end:
            for records in (await consumer.getmany(timeout_ms=1_000)).values():
                found += [(record.offset, record.value or b"") for record in records]
    return found


@pytest.mark.exhaustive
async def test_a_full_disk_refuses_what_it_can_not_keep(
    cluster: LocalCluster, file_system: Path
) -> None:
    """The producer is told so; all that was acknowledged is there, whole; reads and metadata go on
    being served; and when there is room again, the node takes records again without a restart."""
    async with Admin(cluster.bootstrap, policy=PATIENT) as admin:
        await admin.create_topic("t", partitions=1, config={"segment.bytes": "16777216"})
        stored, refusal = await fill(cluster)
        assert len(stored) > 100
        assert refusal.retriable, refusal
        values = await read(cluster)
        assert {offset for offset, _ in values} >= set(stored)
        assert all(value[8:] == VALUE for _, value in values)
        assert [topic.name for topic in await admin.list_topics()] == ["t"]
        assert cluster.exit_code(1) is None

        await asyncio.to_thread(
            subprocess.run, ["mount", "-o", f"remount,{LARGER}", str(file_system)], check=True
        )
        async with Producer(cluster.bootstrap, compression="none") as producer:
            async with asyncio.timeout(WAIT_S):
                place = await producer.send("t", b"again", partition=0)
        assert place.offset > max(stored)
    cluster.kill(1)
    await cluster.restart(1)
    after = await read(cluster)
    assert {offset for offset, _ in after} >= {*stored, place.offset}


def take_all_that_is_free(file_system: Path) -> Path:
    """As a log of another program does."""
    other = file_system / "other-program.log"
    with other.open("wb", buffering=0) as file, suppress(OSError):
        while True:
            file.write(bytes(1 << 16))
    return other


async def test_a_disk_that_others_fill_ends_no_node(
    cluster: LocalCluster, file_system: Path
) -> None:
    """Not even one that starts: it lives on its reserve, says so, and goes on when there is room."""
    async with Admin(cluster.bootstrap, policy=PATIENT) as admin:
        await admin.create_topic("t", partitions=1)
        await admin.create_topic("old", partitions=1)
    async with Producer(cluster.bootstrap, compression="none") as producer:
        stored = [(await producer.send("t", VALUE, partition=0)).offset for _ in range(50)]
    other = await asyncio.to_thread(take_all_that_is_free, file_system)

    for _ in range(3):
        cluster.kill(1)
        await cluster.restart(1)
    async with Producer(cluster.bootstrap, delivery_timeout_ms=3_000) as producer:
        with pytest.raises(ClientError, match="DISK_FULL"):
            await producer.send("t", VALUE, partition=0)
    assert {offset for offset, _ in await read(cluster)} >= set(stored)
    async with Admin(cluster.bootstrap, policy=PATIENT) as admin:
        await admin.delete_topic("old")
        (problem,) = (await admin.describe_damage(cluster.addresses[1])).problems
        assert problem.name == "disk_full"
        assert "disk.reserve.bytes" in problem.detail

        other.unlink()
        async with asyncio.timeout(WAIT_S):
            while (await admin.describe_damage(cluster.addresses[1])).problems:
                await asyncio.sleep(0.1)
    async with Producer(cluster.bootstrap) as producer:
        assert (await producer.send("t", b"again", partition=0)).offset > max(stored)
    assert cluster.exit_code(1) is None


async def test_a_disk_that_is_too_small_is_refused_by_numbers(
    file_system: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before anything of a node is there."""
    monkeypatch.setenv("STREAMLOG_DISK_RESERVE_BYTES", str(150 << 20))
    monkeypatch.setenv("STREAMLOG_JOURNAL_FILE_BYTES", str(64 << 20))
    cluster = LocalCluster(file_system, nodes=1)
    try:
        with pytest.raises(CommandFailed, match=r"MiB are free .* needs 342 before"):
            await cluster.start()
    finally:
        cluster.kill_all()
    assert {path.name for path in (file_system / "node-1").iterdir()} <= {"lock"}
