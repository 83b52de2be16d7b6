"""A topic is deleted and made anew under a living producer: it goes on with the new one."""

from __future__ import annotations

import asyncio

import pytest

from streamlog.client import Producer, TopicUnknown
from streamlog.client.transport import TransportError
from streamlog.v1.record_pb2 import RecordSet
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster

PATIENCE_S = 60


def values(cluster: FakeCluster) -> list[bytes]:
    """Of all stored records, in order."""
    return [
        record.value
        for payload in cluster.stored
        for record in RecordSet.FromString(payload).records
    ]


def producer_of(cluster: FakeCluster, **options) -> Producer:
    return Producer("one:1", compression="none", environment=cluster.environment(), **options)


@pytest.mark.parametrize("partitions", [1, 3])
async def test_sends_go_to_the_new_topic(partitions: int) -> None:
    """The first ones failed: the producer learned of the new topic by them."""
    cluster = FakeCluster("one:1")
    cluster.partitions = partitions
    async with asyncio.timeout(PATIENCE_S), producer_of(cluster) as producer:
        await producer.send(TOPIC, b"old")
        for topic_id in (8, 9):
            cluster.topics[TOPIC] = topic_id
            cluster.stored.clear()
            numbers = [b"%d" % number for number in range(20)]
            await asyncio.gather(*(producer.send(TOPIC, number, key=b"k") for number in numbers))
            assert values(cluster) == numbers


async def test_order_holds_over_the_change() -> None:
    """What is sent while the old topic still owes answers stays behind what it refuses."""
    cluster = FakeCluster("one:1")
    node = cluster.nodes["one:1"]
    async with asyncio.timeout(PATIENCE_S), producer_of(cluster, linger_ms=0) as producer:
        await producer.send(TOPIC, b"old")
        cluster.stored.clear()
        cluster.topics[TOPIC] = 8
        node.answers.clear()
        first = [asyncio.ensure_future(producer.send(TOPIC, b"%d" % n)) for n in range(3)]
        await asyncio.sleep(0.01)
        asked = len(node.asked)
        producer.refresh_soon()
        while len(node.asked) == asked:
            await asyncio.sleep(0.001)
        await asyncio.sleep(0.01)
        then = [asyncio.ensure_future(producer.send(TOPIC, b"%d" % n)) for n in range(3, 6)]
        await asyncio.sleep(0.01)
        assert cluster.stored == []
        node.answers.set()
        await asyncio.gather(*first, *then)
        assert values(cluster) == [b"%d" % n for n in range(6)]


async def test_what_the_old_topic_may_have_is_not_sent_again() -> None:
    """It fails as indefinite; a condition on the old log's end fails, too, and is definite."""
    cluster = FakeCluster("one:1")
    async with asyncio.timeout(PATIENCE_S), producer_of(cluster, linger_ms=0) as producer:
        await producer.send(TOPIC, b"old")
        cluster.stored.clear()
        cluster.topics[TOPIC] = 8

        def broken() -> None:
            raise TransportError(14, "Socket closed")

        cluster.nodes["one:1"].on_send = broken
        sending = asyncio.ensure_future(producer.send(TOPIC, b"lost"))
        await asyncio.sleep(0.01)
        with pytest.raises(TopicUnknown, match="recreated") as caught:
            await sending
        assert caught.value.indefinite
        cluster.nodes["one:1"].on_send = lambda: None
        await producer.send(TOPIC, b"new")
        cluster.topics[TOPIC] = 9
        with pytest.raises(TopicUnknown, match="recreated") as caught:
            await producer.append_batch(TOPIC, 0, [b"x"], expected_end_offset=0)
        assert not caught.value.indefinite
        assert values(cluster) == [b"new"]
