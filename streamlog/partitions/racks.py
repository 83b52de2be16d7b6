"""Redirects a reader that names a rack to a follower in that rack (KIP-392, ADR 34).

A follower that cannot serve a reader sends it back to the leader. If it returns soon after its
redirect, the leader serves it for a while and does not need to know why it returned. That also
covers a follower that only the reader cannot reach.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from math import inf
from typing import Final
from weakref import WeakKeyDictionary

from replication.group import GroupHost
from replication.tasks import TaskOwner
from replication.types import NodeId, Position, Replica
from streamlog.cluster.metadata.state import Node, NodeCondition
from streamlog.cluster.view import ClusterView
from streamlog.model.cluster_version import VERSION_WITH_KAFKA
from streamlog.model.settings.address import CLIENTS_LISTENER
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.watermarks import LAG_S_MAX, ServingFollower, WatermarkStream

QUICK_RETURN_S: Final = 120.0
"""How soon after its redirect to a follower a consumer must return for the leader to keep it.

The leader then serves that consumer itself for a while. The time is longer than clients wait for a
silent node, and shorter than Kafka's clients stay at a follower.
"""
FIRST_KEEP_AT_LEADER_S: Final = 1.0
KEEP_AT_LEADER_S: Final = 30.0


@dataclass(slots=True)
class _RedirectState:
    """When one reader of a partition was last sent to a follower, and how long it stays at the leader."""

    redirected_s: float | None = None
    keep_s: float = FIRST_KEEP_AT_LEADER_S
    kept_until_s: float = -inf
    in_sync_end: int = 0
    """A recent high watermark that a follower must have reached before readers are redirected to it.

    The current high watermark is not used, because under load a follower may never have it.
    """
    in_sync_s: float = -inf


@dataclass(slots=True)
class ReaderRedirects:
    """Remembers, for one consumer's stream or connection, when it was redirected to followers."""

    routes: WeakKeyDictionary[LocalPartition, _RedirectState] = field(
        default_factory=WeakKeyDictionary
    )
    refusals: int = 0
    """The number of responses that had an error for a Kafka client that names a rack."""


class RackRouter:
    """Redirects consumers to a follower in their own rack, and lets local followers serve consumers."""

    def __init__(
        self,
        node_id: int,
        view: ClusterView,
        host: GroupHost,
        calls: PartitionLeaderCalls,
        tasks: TaskOwner,
    ) -> None:
        self._node_id = node_id
        self._view = view
        self._host = host
        self._calls = calls
        self._tasks = tasks
        self._watermark_streams: dict[NodeId, WatermarkStream] = {}

    def choose_redirect_node(
        self,
        partition: LocalPartition,
        offset: int,
        rack: str,
        listener: str,
        reader_redirects: ReaderRedirects,
    ) -> Node | None:
        """Return the node in the consumer's rack that should serve it, or None if this leader should."""
        now_s = asyncio.get_running_loop().time()
        redirect_state = reader_redirects.routes.get(partition)
        if (
            redirect_state is None
            or now_s - (redirect_state.redirected_s or now_s) >= QUICK_RETURN_S
        ):
            redirect_state = reader_redirects.routes[partition] = _RedirectState()
        elif redirect_state.redirected_s is not None:
            redirect_state = reader_redirects.routes[partition] = _RedirectState(
                None, KEEP_AT_LEADER_S, now_s + redirect_state.keep_s
            )
        if now_s < redirect_state.kept_until_s or not partition.group.is_established_leader:
            return None
        rack_replicas = self._replicas_in_rack(rack, partition)
        if (
            not rack_replicas
            or self._includes_this_node(rack_replicas)
            or offset > partition.readable_end
        ):
            return None
        match_positions_by_replica = partition.group.replica_progress()
        live_node_ids = self._host.live_nodes()
        for replica, node in rack_replicas:
            if (
                node.node_id in live_node_ids
                and (listener == CLIENTS_LISTENER or listener in dict(node.listeners))
                and partition.creation.offset_at(
                    match_positions_by_replica.get(replica.replica_id, Position(0))
                )
                >= (redirect_state.in_sync_end or partition.readable_end)
            ):
                redirect_state.redirected_s = now_s
                return node
        if now_s - redirect_state.in_sync_s >= LAG_S_MAX:
            redirect_state.in_sync_end = partition.readable_end
            redirect_state.in_sync_s = now_s
        return None

    def watch_leader_position(
        self, partition: LocalPartition, rack: str
    ) -> tuple[ServingFollower, asyncio.Future[None]] | None:
        """Start polling the leader's high watermark, so that the local follower can serve consumers.

        Return the result of `WatermarkStream.follow`, or None if this node has no follower of the
        partition that can serve consumers in that rack.
        """
        leader = partition.group.leader
        if (
            leader is None
            or leader == self._node_id
            or leader not in self._host.live_nodes()
            or not self._includes_this_node(self._replicas_in_rack(rack, partition))
        ):
            return None
        stream = self._watermark_streams.get(leader)
        if stream is None or stream.is_closed:
            stream = WatermarkStream()
            channel = self._calls.connect(leader)
            if channel is None or not self._tasks.start(stream.run(channel), "watermarks"):
                return None
            self._watermark_streams[leader] = stream
        return stream.follow(partition)

    def may_serve(self, follower: ServingFollower, offset: int, rack: str) -> bool:
        """Return whether the local follower may serve a consumer in this rack at this offset.

        Check this before each read.
        """
        return follower.may_serve(offset) and self._includes_this_node(
            self._replicas_in_rack(rack, follower.partition)
        )

    def _includes_this_node(self, replicas: list[tuple[Replica, Node]]) -> bool:
        return any(node.node_id == self._node_id for _, node in replicas)

    def _replicas_in_rack(self, rack: str, partition: LocalPartition) -> list[tuple[Replica, Node]]:
        """Return the partition's replicas in a rack, except those being removed or on inactive nodes."""
        state = self._view.state
        partition_metadata = self._view.partition(partition.topic_id, partition.number)
        if (
            state is None
            or partition_metadata is None
            or state.cluster_version < VERSION_WITH_KAFKA
        ):
            return []
        return [
            (replica, node)
            for replica in partition_metadata.replicas
            if (node := state.nodes.get(replica.node_id))
            and node.rack == rack
            and node.condition is NodeCondition.ACTIVE
        ]
