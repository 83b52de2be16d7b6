"""Checks of nodes and controllers.

A node reports the conditions that only it can detect as named problems.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final

from streamlog.model.messaging.names import STORED_PREFIX
from streamlog.model.settings.quantity import MIB
from streamlog.model.text import format_size
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names, nodes_phrase

if TYPE_CHECKING:
    from streamlog.client import NodeDescription

FREE_BYTES_MIN: Final = 256 * MIB
FREE_SHARE_MIN: Final = 0.1
"""The doctor warns when a node's free space is below this share of what it stores."""
FAULT_TOLERANT_NODES_MIN: Final = 3
"""The smallest number of nodes that keeps a majority when one fails."""
_DISK_FULL_PROBLEMS: Final = ("disk_full",)
_CLOCK_PROBLEMS: Final = ("clock_wrong", "clocks_disagree")
_FREE_DISK_ADVICE: Final = (
    "Add disk space, or delete old records from the largest topics, which the command lists. To"
    " delete records, lower the topic's retention.ms or retention.bytes, or run"
    " streamlog topic trim TOPIC --before OFFSET. Never delete files in the data directory."
)


def active_nodes(cluster_facts: ClusterFacts) -> list[int]:
    """Return the ids of the nodes that are live and accept new replicas."""
    return [
        node.node_id for node in cluster_facts.nodes if node.live and node.condition == "active"
    ]


def one_node_per_host(cluster_facts: ClusterFacts, node_ids: Iterable[int]) -> list[int]:
    """Filter node ids so that only the first node of each host machine remains."""
    hosts_by_node_id = {node.node_id: node.host for node in cluster_facts.nodes if node.host}
    first_node_by_host: dict[str | int, int] = {}
    for node_id in node_ids:
        first_node_by_host.setdefault(hosts_by_node_id.get(node_id, node_id), node_id)
    return list(first_node_by_host.values())


def _hosts_whose_nodes_all_match(
    cluster_facts: ClusterFacts, predicate: Callable[[NodeDescription], bool]
) -> dict[str, list[int]]:
    """Return the node ids by host, for each host that has several nodes, all satisfying `predicate`."""
    nodes_by_host: dict[str, list[NodeDescription]] = {}
    for node in cluster_facts.nodes:
        nodes_by_host.setdefault(node.host, []).append(node)
    return {
        host: [node.node_id for node in nodes]
        for host, nodes in nodes_by_host.items()
        if host and len(nodes) > 1 and all(map(predicate, nodes))
    }


def no_majority(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that the controllers have not elected a leader for the cluster's metadata."""
    if cluster_facts.cluster is None or cluster_facts.cluster.metadata_leader_node_id:
        return
    controllers = [node for node in cluster_facts.nodes if node.controller]
    down_node_ids = [node.node_id for node in controllers if not node.live]
    if 2 * len(down_node_ids) < len(controllers):
        yield Symptom(
            "the metadata has no leader, although a majority of the controllers is running",
            "An election takes a few seconds. If the problem persists, each controller's /readyz"
            " endpoint and log say what it is waiting for.",
        )
        return
    live_addresses = [node.address for node in controllers if node.live]
    yield Symptom(
        f"the metadata has no leader: {len(down_node_ids)} of {len(controllers)} controllers are down",
        f"Start {nodes_phrase(down_node_ids)}, or fix the network. Consider a forced recovery only if"
        " their disks are permanently lost. A dry run shows what it would keep. If the cluster"
        " is secured, run it on that node's machine, and add the option --node-certs-dir.",
        command("cluster force-recover --dry-run", node=live_addresses[0])
        if live_addresses
        else "",
    )


def node_down(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that are down, according to the node that described the cluster."""
    down_hosts = _hosts_whose_nodes_all_match(cluster_facts, lambda node: not node.live)
    for host, node_ids in down_hosts.items():
        yield Symptom(
            f"host {host} is down or unreachable, with {nodes_phrase(node_ids)}",
            "Start its service. If its disk is lost, start a new host, and run this for each node:"
            " streamlog node replace OLD --with NEW",
        )
    for node in cluster_facts.nodes:
        if not node.live and node.host not in down_hosts:
            yield Symptom(
                f"node {node.node_id} ({node.address}) is down or unreachable",
                "Start the node. The last line of its log says why it stopped. If its disk is lost,"
                f" start a new node and run: streamlog node replace {node.node_id} --with NEW",
            )


def node_silent(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that are in contact with the cluster, but do not answer this client."""
    for node in cluster_facts.nodes:
        if node.live and cluster_facts.health.get(node.node_id) is None:
            yield Symptom(
                f"node {node.node_id} does not answer, so its health is unknown",
                f"The other nodes are in contact with it. Check that clients can reach {node.address}:"
                " look at the node's setting 'advertised' and at any firewalls. Also check that the"
                " node is not overloaded.",
            )


def disk_full(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that report a full disk."""
    for health_report in cluster_facts.health_reports:
        for problem in health_report.problems:
            if problem.name in _DISK_FULL_PROBLEMS:
                yield Symptom(
                    f"node {problem.node_id}: {problem.detail}",
                    _FREE_DISK_ADVICE
                    + _compacted_topics_warning(cluster_facts, problem.node_id)
                    + _amqp_queue_topics_warning(cluster_facts),
                    command("topic list --size"),
                )


def _compacted_topics_warning(cluster_facts: ClusterFacts, node_id: int) -> str:
    """Return a warning about the node's compacted topics, largest first, or "" if it has none."""
    replicas = cluster_facts.stored[node_id].replicas if node_id in cluster_facts.stored else ()
    replicas_by_size = sorted(replicas, key=lambda replica: -replica.size_bytes)
    compacted_topics = dict.fromkeys(
        replica.topic
        for replica in replicas_by_size
        if replica.cleaning and replica.cleaning.compacts
    )
    if not compacted_topics:
        return ""
    return (
        f" Do not trim a compacted topic ({join_first_names(compacted_topics)}), because that deletes the latest values"
        " of keys. Lower its min.cleanable.dirty.ratio instead. Compaction needs free space for one"
        " segment."
    )


def _amqp_queue_topics_warning(cluster_facts: ClusterFacts) -> str:
    """Return a warning not to trim the topics that hold AMQP queues, or "" if there are none."""
    if not any(replica.topic.startswith(STORED_PREFIX) for replica in cluster_facts.replicas):
        return ""
    return (
        f" Do not trim or alter the topics named {STORED_PREFIX}*, which hold the queues of AMQP"
        " clients. Consume, purge or delete those queues instead."
    )


def clock_wrong(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that report a clock that differs from the others."""
    for name, problem in _reported_problems(cluster_facts):
        if name in _CLOCK_PROBLEMS:
            yield Symptom(
                problem,
                "Enable NTP on each machine whose clock is wrong. You need not restart the node.",
            )


def node_problem(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the problems that nodes report about themselves, other than full disks and wrong clocks.

    This includes kinds of problems that a later release adds.
    """
    for name, problem in _reported_problems(cluster_facts):
        if name not in _DISK_FULL_PROBLEMS + _CLOCK_PROBLEMS:
            yield Symptom(
                problem, f"Follow the node's advice. For details, search its log for {name}."
            )


def _reported_problems(cluster_facts: ClusterFacts) -> list[tuple[str, str]]:
    return [
        (problem.name, f"node {problem.node_id}: {problem.detail}")
        for health_report in cluster_facts.health_reports
        for problem in health_report.problems
    ]


def disk_low(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes whose disk is nearly full, but not full yet."""
    full_node_ids = {
        problem.node_id
        for health_report in cluster_facts.health_reports
        for problem in health_report.problems
        if problem.name in _DISK_FULL_PROBLEMS
    }
    for node in sorted(
        cluster_facts.stored.values(), key=lambda node_report: node_report.disk_free_bytes
    ):
        size_bytes = sum(replica.size_bytes for replica in node.replicas)
        needed_bytes = max(FREE_BYTES_MIN, FREE_SHARE_MIN * size_bytes)
        if node.disk_free_bytes < needed_bytes and node.node_id not in full_node_ids:
            yield Symptom(
                f"node {node.node_id} has only {format_size(node.disk_free_bytes)} free on its disk,"
                f" and stores {format_size(size_bytes)}",
                _FREE_DISK_ADVICE
                + _compacted_topics_warning(cluster_facts, node.node_id)
                + _amqp_queue_topics_warning(cluster_facts),
                command("topic list --size"),
            )


def few_controllers(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that there are fewer than three controllers, although enough hosts are available."""
    controllers = [node.node_id for node in cluster_facts.nodes if node.controller]
    candidate_node_ids = sorted(
        active_nodes(cluster_facts), key=lambda node_id: node_id not in controllers
    )
    candidate_node_ids = one_node_per_host(cluster_facts, candidate_node_ids)
    if len(controllers) < FAULT_TOLERANT_NODES_MIN <= len(candidate_node_ids):
        yield Symptom(
            f"the metadata is stored only on {nodes_phrase(controllers)}",
            "Make three nodes controllers.",
            command("cluster controllers", *sorted(candidate_node_ids[:FAULT_TOLERANT_NODES_MIN])),
        )


def node_out_of_service(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that an operator took out of service, and may have forgotten."""
    maintenance_hosts = _hosts_whose_nodes_all_match(
        cluster_facts, lambda node: node.condition == "maintenance"
    )
    for host, node_ids in maintenance_hosts.items():
        yield Symptom(
            f"host {host} is in maintenance, with {nodes_phrase(node_ids)}",
            "When the maintenance is finished, return the host to service.",
            command("node maintenance", host, "off"),
        )
    for node in cluster_facts.nodes:
        if node.condition == "maintenance" and node.host not in maintenance_hosts:
            yield Symptom(
                f"node {node.node_id} is in maintenance",
                "When the maintenance is finished, return the node to service.",
                command("node maintenance", node.node_id, "off"),
            )
        elif node.condition == "draining":
            yield Symptom(
                f"node {node.node_id} is draining or drained",
                f"Once it is empty, {_removal_advice(cluster_facts, node)}. To return it to service"
                " instead, run the command.",
                command("node undrain", node.node_id),
            )


def _removal_advice(cluster_facts: ClusterFacts, node: NodeDescription) -> str:
    """Return advice on how to remove a drained node. A controller must first give up that role."""
    removal_step = f"remove it ({command('node remove', node.node_id)})"
    if not node.controller:
        return removal_step
    controllers = [
        cluster_node.node_id for cluster_node in cluster_facts.nodes if cluster_node.controller
    ]
    remaining_controllers = [node_id for node_id in controllers if node_id != node.node_id]
    new_controllers = sorted(
        one_node_per_host(cluster_facts, [*remaining_controllers, *active_nodes(cluster_facts)])[
            : len(controllers)
        ]
    )
    if not new_controllers:
        return f"and another node is the controller, {removal_step}"
    return f"choose other controllers ({command('cluster controllers', *new_controllers)}) and {removal_step}"


def version_not_raised(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that all nodes were upgraded, but the cluster version was not raised."""
    cluster = cluster_facts.cluster
    if cluster and cluster.newest_cluster_version > cluster.cluster_version:
        yield Symptom(
            f"the cluster has version {cluster.cluster_version}, but all nodes support version"
            f" {cluster.newest_cluster_version}",
            "Raise the cluster version once the new release has run well for a while. You cannot"
            " lower it again.",
            command("cluster raise-version"),
        )
