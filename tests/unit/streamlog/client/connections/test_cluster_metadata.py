"""Questions about topics: shared by those who wait, and not spoiled by one of them."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from streamlog.client import CallPolicy, ClientError, Producer, TopicUnknown
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from tests.support.fakes.fake_nodes import TOPIC, TOPIC_ID, FakeCluster

PATIENCE_S = 60


def metadata_of(cluster: FakeCluster) -> ClusterMetadata:
    return ClusterMetadata("one:1", environment=cluster.environment())


async def test_those_who_wait_share_the_answer() -> None:
    """A thousand callers, two questions: the first was under way when the others came."""
    cluster = FakeCluster("one:1")
    cluster.topics = {f"t{number}": number + 1 for number in range(10)}
    metadata = metadata_of(cluster)
    found = await asyncio.gather(*(metadata.topic(f"t{number % 10}") for number in range(1_000)))
    assert [view.topic_id for view in found[:10]] == list(range(1, 11))
    assert len(cluster.nodes["one:1"].asked) == 2


async def test_one_more_topic_is_asked_for_alone() -> None:
    """Those that are known are asked for when something contradicts them, or with age."""
    cluster = FakeCluster("one:1")
    cluster.topics = {f"t{number}": number + 1 for number in range(3)}
    metadata = metadata_of(cluster)
    for name in cluster.topics:
        await metadata.topic(name)
    await metadata.refresh()
    assert cluster.nodes["one:1"].asked == [["t0"], ["t1"], ["t2"], ["t0", "t1", "t2"]]


@pytest.mark.long
async def test_many_topics_are_asked_for_in_portions() -> None:
    """A node refuses a request for more than 10,000 as a whole."""
    cluster = FakeCluster("one:1")
    cluster.topics = {f"t{number}": number + 1 for number in range(2_500)}
    metadata = metadata_of(cluster)
    await asyncio.gather(*map(metadata.topic, cluster.topics))
    cluster.nodes["one:1"].asked.clear()
    await metadata.refresh()
    assert sorted(map(len, cluster.nodes["one:1"].asked)) == [500, 1_000, 1_000]


@pytest.mark.parametrize(
    ("name", "kind", "words"),
    [
        (None, TypeError, "topic is None"),
        (b"t", TypeError, "did you mean 't'"),
        (7, TypeError, "topic is 7"),
        (("t", 0), TypeError, r"topic is \('t', 0\)"),
        ("", ValueError, "topic is empty"),
        ("\udcff", ValueError, "not valid text"),
        ("x" * 5_000_000, ClientError, "5000000 characters; allowed are 1 to 249"),
        ("missing", TopicUnknown, "there is no topic"),
    ],
)
async def test_a_bad_name_costs_nobody_else_anything(name: Any, kind: type, words: str) -> None:
    """One such name made a producer refuse each topic that it had not used, and in time all; or span
    for ever."""
    cluster = FakeCluster("one:1")
    cluster.topics["second"] = 8
    policy = CallPolicy(unknown_topic_wait_ms=50)
    async with (
        asyncio.timeout(PATIENCE_S),
        Producer("one:1", policy=policy, environment=cluster.environment()) as producer,
    ):
        await producer.send(TOPIC, b"x")
        for call in (
            lambda: producer.send(name, b"x"),
            lambda: producer.send_many(name, [b"x"]),
            lambda: producer.append_batch(name, 0, [b"x"]),
            lambda: producer.writer(name),
        ):
            with pytest.raises(kind, match=words):
                await call()
        await producer.send("second", b"x")
        before = len(cluster.nodes["one:1"].asked)
        producer.refresh_soon()
        while len(cluster.nodes["one:1"].asked) == before:
            await asyncio.sleep(0.001)
        assert cluster.nodes["one:1"].asked[-1] == ["second", TOPIC]
        await producer.send(TOPIC, b"x")


async def test_a_topic_that_is_made_anew_is_found() -> None:
    """What was found once stays among those that are asked for."""
    cluster = FakeCluster("one:1")
    metadata = metadata_of(cluster)
    assert (await metadata.topic(TOPIC)).topic_id == TOPIC_ID
    del cluster.topics[TOPIC]
    await metadata.refresh()
    assert metadata.known_topic(TOPIC) is None
    with pytest.raises(TopicUnknown):
        await metadata.topic(TOPIC)
    cluster.topics[TOPIC] = 8
    await metadata.refresh()
    found = metadata.known_topic(TOPIC)
    assert found is not None
    assert found.topic_id == 8
