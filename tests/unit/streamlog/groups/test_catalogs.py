"""The topics that coordinators are told of: the users' ones, made anew only when they change."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from consumer_groups.types import TopicId
from replication.types import DirectoryId, GroupId, Membership, NodeId, Position, Replica, ReplicaId
from streamlog.cluster.metadata.state import (
    BootstrapRecord,
    MetadataState,
    Partition,
    Topic,
    initial_state,
)
from streamlog.cluster.view import ClusterView
from streamlog.groups.catalogs import TopicCatalogCache, have_same_topics
from streamlog.model.internal_topics import CONSUMER_OFFSETS_TOPIC
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.topic import TopicConfig


def blank() -> MetadataState:
    voter = Replica(ReplicaId(1), NodeId(1), DirectoryId(1))
    return initial_state(BootstrapRecord(1, Membership((voter,))))


def with_topic(
    state: MetadataState, topic_id: int, name: str, *group_ids: int, next_group_id: int = 1
) -> MetadataState:
    partitions = tuple(
        Partition(topic_id, number, GroupId(group_id), (), (), 1)
        for number, group_id in enumerate(group_ids)
    )
    topic = Topic(topic_id, name, partitions, TopicConfig(), (), 1, topic_id)
    topics = {**state.topics, topic_id: topic}
    return replace(state, topics=topics, next_group_id=next_group_id)


def test_the_version_moves_and_the_topics_stay() -> None:
    """A change of metadata that is none of topics, or one of the cluster's own topics, gives the
    same topics under a newer version: a coordinator must not look older than its group."""
    view = ClusterView(NodeConfig())
    catalogs = TopicCatalogCache(view)
    assert catalogs.current().version == 0
    state = with_topic(blank(), 1, "orders")
    view.update(state, Position(5))
    first = catalogs.current()
    assert (first.version, list(first.by_name)) == (5, ["orders"])
    view.update(with_topic(state, 2, CONSUMER_OFFSETS_TOPIC), Position(9))
    later = catalogs.current()
    assert later.version == 9
    assert have_same_topics(first, later)
    view.update(with_topic(state, 3, "returns"), Position(12))
    assert not have_same_topics(first, catalogs.current())
    assert list(catalogs.current().by_name) == ["orders", "returns"]


def test_partitions_have_their_place_in_the_order_of_all() -> None:
    """Whatever was made in between, and the next one comes after all that are there."""
    view = ClusterView(NodeConfig())
    catalogs = TopicCatalogCache(view)
    view.update(with_topic(blank(), 1, "orders", 1, 2, next_group_id=3), Position(5))
    first = catalogs.current()
    assert (first.serials, first.next_serial) == ({1: (1, 2)}, 3)
    grown = with_topic(blank(), 1, "orders", 1, 2, 7, next_group_id=8)
    view.update(grown, Position(6))
    later = catalogs.current()
    assert (later.serials, later.next_serial) == ({1: (1, 2, 7)}, 8)
    assert later.count_partitions_before(TopicId(1), first.next_serial) == 2
    view.update(with_topic(grown, 2, CONSUMER_OFFSETS_TOPIC, 8, next_group_id=9), Position(7))
    assert (catalogs.current().serials, catalogs.current().next_serial) == ({1: (1, 2, 7)}, 9)


async def test_who_gave_up_waiting_is_forgotten() -> None:
    """Streams come and go for weeks while the metadata stays as it is."""
    view = ClusterView(NodeConfig())
    for _ in range(3):
        waiting = asyncio.create_task(view.wait_for_change())
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
    assert not view._change_waiters
    others = [asyncio.create_task(view.wait_for_change()) for _ in range(2)]
    await asyncio.sleep(0)
    view.update(blank(), Position(1))
    await asyncio.gather(*others)


async def test_who_waits_hears_of_topics_only() -> None:
    """A waiting coordinator sleeps through other changes."""
    view = ClusterView(NodeConfig())
    catalogs = TopicCatalogCache(view)
    view.update(with_topic(blank(), 1, "orders"), Position(1))
    before = catalogs.current()
    waiting = asyncio.create_task(catalogs.wait_for_change(before))
    await asyncio.sleep(0)
    view.update(with_topic(blank(), 1, "orders"), Position(2))
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert not waiting.done()
    view.update(blank(), Position(3))
    assert (await waiting).by_name == {}


def test_a_change_of_one_topic_reuses_the_entries_of_the_others() -> None:
    view = ClusterView(NodeConfig())
    catalogs = TopicCatalogCache(view)
    view.update(state := with_topic(with_topic(blank(), 1, "orders", 1), 2, "old", 2), Position(5))
    first = catalogs.current()
    state = with_topic(replace(state, topics={1: state.topics[1]}), 3, "new", 3)
    view.update(state, Position(6))
    later = catalogs.current()
    assert later.by_name["orders"] is first.by_name["orders"]
    assert (sorted(later.by_name), later.serials) == (["new", "orders"], {1: (1,), 3: (3,)})
    assert sorted(first.by_name) == ["old", "orders"]
