"""Tracks the progress of partition moves, node drains and changes of the controllers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from streamlog.model.command_failure import CommandFailed
from streamlog.model.text import format_count

if TYPE_CHECKING:
    from streamlog.client import (
        Admin,
        ClusterDescription,
        NodeDescription,
        PartitionAssignment,
        PartitionMove,
    )

PARTITIONS_SHOWN_MAX: Final = 2
"""How many partitions a progress line names."""
STALE_POLLS_MAX: Final = 20
"""How many polls may show an unexpected cluster state before a tracker reports a failure.

It then assumes that another operator made a different change. Before that, the node that answers
may simply be behind the node that accepted the change.
"""
WATCH_HINT: Final = "the cluster continues; watch it: streamlog partition moves --watch"


class MoveTracker:
    """Tracks partitions until they have moved to their assigned nodes."""

    def __init__(self, admin: Admin, wanted: Sequence[PartitionAssignment]) -> None:
        self._admin = admin
        self._pending_moves = {
            (assignment.topic, assignment.partition): assignment for assignment in wanted
        }
        self._total = len(self._pending_moves)
        self._wrong_placement_poll_counts: dict[tuple[str, int], int] = {}

    async def poll_progress(self) -> str | None:
        """Describe the remaining work, or return None if all partitions have arrived.

        Raises ClientError, or CommandFailed if somebody else moved one of them.
        """
        moves = {(move.topic, move.partition): move for move in await self._admin.list_moves()}
        for topic in dict.fromkeys(topic for topic, _partition in self._pending_moves):
            if any(key[0] == topic and key not in moves for key in self._pending_moves):
                await self._update_moves_of_topic(topic)
        if not self._pending_moves:
            return None
        moved_count = self._total - len(self._pending_moves)
        tracked_moves = [moves[key] for key in self._pending_moves if key in moves]
        return f"{moved_count} of {format_count(self._total, 'partition')} moved{_moves_in_progress_text(tracked_moves)}"

    async def _update_moves_of_topic(self, topic: str) -> None:
        from streamlog.client import TopicUnknown

        try:
            partitions = (await self._admin.describe_topic(topic)).partitions
        except TopicUnknown:  # The topic was deleted, so stop waiting for it.
            self._pending_moves = {
                key: pending_assignment
                for key, pending_assignment in self._pending_moves.items()
                if key[0] != topic
            }
            return
        for partition in partitions:
            key = (topic, partition.partition)
            assignment = self._pending_moves.get(key)
            if assignment is None or partition.moving:
                continue
            if partition.replica_node_ids == assignment.node_ids:
                del self._pending_moves[key]
                continue
            self._wrong_placement_poll_counts[key] = (
                self._wrong_placement_poll_counts.get(key, 0) + 1
            )
            if self._wrong_placement_poll_counts[key] >= STALE_POLLS_MAX:
                raise CommandFailed(
                    f"{topic}/{partition.partition} is on nodes "
                    f"{join_node_ids(partition.replica_node_ids)} and not on "
                    f"{join_node_ids(assignment.node_ids)}: somebody else moved it in the meantime"
                )


class DrainTracker:
    """Tracks a draining node, or its whole host, until it holds no replicas."""

    def __init__(self, admin: Admin, node_id: int, *siblings: int) -> None:
        """Track the drain of one node or, with the host's other nodes as `siblings`, of a whole host."""
        self._admin = admin
        self._node_id = node_id
        self._other_node_ids_of_host = siblings
        self._initial_replica_count: int | None = None
        self._not_draining_poll_count = 0

    async def poll_progress(self) -> str | None:
        """Describe the remaining work, or return None if the node is empty.

        Raises ClientError, or CommandFailed if somebody returned the node to service.
        """
        from streamlog.client import NodeCondition

        node = find_node(await self._admin.describe_cluster(), self._node_id)
        if node is None:
            return None
        if node.condition is not NodeCondition.DRAINING:
            self._not_draining_poll_count += 1
            if self._not_draining_poll_count >= STALE_POLLS_MAX:
                raise CommandFailed(
                    f"node {self._node_id} is no longer draining: somebody returned it to service"
                )
            return "nothing has moved yet"
        self._not_draining_poll_count = 0
        replica_count = await self._admin.drain_node(
            self._node_id,
            force=True,
            validate_only=True,
            whole_host=bool(self._other_node_ids_of_host),
        )
        if replica_count == 0:
            return None
        self._initial_replica_count = max(self._initial_replica_count or 0, replica_count)
        moves = [
            move
            for move in await self._admin.list_moves()
            if {self._node_id, *self._other_node_ids_of_host}.intersection(move.leaving_node_ids)
        ]
        moved_count = self._initial_replica_count - replica_count
        progress_suffix = (
            _moves_in_progress_text(moves)
            or "; nothing is moving: check that the nodes involved are running"
        )
        return f"{moved_count} of {format_count(self._initial_replica_count, 'replica')} moved{progress_suffix}"


class VoterTracker:
    """Tracks a change of controllers until the desired nodes are the metadata's voters."""

    def __init__(self, admin: Admin, wanted: list[int]) -> None:
        """Track the node ids in `wanted`, which must be in ascending order."""
        self._admin = admin
        self._desired_voters = wanted
        self._mismatch_poll_count = 0

    async def poll_progress(self) -> str | None:
        """Describe the remaining work, or return None if exactly the desired nodes vote.

        Raises ClientError, or CommandFailed if somebody else changed the controllers.
        """
        cluster = await self._admin.describe_cluster()
        configured_controllers = controllers_of(cluster)
        voters = list(cluster.metadata_voter_node_ids)
        if self._desired_voters == configured_controllers == voters:
            return None
        self._mismatch_poll_count = (
            self._mismatch_poll_count + 1 if self._desired_voters != configured_controllers else 0
        )
        if self._mismatch_poll_count >= STALE_POLLS_MAX:
            raise CommandFailed(
                f"the controllers are now set to {join_node_ids(configured_controllers)} and not "
                f"{join_node_ids(self._desired_voters)}: somebody else changed them in the meantime"
            )
        return f"the metadata's voters are {join_node_ids(voters)}, and should be {join_node_ids(self._desired_voters)}"


def controllers_of(cluster: ClusterDescription) -> list[int]:
    """Return the ids of the desired controllers, which may not all be voters yet."""
    return [node.node_id for node in cluster.nodes if node.controller]


def controllers_setting(cluster: ClusterDescription, node_ids: list[int]) -> str:
    """Return the value of the `controllers` setting for these nodes, ordered by id."""
    addresses = {node.node_id: node.address for node in cluster.nodes}
    return ",".join(
        f"{node_id}@{addresses[node_id]}" for node_id in sorted(node_ids) if node_id in addresses
    )


def reconfigure_instructions(controllers_value: str) -> str:
    """Return the instructions that the operator must follow after changing the controllers."""
    return (
        f"set controllers = {controllers_value} in the configuration of every node, and turn new.cluster off"
        " where it is on: a node that lists itself alone may form another cluster when its disk is"
        " lost"
    )


def find_node(cluster: ClusterDescription, node_id: int) -> NodeDescription | None:
    """Return the node, or None if it is not registered."""
    return next((node for node in cluster.nodes if node.node_id == node_id), None)


def move_progress_text(move: PartitionMove) -> str:
    """Describe the progress of a move, as in "node 4: 45%"."""
    if not move.progress_known:
        return "no leader" if move.leader_node_id == 0 else "not known"
    if not move.copies:
        return "members change"
    return ", ".join(f"node {copy.node_id}: {move.share_of(copy):.0%}" for copy in move.copies)


def _moves_in_progress_text(moves: Sequence[PartitionMove]) -> str:
    """Return a suffix for a progress line that names a few moving partitions, copying ones first."""
    shown_moves = sorted(moves, key=lambda move: not move.copies)[:PARTITIONS_SHOWN_MAX]
    move_texts = [
        f"{move.topic}/{move.partition} ({move_progress_text(move)})" for move in shown_moves
    ]
    return f"; under way: {', '.join(move_texts)}" if move_texts else ""


def join_node_ids(node_ids: Sequence[int]) -> str:
    """Join node ids with commas, or return "none"."""
    return ", ".join(map(str, node_ids)) or "none"
