"""Serves the methods of AdminService that change nodes, controllers and partition placement."""

from __future__ import annotations

from collections.abc import Sequence

from replication.group import GroupHost
from replication.ports import ComputeWorker
from replication.raft.effects import Role
from replication.types import NodeId, Position
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.hosts import nodes_of_host
from streamlog.cluster.metadata.moves import ASSIGNMENTS_MAX
from streamlog.cluster.metadata.records import Assignment
from streamlog.cluster.metadata.state import NodeCondition, Partition
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leaders import known_leader
from streamlog.partitions.orders import start_offset
from streamlog.protocols.native.metadata import MetadataService
from streamlog.v1 import admin_service_pb2 as pb

REBALANCE_MOVES_DEFAULT = 100


class OperationsService:
    """Serves the AdminService methods that drain and remove nodes, set controllers and move replicas.

    It delegates to `streamlog.cluster.operations`. Each method returns after its change is committed.
    """

    def __init__(
        self,
        node_id: int,
        cluster: Cluster,
        metadata: MetadataService,
        host: GroupHost,
        worker: ComputeWorker,
    ) -> None:
        self._node_id = node_id
        self._worker = worker
        self._cluster = cluster
        self._metadata = metadata
        self._host = host

    async def set_node_condition(
        self, request: pb.SetNodeConditionRequest
    ) -> pb.SetNodeConditionResponse:
        """Mark a node, or all nodes on its machine, as in service, in maintenance or draining."""
        try:
            condition = NodeCondition(request.condition)
        except ValueError:
            raise StreamlogError(
                Reason.INVALID_REQUEST, f"this node knows no condition {request.condition}"
            ) from None
        await self._cluster.operations.set_node_condition(
            NodeId(request.node_id),
            condition,
            replacement=NodeId(request.replacement_node_id),
            force=request.force,
            validate_only=request.validate_only,
            whole_host=request.whole_host,
        )
        state = self._cluster.view.state
        if state is None or (node := state.nodes.get(NodeId(request.node_id))) is None:
            return pb.SetNodeConditionResponse()
        nodes = nodes_of_host(state, node) if request.whole_host else [node]
        raft_groups = state.partitions_on_nodes(*(affected_node.node_id for affected_node in nodes))
        return pb.SetNodeConditionResponse(replica_count=len(raft_groups))

    async def remove_node(self, request: pb.RemoveNodeRequest) -> pb.RemoveNodeResponse:
        """Remove a node from the cluster's metadata."""
        await self._cluster.operations.remove_node(
            NodeId(request.node_id), validate_only=request.validate_only
        )
        return pb.RemoveNodeResponse()

    async def set_controllers(self, request: pb.SetControllersRequest) -> pb.SetControllersResponse:
        """Set which nodes are controllers, meaning the voters of the cluster metadata's Raft group."""
        await self._cluster.operations.set_controllers(
            [NodeId(node_id) for node_id in request.node_ids], validate_only=request.validate_only
        )
        return pb.SetControllersResponse()

    async def raise_cluster_version(
        self, request: pb.RaiseClusterVersionRequest
    ) -> pb.RaiseClusterVersionResponse:
        """Raise the cluster version after an upgrade, which enables the newer release's features."""
        version = await self._cluster.operations.raise_cluster_version(
            request.version, validate_only=request.validate_only
        )
        return pb.RaiseClusterVersionResponse(cluster_version=version)

    async def move_partitions(self, request: pb.MovePartitionsRequest) -> pb.MovePartitionsResponse:
        """Assign partitions to other nodes."""
        await self._cluster.operations.move_partitions(
            assignments_from_proto(request.assignments),
            force=request.force,
            validate_only=request.validate_only,
        )
        return pb.MovePartitionsResponse()

    async def set_replication_factor(
        self, request: pb.SetReplicationFactorRequest
    ) -> pb.SetReplicationFactorResponse:
        """Change the number of replicas of a topic's partitions."""
        topic = await self._cluster.operations.set_replication_factor(
            request.topic, request.replication_factor, validate_only=request.validate_only
        )
        return pb.SetReplicationFactorResponse(topic=self._metadata.topic_metadata(topic))

    async def list_moves(self, request: pb.ListMovesRequest) -> pb.ListMovesResponse:
        """List the partitions that are being moved."""
        del request
        state = self._cluster.view.state
        moving_partitions = [] if state is None else list(state.moving.values())
        moves = [self._describe_move(partition) for partition in moving_partitions]
        moves.sort(key=lambda move: (move.topic, move.partition))
        return pb.ListMovesResponse(moves=moves)

    def _describe_move(self, partition: Partition) -> pb.PartitionMove:
        topic = self._cluster.view.topic_by_id(partition.topic_id)
        leader = known_leader(self._host, self._node_id, partition.group_id)
        move = pb.PartitionMove(
            topic="" if topic is None else topic.name,
            partition=partition.number,
            node_ids=partition.node_ids,
            leaving_node_ids=[replica.node_id for replica in partition.leaving],
            leader_node_id=0 if leader is None else leader.node_id,
        )
        group = self._host.groups.get(partition.group_id)
        if group is None or group.role is not Role.LEADER:
            return move
        stored_ends = group.replica_progress()
        install_ends = group.install_progress
        move.progress_known = True
        offset_at = group.creation.offset_at
        move.start_offset, move.end_offset = start_offset(group), offset_at(group.log.end.end)
        for replica in partition.replicas:
            if not group.membership.is_voter(replica.replica_id):
                replica_id = replica.replica_id
                end = max(
                    stored_ends.get(replica_id, Position(0)),
                    install_ends.get(replica_id, Position(0)),
                )
                move.copies.add(node_id=replica.node_id, end_offset=offset_at(end))
        return move

    async def rebalance(self, request: pb.RebalanceRequest) -> pb.RebalanceResponse:
        """Move replicas to spread them evenly over the nodes. With `validate_only`, only plan that."""
        moves_max = request.moves_max or REBALANCE_MOVES_DEFAULT
        if moves_max > ASSIGNMENTS_MAX:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"moves_max is {moves_max}, it must be 1 to {ASSIGNMENTS_MAX}",
            )
        planned_moves = await self._cluster.operations.plan_balance(moves_max, self._worker)
        if planned_moves and not request.validate_only:
            await self._cluster.operations.move_partitions(planned_moves)
        return pb.RebalanceResponse(assignments=_assignments_to_proto(planned_moves))


def assignments_from_proto(messages: Sequence[pb.PartitionAssignment]) -> list[Assignment]:
    """Convert protobuf assignments to the form that metadata commands use."""
    return [
        Assignment(message.topic, message.partition, tuple(map(NodeId, message.node_ids)))
        for message in messages
    ]


def _assignments_to_proto(assignments: Sequence[Assignment]) -> list[pb.PartitionAssignment]:
    return [
        pb.PartitionAssignment(
            topic=assignment.topic, partition=assignment.partition, node_ids=assignment.node_ids
        )
        for assignment in assignments
    ]
