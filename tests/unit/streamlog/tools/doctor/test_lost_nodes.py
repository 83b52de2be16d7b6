"""The doctor's commands for nodes that are drained, lost for good, or restored from an old copy."""

import json
import random

import pytest

from tests.support.doctor_commands import proves


def values(world):
    async def read():
        return [record.value async for record in world.client.read("orders")]

    return world.complete(read())


def four_nodes(cluster_of):
    """The topic has a record, and three replicas, of which one is on node 3."""
    world = cluster_of(4)
    world.type("streamlog partition move orders/0:1,2,3")
    world.write(value=b"kept")
    world.finds()
    return world


def node_ids(world):
    return [each.node_id for each in world.complete(world.admin.describe_cluster()).nodes]


@pytest.mark.long
@proves("node_down", "node replace")
def test_a_node_whose_disk_is_gone_is_replaced(cluster_of):
    world = four_nodes(cluster_of)
    world.cluster.kill(world.node(3), power_cut=True)
    down, _ = world.finds("node_down", "under_replicated")
    world.follow(down, "node replace", "--yes", NEW=4)
    world.finds()
    assert (node_ids(world), values(world)) == ([1, 2, 4], [b"kept"])


@pytest.mark.long
@proves("node_out_of_service", "node undrain", "node remove")
def test_a_drained_node_is_taken_back_or_removed(cluster_of):
    world = four_nodes(cluster_of)
    world.type("streamlog node drain 4")
    (drained,) = world.finds("node_out_of_service")
    world.type(drained.command)
    world.finds()
    world.type("streamlog node drain 4")
    world.cluster.kill(world.node(4), power_cut=False)
    _, drained = world.finds("node_down", "node_out_of_service")
    world.follow(drained, "node remove", "--yes")
    world.finds()
    assert node_ids(world) == [1, 2, 3]


@pytest.mark.long
@proves("node_out_of_service", "cluster controllers", "node remove")
def test_a_drained_controller_is_removed(cluster_of):
    world = four_nodes(cluster_of)
    world.type("streamlog node drain 3")
    (drained,) = world.finds("node_out_of_service")
    world.follow(drained, "cluster controllers")
    world.cluster.kill(world.node(3), power_cut=False)
    world.follow(drained, "node remove", "--yes")
    world.finds()
    assert (node_ids(world), values(world)) == ([1, 2, 4], [b"kept"])


@pytest.mark.long
@proves("partitions_without_leader", "partition force-recover")
def test_a_partition_that_lost_its_majority_continues_with_what_is_left(cluster_of):
    world = four_nodes(cluster_of)
    world.type("streamlog partition move orders/0:1,3,4")
    world.finds()
    for number in (3, 4):
        world.cluster.kill(world.node(number), power_cut=True)
    lost, *_ = world.finds(
        "partitions_without_leader", "node_down", "node_down", "under_replicated"
    )
    place = {"TOPIC": "orders", "PARTITION": 0, "ADDRESS": world.node(1).address}
    world.follow(lost, "partition force-recover", "--yes --confirm orders/0", **place)
    world.write(value=b"new")
    assert values(world) == [b"kept", b"new"]


@pytest.mark.long
@proves("replicas_lost", "partition moves")
def test_the_replicas_of_an_old_copy_are_listed_while_they_are_replaced(cluster_of):
    world = cluster_of(
        3, move_bytes_per_second=1 << 20
    )  # The copy must last long enough to be seen.
    node = world.node(3)
    old_copy = node.disk.crash_image(random.Random(1))
    world.write(20, value=random.Random(1).randbytes(100_000))
    world.run(30)
    world.cluster.kill(node, power_cut=False)
    node.disk = old_copy
    world.cluster.start(node)
    world.wait(lambda: node.is_serving)
    found, seen = [], []
    for _ in range(200):  # The finding ends when the replacement begins.
        found = found or [each for each in world.findings() if each.check == "replicas_lost"]
        seen += [json.loads(world.type(f"{each.command} -o json")) for each in found]
        if any(seen):
            break
        world.run(0.05)
    assert [(move["topic"], move["partition"]) for move in seen[-1]] == [("orders", 0)]
    world.finds()
