"""Serves DescribeLogDirs, ListPartitionReassignments and AlterPartitionReassignments."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from replication.types import NodeId
from streamlog.cluster.metadata.state import Partition
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.admin.entries import (
    capture_error_in,
    group_by,
    invalid_request_error,
)
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.messages import alter_partition_reassignments as alter
from streamlog.protocols.kafka.messages import describe_log_dirs as dirs
from streamlog.protocols.kafka.messages import list_partition_reassignments as moves
from streamlog.v1 import admin_service_pb2 as pb

LOG_DIR: Final = "/data"
"""The log directory that DescribeLogDirs reports to Kafka clients.

It is a placeholder, because this code does not know the real path of the data directory.
"""


def assigned_and_leaving_nodes(partition: Partition) -> list[NodeId]:
    """Return the nodes assigned to a partition, followed by those that a reassignment is removing."""
    return list({replica.node_id: None for replica in partition.replicas + partition.leaving})


def nodes_being_added(partition: Partition) -> list[NodeId]:
    """Return the nodes that a running reassignment is adding to a partition.

    This assumes that they are the most recently assigned nodes, because only the partition's leader knows
    how far each replica has caught up.
    """
    placed_offsets = partition.placed_offsets
    if not partition.moving or min(placed_offsets) == max(placed_offsets):
        return []
    return [
        node
        for node, placed_offset in zip(partition.node_ids, placed_offsets, strict=False)
        if placed_offset == max(placed_offsets)
    ]


def to_native_assignment(
    topic: str, partition: int, nodes: Sequence[int]
) -> pb.PartitionAssignment:
    """Build the gRPC API's `PartitionAssignment`. Raises INVALID_REQUEST for a negative id or number."""
    if (lowest_number := min([partition, *nodes])) < 0:
        raise invalid_request_error(
            f"an assignment names {lowest_number}; partitions and nodes are not negative"
        )
    return pb.PartitionAssignment(topic=topic, partition=partition, node_ids=nodes)


async def describe_log_dirs(
    request: KafkaRequest[dirs.DescribeLogDirsRequest],
) -> dirs.DescribeLogDirsResponse:
    """Describe the replicas on this node."""
    native_request = pb.DescribeReplicasRequest()
    requested_topics = request.body.topics
    try:
        response = await request.call_native(
            "DescribeReplicas", native_request, pb.DescribeReplicasResponse
        )
    except StreamlogError as error:
        return dirs.DescribeLogDirsResponse(error_code=kafka_error_code(error))
    requested_partitions = {
        (topic.topic, partition_number)
        for topic in requested_topics or ()
        for partition_number in topic.partitions
    }
    matching_replicas = (
        replica
        for replica in response.replicas
        if requested_topics is None or (replica.topic, replica.partition) in requested_partitions
    )
    topics = [
        dirs.DescribeLogDirsTopic(
            name,
            [
                dirs.DescribeLogDirsPartition(replica.partition, replica.size_bytes)
                for replica in topic_replicas
            ],
        )
        for name, topic_replicas in group_by(
            matching_replicas, lambda replica: replica.topic
        ).items()
    ]
    result = dirs.DescribeLogDirsResult(0, LOG_DIR, topics, usable_bytes=response.disk_free_bytes)
    return dirs.DescribeLogDirsResponse(results=[result])


async def list_reassignments(
    node_services: KafkaNodeServices, request: KafkaRequest[moves.ListPartitionReassignmentsRequest]
) -> moves.ListPartitionReassignmentsResponse:
    """List the partition reassignments in progress, including those not started by a Kafka client."""
    state = node_services.cluster.view.state
    requested_topics = request.body.topics
    assert state is not None
    requested_partitions = {
        (topic.name, partition_number)
        for topic in requested_topics or ()
        for partition_number in topic.partition_indexes
    }
    partitions_by_topic = group_by(
        state.moving.values(), lambda partition: state.topics[partition.topic_id].name
    )
    topics = [
        moves.OngoingTopicReassignment(name, reassignments)
        for name, moving_partitions in partitions_by_topic.items()
        if (
            reassignments := [
                _describe_reassignment(partition)
                for partition in moving_partitions
                if requested_topics is None or (name, partition.number) in requested_partitions
            ]
        )
    ]
    return moves.ListPartitionReassignmentsResponse(topics=topics)


def _describe_reassignment(partition: Partition) -> moves.OngoingPartitionReassignment:
    nodes = assigned_and_leaving_nodes(partition)
    return moves.OngoingPartitionReassignment(
        partition.number, nodes, nodes_being_added(partition), nodes[len(partition.replicas) :]
    )


async def alter_reassignments(
    node_services: KafkaNodeServices,
    request: KafkaRequest[alter.AlterPartitionReassignmentsRequest],
) -> alter.AlterPartitionReassignmentsResponse:
    """Start the requested partition reassignments, and respond once the new assignments are committed.

    The replicas' data is copied afterwards.
    """
    topics = []
    for topic in request.body.topics:
        results = []
        for partition in topic.partitions:
            results.append(result := alter.ReassignablePartitionResponse(partition.partition_index))
            async with capture_error_in(result, ErrorCode.INVALID_REPLICA_ASSIGNMENT):
                if partition.replicas is None:
                    raise invalid_request_error(
                        "a move cannot be cancelled: assign the former nodes again"
                    )
                assignment = to_native_assignment(
                    topic.name, partition.partition_index, partition.replicas
                )
                if not request.body.allow_replication_factor_change:
                    _check_same_replication_factor(node_services, assignment)
                native_request = pb.MovePartitionsRequest(assignments=[assignment])
                await request.call_native(
                    "MovePartitions", native_request, pb.MovePartitionsResponse
                )
        topics.append(alter.ReassignableTopicResponse(topic.name, results))
    return alter.AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=request.body.allow_replication_factor_change,
        responses=topics,
    )


def _check_same_replication_factor(
    node_services: KafkaNodeServices, assignment: pb.PartitionAssignment
) -> None:
    topic = node_services.cluster.view.topic(assignment.topic)
    partition = (
        node_services.cluster.view.partition(topic.topic_id, assignment.partition)
        if topic
        else None
    )
    if partition and len(assignment.node_ids) != len(partition.replicas):
        raise StreamlogError(
            Reason.INVALID_REPLICATION_FACTOR,
            f"the assignment names {len(assignment.node_ids)} nodes, but the partition has"
            f" {len(partition.replicas)} replicas and the request allows no change of that number",
        )
