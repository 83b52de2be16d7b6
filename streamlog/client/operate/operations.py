"""The methods of `Admin` that take nodes out of service and move partitions.

A change is committed when its call returns. The nodes then copy replicas and transfer leadership in
the background, which `list_moves`, `describe_topic` and `describe_cluster` show. Repeating a change
does nothing. Even so, the client retries after an indefinite error only if that cannot undo someone
else's change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from streamlog.client.arguments import (
    check_text,
    checked_list,
    checked_uint32,
    checked_uint32_list,
    topic_name,
)
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import ClientError
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.v1 import admin_service_pb2 as pb
from streamlog.v1 import log_service_pb2
from streamlog.v1.log_service_pb2 import GetMetadataRequest, GetMetadataResponse

PROGRESS_TIMEOUT_MS: Final = 2_000.0
"""How long `list_moves` waits for a partition's leader to report the progress of its move.

After that, the move is listed without its progress.
"""


class NodeCondition(StrEnum):
    """Whether an operator has set a node to be active, in maintenance, or draining its replicas."""

    ACTIVE = "active"
    """The node is in normal service."""
    MAINTENANCE = "maintenance"
    """The node is being prepared for a restart or a stop.

    It keeps its replicas, gets no new ones, and leads only the partitions that no other node can lead.
    """
    DRAINING = "draining"
    """The node's replicas are being moved to other nodes, and it gets no new ones.

    It is drained when it has no replicas left.
    """


_PROTO_BY_NODE_CONDITION: Final[Mapping[NodeCondition, log_service_pb2.NodeCondition]] = {
    NodeCondition.ACTIVE: log_service_pb2.NODE_CONDITION_UNSPECIFIED,
    NodeCondition.MAINTENANCE: log_service_pb2.NODE_CONDITION_MAINTENANCE,
    NodeCondition.DRAINING: log_service_pb2.NODE_CONDITION_DRAINING,
}
_NODE_CONDITION_BY_PROTO: Final = {
    int(number): condition for condition, number in _PROTO_BY_NODE_CONDITION.items()
}


def _checked_node_condition(name: NodeCondition | str) -> NodeCondition:
    try:
        return NodeCondition(name)
    except ValueError:
        allowed_conditions = ", ".join(NodeCondition)
        raise ValueError(f"condition is {name!r}; allowed are {allowed_conditions}") from None


def node_condition_from_proto(number: int) -> NodeCondition:
    """Convert a protobuf enum value to a `NodeCondition`. An unknown value counts as active."""
    return _NODE_CONDITION_BY_PROTO.get(number, NodeCondition.ACTIVE)


@dataclass(frozen=True, slots=True)
class PartitionAssignment:
    """The nodes that should hold the replicas of a partition.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        node_ids: 1 to 7 different nodes. The first is the preferred leader.
    """

    topic: str
    partition: int
    node_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ReplicaCopy:
    """A new replica that is catching up with its leader.

    Attributes:
        node_id: The id of the node that receives the replica.
        end_offset: The offset below which the replica has everything on disk. While the whole log
            is being copied, it is the offset up to which the log has been sent.
    """

    node_id: int
    end_offset: int


@dataclass(frozen=True, slots=True)
class PartitionMove:
    """A partition that is being moved to other nodes.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        node_ids: The nodes that should hold it, with the preferred leader first.
        leaving_node_ids: The nodes that keep a replica until the move is done.
        leader_node_id: The id of the leader's node, or 0 if no leader is known.
        progress_known: Whether the leader has reported the following three fields.
        start_offset: The start of the leader's log.
        end_offset: The end of the leader's log.
        copies: The new replicas that do not vote yet. If there are none, all have nearly caught up
            and the move will finish soon.
    """

    topic: str
    partition: int
    node_ids: tuple[int, ...]
    leaving_node_ids: tuple[int, ...]
    leader_node_id: int
    progress_known: bool
    start_offset: int
    end_offset: int
    copies: tuple[ReplicaCopy, ...]

    def share_of(self, copy: ReplicaCopy) -> float:
        """Return how much of the leader's log a new replica has.

        Args:
            copy: One of `copies`.

        Returns:
            A fraction from 0.0 to 1.0.
        """
        leader_offset_count = self.end_offset - self.start_offset
        if leader_offset_count <= 0:
            return 1.0
        return min(1.0, max(0.0, (copy.end_offset - self.start_offset) / leader_offset_count))


class ClusterAdminMethods:
    """The methods of `Admin` that take nodes in and out of service, and move partitions between them."""

    _metadata: ClusterMetadata

    # Nodes.

    async def set_node_condition(
        self,
        node_id: int,
        condition: NodeCondition | str,
        *,
        replacement_node_id: int = 0,
        force: bool = False,
        validate_only: bool = False,
        whole_host: bool = False,
    ) -> int:
        """Take a node out of service, or return it to service.

        Args:
            node_id: The id of the node, as `describe_cluster` reports it.
            condition: "active", "maintenance" or "draining".
            replacement_node_id: With "draining", the node that takes over all its replicas. By
                default the cluster chooses a node for each.
            force: If True, proceed even if partitions could be left without a majority. By default
                the request is refused with the reason MAJORITY_AT_RISK.
            validate_only: If True, check the request but change nothing.
            whole_host: If True, apply the request to all nodes on this node's host together.

        Returns:
            The number of replicas that are assigned to the node or not yet deleted from it.
        """
        response = await self._metadata.call_any_node(
            pb.SetNodeConditionRequest(
                node_id=checked_uint32("node_id", node_id),
                condition=_PROTO_BY_NODE_CONDITION[_checked_node_condition(condition)],
                replacement_node_id=checked_uint32("replacement_node_id", replacement_node_id),
                force=force,
                validate_only=validate_only,
                whole_host=whole_host,
            ),
            pb.SetNodeConditionResponse,
            idempotent=validate_only,
        )
        return response.replica_count

    async def drain_node(
        self,
        node_id: int,
        *,
        replacement_node_id: int = 0,
        force: bool = False,
        validate_only: bool = False,
        whole_host: bool = False,
    ) -> int:
        """Start moving all replicas off a node, and give it no new ones.

        Args:
            node_id: The id of the node, as `describe_cluster` reports it.
            replacement_node_id: The node that takes over all its replicas. By default the cluster
                chooses a node for each.
            force: If True, proceed even if partitions could be left without a majority. By default
                the request is refused with the reason MAJORITY_AT_RISK.
            validate_only: If True, check the request but change nothing.
            whole_host: If True, apply the request to all nodes on this node's host together.

        Returns:
            The number of replicas that the node still holds. It is drained when a repeated call
                returns 0.
        """
        return await self.set_node_condition(
            node_id,
            NodeCondition.DRAINING,
            replacement_node_id=replacement_node_id,
            force=force,
            validate_only=validate_only,
            whole_host=whole_host,
        )

    async def begin_maintenance(
        self,
        node_id: int,
        *,
        force: bool = False,
        validate_only: bool = False,
        whole_host: bool = False,
    ) -> None:
        """Move leadership away from a node that is about to stop. It keeps its replicas.

        Args:
            node_id: The id of the node, as `describe_cluster` reports it.
            force: If True, proceed even if a partition or the metadata would have no majority
                without the node. By default the request is refused with the reason
                MAJORITY_AT_RISK.
            validate_only: If True, check the request but change nothing.
            whole_host: If True, apply the request to all nodes on this node's host together.
        """
        await self.set_node_condition(
            node_id,
            NodeCondition.MAINTENANCE,
            force=force,
            validate_only=validate_only,
            whole_host=whole_host,
        )

    async def return_to_service(
        self, node_id: int, *, validate_only: bool = False, whole_host: bool = False
    ) -> None:
        """End a node's maintenance or draining. Replicas that it gave away do not move back.

        Args:
            node_id: The id of the node, as `describe_cluster` reports it.
            validate_only: If True, check the request but change nothing.
            whole_host: If True, apply the request to all nodes on this node's host together.
        """
        await self.set_node_condition(
            node_id, NodeCondition.ACTIVE, validate_only=validate_only, whole_host=whole_host
        )

    async def remove_node(self, node_id: int, *, validate_only: bool = False) -> None:
        """Remove a node from the cluster permanently. Its id can never be used again.

        Removing a node that has already been removed is not an error.

        Args:
            node_id: The id of the node, as `describe_cluster` reports it.
            validate_only: If True, check the request but change nothing.

        Raises:
            ClientError: The reason is NODE_IN_USE while the node holds replicas, is a controller or
                still votes on the metadata.
        """
        await self._metadata.call_any_node(
            pb.RemoveNodeRequest(
                node_id=checked_uint32("node_id", node_id), validate_only=validate_only
            ),
            pb.RemoveNodeResponse,
            idempotent=True,
        )

    async def set_controllers(
        self, node_ids: Sequence[int], *, validate_only: bool = False
    ) -> None:
        """Choose the nodes that vote on the cluster's metadata.

        The change takes effect shortly afterwards. `ClusterDescription.metadata_voter_node_ids`
        shows the current voters.

        Args:
            node_ids: The ids of 1 to 7 nodes. Prefer 1, 3 or 5.
            validate_only: If True, check the request but change nothing.
        """
        await self._metadata.call_any_node(
            pb.SetControllersRequest(
                node_ids=checked_uint32_list("node_ids", node_ids), validate_only=validate_only
            ),
            pb.SetControllersResponse,
            idempotent=validate_only,
        )

    async def raise_cluster_version(self, version: int = 0, *, validate_only: bool = False) -> int:
        """Enable the features of a newer release, once all nodes run it.

        Afterwards the nodes cannot return to the previous release. Repeating the call changes
        nothing.

        Args:
            version: The new cluster version. The default, 0, is the newest that all nodes support.
            validate_only: If True, check the request but change nothing.

        Returns:
            The cluster version after the change.
        """
        response = await self._metadata.call_any_node(
            pb.RaiseClusterVersionRequest(
                version=checked_uint32("version", version), validate_only=validate_only
            ),
            pb.RaiseClusterVersionResponse,
            idempotent=True,
        )
        return response.cluster_version

    # Partitions.

    async def move_partitions(
        self,
        assignments: Iterable[PartitionAssignment],
        *,
        force: bool = False,
        validate_only: bool = False,
    ) -> None:
        """Start moving partitions to other nodes. Either all moves are accepted, or none.

        `list_moves` reports their progress.

        Args:
            assignments: The new nodes of 1 to 1,000 partitions.
            force: If True, proceed even if a partition has no known live majority, as after a
                forced recovery.
            validate_only: If True, check the request but change nothing.
        """
        checked_assignments = checked_list(
            "assignments", assignments, "a list of PartitionAssignment"
        )
        for assignment in checked_assignments:
            if not isinstance(assignment, PartitionAssignment):
                raise TypeError(f"an assignment is {assignment!r}; give a PartitionAssignment")
        await self._metadata.call_any_node(
            pb.MovePartitionsRequest(
                assignments=[
                    pb.PartitionAssignment(
                        topic=topic_name(assignment.topic),
                        partition=checked_uint32("partition", assignment.partition),
                        node_ids=checked_uint32_list("node_ids", assignment.node_ids),
                    )
                    for assignment in checked_assignments
                ],
                force=force,
                validate_only=validate_only,
            ),
            pb.MovePartitionsResponse,
            idempotent=validate_only,
        )

    async def set_replication_factor(
        self, topic: str, replication_factor: int, *, validate_only: bool = False
    ) -> list[PartitionAssignment]:
        """Change the number of replicas of every partition of a topic.

        Args:
            topic: The name of the topic.
            replication_factor: The number of replicas per partition, 1 to 7.
            validate_only: If True, check the request but change nothing.

        Returns:
            The new nodes of each partition. The replicas are copied in the background.

        Raises:
            TopicUnknown: The topic does not exist.
        """
        check_text(topic=topic)
        response = await self._metadata.call_any_node(
            pb.SetReplicationFactorRequest(
                topic=topic,
                replication_factor=checked_uint32("replication_factor", replication_factor),
                validate_only=validate_only,
            ),
            pb.SetReplicationFactorResponse,
            idempotent=validate_only,
        )
        return [
            PartitionAssignment(topic, partition.partition, tuple(partition.replica_node_ids))
            for partition in response.topic.partitions
        ]

    async def rebalance(
        self, *, moves_max: int = 0, validate_only: bool = False
    ) -> list[PartitionAssignment]:
        """Start moving replicas so that all nodes hold about the same number.

        Args:
            moves_max: The most partitions to move, 1 to 1,000. The default, 0, means 100.
            validate_only: If True, return the plan but move nothing.

        Returns:
            The new nodes of each partition that moves. The list is empty if the cluster is
                balanced.
        """
        response = await self._metadata.call_any_node(
            pb.RebalanceRequest(
                moves_max=checked_uint32("moves_max", moves_max), validate_only=validate_only
            ),
            pb.RebalanceResponse,
            idempotent=validate_only,
        )
        return [
            PartitionAssignment(assignment.topic, assignment.partition, tuple(assignment.node_ids))
            for assignment in response.assignments
        ]

    async def list_moves(self, *, progress: bool = True) -> list[PartitionMove]:
        """List the partitions that are being moved.

        Args:
            progress: If True (the default), also ask each partition's leader how far the move is.
                If a leader does not answer, `progress_known` is False.

        Returns:
            The moves, sorted by topic and partition.
        """
        response = await self._metadata.call_any_node(
            pb.ListMovesRequest(), pb.ListMovesResponse, idempotent=True
        )
        moves = {(move.topic, move.partition): _move_from_proto(move) for move in response.moves}
        leader_node_ids = dict.fromkeys(
            move.leader_node_id for move in moves.values() if progress and not move.progress_known
        )
        live_nodes = await fetch_live_nodes(self._metadata) if any(leader_node_ids) else {}
        for reported_moves in await asyncio.gather(
            *(
                self._list_moves_at_node(address)
                for address, node_id in live_nodes.items()
                if node_id in leader_node_ids
            )
        ):
            moves |= {
                key: move
                for move in reported_moves
                if (key := (move.topic, move.partition)) in moves and move.progress_known
            }
        return [moves[key] for key in sorted(moves)]

    async def _list_moves_at_node(self, address: str) -> list[PartitionMove]:
        """Ask one node for the partitions that are being moved. Return [] if it does not answer."""
        try:
            response = await self._metadata.connections.to(address).unary(
                pb.ListMovesRequest(), pb.ListMovesResponse, PROGRESS_TIMEOUT_MS
            )
        except ClientError:
            return []
        return [_move_from_proto(move) for move in response.moves]


def _move_from_proto(move: pb.PartitionMove) -> PartitionMove:
    return dataclass_from_proto(
        PartitionMove,
        move,
        copies=tuple(dataclass_from_proto(ReplicaCopy, copy) for copy in move.copies),
    )


async def fetch_live_nodes(metadata: ClusterMetadata) -> dict[str, int]:
    """Return the id of each live node, by its address. This needs no permission. Raises ClientError."""
    metadata_response = await metadata.call_any_node(
        GetMetadataRequest(), GetMetadataResponse, idempotent=True
    )
    return {node.address: node.node_id for node in metadata_response.nodes if node.live}
