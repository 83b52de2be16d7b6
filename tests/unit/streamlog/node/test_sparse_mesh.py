"""Whole nodes in virtual time, which exchange heartbeats only with controllers and partners.

Nodes 1 to 3 are the controllers, nodes 4 to 6 hold the only partition, and nodes 7 and 8 hold none.
"""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from jepsen_like.sim.checks.mesh import misinformed, needless_neighbours
from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.cluster import SimNode
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.scheduler import silence
from replication.cluster_clock import READING_MAX_AGE_MS, ClockState
from streamlog.client import Producer
from streamlog.cluster import membership_rules
from streamlog.cluster.metadata.records import Assignment
from streamlog.cluster.metadata.state import NodeCondition
from streamlog.model.cluster_version import VERSION_WITH_CONTROLLER_REPORTS
from streamlog.partitions.leaders import known_leader
from tests.support.simulated.node_world import NodeWorld

pytestmark = pytest.mark.long

ALL = frozenset(range(1, 9))
CONTROLLERS = frozenset({1, 2, 3})
DAY_MS = 86_400_000


class World(NodeWorld):
    def __init__(self, mesh_nodes=7):
        super().__init__(
            nodes=8,
            heartbeat_mesh_nodes=mesh_nodes,
            heartbeat_interval_ms=200,
            election_timeout_ms=800,
            scrub_interval_ms=0,
        )
        self.group_id = self.create("orders", 4, 5, 6)

    def create(self, name, *nodes):
        assigned = [Assignment(name, 0, nodes)]
        topic = self.operate("create_topic", name, assigned=assigned)
        return topic.partitions[0].group_id

    def operate(self, operation, *arguments, **options):
        work = getattr(self.parts(1).cluster.operations, operation)(*arguments, **options)
        life = self.node(1).life
        assert life is not None
        return self.scheduler.complete(life.loop.create_task(work), 60)

    def settle(self):
        for _ in range(200):
            self.run(0.1)
            wrong = needless_neighbours(self.cluster) or misinformed(self.cluster)
            if wrong is None:
                return
        raise AssertionError(wrong)

    def kill(self, *numbers):
        for number in numbers:
            self.cluster.kill(self.node(number), power_cut=True)

    def cut(self, left, right):
        for one in left:
            for other in right:
                self.fabric.block(f"node{one}", f"node{other}")
                self.fabric.block(f"node{other}", f"node{one}")

    def links(self, number):
        return set(self.parts(number).raft.peer_queues())

    def live(self, number):
        return self.parts(number).raft.live_nodes()

    def leader(self, number, group_id=None):
        known = known_leader(self.parts(number).raft, number, group_id or self.group_id)
        return known and known.node_id

    def holds_for(self, seconds, condition):
        assert not self.scheduler.run(self.scheduler.now + seconds, lambda: not condition())

    def produce_through(self, number):
        """Produce without idempotence, because a new producer id needs the controllers."""
        environment = client_environment(self.network, SimClock(self.loop), random.Random(1))

        async def produce():
            async with Producer(
                self.node(number).address, idempotence=False, environment=environment
            ) as producer:
                return (await producer.send("orders", b"paid")).offset

        return self.complete(produce())


@pytest.fixture
def new_world():
    worlds = []

    def create(**options):
        worlds.append(World(**options))
        return worlds[-1]

    with silence():
        yield create
        for each in worlds:
            each.dispose()


@pytest.fixture
def world(new_world):
    made = new_world()
    made.settle()
    return made


def test_a_node_learns_of_a_distant_failover_without_new_links(world):
    assert world.links(1) == ALL - {1}
    assert world.links(4) == CONTROLLERS | {5, 6}
    world.kill(1, 4)
    world.holds_for(2, lambda: world.links(7) == CONTROLLERS)
    assert world.live(7) == ALL - {1, 4}
    assert world.leader(7) in {5, 6}
    assert world.produce_through(7) == 0


def test_a_node_without_partitions_calls_only_the_controllers(world):
    """It regularly asks whether it was removed."""
    world.run(1)
    before = set(world.fabric.connections)
    world.cluster.kill(world.node(8), power_cut=False)
    world.cluster.start(world.node(8))
    world.run(5)
    new = [each for number, each in world.fabric.connections.items() if number not in before]
    assert {each.server.host for each in new} == {"node1", "node2", "node3", "node8"}


def test_a_cluster_of_the_allowed_size_keeps_the_full_mesh(new_world):
    world = new_world(mesh_nodes=8)
    world.run(6)
    assert all(world.links(number) == ALL - {number} for number in ALL)


def test_the_full_mesh_stays_until_the_cluster_version_is_raised(new_world, monkeypatch):
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_CONTROLLER_REPORTS - 1)
    world = new_world()
    world.run(8)
    assert all(world.links(number) == ALL - {number} for number in ALL)
    world.operate("raise_cluster_version", 0)
    world.holds_for(7, lambda: world.live(7) == ALL and world.leader(7) == 4)
    assert world.links(7) == CONTROLLERS


def test_clients_find_new_leaders_while_all_controllers_are_down(world):
    """No live node or leader is missed for a moment, when the controllers go or when they return."""
    world.kill(*CONTROLLERS)
    world.holds_for(3, lambda: world.live(7) >= ALL - CONTROLLERS and world.leader(7) == 4)
    world.kill(4)
    world.run(2)
    assert world.live(7) == {5, 6, 7, 8}
    assert world.produce_through(7) == 0
    for number in CONTROLLERS:
        world.cluster.start(world.node(number))
    world.holds_for(10, lambda: world.live(7) >= {5, 6, 7, 8} and world.leader(7))
    assert world.links(7) == CONTROLLERS


def test_a_node_that_starts_while_the_controllers_are_down_finds_the_leaders(world):
    world.kill(*CONTROLLERS, 7)
    world.cluster.start(world.node(7))
    world.run(4)
    assert world.leader(7) == 4


def test_nodes_that_share_no_controller_contact_each_other(world):
    """Node 7 has a majority of the controllers, but none of them hears the partition's nodes."""
    world.cut({4, 5, 6}, {1, 2})
    world.cut({7}, {3})
    world.run(3)
    assert world.links(7) == CONTROLLERS | {4, 5, 6}
    world.kill(4)
    world.run(2)
    assert world.leader(7) in {5, 6}


def test_a_partner_that_only_the_controllers_hear_is_not_live(world):
    world.cut({4}, {6})
    world.run(2)
    assert world.live(4) == ALL - {6}
    assert world.live(7) == ALL


def test_an_isolated_node_stops_believing_old_reports(world):
    world.cut({7}, ALL)
    world.run(3.5)
    assert world.live(7) == {7}
    assert world.leader(7) is None


def test_a_paused_node_does_not_start_a_full_mesh(world):
    world.cluster.pause(world.node(7))
    world.run(3)
    world.cluster.resume(world.node(7))
    world.holds_for(2, lambda: world.links(7) == CONTROLLERS)


def test_links_follow_the_partitions(world):
    """The first election of a partition does not wait for a timeout because its links are new."""
    group_id = world.create("refunds", 7, 8, 4)
    world.wait(lambda: world.leader(8, group_id) == 7, 0.2)
    assert world.links(7) == CONTROLLERS | {4, 8}
    world.operate("delete_topic", "refunds")
    world.holds_for(6, lambda: world.live(7) == ALL)
    assert world.links(7) == CONTROLLERS
    groups = [0, world.group_id, group_id, group_id + 1]
    assert world.parts(7).cluster.view.deleted_groups(groups) == [group_id]


def test_new_controllers_take_over_the_reports(world):
    world.operate("set_controllers", [3, 5, 8])
    world.holds_for(8, lambda: world.live(7) == ALL)
    assert world.parts(1).raft.boot_id_of(7), "node 7 would ask node 1 whether it is a duplicate"
    world.kill(1, 2, 3, 4)
    world.run(2)
    assert world.leader(7) in {5, 6}
    assert world.links(7) == CONTROLLERS | {5, 8}


def test_the_time_is_that_of_most_nodes_even_if_all_neighbours_are_wrong(world):
    world.run(READING_MAX_AGE_MS / 1_000)
    for number in CONTROLLERS:
        world.cluster.jump_clock(world.node(number), 30 * DAY_MS)
    world.run(1)
    assert world.parts(7).clock.state is ClockState.AGREES
    assert world.parts(7).clock.deletion_time_ms() is not None
    for number in ALL:
        world.cluster.jump_clock(world.node(number), 30 * DAY_MS * (number == 7))
    world.run(1)
    assert world.parts(7).clock.deletion_time_ms() is None
    assert abs(world.parts(7).clock.wall_ms() - world.parts(8).clock.own_wall_ms()) < 100


def test_a_copy_of_a_running_node_is_refused(world):
    original = world.node(7)
    config = replace(original.config, bind="copy:9092")
    copy = SimNode(original.node_id, config, original.disk.crash_image(random.Random(1)))
    copy.host, copy.lives = "copy", original.lives  # A later life has another boot id.
    world.cluster.start(copy)
    world.wait(lambda: bool(world.cluster.failures), 15)
    assert "another process runs as node 7" in world.cluster.failures.pop()


def test_a_removed_node_stops(world):
    world.operate("set_node_condition", 8, NodeCondition.DRAINING)
    world.operate("remove_node", 8)
    world.wait(lambda: bool(world.cluster.failures), 15)
    assert "node 8 was removed" in world.cluster.failures.pop()
