"""The outbox reader's calls to the cluster, on nodes in virtual time."""

from dataclasses import replace

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import ConnectionLost
from streamlog.tools.outbox.batches import OutboxProducer
from streamlog.tools.outbox.table import OutboxRow
from tests.support.simulated.client_world import ClientWorld


@pytest.mark.long
def test_a_send_leaves_a_leader_that_is_frozen():
    row = OutboxRow(1, "t", None, b"v", [], 1, None)
    with silence():
        world = ClientWorld(3)
        world.fabric.conditions = replace(world.fabric.conditions, keepalive_ms=(70_000, 70_000))
        try:
            world.complete(world.admin.create_topic("t", partitions=1, replication_factor=3))
            world.run(2)
            batches = OutboxProducer(world.root)
            world.complete(batches.init_producer())
            topic = world.complete(batches.topic("t"))
            world.complete(batches.send(world.complete(batches.new(topic, 0)), [row]))
            address = batches._metadata.leader_address(topic.topic_id, 0)
            (leader,) = [each for each in world.cluster.nodes.values() if each.address == address]
            world.cluster.pause(leader)
            with pytest.raises(ConnectionLost, match="another node has lost contact"):
                world.complete(batches.send(world.complete(batches.new(topic, 0)), [row]))
        finally:
            world.dispose()
