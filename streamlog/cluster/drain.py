"""Empties drained nodes and balances preferred leaders and replicas, on the metadata leader.

Only each node's condition is stored, not a plan. Each round finds the replicas that remain on
drained nodes and requests more moves, as long as fewer than MOVING_PARTITIONS_MAX are in progress in the
cluster. A new metadata leader therefore continues the work, and new partitions and returning nodes
are taken into account.

Replicas are balanced only if `balance.replicas` is on. Changing a preferred leader copies no data,
so preferred leaders are balanced unless `balance.leaders` is off. That happens a few at a time, and
only while every node is alive and in service and no partition is moving, because only then is an
imbalance permanent.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import Final

from replication.group import GroupHost
from replication.types import NodeId
from streamlog.cluster.executor import CommandExecutor
from streamlog.cluster.metadata.majorities import is_majority
from streamlog.cluster.metadata.records import Assignment, ReassignPartitions
from streamlog.cluster.metadata.relocation import MovePlanner, PlannedMove
from streamlog.cluster.metadata.state import MetadataState, NodeCondition, Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.live import LiveSettings

ROUND_MS: Final = 500
BALANCE_EVERY_ROUNDS: Final = 20
"""The number of the balancer's rounds between two checks whether leaders and replicas are balanced.

A round runs every `ROUND_MS`.
"""
MOVING_PARTITIONS_MAX: Final = 32
BALANCE_MOVES_MAX: Final = 16
"""The maximum number of replicas, or of preferred leaders, that are moved in one balancing step."""
EXECUTE_TIMEOUT_MS: Final = 5_000

_log = logging.getLogger(__name__)


def moves_to_assignments(
    state: MetadataState, moves: Sequence[PlannedMove]
) -> tuple[Assignment, ...]:
    """Convert planned partition moves to the `Assignment` list of a `ReassignPartitions` command."""
    return tuple(
        Assignment(state.topics[move.partition.topic_id].name, move.partition.number, move.node_ids)
        for move in moves
    )


class ClusterBalancer:
    """Reassigns partitions to empty drained nodes and to balance load. It acts on the metadata leader."""

    def __init__(
        self, settings: LiveSettings, view: ClusterView, host: GroupHost, executor: CommandExecutor
    ) -> None:
        self._settings = settings
        self._view = view
        self._group_host = host
        self._executor = executor
        self._round_count = 0
        self._topics_when_last_balanced: Mapping[int, Topic] | None = None
        """The metadata's `topics` mapping at the time when the preferred leaders were last found balanced.

        The search for leader moves is skipped while the metadata still has this same mapping.
        """

    async def run_round(self) -> None:
        """Plan the next partition moves for draining or balancing, and submit them to the metadata.

        Do nothing unless this node is the metadata leader.
        """
        state = self._view.state
        if state is None or not self._executor.is_leader:
            return
        self._round_count += 1
        command = self._plan_reassignment(state)
        if command is not None:
            await self._submit_reassignment(command)

    def _plan_reassignment(self, state: MetadataState) -> ReassignPartitions | None:
        """Return a command with the next partition moves, or None. Draining comes before balancing."""
        draining_node_ids = [
            node_id
            for node_id in sorted(state.nodes)
            if state.nodes[node_id].condition is NodeCondition.DRAINING
        ]
        dead_node_ids = state.dead_nodes(self._group_host.live_nodes())
        if draining_node_ids:
            moves = self._plan_drain_moves(state, draining_node_ids, dead_node_ids)
            if moves:
                return ReassignPartitions(moves_to_assignments(state, moves))
        if self._round_count % BALANCE_EVERY_ROUNDS or state.moving or dead_node_ids:
            return None
        if self._settings.current.balance_replicas:
            moves = MovePlanner(state).plan_balance(BALANCE_MOVES_MAX)
            return ReassignPartitions(moves_to_assignments(state, moves)) if moves else None
        moves = self._plan_leader_moves(state) if self._settings.current.balance_leaders else []
        return (
            ReassignPartitions(moves_to_assignments(state, moves), order_only=True)
            if moves
            else None
        )

    def _plan_leader_moves(self, state: MetadataState) -> list[PlannedMove]:
        """Plan changes of preferred leaders, unless a node is draining or in maintenance."""
        are_all_nodes_active = all(
            node.condition is NodeCondition.ACTIVE for node in state.nodes.values()
        )
        if not are_all_nodes_active or self._topics_when_last_balanced is state.topics:
            return []
        moves = MovePlanner(state).plan_leader_balance(BALANCE_MOVES_MAX)
        self._topics_when_last_balanced = None if moves else state.topics
        return moves

    @staticmethod
    def _plan_drain_moves(
        state: MetadataState, draining_node_ids: Sequence[NodeId], dead_node_ids: Sequence[NodeId]
    ) -> list[PlannedMove]:
        """Plan moves off the draining nodes, for the partitions that have a live majority."""
        planner = MovePlanner(state, dead_node_ids)
        moves: dict[int, PlannedMove] = {}
        for node_id in draining_node_ids:
            for partition in state.partitions_on_nodes(node_id):
                if len(state.moving) + len(moves) >= MOVING_PARTITIONS_MAX:
                    return list(moves.values())
                live_replica_count = sum(
                    replica_node_id not in dead_node_ids for replica_node_id in partition.node_ids
                )
                if (
                    partition.moving
                    or partition.group_id in moves
                    or partition.replica_on(node_id) is None
                    or not is_majority(live_replica_count, len(partition.replicas))
                ):
                    continue
                move = planner.plan_replacement(partition, node_id)
                if move is not None:
                    moves[partition.group_id] = move
        return list(moves.values())

    async def _submit_reassignment(self, command: ReassignPartitions) -> None:
        move_count = len(command.assignments)
        try:
            await self._executor.execute(command, EXECUTE_TIMEOUT_MS)
        except StreamlogError as error:
            _log.info("moves_postponed", extra={"moves": move_count, "reason": str(error)})
        else:
            if command.order_only:
                _log.info("preferred_leaders_evened", extra={"moves": move_count})
            else:
                _log.info("moves_begun", extra={"moves": move_count})
