"""What an earlier version stored opens in this one, whole, and can be gone on with."""

from __future__ import annotations

import json
import re
import tarfile
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition

from streamlog.client import Admin, Security
from streamlog.tools.local_cluster import LocalCluster
from tests.compatibility.make_archive import (
    PASSWORD,
    SETTINGS,
    Writer,
    as_json,
    commit,
    contents,
    scheduled,
    send_again,
)
from tests.compatibility.stored_history import COMPACTED, check_compacted
from tests.compatibility.stored_protocols import PROTOCOLS, check_protocols
from tests.compatibility.stored_queue import DEAD_LETTERS, check_queue
from tests.compatibility.stored_transactions import TRANSACTIONAL, check_transactions
from tests.support.archives import extract_all
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.kafka_traffic import confluent_consumer, confluent_read
from tests.support.processes.node_processes import WAIT_SECONDS, until
from tests.support.processes.raw_client import RawNode
from tests.support.tiers import tiered

ARCHIVES = sorted((Path(__file__).parent / "stored").glob("*.tar.xz"))
NOT_IN_CI = (
    "format-4.",
    "version-7.",
    "version-11.",
    "version-13.",
    "version-14.",
    "version-15.",
    "version-16.",
)
"""CI opens another archive of the same data format instead of each of these."""
HEALTHY = {"ok", "normal after a crash"}


@pytest.mark.parametrize(
    "archive",
    [
        pytest.param(path, marks=pytest.mark.exhaustive if path.name.startswith(NOT_IN_CI) else ())
        for path in ARCHIVES
    ],
    ids=lambda path: path.name.partition(".")[0],
)
@pytest.mark.parametrize("ended", tiered(["killed", "stopped"], ci=1))
async def test_stored_data_opens_whole(
    archive: Path, ended: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the settings that its nodes had, on other ports."""
    for name, value in SETTINGS.items():
        monkeypatch.setenv(name, value)
    with tarfile.open(archive) as packed:
        extract_all(packed, tmp_path)
    listed = json.loads((tmp_path / "contents.json").read_text())
    stored = listed[ended]
    retried, keys = stored.pop("retried"), stored.pop("keys", {})
    waiting = stored.pop("scheduled", None)
    stored.setdefault("access", [])
    directory = tmp_path / ended
    verify(directory)

    cluster = LocalCluster(
        directory,
        nodes=3,
        kafka="kafka" in stored["topics"],
        protocols=PROTOCOLS * ("has_messaging" in listed),
    )
    try:
        await cluster.start()
        assert await contents(cluster.bootstrap) == stored
        assert waiting is None or await scheduled(cluster.bootstrap) == waiting
        until(lambda: is_known(cluster, retried["entry"], retried["offset"]), "it is a duplicate")
        if "kafka" in stored["topics"]:
            await check_as_kafka(cluster, stored)
        await check_protocols(cluster, listed)
        if DEAD_LETTERS in stored["topics"]:
            await check_queue(cluster.bootstrap)
        if stored["topics"].pop(COMPACTED, None):
            await check_compacted(cluster.bootstrap)
        if stored["topics"].pop(TRANSACTIONAL, None):
            await check_transactions(cluster)

        writer = Writer(cluster.bootstrap)
        writer.acknowledged = {
            (name, number): partition["records"]
            for name, topic in stored["topics"].items()
            for number, partition in enumerate(topic["partitions"])
        }
        for name, partition in writer.acknowledged:
            await writer.send(name, partition, 10)
        await commit(cluster.bootstrap, 60)
        written = await contents(cluster.bootstrap)
        writer.check(written)
        assert written["groups"]["by-hand"]["plain/0"] == [60, ""]
        await cluster.stop()
        verify(directory)

        monkeypatch.setenv("STREAMLOG_AUTHENTICATION", "optional")
        await cluster.start()
        assert await contents(cluster.bootstrap) == written
        # The users may read the topics that begin with "p".
        readable = ["plain", *["pubsub.stored.events"] * ("has_all_protocols" in listed)]
        for user, key in keys.items():
            for security in (Security(user=user, password=PASSWORD), Security(token=key)):
                async with Admin(cluster.bootstrap, security=security, policy=PATIENT) as admin:
                    assert [each.name for each in await admin.list_topics()] == readable
    finally:
        cluster.kill_all()


def test_each_data_format_has_its_archive() -> None:
    """Each was made at the first commit that wrote its format, or at the commit of its release.

    That of cluster version 7 was made at the last commit without dense offsets, and that of format 4
    at the first commit whose archives have a compacted topic. That of cluster version 11 is the first
    with transactions and schemas, and that of version 13 is the first with a backup. That of version 14
    is the first with a messaging catalog, and that of version 15 is the first with MQTT sessions.
    That of version 16 is the first with the state of Redis and Service Bus, and that of f8101eb9 is the
    first with the state of every protocol. That of version 20 is the first whose MQTT sessions are spread.
    """
    told = {
        "format-1.tar.xz": "3487d84",
        "format-2.tar.xz": "9189703",
        "format-3.tar.xz": "967bf6c",
        "format-4.tar.xz": "37dd9302",
        "release-1133edc.tar.xz": "1133edc",
        "release-f8101eb9.tar.xz": "f8101eb9",
        "version-11.tar.xz": "3cabfcb8",
        "version-13.tar.xz": "3fee46b9",
        "version-14.tar.xz": "71b9d781",
        "version-15.tar.xz": "44f58fa0",
        "version-16.tar.xz": "bcc5c75f",
        "version-20.tar.xz": "249b45e1",
        "version-7.tar.xz": "6ca5eca3",
    }
    page = (Path(__file__).parents[2] / "docs" / "operators" / "upgrade.md").read_text()
    formats = sum(name.startswith("format-") for name in told)
    assert re.findall(r"\| Data format (\d+)", page) == [str(formats)]
    assert [archive.name for archive in ARCHIVES] == sorted(told)
    for archive in ARCHIVES:
        with tarfile.open(archive) as packed:
            listed = packed.extractfile("contents.json")
            assert listed is not None
            assert json.load(listed)["commit"].startswith(told[archive.name])


async def check_as_kafka(cluster: LocalCluster, stored) -> None:
    """Kafka's clients find their records and their group's offset."""
    for topic in ("kafka", "stamped"):
        events = (await confluent_read(cluster, topic)).items()
        records = [as_json(at, e.timestamp_ms, e.key, e.value, e.headers) for at, e in events]
        assert records == stored["topics"][topic]["partitions"][0]["records"]
    with confluent_consumer(cluster, "of-kafka") as consumer:
        (found,) = consumer.committed([TopicPartition("kafka", 0)], WAIT_SECONDS)
    # This client sends a NUL after the metadata, and reads up to it.
    assert [found.offset, f"{found.metadata}\0"] == stored["groups"]["of-kafka"]["kafka/0"]


def verify(directory: Path) -> None:
    """No file is damaged."""
    told = Shell("", directory).ok("log", "verify", str(directory), "--output=json")
    files = json.loads(told)["files"]
    assert files
    assert {file["verdict"] for file in files} <= HEALTHY


def is_known(cluster: LocalCluster, entry: str, offset: int) -> bool:
    """Whether a leader takes a batch that was sent before for what it is."""
    for address in cluster.addresses.values():
        node = RawNode(address)
        result = send_again(node, entry)
        node.close()
        if not result.HasField("error"):
            assert result.duplicate
            assert result.base_offset == offset
            return True
    return False
