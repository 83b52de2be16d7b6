"""Plans where existing replicas move. It is pure and deterministic.

Each replica of a drained node goes to the most suitable node. It keeps its position in the
partition's replica list, so preferred leaderships move with it. Balancing moves one replica at a
time from the fullest node to the emptiest, and then moves leaderships, until no counts differ by
more than one. Leaderships alone are balanced among the nodes that already hold a partition, which
copies no data.

In a cluster of more than nine nodes, a partition's replicas also stay near each other in the `ring`.
If the nodes that have room are out of reach, the whole partition moves to them. Balancing also
gathers the scattered partitions of nodes that have more than PARTNERS_MAX partners.

Hosts and racks always take priority. No move puts two replicas on one host, balancing first
separates those that share one, and a partition never ends up in fewer racks than it could have.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import chain

from replication.types import NodeId
from streamlog.cluster.metadata.hosts import host_count
from streamlog.cluster.metadata.placement import PlacementCandidate
from streamlog.cluster.metadata.ring import REPLICA_DISTANCE_MAX, PlacementRing
from streamlog.cluster.metadata.state import (
    MetadataState,
    Node,
    NodeCondition,
    NodeLoad,
    Partition,
    Topic,
    adjust_node_loads,
)
from streamlog.model.internal_topics import MESSAGING_TOPIC, QUEUES_TOPIC

NODES_TRIED_MAX = 4
"""How many of the fullest and of the emptiest nodes balancing tries when it looks for a replica move.

This bounds the work if the racks make a balance impossible.
"""
PARTNERS_MAX = 10
"""The number of other nodes with which a node may share partitions before balancing reduces them.

This is more than the initial placement gives a node, so that a small change of the placement ring
(the circular order of the nodes) copies little data.
"""
DRAIN_LOAD_FACTOR_MAX = 1.15
"""The multiple of the average replica count up to which a node takes the replicas of a drained node.

If the chosen node has more, the planner tries to move the whole partition to less loaded nodes.
"""
_NO_LOAD = NodeLoad(0, 0)


def undrained_nodes(state: MetadataState) -> list[Node]:
    """Return all nodes except those that an operator is draining. These may receive new replicas."""
    return [node for node in state.nodes.values() if node.condition is not NodeCondition.DRAINING]


def nodes_in_service(state: MetadataState, dead_node_ids: Collection[NodeId]) -> list[Node]:
    """Return the nodes that should get new replicas: alive, not drained and not in maintenance."""
    return [
        node
        for node in state.nodes.values()
        if node.condition is NodeCondition.ACTIVE and node.node_id not in dead_node_ids
    ]


def placement_candidates(
    state: MetadataState, topic: Topic | None, dead_node_ids: Collection[NodeId]
) -> list[PlacementCandidate]:
    """Return the nodes with their current loads, as candidates for placement."""
    topic_loads = adjust_node_loads({}, topic.partitions if topic else ())
    return [
        PlacementCandidate(
            node.node_id,
            node.rack,
            topic_loads.get(node.node_id, _NO_LOAD).replicas,
            topic_loads.get(node.node_id, _NO_LOAD).leaders,
            state.loads.get(node.node_id, _NO_LOAD).replicas,
            state.loads.get(node.node_id, _NO_LOAD).leaders,
            2
            if node.node_id in dead_node_ids
            else int(node.condition is NodeCondition.MAINTENANCE),
            node.host,
        )
        for node in undrained_nodes(state)
    ]


@dataclass(frozen=True, slots=True)
class PlannedMove:
    """A partition and its desired nodes, with the preferred leader first."""

    partition: Partition
    node_ids: tuple[NodeId, ...]


class MovePlanner:
    """Plans moves of partition replicas between nodes. Each move counts the load of the earlier ones.

    Args:
        state: the metadata with the current placement.
        dead: nodes that appear dead, which get no replicas.
    """

    def __init__(self, state: MetadataState, dead: Collection[NodeId] = ()) -> None:
        self._state = state
        self._nodes_in_service = {node.node_id: node for node in nodes_in_service(state, dead)}
        self._loads_by_node = {
            node_id: state.loads.get(node_id, _NO_LOAD) for node_id in state.nodes
        }
        self._loads_by_topic: dict[int, dict[NodeId, NodeLoad]] = {}
        self._partitions_by_node: dict[NodeId, dict[int, Partition]] = {}
        """The partitions that balancing may move, as planned, by node and Raft group."""
        self._ring = PlacementRing(
            undrained_nodes(state), dict.fromkeys(self._nodes_in_service, 0), state.nodes.values()
        )

    def plan_replacement(self, partition: Partition, leaving_node_id: NodeId) -> PlannedMove | None:
        """Plan to move the partition's replica off node `leaving_node_id`. Return None if no node can take it."""
        named_replacement_id = (
            self._state.nodes[leaving_node_id].replacement
            if leaving_node_id in self._state.nodes
            else NodeId(0)
        )
        kept_node_ids = [node_id for node_id in partition.node_ids if node_id != leaving_node_id]
        if (
            named_replacement_id
            and named_replacement_id in self._nodes_in_service
            and not self._shares_host(named_replacement_id, kept_node_ids)
        ):
            new_node_id: NodeId | None = named_replacement_id
        else:
            new_node_id = self._best_additional_node(partition, kept_node_ids)
        if new_node_id is None:
            return None
        planned_node_ids = _replace_node(partition.node_ids, leaving_node_id, new_node_id)
        if new_node_id != named_replacement_id and not self._ring.are_all_nodes_near:
            planned_node_ids = self._relocate_if_overloaded(
                partition, planned_node_ids, new_node_id
            )
        return self._apply_move_to_loads(PlannedMove(partition, planned_node_ids))

    def plan_replica_count(self, partition: Partition, replica_count: int) -> PlannedMove | None:
        """Plan to grow or shrink a partition to `replica_count` replicas. Return None if nodes are lacking."""
        planned_node_ids = list(partition.node_ids)
        while len(planned_node_ids) > replica_count:
            planned_node_ids.remove(self._best_node_to_remove(partition, planned_node_ids))
        while len(planned_node_ids) < replica_count:
            new_node_id = self._best_additional_node(partition, planned_node_ids)
            if new_node_id is None:
                return None
            planned_node_ids.append(new_node_id)
        return self._apply_move_to_loads(PlannedMove(partition, tuple(planned_node_ids)))

    def plan_balance(self, max_move_count: int) -> list[PlannedMove]:
        """Plan at most `max_move_count` moves that spread replicas and preferred leaders evenly over the nodes.

        Partitions that are already being moved are skipped.
        """
        priority_moves = chain(self._plan_host_separation(), self._plan_moves_to_fewer_partners())
        return self._plan_moves(
            max_move_count,
            lambda partitions: (
                next(priority_moves, None)
                or self._plan_one_replica_move()
                or self._plan_one_leader_move(partitions)
            ),
        )

    def plan_leader_balance(self, max_move_count: int) -> list[PlannedMove]:
        """Plan at most `max_move_count` reorderings of replica lists that balance the preferred leaders.

        Moving partitions are skipped.
        """
        # Avoid scanning all partitions when the leaders are already balanced.
        leader_counts = [load.leaders for load in self._loads_by_node.values()]
        if max(leader_counts, default=0) - min(leader_counts, default=0) < 2:
            return []
        return self._plan_moves(max_move_count, self._plan_one_leader_move)

    def _plan_moves(
        self,
        max_move_count: int,
        choose_next_move: Callable[[Collection[Partition]], PlannedMove | None],
    ) -> list[PlannedMove]:
        partitions_by_group = {
            partition.group_id: partition for partition in self._partitions_not_moving()
        }
        for partition in partitions_by_group.values():
            self._index_partition_by_node(partition)
        moves: dict[int, PlannedMove] = {}
        while len(moves) < max_move_count:
            move = choose_next_move(partitions_by_group.values())
            if move is None:
                break
            group_id = move.partition.group_id
            # If a partition is planned twice, merge both into one move.
            earlier_move = moves.get(group_id)
            moves[group_id] = PlannedMove(
                earlier_move.partition if earlier_move else move.partition, move.node_ids
            )
            partitions_by_group[group_id] = self._partition_after_move(move)
            for node_id in move.partition.node_ids:
                del self._partitions_by_node[node_id][group_id]
            self._index_partition_by_node(partitions_by_group[group_id])
        return [move for move in moves.values() if move.node_ids != move.partition.node_ids]

    def _index_partition_by_node(self, partition: Partition) -> None:
        for node_id in partition.node_ids:
            self._partitions_by_node.setdefault(node_id, {})[partition.group_id] = partition

    def _partitions_not_moving(self) -> list[Partition]:
        return [
            partition
            for topic_id in sorted(self._state.topics)
            for partition in self._state.topics[topic_id].partitions
            if not partition.moving
        ]

    # -- choice ----------------------------------------------------------------------------------

    def _best_additional_node(
        self, partition: Partition, kept_node_ids: Sequence[NodeId]
    ) -> NodeId | None:
        """Return the least loaded node that can hold another replica of the partition, or None.

        `kept_node_ids` lists the nodes of the partition's other replicas.
        """
        topic_loads = self._topic_loads(partition.topic_id)
        return min(
            self._ring.next_replica_candidates(kept_node_ids),
            key=lambda node_id: (
                topic_loads.get(node_id, _NO_LOAD).replicas,
                *self._load_sort_key(node_id),
            ),
            default=None,
        )

    def _relocate_if_overloaded(
        self, partition: Partition, planned_node_ids: tuple[NodeId, ...], new_node_id: NodeId
    ) -> tuple[NodeId, ...]:
        """Return `planned_node_ids` as the partition's planned replica nodes, or else a set of less loaded nodes.

        `new_node_id` is the node in `planned_node_ids` that replaces a drained one. Another set is tried if that node
        is overloaded, or if `planned_node_ids` are too far apart in the placement ring.
        """
        average_load = sum(
            new_node_replica_count.replicas
            for new_node_replica_count in self._loads_by_node.values()
        ) / len(self._nodes_in_service)
        load = self._loads_by_node[new_node_id].replicas
        if (
            load <= average_load * DRAIN_LOAD_FACTOR_MAX
            and self._ring.distance_over_limit(planned_node_ids) <= REPLICA_DISTANCE_MAX
        ):
            return planned_node_ids
        for light_node_id in self._least_loaded_nodes(new_node_id):
            alternative_nodes = self._choose_replica_nodes_near(partition, light_node_id)
            added_node_loads = [
                self._loads_by_node[node_id].replicas
                for node_id in alternative_nodes
                if node_id not in partition.node_ids
            ]
            has_room = bool(added_node_loads) and max(added_node_loads) < max(
                load, average_load * DRAIN_LOAD_FACTOR_MAX
            )
            if has_room and self._is_placement_no_worse(alternative_nodes, planned_node_ids):
                return alternative_nodes
        return planned_node_ids

    def _least_loaded_nodes(self, heavy_node_id: NodeId) -> list[NodeId]:
        """Return the least loaded nodes of the cluster, then of the rack and host of node `heavy_node_id`."""
        nodes = self._state.nodes
        nodes_by_load = sorted(self._nodes_in_service, key=self._load_sort_key)
        rack_nodes = [
            node_id for node_id in nodes_by_load if nodes[node_id].rack == nodes[heavy_node_id].rack
        ]
        host_nodes = [
            node_id
            for node_id in rack_nodes
            if node_id != heavy_node_id and self._shares_host(node_id, [heavy_node_id])
        ]
        node_lists = (nodes_by_load, rack_nodes, host_nodes)
        return list(
            dict.fromkeys(
                node_id for node_list in node_lists for node_id in node_list[:NODES_TRIED_MAX]
            )
        )

    def _choose_replica_nodes_near(
        self, partition: Partition, first_node_id: NodeId, *, keep: bool = False
    ) -> tuple[NodeId, ...]:
        """Return new replica nodes for the partition: `first_node_id` and its least loaded ring neighbours.

        Return the partition's current nodes if there are too few others. With `keep`, the nodes that
        already hold the partition are preferred to less loaded ones.
        """
        current_node_ids = partition.node_ids

        def rank(node_id: NodeId) -> tuple[int, ...]:
            has_replica = node_id in current_node_ids
            return (
                keep and not has_replica,
                self._loads_by_node[node_id].replicas - has_replica,
                not has_replica,
                node_id,
            )

        chosen_node_ids = self._ring.complete_replica_set(
            first_node_id, len(current_node_ids), rank
        )
        if len(chosen_node_ids) < len(current_node_ids):
            return current_node_ids
        added_node_ids = (node_id for node_id in chosen_node_ids if node_id not in current_node_ids)
        return tuple(
            node_id if node_id in chosen_node_ids else next(added_node_ids)
            for node_id in current_node_ids
        )

    def _plan_host_separation(self) -> Iterator[PlannedMove]:
        """Yield moves that give each replica its own host, as far as there are enough hosts."""
        if host_count(self._state.nodes.values()) == len(self._state.nodes):
            return
        for partition in self._partitions_not_moving():
            planned_node_ids = partition.node_ids
            if self._are_on_distinct_hosts(planned_node_ids):
                continue
            for node_id in reversed(partition.node_ids):
                kept_node_ids = [
                    other_node_id for other_node_id in planned_node_ids if other_node_id != node_id
                ]
                if self._shares_host(node_id, kept_node_ids) and (
                    new_node_id := self._best_additional_node(partition, kept_node_ids)
                ):
                    planned_node_ids = _replace_node(planned_node_ids, node_id, new_node_id)
            if planned_node_ids != partition.node_ids:
                yield self._apply_move_to_loads(PlannedMove(partition, planned_node_ids))

    def _plan_moves_to_fewer_partners(self) -> Iterator[PlannedMove]:
        """Yield moves that relieve nodes that share partitions with too many other nodes.

        Each move puts a partition's replicas on nodes that are closer together in the placement ring.
        """
        if self._ring.are_all_nodes_near:
            return
        partitions_by_nodes: dict[tuple[NodeId, ...], list[Partition]] = {}
        for partition in self._partitions_not_moving():
            partitions_by_nodes.setdefault(partition.node_ids, []).append(partition)
        partners_by_node: dict[NodeId, set[NodeId]] = {}
        for nodes in partitions_by_nodes:
            for node_id in nodes:
                partners_by_node.setdefault(node_id, set()).update(nodes)
        for nodes, partitions in partitions_by_nodes.items():
            excess_distance = self._ring.distance_over_limit(nodes)
            has_too_many_partners = any(
                len(partners_by_node[node_id]) - 1 > PARTNERS_MAX for node_id in nodes
            )
            can_move = self._are_on_distinct_hosts(nodes) and all(
                node_id in self._nodes_in_service for node_id in nodes
            )
            if not (excess_distance and has_too_many_partners and can_move):
                continue
            for partition in partitions:
                candidate_replica_sets = [
                    self._choose_replica_nodes_near(partition, first_node_id, keep=True)
                    for first_node_id in nodes
                ]
                best_nodes = min(
                    (len({*replica_set, *nodes}), replica_set)
                    for replica_set in candidate_replica_sets
                )[1]
                if self._ring.distance_over_limit(
                    best_nodes
                ) == excess_distance or not self._is_placement_no_worse(best_nodes, nodes):
                    break
                yield self._apply_move_to_loads(PlannedMove(partition, best_nodes))

    def _best_node_to_remove(
        self, partition: Partition, replica_node_ids: Sequence[NodeId]
    ) -> NodeId:
        """Return the best node to remove from a partition.

        Nodes that are out of service go first, and then nodes that share a host. After that the
        preferred leader is spared, and the choice is by most used rack, then by highest load.
        """
        topic_loads = self._topic_loads(partition.topic_id)
        node_counts_by_rack = self._count_nodes_by_rack(replica_node_ids)

        def rank(node_id: NodeId) -> tuple[bool, bool, bool, int, int, int, int]:
            node = self._state.nodes.get(node_id)
            return (
                node_id not in self._nodes_in_service,
                self._shares_host(
                    node_id,
                    [
                        other_node_id
                        for other_node_id in replica_node_ids
                        if other_node_id != node_id
                    ],
                ),
                node_id != replica_node_ids[0],
                node_counts_by_rack[node.rack if node else ""],
                topic_loads.get(node_id, _NO_LOAD).replicas,
                self._loads_by_node.get(node_id, _NO_LOAD).replicas,
                node_id,
            )

        return max(replica_node_ids, key=rank)

    def _plan_one_replica_move(self) -> PlannedMove | None:
        """Plan to move a replica from a heavily loaded node to one with at least two fewer replicas."""
        nodes_by_load = sorted(self._nodes_in_service, key=self._load_sort_key)
        for heavy_node_id in nodes_by_load[: -1 - NODES_TRIED_MAX : -1]:
            hosted_partitions = self._partitions_by_node.get(heavy_node_id, {}).values()
            for light_node_id in self._least_loaded_nodes(heavy_node_id):
                if (
                    self._loads_by_node[heavy_node_id].replicas
                    - self._loads_by_node[light_node_id].replicas
                    < 2
                ):
                    break
                move = self._best_replica_move(
                    hosted_partitions, heavy_node_id, light_node_id
                ) or self._best_whole_partition_move(hosted_partitions, light_node_id)
                if move is not None:
                    return self._apply_move_to_loads(move)
        return None

    def _best_replica_move(
        self, partitions: Collection[Partition], heavy_node_id: NodeId, light_node_id: NodeId
    ) -> PlannedMove | None:
        """Return the best move of a replica from `heavy_node_id` to `light_node_id`, or None if there is none."""
        should_move_leader = (
            self._loads_by_node[heavy_node_id].leaders > self._loads_by_node[light_node_id].leaders
        )

        def rank(partition: Partition) -> tuple[int, bool, int]:
            topic_loads = self._topic_loads(partition.topic_id)
            topic_replica_difference = (
                topic_loads.get(heavy_node_id, _NO_LOAD).replicas
                - topic_loads.get(light_node_id, _NO_LOAD).replicas
            )
            return (
                -topic_replica_difference,
                (partition.preferred_leader == heavy_node_id) is not should_move_leader,
                partition.group_id,
            )

        @cache
        def allows(nodes: tuple[NodeId, ...]) -> bool:
            return light_node_id not in nodes and self._is_placement_no_worse(
                _replace_node(nodes, heavy_node_id, light_node_id), nodes
            )

        movable_partitions = [partition for partition in partitions if allows(partition.node_ids)]
        if not movable_partitions:
            return None
        best_partition = min(movable_partitions, key=rank)
        return PlannedMove(
            best_partition, _replace_node(best_partition.node_ids, heavy_node_id, light_node_id)
        )

    def _best_whole_partition_move(
        self, partitions: Collection[Partition], light_node_id: NodeId
    ) -> PlannedMove | None:
        """Return the most helpful move of a whole partition to node `light_node_id` and its ring neighbours.

        Return None if no such move makes the nodes' loads more even.
        """
        if self._ring.are_all_nodes_near:
            return None
        best_move = None
        best_gain = 0
        for old_node_ids, partition in {
            partition.node_ids: partition for partition in partitions
        }.items():
            new_node_ids = self._choose_replica_nodes_near(partition, light_node_id)
            # A positive gain lowers the sum of the squared loads, so balancing comes to an end.
            balance_gain = sum(
                self._loads_by_node[node_id].replicas - 1
                for node_id in old_node_ids
                if node_id not in new_node_ids
            )
            balance_gain -= sum(
                self._loads_by_node[node_id].replicas
                for node_id in new_node_ids
                if node_id not in old_node_ids
            )
            if balance_gain > best_gain and self._is_placement_no_worse(new_node_ids, old_node_ids):
                best_move = PlannedMove(partition, new_node_ids)
                best_gain = balance_gain
        return best_move

    def _plan_one_leader_move(self, partitions: Collection[Partition]) -> PlannedMove | None:
        """Plan to change one partition's preferred leader to a node that leads at least two fewer."""
        for partition in partitions:
            leader = partition.preferred_leader
            eligible_node_ids = [
                node_id
                for node_id in partition.node_ids[1:]
                if node_id in self._nodes_in_service
                and self._loads_by_node[leader].leaders - self._loads_by_node[node_id].leaders >= 2
                and not self._is_needless_coordinator_move(partition, node_id)
            ]
            if eligible_node_ids:
                new_leader = min(
                    eligible_node_ids,
                    key=lambda node_id: (self._loads_by_node[node_id].leaders, node_id),
                )
                followers = [node_id for node_id in partition.node_ids if node_id != new_leader]
                return self._apply_move_to_loads(PlannedMove(partition, (new_leader, *followers)))
        return None

    def _is_needless_coordinator_move(self, partition: Partition, target_node_id: NodeId) -> bool:
        """Return whether giving a queue coordinator's partition to the node `target_node_id` would be pointless.

        It is pointless if the coordinators are already spread evenly. Messaging places each queue's topic
        on its coordinator's node. Moving coordinators to make up for those topics would only send all
        coordinators, and so all queues, from one node to the next.
        """
        state = self._state
        if (
            state.topics[partition.topic_id].name != QUEUES_TOPIC
            or MESSAGING_TOPIC not in state.topics_by_name
        ):
            return False
        loads = self._topic_loads(partition.topic_id)
        return loads[partition.preferred_leader].leaders - loads[target_node_id].leaders < 2

    # -- bookkeeping -----------------------------------------------------------------------------

    def _count_nodes_by_rack(self, nodes: Iterable[NodeId]) -> dict[str, int]:
        node_counts_by_rack: dict[str, int] = {}
        for node_id in nodes:
            node = self._state.nodes.get(node_id)
            rack = node.rack if node else ""
            node_counts_by_rack[rack] = node_counts_by_rack.get(rack, 0) + 1
        return node_counts_by_rack

    def _is_placement_no_worse(
        self, new_node_ids: Sequence[NodeId], old_node_ids: Sequence[NodeId]
    ) -> bool:
        """Return whether the replica nodes `new_node_ids` are placed at least as well as `old_node_ids`.

        They must be on distinct hosts, use as many racks, and be as close together in the placement ring.
        """
        is_as_near = self._ring.distance_over_limit(new_node_ids) <= self._ring.distance_over_limit(
            old_node_ids
        )
        return (
            is_as_near
            and self._are_on_distinct_hosts(new_node_ids)
            and len(self._count_nodes_by_rack(new_node_ids))
            >= len(self._count_nodes_by_rack(old_node_ids))
        )

    def _are_on_distinct_hosts(self, nodes: Sequence[NodeId]) -> bool:
        return len(set(map(self._ring.host_of, nodes))) == len(nodes)

    def _shares_host(self, node_id: NodeId, other_node_ids: Iterable[NodeId]) -> bool:
        return self._ring.host_of(node_id) in map(self._ring.host_of, other_node_ids)

    def _load_sort_key(self, node_id: NodeId) -> tuple[int, NodeId]:
        return (self._loads_by_node[node_id].replicas, node_id)

    def _topic_loads(self, topic_id: int) -> dict[NodeId, NodeLoad]:
        loads = self._loads_by_topic.get(topic_id)
        if loads is None:
            loads = adjust_node_loads({}, self._state.topics[topic_id].partitions)
            self._loads_by_topic[topic_id] = loads
        return loads

    def _apply_move_to_loads(self, move: PlannedMove) -> PlannedMove:
        """Update the nodes' planned replica and leader counts for this move, and return the move."""
        old_partition = move.partition
        new_partition = self._partition_after_move(move)
        topic_id = old_partition.topic_id
        topic_loads = adjust_node_loads(self._topic_loads(topic_id), [old_partition], -1)
        self._loads_by_topic[topic_id] = adjust_node_loads(topic_loads, [new_partition])
        total_loads = adjust_node_loads(
            adjust_node_loads(self._loads_by_node, [old_partition], -1), [new_partition]
        )
        self._loads_by_node = {
            node_id: total_loads.get(node_id, _NO_LOAD) for node_id in self._loads_by_node
        }
        return move

    def _partition_after_move(self, move: PlannedMove) -> Partition:
        """Return the partition after the move. Only the node ids of its replicas are meaningful."""
        template_replica = move.partition.replicas[0]
        return replace(
            move.partition,
            replicas=tuple(replace(template_replica, node_id=node_id) for node_id in move.node_ids),
        )


def _replace_node(
    nodes: Iterable[NodeId], old_node_id: NodeId, new_node_id: NodeId
) -> tuple[NodeId, ...]:
    return tuple(new_node_id if node_id == old_node_id else node_id for node_id in nodes)
