"""Decides the desired placement of partitions: moves, replication factors and lost replicas.

A decision changes only the desired placement. The leader of the partition's Raft group then changes
the actual members by learners and joint consensus, and each step carries the assignment's version.
The leader reports completion with SettlePartitions. Until then, every replica that may still be
needed is kept (`leaving`).

Invariant: a partition is settled only by a report with the version of its current assignment. The
committed members are then exactly the desired ones, and no leader can return to an older
assignment.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from replication.runtime.machine import CommandDecision
from replication.types import NodeId, Position, Replica, ReplicaId
from streamlog.cluster.metadata.checks import REPLICATION_FACTOR_MAX, check_replication_factor
from streamlog.cluster.metadata.hosts import check_distinct_hosts, host_count
from streamlog.cluster.metadata.majorities import is_majority
from streamlog.cluster.metadata.nodes import find_node
from streamlog.cluster.metadata.records import (
    Assignment,
    PartitionsReassigned,
    PartitionsSettled,
    Reassignment,
    ReassignPartitions,
    Record,
    RenewReplica,
    SetReplicationFactor,
    SettlePartitions,
)
from streamlog.cluster.metadata.relocation import MovePlanner, nodes_in_service, undrained_nodes
from streamlog.cluster.metadata.replay import reassigned_partition, was_request_executed
from streamlog.cluster.metadata.state import MetadataState, NodeCondition, Partition, Topic
from streamlog.cluster.metadata.topics import find_topic
from streamlog.model.errors import Reason, StreamlogError

ASSIGNMENTS_MAX = 1_000
"""The most partitions that one command may reassign, which bounds the size of its metadata record."""
LEAVING_REPLICAS_MAX = 2 * REPLICATION_FACTOR_MAX
"""The most old replicas that a partition may have waiting for deletion until its move finishes.

A reassignment that would leave more behind is refused.
"""
_UNKNOWN_OFFSET = Position(0)


def reassign_partitions(
    state: MetadataState, command: ReassignPartitions
) -> CommandDecision[Record]:
    """Validate new replica assignments of partitions, and return the record that stores them.

    One invalid assignment refuses the whole command. The response has the partitions' new placement. A
    command with `order_only` skips the assignments that would do more than reorder the replicas.
    """
    if len(command.assignments) > ASSIGNMENTS_MAX:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"{len(command.assignments)} partitions at once, at most {ASSIGNMENTS_MAX} are allowed",
        )
    if was_request_executed(state, command.request_id):
        return CommandDecision(
            (), tuple(_find_partition(state, assignment) for assignment in command.assignments)
        )
    desired_partitions: dict[tuple[int, int], Partition] = {}
    reassignments: list[Reassignment] = []
    for assignment in command.assignments:
        partition = _find_partition(state, assignment)
        if command.order_only and not _is_only_reordering(partition, assignment):
            continue  # Another assignment came first.
        partition_key = (partition.topic_id, partition.number)
        if partition_key in desired_partitions:
            raise _invalid_assignment_error(assignment, "is named twice")
        _check_assigned_nodes(state, assignment, partition, command.dead_nodes, command.force)
        replicas = _replicas_for_nodes(state, partition, assignment.node_ids)
        desired_partitions[partition_key] = reassigned_partition(
            partition, replicas, _UNKNOWN_OFFSET
        )
        _check_leaving_replica_limit(desired_partitions[partition_key], assignment)
        if replicas != partition.replicas:
            reassignments.append(Reassignment(*partition_key, replicas))
    response = tuple(desired_partitions.values())
    if command.validate_only or not reassignments:
        return CommandDecision((), response)
    return CommandDecision(
        (PartitionsReassigned(tuple(reassignments), command.request_id),), response
    )


def set_replication_factor(
    state: MetadataState, command: SetReplicationFactor
) -> CommandDecision[Record]:
    """Return the record that adds or removes replicas of all partitions of a topic.

    The response is the topic with its new placement.
    """
    topic = find_topic(state, command.topic)
    if was_request_executed(state, command.request_id):
        return CommandDecision((), topic)
    eligible_nodes = undrained_nodes(state)
    check_replication_factor(
        command.replication_factor, len(eligible_nodes), host_count(eligible_nodes)
    )
    planner = MovePlanner(state, command.dead_nodes)
    partitions: list[Partition] = []
    reassignments: list[Reassignment] = []
    for partition in topic.partitions:
        move = planner.plan_replica_count(partition, command.replication_factor)
        if move is None:
            in_service_nodes = nodes_in_service(state, command.dead_nodes)
            hosts_or_nodes = (
                "hosts" if host_count(in_service_nodes) < len(in_service_nodes) else "nodes"
            )
            raise StreamlogError(
                Reason.INVALID_REPLICATION_FACTOR,
                f"{command.replication_factor} replicas of {command.topic}/{partition.number}:"
                f" only {host_count(in_service_nodes)} {hosts_or_nodes} are alive and in service:"
                " bring nodes back",
            )
        assignment = Assignment(topic.name, partition.number, move.node_ids)
        _check_assigned_nodes(state, assignment, partition, command.dead_nodes, force=False)
        replicas = _replicas_for_nodes(state, partition, move.node_ids)
        partitions.append(reassigned_partition(partition, replicas, _UNKNOWN_OFFSET))
        if replicas != partition.replicas:
            reassignments.append(Reassignment(topic.topic_id, partition.number, replicas))
    resized_topic = replace(topic, partitions=tuple(partitions))
    if command.validate_only or not reassignments:
        return CommandDecision((), resized_topic)
    return CommandDecision(
        (PartitionsReassigned(tuple(reassignments), command.request_id),), resized_topic
    )


def renew_replica(state: MetadataState, command: RenewReplica) -> CommandDecision[Record]:
    """Return the record that replaces a lost replica with a new one, under a new id on the same node.

    There is no record if the partition has no other replica to copy from, not even one that is moving
    away.
    """
    topic = state.topics.get(command.topic_id)
    if topic is None or command.partition >= len(topic.partitions):
        return CommandDecision((), None)
    partition = topic.partitions[command.partition]
    replica_ids = [replica.replica_id for replica in partition.replicas]
    if command.replica_id not in replica_ids or len(replica_ids) + len(partition.leaving) == 1:
        return CommandDecision((), None)
    new_replica_id = ReplicaId(partition.next_replica_id)
    replicas = tuple(
        replace(replica, replica_id=new_replica_id)
        if replica.replica_id == command.replica_id
        else replica
        for replica in partition.replicas
    )
    record = PartitionsReassigned((Reassignment(topic.topic_id, partition.number, replicas),))
    return CommandDecision((record,), None)


def settle_partitions(state: MetadataState, command: SettlePartitions) -> CommandDecision[Record]:
    """Return the record that marks partition moves as finished, as the partitions' leaders report.

    A report about an earlier assignment of a partition is ignored.
    """
    settled_partitions: dict[tuple[int, int], None] = {}
    for move_report in command.groups:
        topic = state.topics.get(move_report.topic_id)
        if topic is None or move_report.partition >= len(topic.partitions):
            continue
        partition = topic.partitions[move_report.partition]
        desired_replica_ids = tuple(sorted(replica.replica_id for replica in partition.replicas))
        if (
            partition.moving
            and move_report.version == partition.version
            and move_report.replica_ids == desired_replica_ids
        ):
            settled_partitions[(move_report.topic_id, move_report.partition)] = None
    return CommandDecision(
        (PartitionsSettled(tuple(settled_partitions)),) if settled_partitions else (), None
    )


# -- checks ---------------------------------------------------------------------------------------


def _find_partition(state: MetadataState, assignment: Assignment) -> Partition:
    topic: Topic = find_topic(state, assignment.topic)
    if not 0 <= assignment.partition < len(topic.partitions):
        raise StreamlogError(
            Reason.UNKNOWN_PARTITION,
            f"topic {assignment.topic!r} has no partition {assignment.partition}: 0 to"
            f" {len(topic.partitions) - 1}",
        )
    return topic.partitions[assignment.partition]


def _is_only_reordering(partition: Partition, assignment: Assignment) -> bool:
    return not partition.moving and sorted(partition.node_ids) == sorted(assignment.node_ids)


def _check_assigned_nodes(
    state: MetadataState,
    assignment: Assignment,
    partition: Partition,
    dead_node_ids: Collection[NodeId],
    force: bool,
) -> None:
    assigned_node_ids = assignment.node_ids
    if not 1 <= len(assigned_node_ids) <= REPLICATION_FACTOR_MAX or len(
        dict.fromkeys(assigned_node_ids)
    ) != len(assigned_node_ids):
        raise _invalid_assignment_error(
            assignment,
            f"is assigned to nodes {_format_node_ids(assigned_node_ids)}: 1 to {REPLICATION_FACTOR_MAX} different ones are"
            " needed",
        )
    current_node_ids = dict.fromkeys(
        replica.node_id for replica in (*partition.replicas, *partition.leaving)
    )
    for node_id in assigned_node_ids:
        node = find_node(state, node_id)
        if node_id in current_node_ids:
            continue
        if node_id in dead_node_ids:
            raise _invalid_assignment_error(
                assignment, f"cannot move to node {node_id}, which seems dead"
            )
        if node.condition is not NodeCondition.ACTIVE:
            raise _invalid_assignment_error(
                assignment, f"cannot move to node {node_id}, which is drained or in maintenance"
            )
    description = f"the replicas of {assignment.topic}/{assignment.partition}"
    check_distinct_hosts(state, description, assigned_node_ids, partition.node_ids)
    if force or sorted(assigned_node_ids) == sorted(partition.node_ids):
        return
    for description, member_node_ids in (
        ("present", partition.node_ids),
        ("new", assigned_node_ids),
    ):
        live_count = sum(node_id not in dead_node_ids for node_id in member_node_ids)
        if not is_majority(live_count, len(member_node_ids)):
            raise _majority_at_risk_error(
                assignment,
                f"only {live_count} of its {description} nodes {_format_node_ids(member_node_ids)} are alive",
            )


def _check_leaving_replica_limit(desired_partition: Partition, assignment: Assignment) -> None:
    if len(desired_partition.leaving) > LEAVING_REPLICAS_MAX:
        raise _invalid_assignment_error(
            assignment,
            f"has left {len(desired_partition.leaving)} replicas behind, at most {LEAVING_REPLICAS_MAX} are allowed:"
            " wait until the move is settled",
        )


def _replicas_for_nodes(
    state: MetadataState, partition: Partition, node_ids: Collection[NodeId]
) -> tuple[Replica, ...]:
    """Return the partition's replica on each of the nodes, with a new replica where a node has none.

    A replica that is being moved away is reused.
    """
    replicas_by_node: dict[NodeId, Replica] = {}
    for replica in (*partition.replicas, *reversed(partition.leaving)):
        replicas_by_node.setdefault(replica.node_id, replica)
    next_replica_id = partition.next_replica_id
    replicas: list[Replica] = []
    for node_id in node_ids:
        node_replica = replicas_by_node.get(node_id)
        if node_replica is None:
            node_replica = Replica(
                ReplicaId(next_replica_id), node_id, state.nodes[node_id].directory_id
            )
            next_replica_id += 1
        replicas.append(node_replica)
    return tuple(replicas)


def _format_node_ids(node_ids: Collection[NodeId]) -> str:
    return ", ".join(str(node_id) for node_id in node_ids) or "none"


def _invalid_assignment_error(assignment: Assignment, problem: str) -> StreamlogError:
    return StreamlogError(
        Reason.INVALID_REQUEST,
        f"{assignment.topic}/{assignment.partition} {problem}",
    )


def _majority_at_risk_error(assignment: Assignment, problem: str) -> StreamlogError:
    return StreamlogError(
        Reason.MAJORITY_AT_RISK,
        f"{assignment.topic}/{assignment.partition}: {problem}",
        {"topic": assignment.topic, "partition": str(assignment.partition)},
    )
