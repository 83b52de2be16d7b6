"""Checks of partitions and their replicas. One finding summarizes many affected partitions."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from streamlog.model.internal_topics import is_internal
from streamlog.model.text import format_count
from streamlog.tools.doctor import replicas
from streamlog.tools.doctor.checks.nodes import (
    FAULT_TOLERANT_NODES_MIN,
    active_nodes,
    one_node_per_host,
)
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names, nodes_phrase

if TYPE_CHECKING:
    from streamlog.client import NodeDamage


def partitions_without_leader(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the partitions that have no leader, according to the node that answered the doctor."""
    if cluster_facts.cluster is None or not (
        leaderless_count := cluster_facts.cluster.leaderless_partition_count
    ):
        return
    names = join_first_names(
        f"{topic.name}/{partition_id}"
        for topic in cluster_facts.topics
        for partition_id in range(topic.partition_count)
        if all(
            replica.role != "leader"
            for replica in cluster_facts.partitions.get((topic.name, partition_id), ())
        )
    )
    yield Symptom(
        f"{format_count(leaderless_count, 'partition')} without a leader"
        + (f": {names}" if names else ""),
        _start_nodes_advice(
            cluster_facts, "An election takes a few seconds, so run the doctor again."
        )
        + " If a majority of a partition's disks is permanently lost, recover it from a remaining replica:"
        " streamlog partition force-recover TOPIC PARTITION --node ADDRESS",
        command("cluster partitions --leaderless"),
    )


def under_replicated(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the partitions that have a replica that is down or far behind.

    The check is skipped unless every live node has reported its replicas.
    """
    if not cluster_facts.stored or cluster_facts.stored.keys() != cluster_facts.health.keys():
        return
    if partitions := replicas.under_replicated(cluster_facts.topics, cluster_facts.partitions):
        yield Symptom(
            f"{format_count(len(partitions), 'partition')} with too few replicas in sync:"
            f" {join_first_names(f'{topic}/{partition_id}' for topic, partition_id in partitions)}",
            _start_nodes_advice(
                cluster_facts,
                "Replicas catch up automatically. If the problem persists, check the disk and the"
                " network of the node that is not in sync.",
            ),
            command("topic describe", partitions[0][0]),
        )


def _start_nodes_advice(cluster_facts: ClusterFacts, fallback_advice: str) -> str:
    down_node_ids = [node.node_id for node in cluster_facts.nodes if not node.live]
    return f"Start {nodes_phrase(down_node_ids)}." if down_node_ids else fallback_advice


def data_damaged(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that could not read back part of a log, and have not repaired it."""
    for health_report in cluster_facts.health_reports:
        if health_report.range_count:
            names = dict.fromkeys(
                f"{damaged_range.topic}/{damaged_range.partition}"
                if damaged_range.topic
                else "the metadata"
                for damaged_range in health_report.ranges
            )
            yield Symptom(
                f"node {health_report.node_id} has {format_count(health_report.range_count, 'damaged range')} awaiting"
                f" repair in {join_first_names(names)}",
                "The node repairs damage from other replicas automatically. If the problem persists,"
                " the event repair_postponed in its log says why. If no replica is intact, restore"
                " the file from a backup, or trim the topic past the damage. Also check the disk."
                + _compacted_data_damage_advice(cluster_facts, health_report),
            )


def _compacted_data_damage_advice(cluster_facts: ClusterFacts, health_report: NodeDamage) -> str:
    """Return advice for damage in the compacted part of a node's logs, or "" if there is none."""
    node_replicas = (
        cluster_facts.stored[health_report.node_id].replicas
        if health_report.node_id in cluster_facts.stored
        else ()
    )
    cleaned_partitions = {
        (replica.topic, replica.partition) for replica in node_replicas if replica.cleaning
    }
    damaged_ranges = [
        damaged_range
        for damaged_range in health_report.ranges
        if damaged_range.of_snapshot
        and (damaged_range.topic, damaged_range.partition) in cleaned_partitions
    ]
    if not damaged_ranges:
        return ""
    single_replica_topics = {
        topic.name for topic in cluster_facts.topics if topic.replication_factor == 1
    }
    ranges_text = join_first_names(
        f"{damaged_range.topic}/{damaged_range.partition} below offset {damaged_range.end_offset}"
        for damaged_range in damaged_ranges
    )
    advice = f" The damage is in the cleaned records of {ranges_text}."
    if any(damaged_range.topic not in single_replica_topics for damaged_range in damaged_ranges):
        advice += " The node replaces such a replica with a whole copy, so never copy single files."
    if unrepairable_topics := dict.fromkeys(
        damaged_range.topic
        for damaged_range in damaged_ranges
        if damaged_range.topic in single_replica_topics
    ):
        advice += (
            f" No other replica can repair {join_first_names(unrepairable_topics)}. A trim also deletes the intact records"
            " before the damage, so save those first."
        )
    return advice


def replicas_lost(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes with replicas that may have forgotten their votes or acknowledged writes."""
    for node in cluster_facts.stored.values():
        if names := [
            f"{replica.topic}/{replica.partition}" for replica in node.replicas if replica.lost
        ]:
            yield Symptom(
                f"node {node.node_id} has {format_count(len(names), 'lost replica')}: {join_first_names(names)}",
                "The cluster replaces lost replicas automatically, and the command lists the copies"
                " in progress. A partition that has lost a majority of its replicas has no leader,"
                " which is reported separately. Also check the disk.",
                command("partition moves"),
            )


def single_replica(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the topics with one replica, if the cluster has enough hosts for three."""
    if (
        len(one_node_per_host(cluster_facts, active_nodes(cluster_facts)))
        < FAULT_TOLERANT_NODES_MIN
    ):
        return
    for topic in sorted(cluster_facts.topics, key=lambda topic: is_internal(topic.name)):
        if topic.replication_factor == 1:
            yield Symptom(
                f"topic {topic.name} has only one replica",
                "Raise its replication factor to 3. Clients keep working while the records are copied.",
                command("topic alter", topic.name, replication_factor=FAULT_TOLERANT_NODES_MIN),
            )
