"""One user cannot use up the topics or partitions of a cluster, and a denial always fits."""

import pytest

from replication.ports import CallFailed
from streamlog.cluster.metadata import access, codec, topics
from streamlog.model.access.entries import User
from tests.support.simulated.closed_world import acl


def create(world, token, name, partitions=1):
    return world.outcome("CreateTopic", token, name=name, partition_count=partitions)


def test_a_user_who_has_all_topics_leaves_room_for_others(world, monkeypatch):
    monkeypatch.setattr(topics, "TOPICS_MAX", 8)
    ann, bob = world.user("ann", "ALL topic *"), world.user("bob", "ALL topic *")
    assert [create(world, ann, f"a{n}") for n in range(9)] == ["OK"] * 8 + ["INVALID_REQUEST"]
    assert [create(world, bob, f"b{n}") for n in range(2)] == ["OK", "INVALID_REQUEST"]


def test_partitions_count_against_the_user_who_adds_them(make_world, monkeypatch):
    monkeypatch.setattr(topics, "PARTITIONS_MAX", 16)
    world = make_world(groups_partitions=4)
    ann = world.user("ann", "ALL topic *")
    assert create(world, world.admin, "given") == "OK"
    world.call("AddPartitions", ann, name="given", partition_count=16)
    with pytest.raises(CallFailed, match="ann holds 15"):
        world.call("CreateTopic", ann, name="more", partition_count=1)
    assert create(world, world.admin, "other") == "OK"
    assert world.outcome("FindCoordinator", world.admin, group="g") != "INVALID_PARTITION_COUNT"
    state = world.parts(1).cluster.view.state
    assert "__consumer_offsets" in state.topics_by_name
    assert codec.decode_snapshot(codec.encode_snapshot(state)).topics == state.topics


def test_an_administrator_can_always_add_a_denial(world, monkeypatch):
    ann = world.user("ann", "ALL topic *")
    monkeypatch.setattr(access, "ENTRIES_MAX", len(world.parts(1).cluster.view.state.access))
    monkeypatch.setattr(access, "EXTRA_DENIALS_MAX", 2)
    a, b, c = (acl("ann", f"CREATE topic {name}", deny=True) for name in "abc")
    with pytest.raises(CallFailed, match="at most"):
        world.alter(a, User("new"))
    world.alter(a, b)
    assert create(world, ann, "a") == "PERMISSION_DENIED"
    with pytest.raises(CallFailed, match="deny a user ALL"):
        world.alter(c)
    world.alter(acl("ann", "ALL topic *", deny=True))
    assert create(world, ann, "c") == "PERMISSION_DENIED"
    world.alter(remove=[a])  # Entries can be removed while there are too many.
