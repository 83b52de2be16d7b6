"""Elects preferred leaders, and moves leadership off a node that stops or is out of service.

Every partition has a preferred leader. Placement spreads these over the nodes. After a node fails,
other nodes lead its partitions, and it leads nothing when it returns. Each node therefore checks
periodically what it leads, and hands a partition to its preferred leader if that node is alive and
nearly caught up. This needs no coordinator, and leadership cannot bounce, because only one node is
preferred.

A node that is in maintenance or drained leads only what no other node can lead. It hands over
leadership in rounds, and no node hands leadership to it.

Before a node stops, it hands over everything that it leads. Its clients then wait for a transfer,
which takes milliseconds, instead of an election timeout.

Invariant: leadership is handed only to a live voter that is at most LAG_OFFSETS_MAX offsets behind,
because the leader accepts no writes while its successor catches up.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import Final

from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import gather_bounded
from replication.types import METADATA_GROUP, GroupId, NodeId, Position, Replica
from streamlog.cluster.membership_steps import LAG_OFFSETS_MAX, transfer_leadership
from streamlog.cluster.metadata.state import NodeCondition
from streamlog.cluster.view import ClusterView

OUT_OF_SERVICE_CHECK_MS: Final = 500
NON_URGENT_TRANSFERS_MAX: Final = 8
"""The limit on concurrent leadership transfers, except during a shutdown.

Each transfer briefly pauses a partition.
"""
SHUTDOWN_TRANSFERS_MAX: Final = 64

_log = logging.getLogger(__name__)


class LeadershipHandover:
    """Hands the leadership of this node's Raft groups to other nodes."""

    def __init__(self, node_id: NodeId, view: ClusterView, host: GroupHost) -> None:
        self._node_id = node_id
        self._view = view
        self._group_host = host
        self._groups_ready_last_round: dict[GroupId, None] = {}
        """The Raft groups whose preferred leader was alive and caught up at the previous periodic check."""

    async def elect_preferred_leaders(self) -> int:
        """Transfer the partitions that this node leads to their preferred leaders. Return how many moved.

        A preferred leader must be alive and caught up in two consecutive calls, so a flapping node gets
        nothing.
        """
        ready_transfers = {
            group_id: (group, target)
            for group_id, group in self._locally_led_groups().items()
            if (target := self._preferred_leader_if_ready(group)) is not None
        }
        due_transfers = [
            ready_transfers[group_id]
            for group_id in ready_transfers
            if group_id in self._groups_ready_last_round
        ]
        self._groups_ready_last_round = dict.fromkeys(ready_transfers)
        transfer_results = await gather_bounded(
            [partial(transfer_leadership, group, [target]) for group, target in due_transfers],
            NON_URGENT_TRANSFERS_MAX,
        )
        if due_transfers:
            _log.info(
                "leaders_returned",
                extra={"moved": sum(transfer_results), "due": len(due_transfers)},
            )
        return sum(transfer_results)

    async def elect_preferred_leader(self, group: ReplicatedGroup) -> bool:
        """Hand a partition that this node leads to its preferred leader now, if that node is ready.

        Return whether the partition was handed over.
        """
        preferred_leader = (
            self._preferred_leader_if_ready(group) if group.is_established_leader else None
        )
        return preferred_leader is not None and await transfer_leadership(group, [preferred_leader])

    async def hand_over_if_out_of_service(self) -> None:
        """Try once to hand over every leadership, if this node is in maintenance or drained."""
        if self._is_in_service(self._node_id):
            return
        transfer_results = await gather_bounded(
            [partial(self.hand_over, group_id) for group_id in sorted(self._locally_led_groups())],
            NON_URGENT_TRANSFERS_MAX,
        )
        if any(transfer_results):
            _log.info("leaders_left_resting_node", extra={"moved": sum(transfer_results)})

    def _is_in_service(self, node_id: NodeId) -> bool:
        node = self._view.node(node_id)
        return node is None or node.condition is NodeCondition.ACTIVE

    async def hand_over_all(self, timeout_ms: int) -> int:
        """Try to transfer all of this node's Raft leaderships. Return how many groups it still leads.

        The metadata's group goes last, because clients ask for the new leaders while the others move.
        """
        group_ids = sorted(
            self._locally_led_groups(), key=lambda group_id: (group_id == METADATA_GROUP, group_id)
        )
        if not group_ids or not timeout_ms:
            return len(group_ids)
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                await gather_bounded(
                    [partial(self.hand_over, group_id) for group_id in group_ids],
                    SHUTDOWN_TRANSFERS_MAX,
                )
        except TimeoutError:
            pass  # The remaining groups elect new leaders after the stop.
        still_led_groups = self._locally_led_groups()  # It may have won other groups meanwhile.
        moved_count = sum(group_id not in still_led_groups for group_id in group_ids)
        _log.info(
            "leadership_handed_over", extra={"moved": moved_count, "left": len(still_led_groups)}
        )
        return len(still_led_groups)

    async def hand_over(self, group_id: GroupId) -> bool:
        """Transfer a Raft group's leadership from this node to another. Return whether that succeeded."""
        group = self._group_host.groups.get(group_id)
        if group is None or not group.is_established_leader:
            return False
        return await transfer_leadership(group, self._eligible_successors(group))

    def _locally_led_groups(self) -> dict[GroupId, ReplicatedGroup]:
        return {
            group_id: group
            for group_id, group in self._group_host.groups.items()
            if group.is_established_leader
        }

    def _preferred_leader_if_ready(self, group: ReplicatedGroup) -> NodeId | None:
        """Return the partition's preferred leader if that is another node that can take over now.

        Otherwise return None. The node must be alive, in service and nearly caught up.
        """
        creation = group.creation
        partition = self._view.partition(creation.topic_id, creation.partition)
        if partition is None or partition.group_id != creation.group_id:
            return None
        preferred_leader = partition.preferred_leader
        is_ready = (
            preferred_leader != self._node_id
            and preferred_leader in self._eligible_successors(group)
        )
        return preferred_leader if is_ready else None

    def _eligible_successors(self, group: ReplicatedGroup) -> list[NodeId]:
        """Return the other nodes that could take over as the group's leader, most caught up first.

        The order of equally good nodes depends on the group id, which spreads the leaderships.
        """
        live_node_ids = self._group_host.live_nodes()
        match_positions = group.replica_progress()
        log_end = group.log.end.end

        def match(replica: Replica) -> Position:
            return match_positions.get(replica.replica_id, Position(0))

        ready_replicas = [
            replica
            for replica in sorted(group.membership.voters, key=lambda voter: voter.node_id)
            if replica.node_id != self._node_id
            and replica.node_id in live_node_ids
            and self._is_in_service(replica.node_id)
            and group.creation.offsets_between(match(replica), log_end) <= LAG_OFFSETS_MAX
        ]
        rotation_index = group.creation.group_id % max(1, len(ready_replicas))
        rotated_replicas = [*ready_replicas[rotation_index:], *ready_replicas[:rotation_index]]
        return [replica.node_id for replica in sorted(rotated_replicas, key=match, reverse=True)]
