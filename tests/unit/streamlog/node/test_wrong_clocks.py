"""A cluster of real nodes, in virtual time, of which one has a wrong clock: nobody loses records."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator

import pytest

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.cluster import SimNode
from jepsen_like.sim.ports.clock import EPOCH_MS, SimClock
from jepsen_like.sim.ports.scheduler import silence
from replication.cluster_clock import DISTRUST_PERIOD_MS
from replication.raft.effects import Role
from streamlog.client.operate.admin import Admin
from streamlog.client.produce.partition_queue import RecordMetadata
from streamlog.client.produce.producer import Producer
from streamlog.node.node import StreamlogNode
from streamlog.node.operations import OperationsHandler
from tests.support.simulated.node_world import NodeWorld

DAY_MS = 86_400_000
TOPIC = "orders"
SLACK_MS = 2_000
"""Of a stamp, from the moment it was made."""


class World(NodeWorld):
    """Three nodes, a topic whose leader stamps records, and somebody who writes to it."""

    def __init__(self) -> None:
        super().__init__()
        self.environment = client_environment(self.network, SimClock(self.loop), random.Random(1))
        self.complete(self._create_topic())

    async def _create_topic(self) -> None:
        config = {"message.timestamp.type": "append", "segment.bytes": "16384"}
        async with Admin(self.cluster.addresses, environment=self.environment) as admin:
            await admin.create_topic(TOPIC, partitions=1, replication_factor=3, config=config)

    @property
    def now_ms(self) -> int:
        return int(EPOCH_MS + self.scheduler.now * 1_000)

    def leader(self) -> SimNode:
        """Of the topic."""
        for node in self.cluster.nodes.values():
            if node.life is not None:
                for group in node.life.node.groups.values():
                    if (
                        group.creation.topic_id
                        and group.role is Role.LEADER
                        and group.is_established_leader
                    ):
                        return node
        raise AssertionError("nobody leads")

    def lead(self, node: SimNode) -> None:
        """Have the node lead the topic."""
        for other in self.cluster.nodes.values():
            assert other.life is not None
            for group in other.life.node.groups.values():
                if group.creation.topic_id and group.role is Role.LEADER and other is not node:
                    work = group.transfer_leadership(node.node_id)
                    self.scheduler.complete(other.life.loop.create_task(work), 60)
        self.run(1.0)
        assert self.leader() is node

    def write(self, count: int = 100) -> list[RecordMetadata]:
        async def work() -> list[RecordMetadata]:
            async with Producer(self.cluster.addresses, environment=self.environment) as producer:
                return [await producer.send(TOPIC, random.randbytes(500)) for _ in range(count)]

        return self.complete(work())

    def starts(self) -> list[int]:
        """Where the topic begins on each node."""
        return [
            group.start
            for node in self.cluster.nodes.values()
            if node.life is not None
            for group in node.life.node.groups.values()
            if group.creation.topic_id
        ]

    def reasons(self, node: SimNode) -> list[str]:
        """Why the node is not ready; none: it is."""
        assert node.life is not None
        assert isinstance(node.life.node, StreamlogNode)
        operations = OperationsHandler(node.life.node, node.life.clock)
        asking = node.life.loop.create_task(operations.handle_request("/readyz"))
        answer = self.scheduler.complete(asking, 60)
        assert answer is not None
        reasons: list[str] = json.loads(answer.body())["reasons"]
        assert answer.status == (503 if reasons else 200)
        return reasons


@pytest.fixture
def world() -> Iterator[World]:
    with silence():
        made = World()
        yield made
        made.dispose()


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True])
def test_a_leader_whose_clock_is_ahead_deletes_nothing(world: World, *, restarts: bool) -> None:
    """Neither when it jumps, nor when it was so from the start on; it says what is wrong. Set right, it
    is ready again."""
    world.write()
    leader = world.leader()
    world.cluster.jump_clock(leader, 30 * DAY_MS)
    if restarts:
        world.cluster.kill(leader, power_cut=False)
        world.cluster.start(leader)
        world.wait(lambda: leader.is_serving)
        world.run(5.0)
        world.lead(leader)
    world.run(10.0)
    assert world.starts() == [0, 0, 0]
    (reason,) = world.reasons(leader)
    assert "the clock is 2592000.0 s ahead of that of most nodes, 10.0 s are allowed" in reason
    assert not any(world.reasons(node) for node in world.cluster.nodes.values() if node != leader)
    world.cluster.jump_clock(leader, 0)
    world.run(1.0)
    assert world.reasons(leader) == ["the clock was wrong until just now"]
    world.run(DISTRUST_PERIOD_MS / 1_000)
    assert world.reasons(leader) == []


@pytest.mark.long
def test_nodes_that_can_not_tell_say_so(world: World) -> None:
    """Two start, and their clocks disagree; with the third they know."""
    for node in world.cluster.nodes.values():
        world.cluster.kill(node, power_cut=False)
    one, other, third = world.cluster.nodes.values()
    world.cluster.jump_clock(one, -DAY_MS)
    for node in (one, other):
        world.cluster.start(node)
    world.wait(lambda: one.is_serving and other.is_serving)
    world.run(5.0)
    for node, ahead in ((one, "node 2 86400.0 s"), (other, "node 1 -86400.0 s")):
        (reason,) = world.reasons(node)
        assert (
            f"too few clocks agree to tell which is right; ahead of this one by: {ahead}" in reason
        )
        assert world.parts(node.node_id).clock.deletion_time_ms() is None
    world.cluster.start(third)
    world.wait(lambda: third.is_serving)
    world.run(5.0)
    assert [len(world.reasons(node)) for node in (one, other, third)] == [1, 0, 0]
    assert "behind that of most nodes" in world.reasons(one)[0]


@pytest.mark.long
@pytest.mark.parametrize("ahead_ms", [30 * DAY_MS, -EPOCH_MS])
def test_a_leader_with_a_wrong_clock_stamps_with_the_time_of_the_others(
    world: World, ahead_ms: int
) -> None:
    """From the first moment on; so a record from 1970 is not deleted as soon as the clock is right."""
    world.write()
    leader = world.leader()
    world.cluster.jump_clock(leader, ahead_ms)
    for _ in range(3):
        places = world.write()
        assert all(abs(place.timestamp_ms - world.now_ms) < SLACK_MS for place in places)
    assert world.leader() is leader
    world.cluster.jump_clock(leader, 0)
    world.run(2 * DISTRUST_PERIOD_MS / 1_000)
    assert world.parts(leader.node_id).clock.deletion_time_ms() is not None
    assert world.starts() == [0, 0, 0]
