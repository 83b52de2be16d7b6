"""What was accepted can be read back, whatever its size, and what is too large hears by which limit."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from typing import Any, Final

import grpc
import grpc.aio
import pytest

from streamlog.client import Admin, Client, Consumer, Producer, RecordRejected
from streamlog.model import status_details
from streamlog.tools.local_cluster import LocalCluster
from streamlog.v1.log_service_pb2 import OffsetSpec
from streamlog.v1.record_service_pb2 import PublishRecord, PublishRequest, SubscribeRequest
from tests.support.processes.plain_client import Stub

PATIENCE_S: Final = 60
MIB: Final = 1 << 20
RAISED_BYTES: Final = 65 * MIB
LARGEST_BYTES: Final = 64 * MIB - 16
"""A value that fills a batch, with the lengths around it."""


def noise(size: int) -> bytes:
    """Does not compress."""
    return random.Random(size).randbytes(size)


def text(size: int) -> bytes:
    """Compresses well."""
    line = b'{"city": "Oslo", "at": "2026-12-21T04:00:00Z", "count": 12345}\n'
    return (line * (size // len(line) + 1))[:size]


async def created(bootstrap: str, name: str) -> str:
    """A topic of one partition."""
    async with Admin(bootstrap) as admin:
        await admin.create_topic(name, partitions=1, replication_factor=1)
    return name


async def by_consumer(bootstrap: str, topic: str, offset: int) -> list[bytes]:
    """All values from the offset on, to what is the end now."""
    async with Client(bootstrap) as client:
        return [record.value async for record in client.read(topic, start=offset)]


async def by_subscription(
    address: str, topic: str, offset: int, message_bytes_max: int = 0
) -> list[bytes]:
    """The same, by a client that says what it takes, if it took care of that."""
    limits = (message_bytes_max,) if message_bytes_max else ()
    request = SubscribeRequest(
        topic=topic,
        start=OffsetSpec.OFFSET_SPEC_EARLIEST,
        offsets=[{"partition": 0, "offset": offset}],
        until_end=True,
        max_message_bytes=message_bytes_max,
    )
    async with Stub(address, *limits) as stub:
        responses = [response async for response in stub.subscribe(request)]
    return [record.value for response in responses for record in response.records]


def reason_of(error: grpc.aio.AioRpcError) -> tuple[str, dict[str, str]]:
    """As any client finds it in the trailer."""
    trailers: Any = error.trailing_metadata()
    details = status_details.decode(trailers["grpc-status-details-bin"])
    assert details is not None
    return details.reason, dict(details.metadata)


@pytest.mark.parametrize("size", [5_000_000, 40 * MIB, LARGEST_BYTES])
async def test_a_large_record_by_every_path(bootstrap: str, size: int) -> None:
    """What compresses below the topic's limit is stored, and everybody who wants it gets it."""
    topic, value = await created(bootstrap, f"text-{size}"), text(size)
    async with asyncio.timeout(PATIENCE_S):
        async with Producer(bootstrap) as producer:
            offset = (await producer.send(topic, value)).offset
        assert await by_consumer(bootstrap, topic, offset) == [value]
        assert await by_subscription(bootstrap, topic, offset, RAISED_BYTES) == [value]
        async with Consumer(bootstrap, group=topic, topics=[topic]) as member:
            assert (await anext(aiter(member))).value == value


async def test_batches_that_are_more_than_a_message(bootstrap: str) -> None:
    """A client that never heard of limits reads them, from any record on."""
    topic = await created(bootstrap, "batches")
    large = [text(10 * MIB + n) for n in range(6)]
    small = [text(2_000 + n % 100) for n in range(16_000)]
    async with asyncio.timeout(PATIENCE_S), Producer(bootstrap) as producer:
        first = (await producer.append_batch(topic, 0, small)).offset
        assert await by_subscription(bootstrap, topic, first) == small
        assert await by_subscription(bootstrap, topic, first + 9_000) == small[9_000:]
        second = (await producer.append_batch(topic, 0, large)).offset
        for skipped in (0, 4):
            start = second + skipped
            assert await by_subscription(bootstrap, topic, start, 11 * MIB) == large[skipped:]
            assert await by_consumer(bootstrap, topic, start) == large[skipped:]


async def test_a_record_that_a_subscriber_does_not_take(bootstrap: str) -> None:
    """It hears which one, after all those before it, and goes on behind it."""
    topic = await created(bootstrap, "unwanted")
    async with asyncio.timeout(PATIENCE_S), Producer(bootstrap) as producer:
        places = [await producer.send(topic, value) for value in (b"a", text(5 * MIB), b"b")]
        request = SubscribeRequest(topic=topic, start=OffsetSpec.OFFSET_SPEC_EARLIEST)
        async with Stub(bootstrap) as stub:
            call = stub.subscribe(request)
            assert [record.value for record in (await call.read()).records] == [b"a"]
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await call.read()
        reason, values = reason_of(caught.value)
        assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert f"{topic}/0: the record at offset {places[1].offset} takes" in str(caught.value)
        assert reason == "MESSAGE_TOO_LARGE"
        assert (values["partition"], values["offset"]) == ("0", str(places[1].offset))
        assert await by_subscription(bootstrap, topic, int(values["offset"]) + 1) == [b"b"]


async def test_subscribers_that_can_not_say_what_they_take(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Programs from before `max_message_bytes` raised their limit in silence: the node is told."""
    monkeypatch.setenv("STREAMLOG_SUBSCRIBE_MESSAGE_BYTES", "65MiB")
    node = LocalCluster(tmp_path, nodes=1)
    try:
        await node.start()
        topic, value = await created(node.bootstrap, "old"), text(5 * MIB)
        async with asyncio.timeout(PATIENCE_S), Producer(node.bootstrap) as producer:
            await producer.send(topic, value)
            async with Stub(node.bootstrap, RAISED_BYTES) as stub:
                request = SubscribeRequest(topic=topic, start=OffsetSpec.OFFSET_SPEC_EARLIEST)
                assert (await stub.subscribe(request).read()).records[0].value == value
    finally:
        node.kill_all()


async def test_what_can_not_be_stored_names_the_limit(bootstrap: str) -> None:
    """Whoever sends it is told at once, and nothing of it is stored."""
    topic = await created(bootstrap, "refused")
    async with asyncio.timeout(PATIENCE_S), Producer(bootstrap) as producer:
        for value, words in (
            (noise(2 * MIB), r"the limit is 1048576 \(max\.batch\.bytes of the topic\)"),
            (bytes(64 * MIB), r"the limit is 67108864 \(uncompressed_bytes\)"),
        ):
            with pytest.raises(RecordRejected, match=words):
                await producer.send(topic, value)
        with pytest.raises(RecordRejected, match=r"7 records .* \(uncompressed_bytes\)"):
            await producer.append_batch(topic, 0, [bytes(10 * MIB)] * 7)
        async with Stub(bootstrap) as stub:
            large = PublishRequest(topic=topic, records=[PublishRecord(value=bytes(34 * MIB))])
            with pytest.raises(grpc.aio.AioRpcError, match=r"34603008 \(message\.bytes\)"):
                await stub.publish(large)
            records = [PublishRecord(value=value) for value in (bytes(32 * MIB), noise(MIB))]
            answer = await stub.publish(PublishRequest(topic=topic, records=records))
            of_node, of_topic = (result.error for result in answer.results)
            assert of_node.reason == "MESSAGE_TOO_LARGE"
            assert "33554432 (publish.buffer.bytes)" in of_node.message
            assert of_topic.reason == "BATCH_TOO_LARGE"
            assert "1048576 (max.batch.bytes of the topic)" in of_topic.message
        assert not await by_consumer(bootstrap, topic, 0)


@pytest.fixture
async def large_batches(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Stored while node 3 was down; since then no node takes more than 64 KiB of a client."""
    values = [noise(400_000 + n) for n in range(4)]
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic("large", partitions=1, replication_factor=3)
    cluster.kill(3)
    async with Producer(cluster.bootstrap) as producer:
        for value in values:
            await producer.send("large", value)
    await cluster.stop()
    monkeypatch.setenv("STREAMLOG_MESSAGE_BYTES", "64KiB")
    for node in cluster.addresses:
        cluster.spawn(node)
    await cluster.await_ready()
    return values


async def test_a_lower_limit_for_clients_keeps_nothing_back(
    cluster: LocalCluster, large_batches: list[bytes]
) -> None:
    """Readers get what is stored, through any node, and so does a replica that was away."""
    async with asyncio.timeout(PATIENCE_S), Admin(cluster.bootstrap) as admin:
        assert await by_consumer(cluster.bootstrap, "large", 0) == large_batches
        for address in cluster.addresses.values():
            assert await by_subscription(address, "large", 0) == large_batches
        while len({r.end_offset for r in await admin.describe_replicas("large")}) != 1:
            await asyncio.sleep(0.1)


async def test_a_record_that_no_message_holds(
    cluster: LocalCluster, large_batches: list[bytes]
) -> None:
    """It is refused at once, by the name of the limit; others of any number are stored."""
    small = [noise(20_000 + n) for n in range(50)]
    async with asyncio.timeout(PATIENCE_S), Producer(cluster.bootstrap) as producer:
        with pytest.raises(RecordRejected, match=r"the limit is 65536 \(message\.bytes of 127"):
            await producer.send("large", noise(70_000))
        await producer.send_many("large", small)
        await producer.flush()
        assert await by_consumer(cluster.bootstrap, "large", 0) == [*large_batches, *small]
