"""What `kafka-share-groups` asks, at whole nodes in virtual time. The group "q" is the queue "q"."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.messages import delete_share_group_offsets as forget
from streamlog.protocols.kafka.messages import describe_share_group_offsets as offsets
from streamlog.protocols.kafka.messages.delete_groups import DeleteGroupsRequest
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from streamlog.protocols.kafka.messages.list_groups import ListGroupsRequest
from streamlog.protocols.kafka.messages.share_group_describe import ShareGroupDescribeRequest
from streamlog.protocols.kafka.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from streamlog.protocols.kafka.share import directory
from tests.support.kafka_administration import errors
from tests.support.simulated.closed_world import acl
from tests.support.simulated.kafka_world import KafkaWorld
from tests.support.simulated.queue_world import QueueWorld, values

DESCRIBE = ShareGroupDescribeRequest(["q"])
DELETE = DeleteGroupsRequest(["q"])


def describing_offsets(topics=None):
    return offsets.DescribeShareGroupOffsetsRequest(
        [offsets.DescribeShareGroupOffsetsRequestGroup("q", topics)]
    )


def deleting_offsets(topic):
    return forget.DeleteShareGroupOffsetsRequest(
        "q", [forget.DeleteShareGroupOffsetsRequestTopic(topic)]
    )


class World(KafkaWorld, QueueWorld):
    def asked(self, request, node=1):
        return self.kafka(node, self.admin).ask(request)

    def beat(self, member, *topics, epoch=0, node=1):
        answer = self.asked(ShareGroupHeartbeatRequest("q", member, epoch, "rack", topics), node)
        assert not errors(answer)

    def members(self, node=1):
        (group,) = self.asked(DESCRIBE, node).groups
        return group.group_state, [each.member_id for each in group.members]

    def listed(self, *nodes, **filters):
        groups = (
            g for node in nodes for g in self.asked(ListGroupsRequest(**filters), node).groups
        )
        return sorted((each.group_id, each.group_type, each.group_state) for each in groups)


@pytest.fixture
def world(request):
    with silence():
        world = World(**getattr(request, "param", {}))
        while errors(world.asked(FindCoordinatorRequest(coordinator_keys=["q"]))):  # As clients do.
            world.run(0.1)
        yield world
        world.dispose()


@pytest.mark.long
@pytest.mark.parametrize("world", [{"nodes": 3}], indirect=True)
def test_every_node_knows_the_members_of_all_nodes(world, monkeypatch):
    monkeypatch.setattr(directory, "MEMBER_TIMEOUT_MS", 5_000)
    monkeypatch.setattr(world.network, "host", "%5B::1%5D:4321")
    for node, member in enumerate("abc", start=1):
        world.beat(member, "t", node=node)
    assert [world.members(node) for node in (1, 2, 3)] == [("Stable", ["a", "b", "c"])] * 3
    assert world.listed(1, 2, 3) == [("q", "share", "Stable")]
    member = world.asked(DESCRIBE).groups[0].members[0]
    (assigned,) = member.assignment.topic_partitions
    assert (member.rack_id, member.client_id, assigned.topic_name) == ("rack", "test", "t")
    assert member.client_host == "::1"
    world.beat("b", epoch=-1)
    assert world.members() == ("Stable", ["a", "c"])
    world.run(6)
    assert world.members() == ("Empty", [])

    lost = world.status().coordinator
    world.cluster.kill(world.node(lost), power_cut=False)
    world.run(10)
    world.beat("a", "t", node=(other := lost % 3 + 1))
    assert world.members(other) == ("Stable", ["a"])


def test_the_start_offset_is_that_of_the_first_record_that_is_not_done(world):
    def start():
        (topic,) = world.asked(describing_offsets()).groups[0].topics
        return topic.partitions[0].start_offset

    world.beat("a", "t")
    world.send(b"one", b"two", b"three")
    first, second, third = world.receive()
    world.settle("ACK", [first, third])
    assert start() == second.offset
    world.settle("ACK", [second])
    assert start() == third.offset + 1


def test_offsets_and_group_are_deleted_only_without_members(world):
    world.topic("other")
    world.beat("a", "t", "other")
    for request in (deleting_offsets("t"), DELETE):
        assert errors(world.asked(request)) == ["NON_EMPTY_GROUP"]
    world.beat("a", epoch=-1)
    world.send(b"of t")
    world.send(b"of the other", topic="other")
    assert not errors(world.asked(deleting_offsets("other")))
    received = world.receive()
    assert values(received) == [b"of t"]
    world.settle("RELEASE", received)
    assert errors(world.asked(deleting_offsets("other"))) == ["UNKNOWN_TOPIC_OR_PARTITION"]
    assert not errors(world.asked(deleting_offsets("t")))
    assert world.receive() == []
    assert not errors(world.asked(DELETE))
    assert errors(world.asked(DESCRIBE)) == ["GROUP_ID_NOT_FOUND"]
    changes = [each["method"].rpartition("/")[2] for each in world.events("change")]
    assert [each for each in changes if "Queue" in each][1:] == [
        "AlterQueue",
        "PurgeQueue",
        "DeleteQueue",
    ]


def test_the_queues_of_other_applications_are_described_but_never_changed(world):
    assert errors(world.asked(DESCRIBE)) == ["GROUP_ID_NOT_FOUND"]
    assert world.parts(1).cluster.view.topic("__queues") is None
    world.create()
    world.send(b"kept")
    assert world.listed(1) == []
    assert world.listed(1, types_filter=["Share"]) == [("q", "share", "Empty")]
    assert world.members() == ("Empty", [])
    assert errors(world.asked(DELETE)) == ["GROUP_ID_NOT_FOUND"]
    assert "streamlog queue" in world.asked(deleting_offsets("t")).error_message
    assert values(world.receive()) == [b"kept"]


def test_each_api_needs_its_permissions(world):
    world.beat("a", "t")
    world.beat("a", epoch=-1)
    ask = world.kafka(token=world.user("ann")).ask
    named = describing_offsets([offsets.DescribeShareGroupOffsetsRequestTopic("t", [0])])
    assert ask(ListGroupsRequest()).groups == []
    for request, *needed in (
        (DESCRIBE, "DESCRIBE group q"),
        (named, "DESCRIBE group q", "DESCRIBE topic t"),
        (deleting_offsets("t"), "DELETE group q", "READ topic t"),
        (DELETE, "DELETE group q"),
    ):
        for right in needed:
            assert errors(ask(request)) == [f"{right.split()[1].upper()}_AUTHORIZATION_FAILED"]
            if right == "DESCRIBE topic t":
                assert ask(describing_offsets()).groups[0].topics == []
            world.alter(acl("ann", right))
        assert not errors(ask(request))
        world.alter(remove=[acl("ann", right) for right in needed])
