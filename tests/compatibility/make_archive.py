"""Makes the archive of one data format: what a cluster of some commit stores, and what is in it.

    git worktree add --detach /tmp/written COMMIT && make -C /tmp/written install
    cd /tmp/written && .venv/bin/python PATH_TO/make_archive.py PATH_TO/stored/format-N.tar.xz

It runs the nodes and the client of the tree that it is started in. The archive holds the data
directories of three nodes twice: `stopped` in an orderly way, and `killed` by SIGKILL later on, when
the newest bytes were in the journals alone. `contents.json` beside them says what both hold: what was
acknowledged, not what was read back. The folder `backup` is a backup of what `stopped` holds.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

from confluent_kafka import TopicPartition

from streamlog.client import (
    Admin,
    Client,
    Consumer,
    OffsetAndMetadata,
    PartitionAssignment,
    Producer,
    RecordMetadata,
)
from streamlog.model.access.entries import Acl, Operation, Quota, ResourceType, RoleMember, User
from streamlog.tools.local_cluster import LocalCluster
from streamlog.v1 import log_service_pb2 as log
from tests.compatibility.stored_history import COMPACTED, fill_compacted
from tests.compatibility.stored_protocols import OWN_TOPICS, PROTOCOLS, fill_protocols
from tests.compatibility.stored_queue import DEAD_LETTERS, fill_queue
from tests.compatibility.stored_transactions import (
    TRANSACTIONAL,
    fill_transactions,
    leave_transaction_open,
)
from tests.support.kafka_batches import COMPRESSIONS, KINDS, Event
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.kafka_traffic import (
    aiokafka_write,
    confluent_consumer,
    confluent_write,
)
from tests.support.processes.node_processes import until
from tests.support.processes.raw_client import RawNode, good_batch

SETTINGS: Final = {
    "STREAMLOG_JOURNAL_FILE_BYTES": "1048576",
    "STREAMLOG_JOURNAL_FILES": "3",
    "STREAMLOG_JOURNAL_DIRECT_BYTES": "4096",
    "STREAMLOG_SNAPSHOT_RECORDS": "10",
    "STREAMLOG_GROUPS_PARTITIONS": "2",
    "STREAMLOG_CHECKPOINT_INTERVAL_MS": "50",
    "STREAMLOG_RETENTION_CHECK_MS": "500",
    "STREAMLOG_GROUPS_OFFSET_RETENTION_MS": "1125899906842624",
}
"""So small that there are snapshots and closed segments, and that large batches bypass the journal;
and nothing is let go because of its age: the archive is opened years later."""
NEVER_MS: Final = "600000"
SMALL_SEGMENTS: Final = {"segment.bytes": "16384", "retention.ms": "-1"}
TOPICS: Final[dict[str, tuple[int, dict[str, str]]]] = {
    "plain": (3, {**SMALL_SEGMENTS, "compression.type": "none"}),
    "packed": (2, {**SMALL_SEGMENTS, "compression.type": "zstd", "compression.level": "3"}),
    "trimmed": (1, SMALL_SEGMENTS),
    "stamped": (1, {"retention.ms": "-1", "message.timestamp.type": "append"}),
    "configured": (
        1,
        {
            "max.batch.bytes": "65536",
            "retention.bytes": "1000000000",
            "retention.ms": "-1",
            "segment.ms": "3600000",
        },
    ),
    "deleted": (1, {}),
    "kafka": (1, SMALL_SEGMENTS),
}
PASSWORD: Final = "of an archive"
BASE_MS: Final = 1_700_000_000_000
Contents = dict[str, Any]


async def contents(bootstrap: str) -> Contents:
    """All that a cluster has: settings and records of topics, committed positions of groups, users."""
    topics: dict[str, Any] = {}
    async with Admin(bootstrap, policy=PATIENT) as admin:
        for listed in await admin.list_topics():
            if listed.name.startswith(("__", *OWN_TOPICS)):
                continue
            topic = await admin.describe_topic(listed.name)
            count = len(topic.partitions)
            topics[listed.name] = {
                "id": topic.topic_id,
                "replicas": listed.replication_factor,
                "config": {each.key: each.value for each in topic.config if each.overridden},
                "partitions": [await _read(bootstrap, listed.name, n) for n in range(count)],
            }
        groups = {
            group.name: {
                f"{topic}/{partition}": [committed.offset, committed.metadata]
                for (topic, partition), committed in (await admin.group_offsets(group.name)).items()
            }
            for group in await admin.list_groups()
        }
        access = [each.key for each in await admin.describe_access()]
    return {"topics": topics, "groups": groups, "access": access}


async def _read(bootstrap: str, topic: str, partition: int) -> dict[str, Any]:
    topic_partition = (topic, partition)
    records: list[Any] = []
    async with Consumer(bootstrap, policy=PATIENT) as consumer:
        (start,) = (await consumer.beginning_offsets([topic_partition])).values()
        (end,) = (await consumer.end_offsets([topic_partition])).values()
        consumer.assign([topic_partition], start="earliest")
        while await consumer.position(topic_partition) < end:
            for taken in (await consumer.getmany(timeout_ms=1_000)).values():
                records += [
                    as_json(r.offset, r.timestamp_ms, r.key, r.value, r.headers) for r in taken
                ]
    return {"start": start, "records": records}


def as_json(
    offset: int,
    timestamp_ms: int,
    key: bytes | None,
    value: bytes | None,
    headers: Sequence[tuple[str, bytes | None]] = (),
) -> list[Any]:
    """A record; each byte is the character of its number."""
    return [
        offset,
        timestamp_ms,
        _text(key),
        _text(value),
        [[name, _text(header)] for name, header in headers],
    ]


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode("latin-1")


def send_again(node: RawNode, entry: str) -> log.ProduceResult:
    """What a node says to a batch of an idempotent producer, in hexadecimal."""
    request = log.ProduceRequest(entries=[log.ProduceEntry.FromString(bytes.fromhex(entry))])
    return node.produce(request.SerializeToString())


class Writer:
    """Writes to a cluster, and remembers what was acknowledged."""

    def __init__(self, bootstrap: str) -> None:
        self._bootstrap = bootstrap
        self.acknowledged: dict[tuple[str, int], list[Any]] = {}

    async def send(self, topic: str, partition: int, count: int, **producer: Any) -> None:
        """Records of all kinds, one batch each."""
        async with Producer(self._bootstrap, policy=PATIENT, **producer) as sender:
            for number in range(count):
                key = (None, b"", b"key-%d" % number)[number % 3]
                value = (b"%d " % number * 100, None, b"", bytes(range(256)))[number % 4]
                headers = [("source", b"\x00\xff"), ("none", None)] if number % 5 == 0 else []
                place = await sender.send(
                    topic,
                    value,
                    key=key,
                    headers=headers,
                    timestamp_ms=BASE_MS + number,
                    partition=partition,
                )
                self._stored(place, key, value, headers)

    async def send_together(self, topic: str, partition: int, values: Sequence[bytes]) -> None:
        """One batch."""
        async with Producer(self._bootstrap, policy=PATIENT, compression="none") as sender:
            records = [(None, value, BASE_MS) for value in values]
            first = await sender.append_batch(topic, partition, records)
        for number, value in enumerate(values):
            self._stored(first._replace(offset=first.offset + number), None, value)

    async def send_as_producer(self, topic: str) -> dict[str, Any]:
        """A batch that may be sent again, byte for byte: it is stored once."""
        async with Admin(self._bootstrap, policy=PATIENT) as admin:
            described = await admin.describe_topic(topic)
            leader = described.partitions[0].leader_node_id
            nodes = (await admin.describe_cluster()).nodes
        (address,) = (node.address for node in nodes if node.node_id == leader)
        node = RawNode(address)
        answer = node.unary("LogService/InitProducer", b"")
        producer = log.InitProducerResponse.FromString(answer)
        batch = good_batch(
            format_and_flags=1 | 1 << 8 | 1 << 15,
            producer_id=producer.producer_id,
            producer_epoch=producer.producer_epoch,
            first_timestamp_ms=BASE_MS,
            max_timestamp_ms=BASE_MS,
        )
        entry = log.ProduceEntry(request_id=1, topic_id=described.topic_id, batch=batch)
        sent = entry.SerializeToString().hex()
        result = send_again(node, sent)
        node.close()
        assert not result.HasField("error"), result
        assert not result.duplicate
        stamp_ms = BASE_MS if result.append_time_ms == -1 else result.append_time_ms
        self._stored(RecordMetadata(topic, 0, result.base_offset, stamp_ms), None, b"x")
        return {"entry": sent, "offset": result.base_offset}

    async def send_as_kafka(self, cluster: LocalCluster, events: Sequence[Event]) -> None:
        """Each compression from two clients, who frame it differently; and a stamped batch."""
        for topic, compression in (
            *(("kafka", each) for each in COMPRESSIONS),
            ("stamped", "none"),
        ):
            for write in (confluent_write, aiokafka_write):
                for offset, event in (await write(cluster, topic, events, compression)).items():
                    place = RecordMetadata(topic, 0, offset, event.timestamp_ms)
                    self._stored(place, event.key, event.value, event.headers)

    def _stored(
        self,
        place: RecordMetadata,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[tuple[str, bytes | None]] = (),
    ) -> None:
        record = as_json(place.offset, place.timestamp_ms, key, value, headers)
        self.acknowledged.setdefault((place.topic, place.partition), []).append(record)

    def check(self, found: Contents) -> None:
        """What is read back is what was acknowledged."""
        for name, topic in found["topics"].items():
            for number, partition in enumerate(topic["partitions"]):
                written = self.acknowledged.get((name, number), [])
                kept = [record for record in written if record[0] >= partition["start"]]
                assert partition["records"] == kept, f"{name}/{number} differs from what was sent"


async def fill(writer: Writer, bootstrap: str) -> None:
    """Every kind of thing that a cluster stores."""
    async with Admin(bootstrap, policy=PATIENT) as admin:
        for name, (partitions, config) in TOPICS.items():
            replicas = 1 if name == "configured" else 3
            await admin.create_topic(
                name, partitions=partitions, replication_factor=replicas, config=config
            )
        for partition in range(3):
            await writer.send("plain", partition, 100, compression="none")
        await writer.send_together("plain", 0, [b"large " * 1_000] * 3)
        await writer.send("packed", 0, 100)
        await writer.send_together("packed", 1, [b"%d" % n for n in range(1_000)])
        await writer.send("stamped", 0, 10)
        await writer.send("configured", 0, 10)
        await writer.send("deleted", 0, 10)
        for _ in range(5):
            await writer.send_together("trimmed", 0, [b"old " * 1_000] * 3)
        await writer.send("trimmed", 0, 10)

        # Changes of the metadata, and of the members of partitions.
        await admin.delete_topic("deleted")
        await admin.trim({("trimmed", 0): 13})
        await admin.alter_topic(
            "configured", config={"segment.ms": "7200000"}, unset=["retention.bytes"]
        )
        await admin.add_partitions("configured", 2)
        await admin.set_replication_factor("configured", 2)
        await _settled(admin)
        await admin.move_partitions([PartitionAssignment("configured", 0, (3, 1))])
        await _settled(admin)
        await admin.begin_maintenance(2, force=True)
        await admin.return_to_service(2)
        await writer.send("configured", 1, 10)
    await fill_queue(bootstrap)
    await fill_compacted(bootstrap)
    for name in (DEAD_LETTERS, COMPACTED):
        writer.acknowledged[name, 0] = (await _read(bootstrap, name, 0))["records"]


async def add_user(bootstrap: str, name: str) -> str:
    """With an entry of every kind, beside one that is deleted; returns its API key."""
    async with Admin(bootstrap, policy=PATIENT) as admin:
        for each in (name, "deleted"):
            await admin.create_user(each, PASSWORD)
        await admin.alter_access(
            put=[
                RoleMember("readers", name),
                Acl("Role:readers", Operation.READ, ResourceType.TOPIC, "p", prefixed=True),
                Acl(f"User:{name}", Operation.ALL, ResourceType.TOPIC, "packed", deny=True),
                Quota(name, calls_per_second=1_000),
            ],
            remove=[User("deleted")],
        )
        return (await admin.create_api_key(name)).token


async def schedule(bootstrap: str, prefix: str) -> list[Any]:
    """Pending, moved and cancelled messages, enough for a snapshot; returns all that wait."""
    async with Client(bootstrap, policy=PATIENT) as client:
        for id_ in (f"{prefix}-{number}" for number in range(11)):
            await client.schedule("plain", id_.encode(), delay=timedelta(3_650), message_id=id_)
        assert await client.reschedule("plain", f"{prefix}-5", delay=timedelta(3_649))
        assert await client.cancel_scheduled("plain", f"{prefix}-6")
    return await scheduled(bootstrap)


async def scheduled(bootstrap: str) -> list[Any]:
    """What waits for the topic "plain"."""
    async with Client(bootstrap, policy=PATIENT) as client:
        page = await client.list_scheduled("plain")
    return [[each.id, each.due_at_ms, _text(each.value)] for each in page.messages]


async def _settled(admin: Admin) -> None:
    while await admin.list_moves():
        await asyncio.sleep(0.05)


async def commit(bootstrap: str, upto: int) -> None:
    """As members of groups and by hand; so often that coordinators make snapshots."""
    async with Consumer(bootstrap, group="by-hand", policy=PATIENT) as consumer:
        consumer.assign([("plain", 0), ("packed", 0)], start="earliest")
        for offset in range(upto - 15, upto + 1):
            await consumer.commit({("plain", 0): offset})
        await consumer.commit({("packed", 0): OffsetAndMetadata(upto, f"up to {upto}: ü")})
    consumer = Consumer(
        bootstrap,
        group="members",
        topics=["plain", "stamped"],
        instance_id="desk-1",
        auto_commit_ms=None,
        policy=PATIENT,
    )
    async with consumer:
        records = 0
        while records < upto:
            taken = await consumer.getmany(max_records=5, timeout_ms=1_000)
            records += sum(map(len, taken.values()))
            await consumer.commit()
        await consumer.close(leave=False)


def commit_as_kafka(cluster: LocalCluster, upto: int) -> None:
    """As the member of a classic group, and as a static one of the new protocol, which stays."""
    polls = {"group.protocol": "consumer", "group.instance.id": "stays"}
    for group, settings in (("of-kafka", {}), ("polled", polls)):
        with confluent_consumer(cluster, group, **settings) as consumer:
            consumer.subscribe(["kafka"])
            until(lambda: consumer.poll(0.1) and consumer.assignment(), "it has the partition")
            for offset in range(upto - 15, upto + 1):
                consumer.commit(
                    offsets=[TopicPartition("kafka", 0, offset, "ü")], asynchronous=False
                )


async def make(directory: Path) -> Contents:
    """Write `stopped` and `killed` into the directory; returns what is in them."""
    work = directory / "work"
    cluster = LocalCluster(work, nodes=3, kafka=True, protocols=PROTOCOLS)
    found: Contents = {}
    writer = Writer(cluster.bootstrap)
    try:
        await cluster.start()
        keys = {"early": await add_user(cluster.bootstrap, "early")}
        await fill(writer, cluster.bootstrap)
        await fill_transactions(cluster)
        found |= await fill_protocols(cluster)
        committed = await _read(cluster.bootstrap, TRANSACTIONAL, 0)
        writer.acknowledged[TRANSACTIONAL, 0] = committed["records"]
        await commit(cluster.bootstrap, 20)
        await writer.send_as_kafka(cluster, KINDS * 5)
        commit_as_kafka(cluster, 20)
        retried = await writer.send_as_producer("stamped")
        found["stopped"] = {**await contents(cluster.bootstrap), "retried": retried, "keys": keys}
        found["stopped"]["scheduled"] = await schedule(cluster.bootstrap, "stopped")
        writer.check(found["stopped"])
        Shell(cluster.bootstrap, directory).ok("backup", "create", str(directory / "backup"))
        await cluster.stop()
        _keep(work, directory / "stopped")

        os.environ["STREAMLOG_CHECKPOINT_INTERVAL_MS"] = NEVER_MS
        await cluster.start()
        for name, partition in (("plain", 1), ("packed", 1), ("configured", 0)):
            await writer.send(name, partition, 20)
        await commit(cluster.bootstrap, 40)
        await writer.send_as_kafka(cluster, KINDS)  # A full segment would get no index now.
        commit_as_kafka(cluster, 40)
        keys = {**keys, "late": await add_user(cluster.bootstrap, "late")}
        retried = await writer.send_as_producer("stamped")
        found["killed"] = {**await contents(cluster.bootstrap), "retried": retried, "keys": keys}
        found["killed"]["scheduled"] = await schedule(cluster.bootstrap, "killed")
        writer.check(found["killed"])
        leave_transaction_open(cluster)
    finally:
        cluster.kill_all()
    _keep(work, directory / "killed")
    return found


def _keep(work: Path, kept: Path) -> None:
    shutil.copytree(work, kept, ignore=shutil.ignore_patterns("*.log", "*.pid", "lock", "reserve"))


def main(archive: Path) -> None:
    """Make the archive."""
    os.environ.update(SETTINGS)
    git = subprocess.run(["git", "rev-parse", "HEAD"], capture_output=True, text=True, check=True)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        found = asyncio.run(make(directory))
        listed = directory / "contents.json"
        listed.write_text(json.dumps({"commit": git.stdout.strip(), **found}))
        with tarfile.open(archive, "w:xz", preset=9) as packed:
            for each in (listed, directory / "stopped", directory / "killed", directory / "backup"):
                packed.add(each, each.name)


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute())
