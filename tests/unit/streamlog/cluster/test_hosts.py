"""Tests the host as a failure domain on whole nodes in virtual time, with the real commands."""

import json
from contextlib import ExitStack
from dataclasses import replace

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import ClientError
from streamlog.cluster import membership_rules
from streamlog.model.cluster_version import VERSION_WITH_HOSTS
from streamlog.model.command_failure import CommandFailed
from streamlog.protocols.kafka.messages import alter_partition_reassignments as reassign
from tests.support.doctor_commands import proves
from tests.support.kafka_administration import creating, errors, growing
from tests.support.simulated.doctor_world import DoctorWorld
from tests.support.simulated.kafka_world import ClosedKafkaWorld


@pytest.fixture
def on_hosts():
    """Start a node for each letter, which names its host. A hyphen gives a node no host."""

    def start(hosts, kind=DoctorWorld, **settings):
        class World(kind):  # type: ignore[valid-type, misc]
            replication_factor_max = 3

            def configured(self, number, config):
                name = hosts[number - 1].strip("-")
                return replace(super().configured(number, config), host_name=name)

        world = World(nodes=len(hosts), **settings)
        stack.callback(world.dispose)
        return world

    with silence(), ExitStack() as stack:
        yield start


def refusal(world, line):
    with pytest.raises((ClientError, CommandFailed)) as caught:
        world.type(line)
    return str(caught.value)


def listed(world, column):
    world.run(1)
    return [row.get(column) for row in json.loads(world.type("streamlog cluster nodes -o json"))]


def test_commands_cannot_bring_two_members_to_one_host(on_hosts):
    world = on_hosts("abca")
    assert listed(world, "host") == list("abca")
    for line in ("partition move orders/0:1,2,4 --force", "cluster controllers 1 2 4"):
        assert "nodes 1 and 4 both run on a" in refusal(world, f"streamlog {line}")
    for line in ("create more", "alter orders"):
        assert "on 3 hosts" in refusal(world, f"streamlog topic {line} --replication-factor 4")
    for line in ("drain a", "drain 2", "drain 2 --replacement 4"):
        assert "only 2 other hosts" in refusal(world, f"streamlog node {line}")
    assert "whole host" in refusal(world, "streamlog node drain a --replacement 2")
    assert "the hosts are a, b, c" in refusal(world, "streamlog node drain d")
    assert listed(world, "condition") == ["active"] * 4


def test_kafka_clients_cannot_either(on_hosts):
    world = on_hosts("abca", ClosedKafkaWorld)
    client = world.kafka(1, world.admin)
    assert not errors(client.ask(creating("t", on=[[1, 2, 3]])))
    moved = reassign.ReassignableTopic("t", [reassign.ReassignablePartition(0, [1, 2, 4])])
    for request in (
        creating(on=[[1, 2, 4]]),
        growing(2, [1, 2, 4]),
        reassign.AlterPartitionReassignmentsRequest(topics=[moved]),
    ):
        assert errors(client.ask(request)) == ["INVALID_REPLICA_ASSIGNMENT"]


def test_default_replication_factors_count_hosts(on_hosts):
    world = on_hosts(
        "abca", default_replication_factor=5, groups_replication_factor=5, groups_partitions=1
    )
    world.type("streamlog topic create more")
    world.type("streamlog queue create jobs --topic more")
    world.run(1)
    factors = {t.name: len(t.partitions[0].replicas) for t in world.parts(1).cluster.view.topics()}
    assert factors["more"] == factors["__queues"] == 3


@pytest.mark.long
def test_maintenance_and_drain_take_a_whole_host(on_hosts):
    world = on_hosts("abcda")
    world.type("streamlog topic create more --partitions 6")
    assert "host a may stop" in world.type("streamlog node restart-check a --timeout 60")
    assert "it may be stopped" in world.type("streamlog node maintenance a on")
    refusal(world, "streamlog node maintenance b on")
    world.type("streamlog node restart-check b", 1)
    assert listed(world, "condition") == ["maintenance", *["active"] * 3, "maintenance"]
    world.type("streamlog node maintenance a off")
    assert "host a is empty" in world.type("streamlog node drain a")
    assert listed(world, "condition") == ["draining", *["active"] * 3, "draining"]
    assert not world.parts(2).cluster.view.state.partitions_on_nodes(1, 5)
    world.type("streamlog node undrain a")
    assert listed(world, "condition") == ["active"] * 5
    for line in ("drain 5", "maintenance a on", "maintenance a off"):
        world.type(f"streamlog node {line}")
    assert listed(world, "condition") == [*["active"] * 4, "draining"]


@pytest.mark.long
@proves("replicas_share_host", "cluster rebalance")
@proves("controllers_share_host", "cluster controllers")
def test_hosts_that_are_named_later_are_reported_and_fixed(on_hosts, monkeypatch):
    """The names are stored only once the cluster version allows it, without another restart."""
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_HOSTS - 1)
    world = on_hosts("----")
    for node in map(world.node, (1, 2)):
        world.cluster.kill(node, power_cut=False)
        node.config = replace(node.config, host_name="a")
        world.cluster.start(node)
        world.run(10)
    assert listed(world, "host") == [None] * 4
    world.type("streamlog cluster raise-version")
    findings = world.finds("replicas_share_host", "controllers_share_host")
    assert "no majority" in refusal(world, "streamlog node maintenance a on")
    for finding in findings:
        world.type(finding.command)
    world.finds()


@pytest.mark.long
def test_the_doctor_reports_a_whole_host_once(on_hosts):
    world = on_hosts("abcc")
    world.type("streamlog node maintenance c on")
    for number in (3, 4):
        world.cluster.kill(world.node(number), power_cut=False)
    world.run(10)
    down, resting = (each for each in world.findings() if each.check.startswith("node_"))
    assert down.problem == "host c is down or unreachable, with nodes 3, 4"
    world.type(resting.command)
    assert listed(world, "condition") == ["active"] * 4
