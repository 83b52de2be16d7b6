"""Listeners for clients, on nodes as real processes."""

from __future__ import annotations

from pathlib import Path

from streamlog.client.sync import Admin, Client
from tests.support.processes.node_processes import NodeProcess, free_addresses, nodes


def test_a_node_serves_clients_at_each_listener(tmp_path: Path) -> None:
    """Its log says where; a port that is taken is named with its setting."""
    outside, own = free_addresses(2)
    option = f"--listeners=outside=grpc@{outside}"
    with nodes(tmp_path, 1, option) as (node,):
        node.start()
        node.until_healthy()
        for address in (node.address, outside):
            with Admin(address) as admin:
                assert [each.node_id for each in admin.describe_cluster().nodes] == [1]
        node.until_told("node_started")
        (started,) = (each for each in node.logged() if each["event"] == "node_started")
        assert started["address"] == node.address
        assert started["listeners"] == {"clients": node.address, "outside": outside}
        with nodes(tmp_path / "other", 1, option, f"--bind={own}") as (other,):
            other.directory.parent.mkdir()
            refused = other.run_to_its_end()
            assert (
                f"the address {outside} (listeners) is in use by another process" in refused.stderr
            )


def test_clients_are_told_the_addresses_of_their_listener(tmp_path: Path) -> None:
    """Of a cluster whose third node has one address only, and so is told by that."""
    addresses = free_addresses(5)
    own, outside = addresses[:3], addresses[3:]
    options = [[f"--listeners=outside=grpc@{address}"] for address in outside]
    members = [
        NodeProcess(tmp_path, number, own, *more) for number, more in enumerate([*options, []], 1)
    ]
    try:
        for node in members:
            node.start()
        for node in members:
            node.until_healthy()
        for address, told in ((own[1], own), (outside[1], [*outside, own[2]])):
            with Admin(address) as admin:
                assert [node.address for node in admin.describe_cluster().nodes] == told
        with Client(outside[0]) as client:
            client.admin().create_topic("orders", partitions=6)
            with client.producer() as producer:
                for partition in range(6):
                    producer.send("orders", b"x", partition=partition)
    finally:
        for node in members:
            node.kill()
