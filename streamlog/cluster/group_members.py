"""Changes the members of the Raft groups that this node leads to those desired by the metadata.

A leader takes one step per round (`membership_steps`). A new leader or a restarted node continues
where the last one stopped, because the desired members are in the metadata and the actual members
are in the group's log.

In group 0 (the metadata), the controllers vote and every other registered node is a learner. A
removed node is neither. A node whose replica was lost gets a new replica id. A controller that a
forced recovery left out rejoins automatically, at first as a learner.

Only the partitions that the metadata marks as `moving` are examined. When a group has reached its
desired placement, its leader reports that to the metadata, which settles the move. Only then do the
former nodes delete their replicas. At most CONCURRENT_COPIES_MAX groups per node copy to new
replicas at a time, at the rate that `replication.multiraft.copy_rate` sets.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

from replication.errors import ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import gather_bounded
from replication.types import GroupId, Membership, NodeId, Replica
from streamlog.cluster.forwarding import CommandForwarder
from streamlog.cluster.membership_steps import RecentLogEnds, take_membership_step
from streamlog.cluster.metadata.records import SettledGroup, SettlePartitions
from streamlog.cluster.metadata.state import MetadataState, Partition
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import StreamlogError

ROUND_MS: Final = 200
CONCURRENT_COPIES_MAX: Final = 4
CONCURRENT_STEPS_MAX: Final = 16
MOVE_COMPLETION_TIMEOUT_MS: Final = 5_000

_log = logging.getLogger(__name__)


def desired_metadata_members(state: MetadataState) -> Membership:
    """Return the membership that the metadata's Raft group should have.

    The controllers are its voters, and all other registered nodes are learners.
    """
    initial_members = {
        replica.node_id: replica for replica in state.bootstrap_record.membership.voters
    }
    replicas_by_node = {
        node.node_id: Replica(node.metadata_replica_id, node.node_id, node.directory_id)
        for node in state.nodes.values()
    }
    # An initial member votes from the beginning, registered or not.
    voters = [
        replicas_by_node[node_id] if node_id in replicas_by_node else initial_members[node_id]
        for node_id in state.controllers
    ]
    learners = [
        replica for node_id, replica in replicas_by_node.items() if node_id not in state.controllers
    ]
    return Membership(
        tuple(sorted(voters)), (), tuple(sorted(learners)), version=state.members_version
    )


async def change_metadata_members(
    view: ClusterView, group: ReplicatedGroup, group_host: GroupHost
) -> None:
    """Move the metadata's Raft group towards its desired members while this node leads it.

    This runs until it is cancelled.
    """
    recent_log_ends = RecentLogEnds()
    while True:
        desired_membership = None if view.state is None else desired_metadata_members(view.state)
        is_target_reached = group.membership == desired_membership and group.membership_committed
        if desired_membership is None or is_target_reached or not group.is_established_leader:
            recent_log_ends = RecentLogEnds()
            await view.wait_for_change()  # also when a new leader has committed its first entry
            continue
        try:
            await take_membership_step(
                group, desired_membership, group_host.live_nodes(), recent_log_ends
            )
        except ReplicationError as error:
            _log.info("metadata_members_postponed", extra={"reason": str(error)})
        await asyncio.sleep(ROUND_MS / 1_000)


class PartitionMover:
    """Changes the Raft members of reassigned partitions that this node leads, until each move is done."""

    def __init__(self, view: ClusterView, host: GroupHost, forwarding: CommandForwarder) -> None:
        self._view = view
        self._group_host = host
        self._forwarder = forwarding
        self._recent_log_ends: dict[GroupId, RecentLogEnds] = {}
        """The recent log ends of the moving groups that this node led in the last round."""

    async def run(self) -> None:
        """Advance the moves of the partitions that this node leads, until cancelled."""
        while True:
            state = self._view.state
            if state is None or not state.moving:
                await self._view.wait_for_change()
                continue
            await self._run_round(state)
            await asyncio.sleep(ROUND_MS / 1_000)

    async def _run_round(self, state: MetadataState) -> None:
        """Take one membership step for each reassigned partition led here, and report finished moves."""
        live_node_ids = self._group_host.live_nodes()
        led_partitions = [
            (partition, group)
            for group_id in sorted(state.moving)
            if (group := self._group_host.groups.get(group_id)) is not None
            and group.is_established_leader
            for partition in (state.moving[group_id],)
        ]
        self._recent_log_ends = {
            partition.group_id: self._recent_log_ends.get(partition.group_id) or RecentLogEnds()
            for partition, _ in led_partitions
        }
        copy_count = 0
        move_steps = []
        for partition, group in led_partitions:
            may_start_copy = False
            if _needs_log_copy(partition, group) and _are_replicas_alive(partition, live_node_ids):
                copy_count += 1
                may_start_copy = copy_count <= CONCURRENT_COPIES_MAX
            move_steps.append(
                partial(
                    self._advance_move, partition, group, live_node_ids, may_begin=may_start_copy
                )
            )
        settled_groups = [
            group for group in await gather_bounded(move_steps, CONCURRENT_STEPS_MAX) if group
        ]
        if settled_groups:
            await self._report_completed_moves(settled_groups)

    async def _advance_move(
        self,
        partition: Partition,
        group: ReplicatedGroup,
        live_node_ids: frozenset[NodeId],
        *,
        may_begin: bool,
    ) -> SettledGroup | None:
        """Take the next step in changing a partition's Raft members to its assigned replicas.

        Return a completion report for the metadata leader if the move is finished, or else None.
        """
        desired_membership = partition.membership()
        try:
            recent_log_ends = self._recent_log_ends[partition.group_id]
            if not await take_membership_step(
                group, desired_membership, live_node_ids, recent_log_ends, may_begin=may_begin
            ):
                return None
        except ReplicationError as error:
            _log.info("move_postponed", extra={"group": partition.group_id, "reason": str(error)})
            return None
        replica_ids = tuple(voter.replica_id for voter in desired_membership.voters)
        return SettledGroup(
            partition.topic_id, partition.number, desired_membership.version, replica_ids
        )

    async def _report_completed_moves(self, settled_groups: Sequence[SettledGroup]) -> None:
        try:
            await self._forwarder.execute(
                SettlePartitions(tuple(settled_groups)), MOVE_COMPLETION_TIMEOUT_MS
            )
        except StreamlogError as error:
            _log.info("moves_not_settled_yet", extra={"reason": str(error)})
        else:
            _log.info("moves_settled", extra={"groups": len(settled_groups)})


def _needs_log_copy(partition: Partition, group: ReplicatedGroup) -> bool:
    """Return whether an assigned replica of the partition is not a voter yet, so must copy the log."""
    return any(not group.membership.is_voter(replica.replica_id) for replica in partition.replicas)


def _are_replicas_alive(partition: Partition, live_node_ids: frozenset[NodeId]) -> bool:
    return all(replica.node_id in live_node_ids for replica in partition.replicas)
