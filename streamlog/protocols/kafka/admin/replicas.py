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
"""A placeholder for the data directory, whose path node code does not know."""


def assigned_and_leaving_nodes(partition: Partition) -> list[NodeId]:
    """Return the nodes assigned to a partition, followed by those that a reassignment is removing."""
    return list({each.node_id: None for each in partition.replicas + partition.leaving})


def nodes_being_added(partition: Partition) -> list[NodeId]:
    """Return the nodes that a running reassignment is adding to a partition.

    This assumes that they are the most recently assigned nodes, because only the partition's leader knows
    how far each replica has caught up.
    """
    placed = partition.placed_offsets
    if not partition.moving or min(placed) == max(placed):
        return []
    return [node for node, at in zip(partition.node_ids, placed, strict=False) if at == max(placed)]


def to_native_assignment(
    topic: str, partition: int, nodes: Sequence[int]
) -> pb.PartitionAssignment:
    """Build the gRPC API's `PartitionAssignment`. Raises INVALID_REQUEST for a negative id or number."""
    if (lowest := min([partition, *nodes])) < 0:
        raise invalid_request_error(
            f"an assignment names {lowest}; partitions and nodes are not negative"
        )
    return pb.PartitionAssignment(topic=topic, partition=partition, node_ids=nodes)


async def describe_log_dirs(
    request: KafkaRequest[dirs.DescribeLogDirsRequest],
) -> dirs.DescribeLogDirsResponse:
    """Describe the replicas on this node."""
    call = pb.DescribeReplicasRequest()
    named = request.body.topics
    try:
        response = await request.call_native("DescribeReplicas", call, pb.DescribeReplicasResponse)
    except StreamlogError as error:
        return dirs.DescribeLogDirsResponse(error_code=kafka_error_code(error))
    wanted = {(each.topic, number) for each in named or () for number in each.partitions}
    shown = (r for r in response.replicas if named is None or (r.topic, r.partition) in wanted)
    topics = [
        dirs.DescribeLogDirsTopic(
            name, [dirs.DescribeLogDirsPartition(each.partition, each.size_bytes) for each in group]
        )
        for name, group in group_by(shown, lambda each: each.topic).items()
    ]
    result = dirs.DescribeLogDirsResult(0, LOG_DIR, topics, usable_bytes=response.disk_free_bytes)
    return dirs.DescribeLogDirsResponse(results=[result])


async def list_reassignments(
    parts: KafkaNodeServices, request: KafkaRequest[moves.ListPartitionReassignmentsRequest]
) -> moves.ListPartitionReassignmentsResponse:
    """List the partition reassignments in progress, including those not started by a Kafka client."""
    state = parts.cluster.view.state
    named = request.body.topics
    assert state is not None
    wanted = {(each.name, number) for each in named or () for number in each.partition_indexes}
    by_topic = group_by(state.moving.values(), lambda each: state.topics[each.topic_id].name)
    topics = [
        moves.OngoingTopicReassignment(name, shown)
        for name, group in by_topic.items()
        if (
            shown := [
                _describe_reassignment(p)
                for p in group
                if named is None or (name, p.number) in wanted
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
    parts: KafkaNodeServices,
    request: KafkaRequest[alter.AlterPartitionReassignmentsRequest],
) -> alter.AlterPartitionReassignmentsResponse:
    """Start the requested partition reassignments, and respond once the new assignments are committed.

    The replicas' data is copied afterwards.
    """
    topics = []
    for topic in request.body.topics:
        results = []
        for each in topic.partitions:
            results.append(result := alter.ReassignablePartitionResponse(each.partition_index))
            async with capture_error_in(result, ErrorCode.INVALID_REPLICA_ASSIGNMENT):
                if each.replicas is None:
                    raise invalid_request_error(
                        "a move cannot be cancelled: assign the former nodes again"
                    )
                wanted = to_native_assignment(topic.name, each.partition_index, each.replicas)
                if not request.body.allow_replication_factor_change:
                    _check_same_replication_factor(parts, wanted)
                call = pb.MovePartitionsRequest(assignments=[wanted])
                await request.call_native("MovePartitions", call, pb.MovePartitionsResponse)
        topics.append(alter.ReassignableTopicResponse(topic.name, results))
    return alter.AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=request.body.allow_replication_factor_change,
        responses=topics,
    )


def _check_same_replication_factor(
    parts: KafkaNodeServices, wanted: pb.PartitionAssignment
) -> None:
    topic = parts.cluster.view.topic(wanted.topic)
    partition = parts.cluster.view.partition(topic.topic_id, wanted.partition) if topic else None
    if partition and len(wanted.node_ids) != len(partition.replicas):
        raise StreamlogError(
            Reason.INVALID_REPLICATION_FACTOR,
            f"the assignment names {len(wanted.node_ids)} nodes, but the partition has"
            f" {len(partition.replicas)} replicas and the request allows no change of that number",
        )
