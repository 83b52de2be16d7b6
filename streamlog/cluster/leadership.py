"""Elects preferred leaders after a failure, and moves leaders off a node that stops or is out of
service.

Every partition has a preferred leader, spread over the nodes when it was placed. After a failure
others lead, and the node that comes back leads nothing. So each node checks at an interval what it
leads, and hands it to the preferred leader when that one lives and has nearly everything. There is no
coordinator, and no ping-pong: only one node is preferred.

A node in maintenance, or one that is drained, leads only what no other node can lead: it hands over in
rounds, and no node hands over to it.

Before a node stops it hands over all it leads. Its clients then wait for a transfer (milliseconds)
and not for an election timeout.

Invariant: a partition is handed over only to a voter that lives and lacks at most LAG_MAX offsets,
because its leader takes nothing new while the other catches up.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import Final

from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import gather_bounded
from replication.types import METADATA_GROUP, GroupId, NodeId, Offset, Replica
from streamlog.cluster.membership_steps import LAG_MAX, transfer_leadership
from streamlog.cluster.metadata.state import NodeCondition
from streamlog.cluster.view import ClusterView

OUT_OF_SERVICE_CHECK_MS: Final = 500
RETURNS_CONCURRENT: Final = 8
"""It is not urgent, and each transfer holds a partition up for a moment."""
LEAVES_CONCURRENT: Final = 64

_log = logging.getLogger(__name__)


class Leadership:
    """Moves the leaderships of this node."""

    def __init__(self, node_id: NodeId, view: ClusterView, host: GroupHost) -> None:
        self._node_id, self._view, self._host = node_id, view, host
        self._ready: dict[GroupId, None] = {}
        """Groups whose preferred leader was ready in the last round."""

    async def elect_preferred_leaders(self) -> int:
        """One round; returns how many groups were handed over.

        A group is handed over when two rounds in a row find its preferred leader ready: a node
        that comes and goes gets nothing.
        """
        ready = {
            group_id: (group, target)
            for group_id, group in self._led().items()
            if (target := self._preferred_leader_of(group)) is not None
        }
        due = [ready[group_id] for group_id in ready if group_id in self._ready]
        self._ready = dict.fromkeys(ready)
        moved = await gather_bounded(
            [partial(transfer_leadership, group, [target]) for group, target in due],
            RETURNS_CONCURRENT,
        )
        if due:
            _log.info("leaders_returned", extra={"moved": sum(moved), "due": len(due)})
        return sum(moved)

    async def elect_preferred_leader(self, group: ReplicatedGroup) -> bool:
        """Hand a partition that this node leads to its preferred leader now, if that one is ready.

        Returns whether it was handed over.
        """
        target = self._preferred_leader_of(group) if group.established else None
        return target is not None and await transfer_leadership(group, [target])

    async def leave_out_of_service(self) -> None:
        """One round: a node in maintenance, or one that is drained, hands over all it leads."""
        if self._in_service(self._node_id):
            return
        moved = await gather_bounded(
            [partial(self.hand_over, group_id) for group_id in sorted(self._led())],
            RETURNS_CONCURRENT,
        )
        if any(moved):
            _log.info("leaders_left_resting_node", extra={"moved": sum(moved)})

    def _in_service(self, node_id: NodeId) -> bool:
        node = self._view.node(node_id)
        return node is None or node.condition is NodeCondition.ACTIVE

    async def leave(self, timeout_ms: int) -> int:
        """Hand over everything this node leads; returns how much it still leads at the end.

        The metadata goes last: clients ask for new leaders while the others move.
        """
        groups = sorted(self._led(), key=lambda group_id: (group_id == METADATA_GROUP, group_id))
        if not groups or not timeout_ms:
            return len(groups)
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                await gather_bounded(
                    [partial(self.hand_over, group_id) for group_id in groups], LEAVES_CONCURRENT
                )
        except TimeoutError:
            pass  # what is left is elected after the stop
        left = len(self._led())
        _log.info("leadership_handed_over", extra={"moved": len(groups) - left, "left": left})
        return left

    async def hand_over(self, group_id: GroupId) -> bool:
        """Hand one group over; whether it is led elsewhere now."""
        group = self._host.groups.get(group_id)
        if group is None or not group.established:
            return False
        return await transfer_leadership(group, self._successors(group))

    def _led(self) -> dict[GroupId, ReplicatedGroup]:
        return {
            group_id: group for group_id, group in self._host.groups.items() if group.established
        }

    def _preferred_leader_of(self, group: ReplicatedGroup) -> NodeId | None:
        """The preferred leader, if it is another node that is ready."""
        creation = group.creation
        placed = self._view.partition(creation.topic_id, creation.partition)
        if placed is None or placed.group_id != creation.group_id:
            return None
        preferred = placed.preferred_leader
        is_ready = preferred != self._node_id and preferred in self._successors(group)
        return preferred if is_ready else None

    def _successors(self, group: ReplicatedGroup) -> list[NodeId]:
        """Nodes that could lead: the one that has most first, spread where several have all."""
        live = self._host.live_nodes()
        progress = group.replica_progress()
        end = group.log.end.end

        def match(replica: Replica) -> Offset:
            return progress.get(replica.replica_id, Offset(0))

        ready = [
            replica
            for replica in sorted(group.membership.voters, key=lambda voter: voter.node_id)
            if replica.node_id != self._node_id
            and replica.node_id in live
            and self._in_service(replica.node_id)
            and end - match(replica) <= LAG_MAX
        ]
        turn = group.creation.group_id % max(1, len(ready))
        spread = [*ready[turn:], *ready[:turn]]
        return [replica.node_id for replica in sorted(spread, key=match, reverse=True)]
