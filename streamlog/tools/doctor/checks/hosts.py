"""Checks that no host has two replicas of a partition, or two controllers.

The cluster refuses to create such a placement. It arises when nodes get their host names later.
"""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.model.text import format_count
from streamlog.tools.doctor.checks.nodes import active_nodes, one_node_per_host
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names, nodes_phrase


def replicas_share_host(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the partitions that have several replicas on one host."""
    replication_factors_by_topic = {
        topic.name: topic.replication_factor for topic in cluster_facts.topics
    }
    hosts_by_node_id = {node.node_id: node.host for node in cluster_facts.nodes if node.host}
    partition_names = []
    for (topic, partition_id), replicas in cluster_facts.partitions.items():
        used_hosts = {
            hosts_by_node_id.get(replica.node_id, replica.node_id) for replica in replicas
        }
        # A partition that moves between the nodes of one host has an extra replica there.
        if len(used_hosts) < min(len(replicas), replication_factors_by_topic.get(topic, 0)):
            partition_names.append(f"{topic}/{partition_id}")
    if partition_names:
        yield Symptom(
            f"{format_count(len(partition_names), 'partition')} with several replicas on one host:"
            f" {join_first_names(sorted(partition_names))}",
            "Rebalancing moves them apart. If there are fewer hosts than replicas, first add a host"
            " or lower the topic's replication factor.",
            command("cluster rebalance --yes"),
        )


def controllers_share_host(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that several controllers run on one host."""
    controllers = [node.node_id for node in cluster_facts.nodes if node.controller]
    one_controller_per_host = one_node_per_host(cluster_facts, controllers)
    if len(one_controller_per_host) == len(controllers):
        return
    proposed_controllers = one_node_per_host(
        cluster_facts, [*one_controller_per_host, *active_nodes(cluster_facts)]
    )[: len(controllers)]
    has_enough_hosts = len(proposed_controllers) == len(controllers)
    yield Symptom(
        f"the controllers, {nodes_phrase(controllers)}, run on only {format_count(len(one_controller_per_host), 'host')}",
        f"{'Choose' if has_enough_hosts else 'Add a host, and choose'} controllers on different hosts.",
        command("cluster controllers", *sorted(proposed_controllers)) if has_enough_hosts else "",
    )
