"""A backup that an earlier version made is restored whole, and its cluster can continue it."""

import json
import tarfile
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from streamlog.cli.backup.session import open_backup_repository
from streamlog.tools.local_cluster import LocalCluster
from tests.compatibility.make_archive import SETTINGS, contents, scheduled
from tests.compatibility.stored_history import COMPACTED
from tests.compatibility.stored_protocols import PROTOCOLS, check_protocols
from tests.compatibility.stored_queue import check_queue
from tests.compatibility.stored_transactions import check_transactions
from tests.support.archives import extract_all
from tests.support.processes.cli_shell import Shell


@pytest.fixture(
    params=[
        "version-13",
        pytest.param("version-14", marks=pytest.mark.exhaustive),
        pytest.param("version-15", marks=pytest.mark.exhaustive),
        pytest.param("version-16", marks=pytest.mark.exhaustive),
        "release-f8101eb9",
        "version-20",
    ]
)
def stored(request, tmp_path):
    """Unpack an archive, and return what its backup holds."""
    with tarfile.open(Path(__file__).parent / f"stored/{request.param}.tar.xz") as packed:
        extract_all(packed, tmp_path)
    return json.loads((tmp_path / "contents.json").read_text())["stopped"]


@asynccontextmanager
async def cluster_in(directory, **listeners):
    cluster = LocalCluster(directory, nodes=3, defaults=SETTINGS, **listeners)
    try:
        await cluster.start()
        yield cluster, Shell(cluster.bootstrap, directory)
    finally:
        cluster.kill_all()


async def test_a_stored_backup_is_restored_whole(stored, tmp_path):
    listed = json.loads((tmp_path / "contents.json").read_text())
    async with cluster_in(tmp_path / "new", kafka=True, protocols=PROTOCOLS) as (cluster, shell):
        shell.ok("backup", "restore", str(tmp_path / "backup"))
        found = await contents(cluster.bootstrap)
        for name, topic in found["topics"].items():
            topic["id"] = stored["topics"][name]["id"]
            del topic["config"]["restore.id"]
        assert found == {section: stored[section] for section in found}
        assert await scheduled(cluster.bootstrap) == stored["scheduled"]
        await check_queue(cluster.bootstrap)
        await check_transactions(cluster)
        await check_protocols(cluster, listed, is_restored=True)


@pytest.mark.usefixtures("stored")
async def test_its_cluster_continues_it_and_still_knows_its_erasures(tmp_path):
    old, new = str(tmp_path / "backup"), str(tmp_path / "second")
    async with cluster_in(tmp_path / "stopped") as (_, shell):
        for location in (old, new):
            shell.ok("backup", "create", location)
            shell.ok("backup", "verify", location)
            with open_backup_repository(location) as repository:
                saved = await repository.state(
                    (await repository.choose_manifest(None)).erasures, "erasures"
                )
            assert [each.topic for each in saved.erasures] == [COMPACTED]


@pytest.mark.parametrize("stored", ["release-f8101eb9", "version-20"], indirect=True)
@pytest.mark.usefixtures("stored")
def test_its_description_counts_what_mqtt_has_stored(tmp_path):
    described = Shell("", tmp_path).run("backup", "describe", str(tmp_path / "backup"))
    assert "It also has 4 MQTT sessions and 1 retained message." in described.stderr
