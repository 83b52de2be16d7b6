"""librdkafka, aiokafka and the native client read what each other wrote to real nodes."""

import asyncio
import json
from contextlib import suppress

import confluent_kafka
import pytest

from jepsen_like.kafka_wire import request_frame, response_of
from streamlog.client import Admin
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamlog.tools.local_cluster import LocalCluster
from tests.support.kafka_batches import BASE_MS, COMPRESSIONS, KINDS, Event, batch
from tests.support.patience import PATIENT
from tests.support.processes import kafka_traffic as traffic
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import WAIT_SECONDS, until

READERS = (traffic.confluent_read, traffic.aiokafka_read, traffic.native_read)


@pytest.fixture
def bootstrap(kafka_node):
    return kafka_node.bootstrap


@pytest.mark.parametrize(
    "config", [{}, {"message.timestamp.type": "append", "compression.type": "zstd"}]
)
async def test_each_reads_what_each_wrote(kafka_node, topic, config):
    if config:
        async with Admin(kafka_node.bootstrap, policy=PATIENT) as admin:
            await admin.alter_topic(topic, config=config)
    written = {}
    for compression in ["none"] if config else COMPRESSIONS:
        if compression in ("none", "zstd"):
            written |= await traffic.native_write(kafka_node, topic, KINDS, compression)
        written |= await traffic.confluent_write(kafka_node, topic, KINDS, compression, acks=1)
        written |= await traffic.aiokafka_write(kafka_node, topic, KINDS, compression)
    assert all((event in KINDS) != bool(config) for event in written.values())
    for read in READERS:
        assert await read(kafka_node, topic) == written


async def test_seeks_into_a_batch_beyond_the_native_limit(kafka_node, topic):
    events = [Event(b"%d" % n, timestamp_ms=BASE_MS + n) for n in range(20_000)]
    written = await traffic.confluent_write(kafka_node, topic, events, "zstd")
    start = min(written) + 16_000
    with traffic.confluent_consumer(kafka_node) as consumer:
        wanted = confluent_kafka.TopicPartition(topic, 0, BASE_MS + 16_000)
        assert consumer.offsets_for_times([wanted], WAIT_SECONDS)[0].offset == start
    for read in READERS:
        assert await read(kafka_node, topic, start) == dict(enumerate(events[16_000:], start))


async def test_what_is_sent_with_acks_0_just_before_closing_is_stored(kafka_node, topic):
    await traffic.native_write(kafka_node, topic, KINDS)
    settings = {"acks": 0, "batch.num.messages": 4}
    await traffic.confluent_write(kafka_node, topic, KINDS * 50, "gzip", **settings)
    async with asyncio.timeout(WAIT_SECONDS):
        while list((await traffic.native_read(kafka_node, topic)).values()) != KINDS * 51:
            await asyncio.sleep(0.1)


async def test_answers_keep_their_order_for_a_client_that_reads_late(kafka_node, topic):
    """Refusals are known at once, and their long topic names fill the socket."""
    await traffic.native_write(kafka_node, topic, KINDS)
    reader, writer = await asyncio.open_connection(*kafka_node.kafka_bootstrap.split(":"))
    requests = [
        ProduceRequest(
            None, -1, 60_000, [TopicProduceData(name, [PartitionProduceData(0, batch())])]
        )
        for name in (topic, "x" * 30_000) * 400
    ]
    for number, request in enumerate(requests):
        frame = request_frame(request, 9, number, b"")
        writer.write(len(frame).to_bytes(4) + frame)
    with suppress(TimeoutError):
        await asyncio.wait_for(writer.drain(), 0.5)
    offsets = []
    async with asyncio.timeout(WAIT_SECONDS):
        for number, request in enumerate(requests):
            frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            assert int.from_bytes(frame[:4]) == number
            (answer,) = response_of(request, 9, frame).responses[0].partition_responses
            assert bool(answer.error_code) == number % 2
            offsets.append(answer.base_offset)
    writer.close()
    assert offsets[::2] == sorted(set(offsets[::2]))


async def test_a_failover_loses_and_doubles_nothing(tmp_path, monkeypatch):
    """Then the killed node's file is damaged, and repaired from the others."""
    monkeypatch.setenv("STREAMLOG_SCRUB_INTERVAL_MS", "200")
    monkeypatch.setenv("STREAMLOG_CHECKPOINT_INTERVAL_MS", "100")
    cluster, values, reports = LocalCluster(tmp_path, nodes=3, kafka=True), [], []
    try:
        await cluster.start()
        async with Admin(cluster.bootstrap, policy=PATIENT) as admin:
            await admin.create_topic("t", replication_factor=3, config={"segment.bytes": "16384"})
        producer = confluent_kafka.Producer(
            {
                "bootstrap.servers": cluster.kafka_bootstrap,
                "enable.idempotence": True,
                "compression.type": "lz4",
                "batch.num.messages": 4,
                "on_delivery": lambda error, message: reports.append(error or message.offset()),
            }
        )

        def send(count):
            for _ in range(count):
                values.append(b"%0100d" % len(values))
                producer.produce("t", values[-1])

        send(1_000)
        assert producer.flush(WAIT_SECONDS) == 0
        leader = producer.list_topics("t", WAIT_SECONDS).topics["t"].partitions[0].leader
        send(1_000)
        producer.poll(WAIT_SECONDS)
        cluster.kill(leader)
        send(100)
        assert producer.flush(WAIT_SECONDS) == 0
        cluster.spawn(leader)
        for read in READERS:
            found = [(offset, event.value) for offset, event in (await read(cluster, "t")).items()]
            assert found == list(zip(reports, values, strict=True))

        directory = cluster.data_directories[leader - 1]
        until(lambda: any(directory.glob("groups/*1/*/*.index")), "a segment is sealed")
        first = min(directory.glob("groups/*1/*/*.segment"))
        sound = first.read_bytes()
        with first.open("r+b") as file:
            file.seek(len(sound) // 2)
            file.write(b"rot")
        until(lambda: first.exists() and first.read_bytes() == sound, "it is repaired")
        await cluster.stop()
    finally:
        cluster.kill_all()
    shell = Shell("", tmp_path)
    shell.ok("log", "verify", str(directory))
    last = json.loads(
        shell.ok("log", "dump", str(first), "--records", "--output=json").splitlines()[-1]
    )
    assert last["format"] == "kafka"
    assert last["values"][0]["value"].encode() == values[reports.index(last["base_offset"])]
