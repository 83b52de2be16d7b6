"""One user cannot use up a group coordinator, through any protocol."""

import pytest

from consumer_groups import limits
from consumer_groups.coordinator import classic_checks, codec, draft, offsets
from replication.ports import CallFailed
from streamlog.groups import membership
from streamlog.model import shares
from streamlog.protocols.kafka.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
)
from streamlog.protocols.kafka.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from streamlog.protocols.kafka.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.support.simulated.kafka_group_world import kafka_group_world


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(membership, "STREAMS_MAX", 12)
    with kafka_group_world() as made:
        made.ann, made.bob = (
            made.user(name, "ALL group *", "READ topic *") for name in ("ann", "bob")
        )
        yield made


def commit(world, token, group, partitions=(0,)):
    named = [{"topic_id": world.ids["t"], "partition": each} for each in partitions]
    return world.outcome("CommitOffsets", token, group=group, offsets=named) == "OK"


def join(world, token, group):
    stream = world.open("Membership", token)
    return not isinstance(stream.ask(join={"group": group, "member_id": "m", "topics": ["t"]}), str)


def kafka_commit(world, token, group):
    request = OffsetCommitRequest(group)
    request.topics = [OffsetCommitRequestTopic("t", [OffsetCommitRequestPartition(0, 0)])]
    return not world.connect(token).ask(request).topics[0].partitions[0].error_code


def kafka_heartbeat(world, token, group):
    request = ConsumerGroupHeartbeatRequest(
        group, "m", rebalance_timeout_ms=5_000, subscribed_topic_names=["t"], topic_partitions=[]
    )
    return not world.connect(token).ask(request).error_code


def kafka_join(world, token, group, metadata=b""):
    protocols = [JoinGroupRequestProtocol("p", metadata)]
    request = JoinGroupRequest(group, 600_000, 5_000, "", None, "other", protocols)
    return not world.connect(token).ask(request, 3).error_code


@pytest.mark.parametrize("create", [commit, join, kafka_commit, kafka_heartbeat, kafka_join])
def test_a_user_who_has_all_groups_leaves_room_for_others(world, monkeypatch, create):
    monkeypatch.setattr(draft, "GROUPS_MAX", 8)
    assert [create(world, world.ann, f"a{n}") for n in range(9)] == [True] * 8 + [False]
    assert [create(world, world.bob, f"b{n}") for n in range(2)] == [True, False]
    state = world.parts(1).consumer_groups.coordinators()[0].state
    assert {user: each.groups for user, each in state.usage_by_creator.items()} == {
        "ann": 8,
        "bob": 1,
    }
    assert codec.decode_snapshot(codec.encode_snapshot(state)) == state


def test_a_user_who_has_all_offsets_leaves_room_for_others(world, monkeypatch):
    monkeypatch.setattr(offsets, "COMMITTED_OFFSETS_MAX", 8)
    assert all(commit(world, world.ann, f"a{n}", (0, 1)) for n in range(4))
    with pytest.raises(CallFailed, match="the groups of ann hold 8"):
        world.call("CommitOffsets", world.ann, group="a4", offsets=[{"topic_id": world.ids["t"]}])
    assert commit(world, world.bob, "b")
    assert commit(world, world.ann, "a0", (0, 1)), "existing offsets can still be moved"
    world.call("DeleteGroup", world.ann, group="a0")
    assert commit(world, world.ann, "a4")


def test_a_user_who_has_all_classic_bytes_leaves_room_for_others(world, monkeypatch):
    monkeypatch.setattr(classic_checks, "CLASSIC_BYTES_MAX", 800)
    assert kafka_join(world, world.ann, "a0", bytes(800))
    assert not kafka_join(world, world.ann, "a1", bytes(1))
    assert kafka_join(world, world.bob, "b", bytes(100))


def test_a_user_who_has_all_member_streams_leaves_room_for_others(world):
    streams = [world.open("Membership", world.ann) for _ in range(13)]
    world.run(1)
    assert [each.end for each in streams if each.end] == ["OVERLOADED"]
    assert join(world, world.bob, "b")


def test_the_coordinator_follows_the_same_rule_as_the_node():
    cases = [(40, used, held) for used in range(60) for held in range(used + 1)]
    assert [limits.available_to_user(*each) for each in cases] == [
        shares.available_to_user(*each) for each in cases
    ]
