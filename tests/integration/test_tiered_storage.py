"""Tiered storage on real processes, with a real S3 server."""

import asyncio
import random
from contextlib import suppress
from urllib.request import urlopen

import pytest

from streamlog.adapters.object_stores.location import open_store
from streamlog.client import Client
from streamlog.model.command_failure import CommandFailed
from streamlog.model.object_store import ObjectMissing
from streamlog.tools.local_cluster import LocalCluster
from tests.support.kafka_batches import Event
from tests.support.patience import PATIENT
from tests.support.processes.console_process import Visitor, console, text_of
from tests.support.processes.kafka_traffic import confluent_read, confluent_write
from tests.support.processes.node_processes import WAIT_SECONDS
from tests.support.s3_server import BUCKET, S3Server

LOCATION = "STREAMLOG_REMOTE_STORAGE_LOCATION"
CONFIG = {
    "remote.storage.enable": "true",
    "local.retention.bytes": "0",
    "retention.ms": "-1",
    "segment.bytes": "64KiB",
}


@pytest.fixture
def server(tmp_path, monkeypatch):
    with S3Server(tmp_path) as server:
        settings = {
            LOCATION: f"s3://{BUCKET}/tiers",
            "STREAMLOG_RETENTION_CHECK_MS": "200",
            "STREAMLOG_CHECKPOINT_INTERVAL_MS": "200",
            "STREAMLOG_JOURNAL_FILE_BYTES": "4MiB",
        }
        for name, value in (server.environment | settings).items():
            monkeypatch.setenv(name, value)
        yield server


async def eventually(get, holds):
    async with asyncio.timeout(WAIT_SECONDS):
        while not holds(found := await get()):
            await asyncio.sleep(0.1)
    return found


async def until_all(admin, count, holds):
    await eventually(
        lambda: admin.describe_replicas("t"),
        lambda found: sum(bool(r.tier and holds(r.tier)) for r in found) == count,
    )


async def test_a_topic_in_s3_survives_an_outage_and_a_failover_and_is_erased(server, tmp_path):
    cluster, rng = LocalCluster(tmp_path / "nodes", 3, kafka=True), random.Random(1)
    store, written = open_store(f"s3://{BUCKET}", server.environment), []

    async def fill():
        for compression in ("none", "lz4"):
            pairs = [(b"key-%d" % (n % 5), rng.randbytes(1_000)) for n in range(100)]
            await client.producer(compression="none").append_batch("t", 0, pairs[:50])
            await confluent_write(cluster, "t", [Event(v, k) for k, v in pairs[50:]], compression)
            written.extend(pairs)

    async def check(start=0, without=b""):
        wanted = [(n, *each) for n, each in enumerate(written) if n >= start and each[0] != without]
        assert [(r.offset, r.key, r.value) async for r in client.read("t", start=start)] == wanted
        by_kafka = await confluent_read(cluster, "t", start)
        assert [(n, each.key, each.value) for n, each in by_kafka.items()] == wanted

    async def stored():
        while True:
            with suppress(ObjectMissing):  # The leader may replace an object after the listing.
                return b"".join(
                    [await store.get(each.name) for each in await store.list_objects("tiers")]
                )

    try:
        await cluster.start()
        async with Client(cluster.bootstrap, policy=PATIENT) as client:
            admin = client.admin()
            await admin.create_topic("t", partitions=1, replication_factor=3, config=CONFIG)
            await fill()
            await until_all(admin, 3, lambda tier: tier.local_start_offset >= 50)
            await check()
            assert b"key-1" in await stored()

            server.stop()
            await fill()
            await check(start=200)
            await until_all(admin, 3, lambda tier: "cannot be reached" in tier.failure)
            with await asyncio.to_thread(
                urlopen, f"http://{cluster.operations[1]}/metrics"
            ) as page:
                assert b'streamlog_tier_failing_replicas{topic="t"}' in page.read()
            with console(cluster.bootstrap) as address, Visitor(address) as visitor:
                assert "cannot be reached" in text_of(visitor.open("/topic/partitions", topic="t"))

            cluster.kill(
                leader := (await admin.describe_topic("t")).partitions[0].leader_node_id or 1
            )
            server.start()
            await cluster.restart(leader)
            await until_all(admin, 3, lambda tier: tier.local_start_offset >= 250)
            await check()

            receipt = await admin.erase_keys("t", ["key-1"])
            await eventually(lambda: admin.check_erasure("t", receipt), lambda it: it.complete)
            await until_all(admin, 3, lambda tier: tier.remote_end_offset == 400)
            await eventually(
                lambda: store.list_objects("tiers"),
                lambda found: sum("catalog" in each.name for each in found) == 1,
            )
            assert written[1][1] not in await stored()
            await check(without=b"key-1")
            await admin.delete_topic("t")
            await eventually(lambda: store.list_objects("tiers"), lambda found: len(found) == 1)
    finally:
        cluster.kill_all()


@pytest.mark.parametrize(
    ("variable", "value", "cause"),
    [
        ("AWS_SECRET_ACCESS_KEY", "wrong-secret", "check AWS_SECRET_ACCESS_KEY"),
        pytest.param(LOCATION, "s3://missing", "create the bucket", marks=pytest.mark.exhaustive),
    ],
)
@pytest.mark.usefixtures("server")
async def test_a_store_that_refuses_is_reported_before_a_record_moves(
    tmp_path, monkeypatch, variable, value, cause
):
    monkeypatch.setenv(variable, value)
    cluster = LocalCluster(tmp_path / "nodes", 1)
    try:
        await cluster.start()
        async with Client(cluster.bootstrap, policy=PATIENT) as client:
            await client.admin().create_topic("t", config=CONFIG)
            await until_all(client.admin(), 1, lambda tier: cause in tier.failure)
        assert "wrong-secret" not in cluster.log_of(1).read_text()
    finally:
        cluster.kill_all()


@pytest.mark.parametrize(
    ("location", "why"),
    [
        ("gs://bucket", "is not supported"),
        ("bucket", "is a relative path"),
        ("{}/node-1/tiers", "inside the data directory"),
    ],
)
async def test_a_node_does_not_start_with_an_unusable_location(
    tmp_path, monkeypatch, location, why
):
    monkeypatch.setenv(LOCATION, location.format(tmp_path))
    cluster = LocalCluster(tmp_path, 1)
    try:
        with pytest.raises(CommandFailed, match=rf"remote\.storage\.location.*{why}"):
            await cluster.start()
    finally:
        cluster.kill_all()
