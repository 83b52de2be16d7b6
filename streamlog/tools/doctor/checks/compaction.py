"""Checks of the cleaner, which compacts topics, merges their batches and erases keys.

Each replica is cleaned by its own node, so each finding names a partition and a node. A replica
has at most one finding, which is that of its worst state.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from streamlog.model.errors import Reason
from streamlog.model.text import format_duration, format_size
from streamlog.tools.doctor.cleaning import (
    ReplicaCleaningState,
    cleaning_state,
    is_postponed_by_queue,
    postponement_reason,
    queues_holding_retention,
)
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command

if TYPE_CHECKING:
    from streamlog.client import ReplicaCleaning, ReplicaDescription

_ADVICE_BY_FAILURE: Final = {
    Reason.DISK_FULL.name: (
        "Free disk space on the node. A pass needs room for one more file of the topic's"
        " segment.bytes, and frees space only after it has written that file."
    ),
    Reason.CORRUPT_LOG.name: (
        "The replica is damaged, and must be repaired first. Follow the finding data_damaged."
    ),
    Reason.INVALID_BATCH.name: (
        "A producer stored a batch whose records cannot be decoded, so no replica can clean past it."
        " Find the batch with a consumer. Then produce the current values of the earlier keys again,"
        " and trim the partition past the batch."
    ),
}
_DEFAULT_FAILURE_ADVICE: Final = "Check the node's disk, and search its log for cleaning_failed."


def _replicas_in_state(
    cluster_facts: ClusterFacts, state: ReplicaCleaningState
) -> list[tuple[ReplicaDescription, ReplicaCleaning]]:
    """Return the replicas whose log cleaning is in this state, the longest overdue first."""
    matching_replicas = [
        (replica, replica.cleaning)
        for replica in cluster_facts.replicas
        if replica.cleaning and cleaning_state(replica) is state
    ]
    return sorted(
        matching_replicas,
        key=lambda replica_and_status: (
            -max(replica_and_status[1].due_ms, replica_and_status[1].postponed_ms)
        ),
    )


def _partition_name(replica: ReplicaDescription) -> str:
    return f"{replica.topic}/{replica.partition}"


def _cleaning_advice(node_id: int, cleaning_status: ReplicaCleaning) -> str:
    if cleaning_status.failure:
        advice = _ADVICE_BY_FAILURE.get(cleaning_status.failure_reason, _DEFAULT_FAILURE_ADVICE)
        return f"{advice} The cleaner tries again by itself."
    if cleaning_status.waits_for_transaction:
        return f"End the open transaction of {cleaning_status.waits_for_transaction}, which the pass waits for."
    if cleaning_status.partial_passes:
        return (
            f"Raise cleaner.memory.bytes on node {node_id}, and send it SIGHUP. The keys do not fit"
            " into the cleaner's memory, so it reads the partition several times."
        )
    return (
        f"Raise cleaner.bytes.per.second on node {node_id}, and send it SIGHUP. If the cleaner reads"
        " less than that already, the node's disk or CPU is the limit."
    )


def compaction_blocks_readers(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the leaders that refuse reads of older records because their compaction is too far behind."""
    for replica, cleaning_status in _replicas_in_state(
        cluster_facts, ReplicaCleaningState.BLOCKS_READERS
    ):
        failure_suffix = (
            f", and its cleaner fails: {cleaning_status.failure}" if cleaning_status.failure else ""
        )
        remedy = _cleaning_advice(replica.node_id, cleaning_status)
        if any(
            peer_replica.cleaning and not peer_replica.cleaning.refuses_readers
            for peer_replica in cluster_facts.partitions[replica.topic, replica.partition]
        ):
            remedy += (
                " Until the node has caught up, let other nodes lead"
                f" ({command('node maintenance', replica.node_id, 'on')})."
            )
        yield Symptom(
            f"node {replica.node_id} leads {_partition_name(replica)}, but refuses readers of older records"
            f" until it has caught up with its compaction{failure_suffix}",
            remedy,
            command("topic describe", replica.topic),
        )


def cleaner_failing(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the replicas whose last cleaning pass failed."""
    for replica, cleaning_status in _replicas_in_state(cluster_facts, ReplicaCleaningState.FAILING):
        yield Symptom(
            f"node {replica.node_id} cannot clean {_partition_name(replica)}: {cleaning_status.failure}",
            _cleaning_advice(replica.node_id, cleaning_status),
            command("topic describe", replica.topic),
        )


def cleaner_behind(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the replicas whose cleaning pass is long overdue."""
    for replica, cleaning_status in _replicas_in_state(cluster_facts, ReplicaCleaningState.BEHIND):
        yield Symptom(
            f"the cleaning of {_partition_name(replica)} on node {replica.node_id} has been due for"
            f" {format_duration(cleaning_status.due_ms)}, with {format_size(cleaning_status.uncleaned_bytes)} uncleaned"
            + (
                ", and the replica refuses readers of older records"
                if cleaning_status.refuses_readers
                else ""
            ),
            _cleaning_advice(replica.node_id, cleaning_status),
            command("topic describe", replica.topic),
        )


def compaction_postponed(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the partitions whose leader has long had to postpone starting a compaction."""
    for replica, cleaning_status in _replicas_in_state(
        cluster_facts, ReplicaCleaningState.POSTPONED
    ):
        holding_queues = (
            queues_holding_retention(replica.topic, cluster_facts.queues)
            if is_postponed_by_queue([replica])
            else []
        )
        yield Symptom(
            f"node {replica.node_id} has ordered no cleaning of {_partition_name(replica)} for"
            f" {format_duration(cleaning_status.postponed_ms)}, because {postponement_reason(cleaning_status, holding_queues)}",
            _postponement_advice(cleaning_status),
            command("queue describe", holding_queues[0]) if holding_queues else "",
        )


def _postponement_advice(cleaning_status: ReplicaCleaning) -> str:
    if cleaning_status.postponed_by == "queue":
        return (
            "Start more workers for that queue, or unset its hold.retention if it may skip values"
            " that were overwritten."
        )
    if cleaning_status.postponed_by == "tier":
        return (
            "Trim those records, let retention delete them, or set cleanup.policy back to delete."
        )
    if cleaning_status.postponed_by == "clock":
        return "Enable NTP on all machines, and start the nodes that are down."
    return "Start the nodes that are down, and check the network between the nodes."
