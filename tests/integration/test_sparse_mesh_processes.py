"""Real nodes that exchange heartbeats only with the controller and with their partners."""

import pytest

from streamlog.client.sync import Admin
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import NodeProcess, free_addresses, until


@pytest.fixture
def cluster(tmp_path):
    addresses, option = free_addresses(4), "--heartbeat-mesh-nodes=1"
    made = [
        NodeProcess(tmp_path, number, addresses, option, bootstrap=number == 1, controllers=1)
        for number in range(1, 5)
    ]
    try:
        for node in made:
            node.start()
        for node in made:
            node.until_healthy()
        yield made
    finally:
        for node in made:
            node.kill()


def test_a_node_knows_the_live_nodes_and_leaders_with_and_without_the_controller(cluster):
    """Each partition has one replica, so no node has a partner."""
    controller, observer, third, fourth = cluster

    def knows(*node_ids):
        metadata = observer.metadata()
        live = {node.node_id for node in metadata.nodes if node.live}
        correct = [
            each.leader_node_id == (holder if holder in live else 0)
            for topic in metadata.topics
            for each in topic.partitions
            for holder in each.replica_node_ids
        ]
        return live == set(node_ids) and correct == 4 * [True]

    def has_full_mesh():
        events = observer.events()
        return events.count("full_mesh_started") > events.count("full_mesh_ended")

    with Admin(controller.address, policy=PATIENT) as admin:
        until(lambda: sum(node.live for node in controller.metadata().nodes) == 4, "all are live")
        admin.create_topic("orders", partitions=4, replication_factor=1)
    until(lambda: knows(1, 2, 3, 4) and not has_full_mesh(), "the controller reports")
    controller.kill()
    fourth.kill()
    until(lambda: knows(2, 3) and has_full_mesh(), "the nodes contact each other")
    controller.start()
    fourth.start()
    until(lambda: knows(1, 2, 3, 4) and not has_full_mesh(), "the controller reports again")
    assert observer.stop() == third.stop() == 0
