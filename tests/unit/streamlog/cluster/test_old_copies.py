"""An old copy of a node's data directory is put back: the node forgot what it promised since, and
its replicas are replaced by others of new ids; on the real replication and storage."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from jepsen_like.sim.ports.disk import SimDisk
from replication.errors import DirectoryOutdated
from replication.types import METADATA_GROUP, GroupId
from streamlog.cluster.metadata.state import Topic
from tests.support.simulated.cluster_world import Node, World, new_world
from tests.unit.streamlog.cluster.test_lost_replicas import begin, created, values_of, whole, write


@pytest.fixture
def world(request: pytest.FixtureRequest) -> Iterator[World]:
    """Of the seed that the test names."""
    with new_world(request.param) as made:
        yield made


def copied(world: World, node_id: int) -> SimDisk:
    """What a snapshot of the volume has, taken while the node runs."""
    return world.nodes[node_id].disk.crash_image(world.random)


def put_back(world: World, node_id: int, copy: SimDisk) -> Node:
    """The node loses power, and finds the copy in the place of its directory."""
    world.scheduler.run(world.scheduler.now + 1)
    world.cut_power(node_id)
    world.nodes[node_id].disk = copy
    return begin(world, node_id)


def replaced(world: World, node: Node, topic: Topic) -> None:
    """Wait until the node has replicas of new ids, that of the metadata included, which vote."""
    group_ids = (METADATA_GROUP, *(each.group_id for each in topic.partitions))

    def votes(group_id: GroupId) -> bool:
        group = node.host.groups.get(group_id)
        if group is None or group.log.needs_install:
            return False
        own = group.creation.local_replica_id
        return own > 3 and group.membership.is_voter(own)

    world.wait(lambda: all(votes(group_id) for group_id in group_ids))
    world.wait(node.starting.done)
    node.starting.result()
    assert not node.cluster.lost_replicas
    assert not node.failures


@pytest.mark.long
@pytest.mark.parametrize("world", [1, 2], indirect=True)
def test_replicas_of_an_old_copy_are_replaced(world: World) -> None:
    """That of the metadata included, and those of a topic that is younger than the copy."""
    world.boot(1, 2, 3)
    topic = created(world, 3)
    write(world, topic, [b"before"])
    copy = copied(world, 3)
    values = [b"value %d" % number for number in range(20)]
    write(world, topic, values)
    younger = world.nodes[1].run(world.nodes[1].cluster.create_topic("b", partition_count=1))
    node = put_back(world, 3, copy)
    replaced(world, node, topic)
    replaced(world, node, younger)
    world.wait(lambda: whole(world, topic.partitions[0].group_id))
    assert values_of(node, node.host.groups[topic.partitions[0].group_id]) == [b"before", *values]


@pytest.mark.long
@pytest.mark.parametrize("world", [3], indirect=True)
def test_it_is_replaced_once(world: World) -> None:
    """Neither a restart nor another old copy of the directory as it is now is taken for the first."""
    world.boot(1, 2, 3)
    topic = created(world, 3)
    copy = copied(world, 3)
    write(world, topic, [b"after"])
    replaced(world, put_back(world, 3, copy), topic)
    world.scheduler.run(world.scheduler.now + 1)
    world.cut_power(3)
    world.boot(3)
    ids = {g.creation.local_replica_id for g in world.nodes[3].host.groups.values()}
    assert ids == {4}
    assert not any(group.log.lost for group in world.nodes[3].host.groups.values())


@pytest.mark.long
@pytest.mark.parametrize("world", [4], indirect=True)
def test_who_restarted_since_remembers(world: World) -> None:
    """What was heard of a node's journal is in the checkpoints of the others."""
    world.boot(1, 2, 3)
    topic = created(world, 3)
    copy = copied(world, 3)
    write(world, topic, [b"after"])
    world.scheduler.run(world.scheduler.now + 1)
    world.cut_power(3)
    for node_id in (1, 2):
        world.nodes[node_id].run(world.nodes[node_id].stop())
        world.boot(node_id)
    world.nodes[3].disk = copy
    replaced(world, begin(world, 3), topic)


@pytest.mark.parametrize("world", [5, 6], indirect=True)
def test_a_node_that_asked_nobody_is_told_before_it_votes(world: World) -> None:
    """The others could not be reached at its start. It writes more than it forgot, and still knows
    it: nothing is said, and its next start has the replicas replaced."""
    world.boot(1, 2, 3)
    topic = created(world, 3)
    copy = copied(world, 3)
    write(world, topic, [b"after"])
    world.asks = False
    node = put_back(world, 3, copy)
    world.wait(lambda: bool(node.failures))
    assert isinstance(node.failures[0], DirectoryOutdated)
    world.scheduler.run(world.scheduler.now + 1)
    world.cut_power(3)
    replaced(world, begin(world, 3), topic)
