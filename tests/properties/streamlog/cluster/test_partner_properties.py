"""Each node has few partners and an even load, from 3 to 300 nodes and as the cluster changes."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from replication.types import DirectoryId, Membership, NodeId, Position, Replica, ReplicaId
from streamlog.cluster.drain import ClusterBalancer, moves_to_assignments
from streamlog.cluster.metadata.machine import MetadataMachine
from streamlog.cluster.metadata.records import (
    AddPartitions,
    Assignment,
    CreateTopic,
    PartitionsSettled,
    ReassignPartitions,
    RegisterNode,
    SetNodeCondition,
    SetReplicationFactor,
)
from streamlog.cluster.metadata.relocation import MovePlanner, undrained_nodes
from streamlog.cluster.metadata.state import BootstrapRecord, NodeCondition
from streamlog.model.cluster_version import VERSION_WITH_HOSTS
from streamlog.model.errors import StreamlogError

VOTER = Replica(ReplicaId(1), NodeId(1), DirectoryId(1))
MACHINE = MetadataMachine(BootstrapRecord(77, Membership((VOTER,)), VERSION_WITH_HOSTS))


class Layout:
    """The metadata of a cluster in which every move completes at once."""

    def __init__(self, nodes, racks, hosts=()):
        self.hosts = dict(enumerate(hosts, start=1))
        self.state, self.racks = MACHINE.initial(), racks
        self.add(nodes)

    def do(self, command):
        for record in MACHINE.decide(self.state, command).records:
            self.state = MACHINE.replay(self.state, record, Position(0))

    def add(self, count):
        for _ in range(count):
            node = NodeId(len(self.state.nodes) + 1)
            self.do(
                RegisterNode(
                    77,
                    node,
                    "n:1",
                    f"r{node % self.racks}",
                    DirectoryId(node),
                    1,
                    5,
                    supported_version=VERSION_WITH_HOSTS,
                    host=self.hosts.get(node, ""),
                )
            )

    def move(self, moves):
        self.do(ReassignPartitions(moves_to_assignments(self.state, moves)))
        moving = tuple((each.topic_id, each.number) for each in self.state.moving.values())
        self.state = MACHINE.replay(self.state, PartitionsSettled(moving), Position(0))

    def balance(self):
        while moves := MovePlanner(self.state).plan_balance(1_000):
            self.move(moves)

    def drain(self, nodes):
        for node in nodes:
            self.do(SetNodeCondition(node, NodeCondition.DRAINING))
        while moves := ClusterBalancer._plan_drain_moves(self.state, nodes, ()):
            self.move(moves)
        assert not set(nodes) & set(self.state.loads)

    @property
    def sets(self):
        return [each.node_ids for topic in self.state.topics.values() for each in topic.partitions]

    @property
    def partners(self):
        """For each node, how many partitions it shares with each partner."""
        shared = defaultdict(Counter)
        for nodes in self.sets:
            for node in nodes:
                shared[node].update(other for other in nodes if other != node)
        return shared

    @property
    def loads(self):
        held = Counter(node for nodes in self.sets for node in nodes)
        return [held[node.node_id] for node in undrained_nodes(self.state)]

    def check(self, partners, spread):
        assert max(map(len, self.partners.values())) <= partners
        assert max(self.loads) - min(self.loads) <= spread
        for nodes in self.sets:
            racks = {self.state.nodes[node].rack for node in nodes}
            assert len(racks) == min(len(nodes), self.racks)


@settings(max_examples=8, deadline=None, derandomize=True)
@given(st.integers(3, 300), st.integers(1, 5), st.lists(st.integers(1, 5), min_size=1, max_size=3))
@example(300, 3, [3])
def test_new_and_added_partitions_give_a_node_at_most_eight_partners(nodes, racks, factors):
    """The bound holds over all topics, whatever their replication factors."""
    nodes += -nodes % racks
    layout = Layout(nodes, racks)
    for number, factor in enumerate(factors):
        layout.do(CreateTopic(f"t{number}", nodes // 2, min(factor, nodes)))
        layout.do(AddPartitions(f"t{number}", 2 * nodes))
    layout.check(partners=8, spread=sum(factors) + 1)


@pytest.mark.parametrize(("nodes", "racks"), [(6, 1), (6, 3), (9, 1), (12, 3), (96, 1), (96, 3)])
def test_a_nodes_load_is_spread_over_its_partners(nodes, racks):
    """A number of nodes that the replication factor divides does not fall into fixed triples."""
    layout = Layout(nodes, racks)
    layout.do(CreateTopic("t", 20 * nodes, 3))
    for shared in layout.partners.values():
        assert len(shared) >= 4
        assert max(shared.values()) <= 0.4 * shared.total()
    leaders = [load.leaders for load in layout.state.loads.values()]
    assert max(leaders) - min(leaders) <= 1


def test_small_topics_and_outages_add_no_partners():
    """Each topic has one partition, and is created while another node is dead."""
    layout = Layout(30, 1)
    for number in range(200):
        layout.do(CreateTopic(f"t{number}", 1, 3, avoided_nodes=(NodeId(1 + number % 30),)))
    layout.check(partners=8, spread=3)


@pytest.mark.parametrize("racks", [1, 3])
@pytest.mark.parametrize("nodes", [12, 30, pytest.param(300, marks=pytest.mark.long)])
def test_growing_and_shrinking_keep_the_partners_few(nodes, racks):
    """Balancing fills new nodes, and a drain does not pile its replicas on the neighbours."""
    layout = Layout(nodes, racks)
    layout.do(CreateTopic("t", 6 * nodes, 3))
    layout.add(6)
    layout.balance()
    layout.check(partners=10, spread=3)
    layout.drain(range(4, 10))
    layout.check(partners=14, spread=12)
    assert max(layout.loads) <= 18 * 1.25
    layout.balance()
    layout.check(partners=10, spread=3)


def test_balancing_gathers_partitions_that_were_placed_anywhere():
    """Manual assignments and older releases can give a node any number of partners."""
    layout = Layout(31, 1)
    sets = [
        tuple(NodeId(1 + (first + step * gap) % 31) for step in range(3))
        for first in range(31)
        for gap in (1, 3, 5, 7)
    ]
    wanted = tuple(Assignment("t", number, nodes) for number, nodes in enumerate(sets))
    layout.do(CreateTopic("t", len(sets), 3, assignments=wanted))
    assert len(layout.partners[1]) == 16
    layout.balance()
    layout.check(partners=10, spread=3)


@settings(max_examples=30, deadline=None)
@given(st.lists(st.integers(1, 5), min_size=4, max_size=7), st.integers(1, 3), st.data())
def test_no_plan_puts_two_replicas_on_one_host(sizes, racks, data):
    """This holds for hosts of any sizes, and even if the nodes of a host name different racks."""
    hosts = [f"h{number}" for number, size in enumerate(sizes) for _ in range(size)]
    layout = Layout(len(hosts), racks, [*hosts, "h1", "h2"])
    dead = (data.draw(st.integers(1, len(hosts))),)
    for step in (
        lambda: layout.do(CreateTopic("t", 10, 3, avoided_nodes=dead)),
        lambda: layout.do(AddPartitions("t", 20)),
        lambda: layout.do(SetReplicationFactor("t", 4)),
        lambda: layout.do(SetReplicationFactor("t", 3)),
        lambda: layout.add(2),
        layout.balance,
        lambda: layout.do(SetNodeCondition(NodeId(1), NodeCondition.DRAINING, NodeId(len(hosts)))),
        lambda: layout.move(ClusterBalancer._plan_drain_moves(layout.state, [NodeId(1)], ())),
        lambda: layout.drain(range(1, sizes[0] + 1)),
    ):
        step()
        layout.move([])
        for nodes in layout.sets:
            assert len({layout.hosts[node] for node in nodes}) == len(nodes)


@pytest.mark.parametrize(("hosts", "processes"), [(3, 2), (3, 16), (4, 8), (20, 15)])
def test_the_nodes_of_large_hosts_have_few_partners_too(hosts, processes):
    names = [f"h{number}" for number in range(hosts) for _ in range(processes)]
    layout = Layout(len(names), 1, names)
    layout.do(CreateTopic("t", 3 * len(names), 3))
    layout.check(partners=8, spread=4)


def test_a_node_with_a_host_cannot_join_a_cluster_that_would_ignore_it():
    layout = Layout(1, 1, "aa")
    layout.state = replace(layout.state, cluster_version=VERSION_WITH_HOSTS - 1)
    with pytest.raises(StreamlogError, match="need cluster version 13"):
        layout.add(1)
