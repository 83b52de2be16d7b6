"""Nodes ask others about themselves: whether they were formed apart, or removed."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.types import NodeId
from streamlog.cluster.metadata.state import NodeCondition
from streamlog.cluster.problems import Problem
from tests.support.simulated.node_world import NodeWorld


class Apart(NodeWorld):
    """Three clusters of one node."""

    def configured(self, number, config):
        own = tuple(each for each in config.controllers if each[0] == number)
        return replace(config, controllers=own, bootstrap=True)


@pytest.fixture(params=[Apart, NodeWorld], ids=["apart", "together"])
def world(request) -> Iterator[NodeWorld]:
    with silence():
        made = request.param()
        yield made
        made.scheduler.dispose([*made.cluster.loops, made.loop])


def restarted(world, controllers) -> None:
    """All at once, so that at first none hears of another."""
    for node in world.cluster.nodes.values():
        world.cluster.kill(node, power_cut=False)
        node.config = replace(node.config, controllers=controllers(node))
    for node in world.cluster.nodes.values():
        world.cluster.start(node)


@pytest.mark.long
def test_nodes_that_were_formed_apart_do_not_go_on_side_by_side(world):
    """Each names the other cluster, and says how to make one of them; a cluster goes on."""
    every = tuple((number, node.address) for number, node in world.cluster.nodes.items())
    restarted(world, lambda _: every)
    world.run(20)
    failures = [str(node.life.node.failure) for node in world.cluster.nodes.values()]
    if isinstance(world, Apart):
        assert all("they were formed apart" in failure for failure in failures), failures
    else:
        assert failures == ["None"] * 3


@pytest.mark.parametrize("world", [NodeWorld], indirect=True)
def test_controllers_that_are_nowhere_are_named_within_seconds(world):
    """With the setting that says where they are."""
    for number in (2, 3):
        world.cluster.kill(world.node(number), power_cut=False)
    world.cluster.kill(world.node(1), power_cut=False)
    world.cluster.start(world.node(1))
    world.run(15)
    detail = world.node(1).life.node.problems.current[Problem.CONTROLLERS_UNREACHABLE]
    assert "correct controllers on every node" in detail
    assert world.node(2).address in detail
    for number in (2, 3):
        world.cluster.start(world.node(number))
    world.wait(lambda: not world.node(1).life.node.problems.current)


class Four(NodeWorld):
    """One more than there are controllers."""

    def __init__(self):
        super().__init__(nodes=4)


@pytest.mark.long
@pytest.mark.parametrize("world", [Four], indirect=True)
def test_a_removed_node_ends_and_says_why(world):
    """Nobody tells it anything any more: it asks. The others, which hold as little, go on."""
    operations = world.parts(1).cluster.operations

    def on_first(work):
        return world.scheduler.complete(world.node(1).life.loop.create_task(work), 60)

    on_first(operations.set_node_condition(NodeId(4), NodeCondition.DRAINING))
    world.run(5)
    assert world.node(4).life.node.failure is None
    on_first(operations.remove_node(NodeId(4)))
    world.wait(lambda: world.node(4).life.node.failure is not None, 10)
    assert "node 4 was removed from cluster" in str(world.node(4).life.node.failure)
    world.run(10)
    assert all(world.node(number).life.node.failure is None for number in (1, 2, 3))
