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


def partitions_without_leader(facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the partitions that have no leader, according to the node that answered the doctor."""
    if facts.cluster is None or not (count := facts.cluster.leaderless_partition_count):
        return
    names = join_first_names(
        f"{topic.name}/{number}"
        for topic in facts.topics
        for number in range(topic.partition_count)
        if all(each.role != "leader" for each in facts.partitions.get((topic.name, number), ()))
    )
    yield Symptom(
        f"{format_count(count, 'partition')} without a leader" + (f": {names}" if names else ""),
        _start_nodes_advice(facts, "An election takes a few seconds, so run the doctor again.")
        + " If a majority of a partition's disks is permanently lost, recover it from a remaining replica:"
        " streamlog partition force-recover TOPIC PARTITION --node ADDRESS",
        command("cluster partitions --leaderless"),
    )


def under_replicated(facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the partitions that have a replica that is down or far behind.

    The check is skipped unless every live node has reported its replicas.
    """
    if not facts.stored or facts.stored.keys() != facts.health.keys():
        return
    if pairs := replicas.under_replicated(facts.topics, facts.partitions):
        yield Symptom(
            f"{format_count(len(pairs), 'partition')} with too few replicas in sync:"
            f" {join_first_names(f'{topic}/{number}' for topic, number in pairs)}",
            _start_nodes_advice(
                facts,
                "Replicas catch up automatically. If the problem persists, check the disk and the"
                " network of the node that is not in sync.",
            ),
            command("topic describe", pairs[0][0]),
        )


def _start_nodes_advice(facts: ClusterFacts, otherwise: str) -> str:
    down = [node.node_id for node in facts.nodes if not node.live]
    return f"Start {nodes_phrase(down)}." if down else otherwise


def data_damaged(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that could not read back part of a log, and have not repaired it."""
    for node in facts.health_reports:
        if node.range_count:
            names = dict.fromkeys(
                f"{each.topic}/{each.partition}" if each.topic else "the metadata"
                for each in node.ranges
            )
            yield Symptom(
                f"node {node.node_id} has {format_count(node.range_count, 'damaged range')} awaiting"
                f" repair in {join_first_names(names)}",
                "The node repairs damage from other replicas automatically. If the problem persists,"
                " the event repair_postponed in its log says why. If no replica is intact, restore"
                " the file from a backup, or trim the topic past the damage. Also check the disk."
                + _compacted_data_damage_advice(facts, node),
            )


def _compacted_data_damage_advice(facts: ClusterFacts, node: NodeDamage) -> str:
    """Return advice for damage in the compacted part of a node's logs, or "" if there is none."""
    stored = facts.stored[node.node_id].replicas if node.node_id in facts.stored else ()
    cleaned = {(each.topic, each.partition) for each in stored if each.cleaning}
    damaged = [e for e in node.ranges if e.of_snapshot and (e.topic, e.partition) in cleaned]
    if not damaged:
        return ""
    single = {each.name for each in facts.topics if each.replication_factor == 1}
    places = join_first_names(
        f"{e.topic}/{e.partition} below offset {e.end_offset}" for e in damaged
    )
    advice = f" The damage is in the cleaned records of {places}."
    if any(each.topic not in single for each in damaged):
        advice += " The node replaces such a replica with a whole copy, so never copy single files."
    if alone := dict.fromkeys(each.topic for each in damaged if each.topic in single):
        advice += (
            f" No other replica can repair {join_first_names(alone)}. A trim also deletes the intact records"
            " before the damage, so save those first."
        )
    return advice


def replicas_lost(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes with replicas that may have forgotten their votes or acknowledged writes."""
    for node in facts.stored.values():
        if names := [f"{each.topic}/{each.partition}" for each in node.replicas if each.lost]:
            yield Symptom(
                f"node {node.node_id} has {format_count(len(names), 'lost replica')}: {join_first_names(names)}",
                "The cluster replaces lost replicas automatically, and the command lists the copies"
                " in progress. A partition that has lost a majority of its replicas has no leader,"
                " which is reported separately. Also check the disk.",
                command("partition moves"),
            )


def single_replica(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the topics with one replica, if the cluster has enough hosts for three."""
    if len(one_node_per_host(facts, active_nodes(facts))) < FAULT_TOLERANT_NODES_MIN:
        return
    for topic in sorted(facts.topics, key=lambda each: is_internal(each.name)):
        if topic.replication_factor == 1:
            yield Symptom(
                f"topic {topic.name} has only one replica",
                "Raise its replication factor to 3. Clients keep working while the records are copied.",
                command("topic alter", topic.name, replication_factor=FAULT_TOLERANT_NODES_MIN),
            )
