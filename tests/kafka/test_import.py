"""`streamlog import kafka` from a real Kafka into three real nodes."""

import asyncio
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import confluent_kafka as kafka
import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.record.default_records import _DefaultRecordBatchBuilderPy

from streamlog.tools.kafka_import import partition_copy
from streamlog.tools.kafka_import.source import kafka_admin
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENCE_S
from tests.support.processes.kafka_import import Migration, results
from tests.support.processes.node_processes import until


@pytest.fixture
def user(real_kafka, cluster, tmp_path):
    with closing(Migration(real_kafka, cluster.bootstrap, tmp_path)) as user:
        yield user


def transactional(user):
    producer = user.producer(transactional_id=user.topic)
    producer.init_transactions(PATIENCE_S)
    return producer


def transact(user, producer, values, *, commit=True):
    """Gives the committed values by offset."""
    producer.begin_transaction()
    offsets = user.send(*values, producer=producer)
    (producer.commit_transaction if commit else producer.abort_transaction)(PATIENCE_S)
    return dict(zip(offsets, values, strict=True)) if commit else {}


def await_markers(user):
    """They are written a moment after the producer is told."""

    def end(level):
        asked = {kafka.TopicPartition(user.topic, 0): kafka_admin.OffsetSpec.latest()}
        return results(user.kafka.list_offsets(asked, isolation_level=level))[0].offset

    until(lambda: len(set(map(end, kafka.IsolationLevel))) == 1, "no transaction is open")
    return end(kafka.IsolationLevel.READ_COMMITTED)


def test_a_group_at_each_offset_among_aborted_transactions(user, monkeypatch):
    monkeypatch.setattr(partition_copy, "BATCH_RECORDS", 3)
    user.create()
    producer, kept = transactional(user), {}
    for n, commit in enumerate([False, True, True, False, True, True, False]):
        kept |= transact(user, producer, [b"%da" % n, b"%db" % n], commit=commit)
    end = await_markers(user)
    for offset in range(end + 1):
        user.commit(f"-{offset}", offset)
    assert set(user.run("--finish")["groups"].values()) == {"mapped"}
    for offset in range(end + 1):
        assert user.unread(f"-{offset}") == [kept[at] for at in kept if at >= offset]
    listed = user.kafka.list_consumer_groups().result().valid
    assert "streamlog-import" not in [group.group_id for group in listed]
    user.delete_before(end)
    assert user.run()["records"] == 0, "aborted records and markers are no loss"


def test_an_open_transaction_holds_up_the_finish(user):
    user.create()
    user.send(b"before")
    producer = transactional(user)
    producer.begin_transaction()
    user.send(b"open", producer=producer)
    user.refused("a transaction is open", "--finish")
    assert user.values() == [b"before"]
    producer.commit_transaction(PATIENCE_S)
    await_markers(user)
    user.run("--finish")
    assert user.values() == [b"before", b"open"]


def test_a_compacted_topic(user):
    user.create(cleanup_policy="compact", segment_ms=1_000, min_cleanable_dirty_ratio=0.01)
    for key in b"abcbbdb":
        user.send(bytes([key]), key=bytes([key]), timestamp=1_000)
    user.send(None, key=b"z")  # so much later that a segment begins
    user.commit("g", 3)

    def compacted():
        time.sleep(1)
        with closing(kafka.Consumer({**user.settings, "group.id": "none"})) as consumer:
            consumer.assign([kafka.TopicPartition(user.topic, 0, 1)])
            return consumer.consume(1, PATIENCE_S)[0].offset() == 2

    until(compacted, "the cleaner has run")
    assert "compaction applies from --finish on" in user.run()["notes"]
    assert user.config()["cleanup.policy"] == "delete"
    user.run("--finish")
    assert user.values() == [b"a", b"c", b"d", b"b", None]
    assert user.unread("g") == [b"d", b"b", None]
    carried = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
    assert user.config().items() >= carried.items()


def test_records_beyond_the_limits(user):
    user.create(max_message_bytes=30_000_000)
    user.send(large := random.randbytes(3_000_000))
    user.send(b"", headers=[("", b"no name")])
    user.send(b"", headers=[("h", b"")] * 256)
    user.send(random.randbytes(17_000_000), b"last")
    user.commit("g", 2)
    user.refused("offset 1 of .*header name of 0 bytes.*--skip-invalid")
    notes = user.run("--skip-invalid")["notes"]
    assert all(f"skipped offset {offset} " in notes for offset in (1, 2, 3))
    assert user.values() == [large, b"last"]
    assert user.unread("g") == [b"last"]


def test_no_timestamp_and_a_header_that_is_not_text(user, real_kafka, monkeypatch):
    class Latin(str):
        def encode(self, *_, **__):
            return b"\xff"

    async def send():
        async with AIOKafkaProducer(bootstrap_servers=real_kafka) as producer:
            await producer.send_and_wait(user.topic, b"bad", headers=[(Latin(), b"")])
            await producer.send_and_wait(user.topic, b"timeless", timestamp_ms=-1)

    for module in ("producer", "message_accumulator"):
        builder = f"aiokafka.producer.{module}.DefaultRecordBatchBuilder"
        monkeypatch.setattr(builder, _DefaultRecordBatchBuilderPy)
    user.create()
    asyncio.run(send())
    assert "skipped offset 0" in user.run("--skip-invalid")["notes"]
    (record,) = user.records()
    assert record.timestamp_ms > 0


def test_kills_and_takeovers_under_traffic(real_kafka, tmp_path):
    """Importers are killed, interrupted and doubled, and leaders here are killed."""
    cluster, stop, kept = LocalCluster(tmp_path, nodes=3), Event(), {}
    user = Migration(real_kafka, cluster.bootstrap, tmp_path)
    user.create()

    def traffic():
        producer = transactional(user)
        for n in range(10_000):
            if stop.wait(0.02):
                break
            values = [b"%d-%d" % (n, each) for each in range(50)]
            kept.update(transact(user, producer, values, commit=n % 3 > 0))

    def await_progress(process):
        end = user.end()
        until(lambda: process.poll() is not None or user.end() > end + 500, "it copies")
        assert process.poll() is None, process.communicate()

    with closing(user), ThreadPoolExecutor() as threads:
        try:
            asyncio.run(cluster.start())
            sending = threads.submit(traffic)
            for _ in range(4):
                with user.following() as process:
                    await_progress(process)
            with user.following() as first:
                await_progress(first)
                for name in (user.topic, f"{user.topic}.kafka-import"):
                    leader = user.admin.describe_topic(name).partitions[0].leader_node_id or 1
                    cluster.kill(leader)
                    await_progress(first)
                    asyncio.run(cluster.restart(leader))
                with user.following() as second:
                    assert b"has taken over" in first.communicate(timeout=PATIENCE_S)[1]
                    await_progress(second)
                    second.send_signal(signal.SIGINT)
                    assert b"Traceback" not in second.communicate(timeout=PATIENCE_S)[1]
                    assert second.returncode == 130
            stop.set()
            sending.result()
            end = await_markers(user)
            for offset in (offsets := range(0, end, end // 12)):
                user.commit(f"-{offset}", offset)
            user.run("--finish")
            for offset in offsets:
                assert user.unread(f"-{offset}") == [kept[at] for at in kept if at >= offset]
        finally:
            stop.set()
            cluster.kill_all()
