"""Collects the state of a node's replicas, for scrapes and readiness checks.

A node may hold ten thousand replicas and must keep answering heartbeats, so the survey yields to
the event loop. Its parts may therefore be a few milliseconds apart.

A follower measures its lag against the last commit offset that its leader reported in the current
term. Its lag is unknown until the first report. That comes soon, because a new leader appends an
entry at once.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from replication.multiraft.group import RaftGroup
from replication.multiraft.host import MultiRaft
from replication.raft.effects import Role
from replication.types import METADATA_GROUP, NodeId, Position
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.membership_steps import LAG_OFFSETS_MAX
from streamlog.partitions.cleaning_status import CleaningStatus
from streamlog.partitions.tiering.service import TierStatus
from streamlog.partitions.transaction_status import TransactionStatus, transaction_status
from streamlog.storage.group.group_log import GroupLog

GROUPS_PER_YIELD: Final = 200
"""The number of Raft groups to visit before yielding to the event loop."""
LAGGING_PARTITIONS_SHOWN_MAX: Final = 50
"""The most partitions whose lag is reported individually."""

PartitionKey = tuple[int, int]
"""A topic id and a partition number."""


@dataclass(slots=True)
class DiskUsage:
    """The disk usage of one topic's replicas on this node."""

    replicas: int = 0
    size_bytes: int = 0
    segments: int = 0


class ReplicaTierStatus(NamedTuple):
    """The tiered storage status of one replica, and whether that replica is the leader."""

    status: TierStatus
    is_leader: bool


@dataclass(slots=True)
class ReplicaSurvey:
    """The states, lag and disk usage of this node's partition replicas, for metrics and readiness.

    The counts exclude the replica of the cluster's metadata.

    Invariant: a replica is counted in exactly one of `led`, `followed`, `without_leader` and
    `failed`. `behind`, `unheard` and `installing` are subsets of `followed`.
    """

    led: int = 0
    """The number of replicas that this node leads and may serve."""
    followed: int = 0
    """The number of replicas whose leader is another live node."""
    without_leader: int = 0
    """The number of this node's replicas that have no working leader.

    Either no live leader is known, or this node was elected but is not established as leader yet.
    """
    failed: int = 0
    """The number of replicas that have stopped because of a damaged log or a bug."""
    installing: int = 0
    """The number of followers that are waiting for a snapshot install of the leader's log."""
    behind: int = 0
    """The number of followers that are more than LAG_OFFSETS_MAX behind the leader's commit offset."""
    unheard: int = 0
    """The number of followers whose leader has not reported its commit offset yet."""
    under_replicated: int = 0
    """The number of partitions led here with a replica that is down, empty or far behind.

    Far behind means by more than LAG_OFFSETS_MAX offsets.
    """
    missing: int = 0
    """The number of replicas that are assigned to this node but have not been created yet."""
    own_lag: dict[PartitionKey, int] = field(default_factory=dict)
    """The lag in offsets of each follower on this node that is behind its leader's commit offset."""
    lag_by_node: dict[NodeId, int] = field(default_factory=dict)
    """The lag in offsets of each other node, summed over the partitions that this node leads."""
    lag_of_led: dict[PartitionKey, int] = field(default_factory=dict)
    """The lag in offsets of the slowest follower of each partition that this node leads.

    A partition whose followers have all caught up has no entry.
    """
    use_by_topic: dict[int, DiskUsage] = field(default_factory=dict)
    metadata_use: DiskUsage = field(default_factory=DiskUsage)
    cleaning_by_topic: dict[int, list[CleaningStatus]] = field(default_factory=dict)
    """The cleaner's status for each replica, by topic id, for the topics that are cleaned."""
    tiers_by_topic: dict[int, list[ReplicaTierStatus]] = field(default_factory=dict)
    """The replicas of tiered partitions, by topic id."""
    transactions_by_topic: dict[int, list[TransactionStatus]] = field(default_factory=dict)
    """The transaction status of each partition led here that has had transactions, by topic id."""

    @property
    def replicas(self) -> int:
        """The number of replicas on this node."""
        return self.led + self.followed + self.without_leader + self.failed


async def survey_replicas(
    multi_raft: MultiRaft,
    cluster: Cluster,
    node_id: NodeId,
    cleaning_of: Callable[[RaftGroup], CleaningStatus | None],
    tier_of: Callable[[RaftGroup], TierStatus | None],
    wall_ms: int,
) -> ReplicaSurvey:
    """Collect the state, lag and disk usage of every replica on this node."""
    survey = ReplicaSurvey()
    lost_group_ids = {partition.group_id: None for partition in cluster.lost_replicas}
    live_node_ids = multi_raft.live_nodes()
    for visited_count, (group_id, group) in enumerate(list(multi_raft.groups.items()), start=1):
        if visited_count % GROUPS_PER_YIELD == 0:
            await asyncio.sleep(0)
            live_node_ids = multi_raft.live_nodes()
        if group_id == METADATA_GROUP:
            _add_disk_usage(group, survey.metadata_use)
            continue
        _add_disk_usage(group, survey.use_by_topic.setdefault(group.creation.topic_id, DiskUsage()))
        if (cleaning_status := cleaning_of(group)) is not None:
            survey.cleaning_by_topic.setdefault(group.creation.topic_id, []).append(cleaning_status)
        if (tier_status := tier_of(group)) is not None:
            tier_statuses = survey.tiers_by_topic.setdefault(group.creation.topic_id, [])
            tier_statuses.append(
                ReplicaTierStatus(tier_status, is_leader=group.role is Role.LEADER)
            )
        if group.role is Role.LEADER and (status := transaction_status(group, wall_ms)):
            survey.transactions_by_topic.setdefault(group.creation.topic_id, []).append(status)
        if group_id not in lost_group_ids:
            _count_replica_state(group, live_node_ids, survey)
    for visited_count, topic in enumerate(cluster.view.topics(), start=1):
        if visited_count % GROUPS_PER_YIELD == 0:
            await asyncio.sleep(0)
        for partition in topic.partitions:
            if partition.group_id in multi_raft.groups or partition.group_id in lost_group_ids:
                continue
            if partition.replica_on(node_id) is not None:
                survey.missing += 1
    return survey


def most_lagging_partitions(
    lags_by_partition: dict[PartitionKey, int],
) -> list[tuple[PartitionKey, int]]:
    """Return the LAGGING_PARTITIONS_SHOWN_MAX partitions with the largest lag, largest first."""
    return heapq.nlargest(
        LAGGING_PARTITIONS_SHOWN_MAX,
        lags_by_partition.items(),
        key=lambda partition_and_lag: (partition_and_lag[1], partition_and_lag[0]),
    )


def _count_replica_state(
    group: RaftGroup, live_node_ids: frozenset[NodeId], survey: ReplicaSurvey
) -> None:
    partition_key = (group.creation.topic_id, group.creation.partition)
    if group.failed is not None:
        survey.failed += 1
    elif group.role is Role.LEADER and group.is_established_leader:
        survey.led += 1
        _measure_follower_lag(group, partition_key, live_node_ids, survey)
    elif group.role is Role.LEADER or group.leader is None or group.leader not in live_node_ids:
        survey.without_leader += 1
    else:
        survey.followed += 1
        _measure_own_lag(group, partition_key, survey)


def _measure_own_lag(group: RaftGroup, partition_key: PartitionKey, survey: ReplicaSurvey) -> None:
    if group.is_installing or group.log.needs_install:
        survey.installing += 1
    lag = follower_lag(group)
    if lag is None:
        survey.unheard += 1
    elif lag:
        survey.own_lag[partition_key] = lag
        survey.behind += lag > LAG_OFFSETS_MAX


def follower_lag(group: RaftGroup) -> int | None:
    """Return how many committed offsets a follower lacks.

    Return None if the current leader has not reported its commit offset yet.
    """
    reported_commit = group.last_leader_commit
    if reported_commit is None or reported_commit[0] != group.term:
        return None
    return group.creation.offsets_between(group.log.end.end, reported_commit[1])


def _measure_follower_lag(
    group: RaftGroup,
    partition_key: PartitionKey,
    live_node_ids: frozenset[NodeId],
    survey: ReplicaSurvey,
) -> None:
    match_positions_by_replica = group.replica_progress()
    commit_end = group.commit_end
    max_lag = 0
    is_under_replicated = False
    for replica in group.membership.replicas():
        if replica.replica_id == group.replica_id:
            continue
        match_position = match_positions_by_replica.get(replica.replica_id, Position(0))
        lag = group.creation.offsets_between(match_position, commit_end)
        is_under_replicated = (
            is_under_replicated
            or replica.node_id not in live_node_ids
            or lag > LAG_OFFSETS_MAX
            or match_position == 0 < commit_end
        )
        if lag:
            max_lag = max(max_lag, lag)
            survey.lag_by_node[replica.node_id] = survey.lag_by_node.get(replica.node_id, 0) + lag
    survey.under_replicated += is_under_replicated
    if max_lag:
        survey.lag_of_led[partition_key] = max_lag


def _add_disk_usage(group: RaftGroup, disk_usage: DiskUsage) -> None:
    disk_usage.replicas += 1
    log = group.log
    if isinstance(log, GroupLog) and not log.needs_install:
        disk_usage.size_bytes += log.size_bytes
        disk_usage.segments += log.segment_count
