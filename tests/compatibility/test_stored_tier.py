"""A node and its object store, as the first version with tiered storage left them, open in this one.

The node was killed while the store was away, so one erasure has yet to reach the objects. An archive
never changes. To add one for a new format, run `python -m tests.compatibility.test_stored_tier FILE`.
"""

import asyncio
import sys
import tarfile
import tempfile
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from streamlog.client import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.compatibility.make_archive import BASE_MS, SETTINGS
from tests.support.archives import extract_all
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import WAIT_SECONDS

ARCHIVES = sorted((Path(__file__).parent / "stored" / "tiered").glob("*.tar.xz"))
RECORDS = [(b"key-%d" % (n % 5), b"%03d " % n * 250, BASE_MS + n) for n in range(120)]
START, ERASED, PENDING = 3, b"key-1", b"key-2"


@asynccontextmanager
async def node_in(directory):
    settings = {
        "STREAMLOG_REMOTE_STORAGE_LOCATION": str(directory / "store"),
        "STREAMLOG_DISK_RESERVE_BYTES": "0",
    }
    cluster = LocalCluster(directory, 1, defaults=SETTINGS | settings)
    try:
        await cluster.start()
        async with (
            asyncio.timeout(WAIT_SECONDS),
            Client(cluster.bootstrap, policy=PATIENT) as client,
        ):
            yield client
    finally:
        cluster.kill_all()


async def move(client, first, end):
    """Store some of the records, and wait until all but the last segment have left the disk."""
    for at in range(first, end, 10):
        await client.producer(compression="none").append_batch("t", 0, RECORDS[at : at + 10])
    while (await client.admin().describe_replicas("t"))[0].tier.local_start_offset < end - 10:
        await asyncio.sleep(0.1)


async def until_state(admin, receipt, state):
    while (await admin.check_erasure("t", receipt)).replicas[0].state != state:
        await asyncio.sleep(0.1)


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
async def test_a_stored_tier_is_read_and_continued(archive, tmp_path):
    with tarfile.open(archive) as packed:
        extract_all(packed, tmp_path)
    shell, data = Shell("", tmp_path), str(tmp_path / "node-1")
    assert "offsets 3 to 69 are in the object store" in shell.ok("log", "verify", data)
    assert "the object store has the records below 70" in shell.ok("log", "dump", data)
    async with node_in(tmp_path) as client:
        await until_state(client.admin(), (tmp_path / "receipt").read_text(), "erased")
        await move(client, 80, 120)
        assert [(r.offset, r.key, r.value, r.timestamp_ms) async for r in client.read("t")] == [
            (offset, *record)
            for offset, record in enumerate(RECORDS)
            if offset >= {ERASED: 40, PENDING: 80}.get(record[0], START)
        ]
    assert "tier_catalog_rebuilt" not in (tmp_path / "node-1.log").read_text()
    shell.ok("log", "verify", data)


async def make(directory):
    store = directory / "store"
    async with node_in(directory) as client:
        admin, config = client.admin(), {"remote.storage.enable": "true", "segment.bytes": "16384"}
        config |= {"retention.ms": "-1", "local.retention.ms": "-1", "local.retention.bytes": "0"}
        await admin.create_topic("t", config=config)
        await move(client, 0, 40)
        await until_state(admin, await admin.erase_keys("t", [ERASED]), "erased")
        await admin.trim({("t", 0): START})
        await move(client, 40, 80)
        away = store.rename(directory / "away")
        store.touch()
        (directory / "receipt").write_text(receipt := await admin.erase_keys("t", [PENDING]))
        await until_state(admin, receipt, "remote")
    store.unlink()
    away.rename(store)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch, tarfile.open(sys.argv[1], "x:xz") as new:
        asyncio.run(make(Path(scratch)))
        for name in ("node-1", "store", "receipt"):
            new.add(Path(scratch, name), name)
