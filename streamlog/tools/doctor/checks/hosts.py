"""Checks that no host has two replicas of a partition, or two controllers.

The cluster refuses to create such a placement. It arises when nodes get their host names later.
"""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.model.text import format_count
from streamlog.tools.doctor.checks.nodes import active_nodes, one_node_per_host
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names, nodes_phrase


def replicas_share_host(facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the partitions that have several replicas on one host."""
    factors = {topic.name: topic.replication_factor for topic in facts.topics}
    hosts = {node.node_id: node.host for node in facts.nodes if node.host}
    names = []
    for (topic, number), replicas in facts.partitions.items():
        used = {hosts.get(each.node_id, each.node_id) for each in replicas}
        # A partition that moves between the nodes of one host has an extra replica there.
        if len(used) < min(len(replicas), factors.get(topic, 0)):
            names.append(f"{topic}/{number}")
    if names:
        yield Symptom(
            f"{format_count(len(names), 'partition')} with several replicas on one host:"
            f" {join_first_names(sorted(names))}",
            "Rebalancing moves them apart. If there are fewer hosts than replicas, first add a host"
            " or lower the topic's replication factor.",
            command("cluster rebalance --yes"),
        )


def controllers_share_host(facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that several controllers run on one host."""
    controllers = [node.node_id for node in facts.nodes if node.controller]
    apart = one_node_per_host(facts, controllers)
    if len(apart) == len(controllers):
        return
    wanted = one_node_per_host(facts, [*apart, *active_nodes(facts)])[: len(controllers)]
    has_enough = len(wanted) == len(controllers)
    yield Symptom(
        f"the controllers, {nodes_phrase(controllers)}, run on only {format_count(len(apart), 'host')}",
        f"{'Choose' if has_enough else 'Add a host, and choose'} controllers on different hosts.",
        command("cluster controllers", *sorted(wanted)) if has_enough else "",
    )
