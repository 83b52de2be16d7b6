"""Serves DescribeReplicas, which reports this node's replicas and problems without asking others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import asdict
from typing import Final, cast

from replication.group import GroupHost, ReplicatedGroup
from replication.ports import Clock, Disk
from replication.raft.effects import Role
from replication.types import METADATA_GROUP
from streamlog.cluster.local_replicas import PARTITION_GROUP_KIND
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.problems import NodeProblems
from streamlog.cluster.view import ClusterView
from streamlog.partitions.cleaning_status import CleaningStatus
from streamlog.partitions.orders import has_holes, start_offset
from streamlog.partitions.tiering.service import TierStatus
from streamlog.partitions.transaction_status import transaction_status
from streamlog.protocols.native.metadata import MetadataService
from streamlog.storage.damage import DamageReports
from streamlog.storage.group.group_log import GroupLog
from streamlog.v1 import admin_service_pb2 as pb

GROUPS_PER_TURN: Final = 200
"""The number of Raft groups to describe before yielding to the event loop."""
DAMAGED_RANGES_MAX: Final = 1_000
"""The maximum number of damaged ranges to list. Further ones are only counted."""


class ReplicaService:
    """Serves DescribeReplicas from the logs on this node's disk."""

    def __init__(
        self,
        node_id: int,
        metadata: MetadataService,
        view: ClusterView,
        host: GroupHost,
        disk: Disk,
        damage: DamageReports,
        problems: NodeProblems,
        cleaning_of: Callable[[ReplicatedGroup], CleaningStatus | None],
        clock: Clock,
        tier_of: Callable[[ReplicatedGroup], TierStatus | None],
    ) -> None:
        self._node_id = node_id
        self._metadata = metadata
        self._view = view
        self._host = host
        self._disk = disk
        self._damage = damage
        self._node_problems = problems
        self._cleaning_status_of = cleaning_of
        self._clock = clock
        self._tier_status_of = tier_of

    async def describe(self, request: pb.DescribeReplicasRequest) -> pb.DescribeReplicasResponse:
        """List replicas by topic and partition. Raises UNKNOWN_TOPIC, INVALID_TOPIC_NAME."""
        topic_id = self._metadata.find_topic(request.topic).topic_id if request.topic else None
        damaged_ranges = self._damaged_ranges(topic_id)
        get_security = self._node_problems.get_security
        return pb.DescribeReplicasResponse(
            node_id=self._node_id,
            disk_free_bytes=await self._disk.free_bytes(),
            replicas=[] if request.damage_only else await self._describe_replicas(topic_id),
            damaged_ranges=damaged_ranges[:DAMAGED_RANGES_MAX],
            damaged_range_count=len(damaged_ranges),
            problems=[
                pb.NodeProblem(name=name, detail=detail)
                for name, detail in self._node_problems.current.items()
            ],
            security=None if get_security is None else pb.NodeSecurity(**asdict(get_security())),
        )

    async def _describe_replicas(self, topic_id: int | None) -> list[pb.ReplicaDescription]:
        replicas = []
        for count, group in enumerate(list(self._host.groups.values()), start=1):
            if count % GROUPS_PER_TURN == 0:
                await asyncio.sleep(0)
            creation = group.creation
            if creation.kind != PARTITION_GROUP_KIND or topic_id not in {None, creation.topic_id}:
                continue
            topic = self._view.topic_by_id(creation.topic_id)
            if topic is not None:
                replicas.append(self._describe_replica(topic, group))
        return sorted(replicas, key=lambda replica: (replica.topic, replica.partition))

    def _damaged_ranges(self, topic_id: int | None) -> list[pb.DamagedRange]:
        """List the corrupt offset ranges on this node that are not repaired yet.

        Deleted topics are left out, because their files will be removed anyway.
        """
        ranges = []
        for damage in self._damage.unrepaired.values():
            group = self._host.groups.get(damage.group_id)
            if group is None or topic_id not in {None, group.creation.topic_id}:
                continue
            is_metadata = damage.group_id == METADATA_GROUP
            topic = self._view.topic_by_id(group.creation.topic_id)
            if topic is None and not is_metadata:
                continue
            ranges.append(
                pb.DamagedRange(
                    topic="" if is_metadata or topic is None else topic.name,
                    partition=group.creation.partition,
                    start_offset=group.creation.offset_at(damage.start),
                    end_offset=group.creation.offset_at(damage.end),
                    of_snapshot=damage.of_snapshot,
                )
            )
        return sorted(
            ranges,
            key=lambda damaged_range: (
                damaged_range.topic,
                damaged_range.partition,
                damaged_range.start_offset,
            ),
        )

    def _describe_replica(self, topic: Topic, group: ReplicatedGroup) -> pb.ReplicaDescription:
        log = cast("GroupLog", group.log)
        start = start_offset(group)
        cleaning_status = self._cleaning_status_of(group)
        tier_status = self._tier_status_of(group)
        transactions_status = transaction_status(group, self._clock.wall_ms())
        return pb.ReplicaDescription(
            topic=topic.name,
            partition=group.creation.partition,
            role=self._raft_role_to_proto(group),
            start_offset=start,
            end_offset=group.creation.offset_at(log.end.end),
            committed_end_offset=group.creation.offset_at(group.commit_end),
            size_bytes=log.size_bytes,
            segment_count=log.segment_count,
            end_term=log.end.term,
            lost=group.log.needs_install,
            dense_offsets=group.creation.slot_bits > 0,
            has_holes=topic.config.is_compacted or has_holes(group),
            cleaning=None
            if cleaning_status is None
            else pb.ReplicaCleaning(**asdict(cleaning_status)),
            tier=None if tier_status is None else pb.ReplicaTier(**asdict(tier_status)),
            transactions=None
            if transactions_status is None
            else pb.ReplicaTransactions(**asdict(transactions_status)),
        )

    def _raft_role_to_proto(self, group: ReplicatedGroup) -> pb.ReplicaRole:
        if group.role is Role.LEADER:
            return pb.REPLICA_ROLE_LEADER
        is_voter = group.membership.is_voter(group.creation.local_replica_id)
        return pb.REPLICA_ROLE_FOLLOWER if is_voter else pb.REPLICA_ROLE_LEARNER
