"""Finds the local partition that a request names, or raises an error that says why it cannot."""

from __future__ import annotations

from replication.errors import NotLeader
from replication.group import GroupHost
from replication.raft.effects import Role
from replication.types import GroupId
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leaders import known_leader
from streamlog.partitions.partition import LocalPartition
from streamlog.serving.caller_bound import CallerBoundService
from streamlog.serving.error_mapping import to_streamlog_error


class LocalPartitions(CallerBoundService):
    """Finds the `LocalPartition` for a topic and partition number, and creates it on first use."""

    def __init__(self, node_id: int, view: ClusterView, host: GroupHost) -> None:
        self._node_id = node_id
        self._view = view
        self._host = host
        self._partitions: dict[int, LocalPartition] = {}

    def find(self, topic_id: int, partition_number: int) -> LocalPartition:
        """Return the local replica.

        Raises UNKNOWN_TOPIC, PERMISSION_DENIED or UNKNOWN_PARTITION. If this node has no replica,
        raises NOT_LEADER, or LEADER_NOT_AVAILABLE while no leader is known.
        """
        topic = self._view.topic_by_id(topic_id)
        if topic is None:
            raise StreamlogError(Reason.UNKNOWN_TOPIC, f"no topic has the id {topic_id}")
        self.permit.require(topic_id)
        return self._find_in_topic(topic, partition_number)

    def _find_in_topic(self, topic: Topic, partition_number: int) -> LocalPartition:
        if not 0 <= partition_number < len(topic.partitions):
            raise StreamlogError(
                Reason.UNKNOWN_PARTITION,
                f"topic {topic.name!r} has no partition {partition_number}; it has 0 to "
                f"{len(topic.partitions) - 1}",
            )
        group_id = topic.partitions[partition_number].group_id
        group = self._host.groups.get(group_id)
        cached_partition = self._partitions.get(group_id)
        if cached_partition is not None and cached_partition.group is group:
            return cached_partition
        if cached_partition is not None:
            cached_partition.close()
            del self._partitions[group_id]
        if group is None:
            raise self._not_leader_error(group_id)
        partition = LocalPartition(group)
        self._partitions[group_id] = partition
        return partition

    def find_leader(self, topic_id: int, partition_number: int) -> LocalPartition:
        """Return the local replica, which must lead. Raises the same errors as `find`."""
        partition = self.find(topic_id, partition_number)
        if partition.group.role is not Role.LEADER:
            raise self._not_leader_error(partition.group.creation.group_id)
        return partition

    def find_leader_in_topic(self, topic: Topic, partition_number: int) -> LocalPartition:
        """Return the local replica of a topic's partition, or raise unless that replica is the leader.

        The caller must already have checked that the topic may be accessed.
        """
        partition = self._find_in_topic(topic, partition_number)
        if partition.group.role is not Role.LEADER:
            raise self._not_leader_error(partition.group.creation.group_id)
        return partition

    def to_client_error(self, partition: LocalPartition, error: BaseException) -> StreamlogError:
        """Translate an exception for a client, adding the leader's address to NOT_LEADER."""
        if isinstance(error, NotLeader):
            return self._not_leader_error(partition.group.creation.group_id)
        return to_streamlog_error(error)

    def cannot_serve_error(self, partition: LocalPartition) -> StreamlogError:
        """Return the error that ends a read because this node no longer leads or holds the partition."""
        if partition.removed or partition.group is not self._host.groups.get(
            partition.group.creation.group_id
        ):
            topic = self._view.topic_by_id(partition.topic_id)
            if topic is None:
                return StreamlogError(
                    Reason.UNKNOWN_TOPIC, f"the topic with the id {partition.topic_id} was deleted"
                )
        return self._not_leader_error(partition.group.creation.group_id)

    def close_if_replica_removed(self, group_id: GroupId) -> None:
        """Close the partition of this Raft group, if its replica was removed from this node."""
        partition = self._partitions.get(group_id)
        if partition is not None and self._host.groups.get(group_id) is not partition.group:
            del self._partitions[group_id]
            partition.close()

    def _not_leader_error(self, group_id: int) -> StreamlogError:
        leader = known_leader(self._host, self._node_id, group_id)
        address = None if leader is None else self._view.address_of(leader.node_id, self.listener)
        if leader is None or address is None:
            return StreamlogError(
                Reason.LEADER_NOT_AVAILABLE,
                f"no leader of group {group_id} is known: an election is under way",
                retry_after_ms=50,
            )
        return StreamlogError(
            Reason.NOT_LEADER,
            f"node {leader.node_id} at {address} leads group {group_id}",
            {
                "leader_node_id": str(leader.node_id),
                "leader_address": address,
                "leader_term": str(leader.term),
            },
        )
