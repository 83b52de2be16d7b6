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
"""How many of the fullest and emptiest nodes are tried. This bounds the work if racks prevent balance."""
PARTNERS_MAX = 10
"""The most nodes with which one node shares partitions after balancing.

This is more than placement gives a node, so that a small change of the ring copies little data.
"""
DRAIN_LOAD_FACTOR_MAX = 1.15
"""A drain fills the nodes that are nearby in the ring up to this multiple of the average load."""
_NO_LOAD = NodeLoad(0, 0)


def undrained_nodes(state: MetadataState) -> list[Node]:
    """Return all nodes except those that an operator is draining. These may receive new replicas."""
    return [node for node in state.nodes.values() if node.condition is not NodeCondition.DRAINING]


def nodes_in_service(state: MetadataState, dead: Collection[NodeId]) -> list[Node]:
    """Return the nodes that should get new replicas: alive, not drained and not in maintenance."""
    return [
        node
        for node in state.nodes.values()
        if node.condition is NodeCondition.ACTIVE and node.node_id not in dead
    ]


def placement_candidates(
    state: MetadataState, topic: Topic | None, dead: Collection[NodeId]
) -> list[PlacementCandidate]:
    """Return the nodes with their current loads, as candidates for placement."""
    of_topic = adjust_node_loads({}, topic.partitions if topic else ())
    return [
        PlacementCandidate(
            node.node_id,
            node.rack,
            of_topic.get(node.node_id, _NO_LOAD).replicas,
            of_topic.get(node.node_id, _NO_LOAD).leaders,
            state.loads.get(node.node_id, _NO_LOAD).replicas,
            state.loads.get(node.node_id, _NO_LOAD).leaders,
            2 if node.node_id in dead else int(node.condition is NodeCondition.MAINTENANCE),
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

    def plan_replacement(self, partition: Partition, gone: NodeId) -> PlannedMove | None:
        """Plan to move the partition's replica off node `gone`. Return None if no node can take it."""
        named = self._state.nodes[gone].replacement if gone in self._state.nodes else NodeId(0)
        kept = [node_id for node_id in partition.node_ids if node_id != gone]
        if named and named in self._nodes_in_service and not self._shares_host(named, kept):
            found: NodeId | None = named
        else:
            found = self._best_additional_node(partition, kept)
        if found is None:
            return None
        nodes = _replace_node(partition.node_ids, gone, found)
        if found != named and not self._ring.are_all_nodes_near:
            nodes = self._relocate_if_overloaded(partition, nodes, found)
        return self._apply_move_to_loads(PlannedMove(partition, nodes))

    def plan_replica_count(self, partition: Partition, count: int) -> PlannedMove | None:
        """Plan to grow or shrink a partition to `count` replicas. Return None if nodes are lacking."""
        nodes = list(partition.node_ids)
        while len(nodes) > count:
            nodes.remove(self._best_node_to_remove(partition, nodes))
        while len(nodes) < count:
            found = self._best_additional_node(partition, nodes)
            if found is None:
                return None
            nodes.append(found)
        return self._apply_move_to_loads(PlannedMove(partition, tuple(nodes)))

    def plan_balance(self, count: int) -> list[PlannedMove]:
        """Plan at most `count` moves that spread replicas and preferred leaders evenly over the nodes.

        Partitions that are already being moved are skipped.
        """
        fixes = chain(self._plan_host_separation(), self._plan_moves_to_fewer_peers())
        return self._plan_moves(
            count,
            lambda each: (
                next(fixes, None)
                or self._plan_one_replica_move()
                or self._plan_one_leader_move(each)
            ),
        )

    def plan_leader_balance(self, count: int) -> list[PlannedMove]:
        """Plan at most `count` reorderings of replica lists that balance the preferred leaders.

        Moving partitions are skipped.
        """
        # Avoid scanning all partitions when the leaders are already balanced.
        leaders = [load.leaders for load in self._loads_by_node.values()]
        if max(leaders, default=0) - min(leaders, default=0) < 2:
            return []
        return self._plan_moves(count, self._plan_one_leader_move)

    def _plan_moves(
        self, count: int, choose: Callable[[Collection[Partition]], PlannedMove | None]
    ) -> list[PlannedMove]:
        present = {partition.group_id: partition for partition in self._partitions_not_moving()}
        for partition in present.values():
            self._index_partition_by_node(partition)
        moves: dict[int, PlannedMove] = {}
        while len(moves) < count:
            move = choose(present.values())
            if move is None:
                break
            group_id = move.partition.group_id
            # If a partition is planned twice, merge both into one move.
            first = moves.get(group_id)
            moves[group_id] = PlannedMove(
                first.partition if first else move.partition, move.node_ids
            )
            present[group_id] = self._partition_after_move(move)
            for node_id in move.partition.node_ids:
                del self._partitions_by_node[node_id][group_id]
            self._index_partition_by_node(present[group_id])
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

    def _best_additional_node(self, partition: Partition, kept: Sequence[NodeId]) -> NodeId | None:
        """Return the least loaded node that can hold another replica of the partition, or None.

        `kept` lists the nodes of the partition's other replicas.
        """
        of_topic = self._topic_loads(partition.topic_id)
        return min(
            self._ring.next_replica_candidates(kept),
            key=lambda node_id: (
                of_topic.get(node_id, _NO_LOAD).replicas,
                *self._load_sort_key(node_id),
            ),
            default=None,
        )

    def _relocate_if_overloaded(
        self, partition: Partition, nodes: tuple[NodeId, ...], added: NodeId
    ) -> tuple[NodeId, ...]:
        """Return `nodes` as the partition's planned replica nodes, or else a set of less loaded nodes.

        Another set is tried if the newly `added` node is overloaded, or if the nodes are too far apart in
        the placement ring.
        """
        average = sum(load.replicas for load in self._loads_by_node.values()) / len(
            self._nodes_in_service
        )
        load = self._loads_by_node[added].replicas
        if (
            load <= average * DRAIN_LOAD_FACTOR_MAX
            and self._ring.distance_over_limit(nodes) <= REPLICA_DISTANCE_MAX
        ):
            return nodes
        for empty in self._least_loaded_nodes(added):
            other = self._choose_replica_nodes_near(partition, empty)
            new = [
                self._loads_by_node[each].replicas
                for each in other
                if each not in partition.node_ids
            ]
            has_room = bool(new) and max(new) < max(load, average * DRAIN_LOAD_FACTOR_MAX)
            if has_room and self._is_placement_no_worse(other, nodes):
                return other
        return nodes

    def _least_loaded_nodes(self, full: NodeId) -> list[NodeId]:
        """Return the least loaded nodes of the cluster, then of the rack and host of node `full`."""
        nodes = self._state.nodes
        by_load = sorted(self._nodes_in_service, key=self._load_sort_key)
        in_rack = [each for each in by_load if nodes[each].rack == nodes[full].rack]
        on_host = [each for each in in_rack if each != full and self._shares_host(each, [full])]
        lists = (by_load, in_rack, on_host)
        return list(dict.fromkeys(each for some in lists for each in some[:NODES_TRIED_MAX]))

    def _choose_replica_nodes_near(
        self, partition: Partition, first: NodeId, *, keep: bool = False
    ) -> tuple[NodeId, ...]:
        """Return new replica nodes for the partition: `first` and its least loaded ring neighbours.

        Return the partition's current nodes if there are too few others. With `keep`, the nodes that
        already hold the partition are preferred to less loaded ones.
        """
        present = partition.node_ids

        def rank(node_id: NodeId) -> tuple[int, ...]:
            holds = node_id in present
            return (
                keep and not holds,
                self._loads_by_node[node_id].replicas - holds,
                not holds,
                node_id,
            )

        nodes = self._ring.complete_replica_set(first, len(present), rank)
        if len(nodes) < len(present):
            return present
        added = (node_id for node_id in nodes if node_id not in present)
        return tuple(node_id if node_id in nodes else next(added) for node_id in present)

    def _plan_host_separation(self) -> Iterator[PlannedMove]:
        """Yield moves that give each replica its own host, as far as there are enough hosts."""
        if host_count(self._state.nodes.values()) == len(self._state.nodes):
            return
        for partition in self._partitions_not_moving():
            nodes = partition.node_ids
            if self._are_on_distinct_hosts(nodes):
                continue
            for node_id in reversed(partition.node_ids):
                kept = [each for each in nodes if each != node_id]
                if self._shares_host(node_id, kept) and (
                    found := self._best_additional_node(partition, kept)
                ):
                    nodes = _replace_node(nodes, node_id, found)
            if nodes != partition.node_ids:
                yield self._apply_move_to_loads(PlannedMove(partition, nodes))

    def _plan_moves_to_fewer_peers(self) -> Iterator[PlannedMove]:
        """Yield moves that relieve nodes that share partitions with too many other nodes.

        Each move puts a partition's replicas on nodes that are closer together in the placement ring.
        """
        if self._ring.are_all_nodes_near:
            return
        by_nodes: dict[tuple[NodeId, ...], list[Partition]] = {}
        for partition in self._partitions_not_moving():
            by_nodes.setdefault(partition.node_ids, []).append(partition)
        sharing: dict[NodeId, set[NodeId]] = {}
        for nodes in by_nodes:
            for node_id in nodes:
                sharing.setdefault(node_id, set()).update(nodes)
        for nodes, partitions in by_nodes.items():
            overreach = self._ring.distance_over_limit(nodes)
            has_too_many = any(len(sharing[each]) - 1 > PARTNERS_MAX for each in nodes)
            can_move = self._are_on_distinct_hosts(nodes) and all(
                each in self._nodes_in_service for each in nodes
            )
            if not (overreach and has_too_many and can_move):
                continue
            for partition in partitions:
                options = [
                    self._choose_replica_nodes_near(partition, first, keep=True) for first in nodes
                ]
                best = min((len({*each, *nodes}), each) for each in options)[1]
                if self._ring.distance_over_limit(
                    best
                ) == overreach or not self._is_placement_no_worse(best, nodes):
                    break
                yield self._apply_move_to_loads(PlannedMove(partition, best))

    def _best_node_to_remove(self, partition: Partition, nodes: Sequence[NodeId]) -> NodeId:
        """Return the best node to remove from a partition.

        Nodes that are out of service go first, and then nodes that share a host. After that the
        preferred leader is spared, and the choice is by most used rack, then by highest load.
        """
        of_topic = self._topic_loads(partition.topic_id)
        used = self._count_nodes_by_rack(nodes)

        def rank(node_id: NodeId) -> tuple[bool, bool, bool, int, int, int, int]:
            node = self._state.nodes.get(node_id)
            return (
                node_id not in self._nodes_in_service,
                self._shares_host(node_id, [each for each in nodes if each != node_id]),
                node_id != nodes[0],
                used[node.rack if node else ""],
                of_topic.get(node_id, _NO_LOAD).replicas,
                self._loads_by_node.get(node_id, _NO_LOAD).replicas,
                node_id,
            )

        return max(nodes, key=rank)

    def _plan_one_replica_move(self) -> PlannedMove | None:
        """Plan to move a replica from a heavily loaded node to one with at least two fewer replicas."""
        by_load = sorted(self._nodes_in_service, key=self._load_sort_key)
        for full in by_load[: -1 - NODES_TRIED_MAX : -1]:
            held = self._partitions_by_node.get(full, {}).values()
            for empty in self._least_loaded_nodes(full):
                if self._loads_by_node[full].replicas - self._loads_by_node[empty].replicas < 2:
                    break
                move = self._best_replica_move(
                    held, full, empty
                ) or self._best_whole_partition_move(held, empty)
                if move is not None:
                    return self._apply_move_to_loads(move)
        return None

    def _best_replica_move(
        self, partitions: Collection[Partition], full: NodeId, empty: NodeId
    ) -> PlannedMove | None:
        """Return the best move of a replica from `full` to `empty`, or None if there is none."""
        leads = self._loads_by_node[full].leaders > self._loads_by_node[empty].leaders

        def rank(partition: Partition) -> tuple[int, bool, int]:
            of_topic = self._topic_loads(partition.topic_id)
            surplus = of_topic.get(full, _NO_LOAD).replicas - of_topic.get(empty, _NO_LOAD).replicas
            return (-surplus, (partition.preferred_leader == full) is not leads, partition.group_id)

        @cache
        def allows(nodes: tuple[NodeId, ...]) -> bool:
            return empty not in nodes and self._is_placement_no_worse(
                _replace_node(nodes, full, empty), nodes
            )

        able = [partition for partition in partitions if allows(partition.node_ids)]
        if not able:
            return None
        chosen = min(able, key=rank)
        return PlannedMove(chosen, _replace_node(chosen.node_ids, full, empty))

    def _best_whole_partition_move(
        self, partitions: Collection[Partition], empty: NodeId
    ) -> PlannedMove | None:
        """Return the most helpful move of a whole partition to node `empty` and its ring neighbours.

        Return None if no such move makes the nodes' loads more even.
        """
        if self._ring.are_all_nodes_near:
            return None
        best = None
        best_gain = 0
        for old, partition in {each.node_ids: each for each in partitions}.items():
            new = self._choose_replica_nodes_near(partition, empty)
            # A positive gain lowers the sum of the squared loads, so balancing comes to an end.
            gain = sum(self._loads_by_node[each].replicas - 1 for each in old if each not in new)
            gain -= sum(self._loads_by_node[each].replicas for each in new if each not in old)
            if gain > best_gain and self._is_placement_no_worse(new, old):
                best = PlannedMove(partition, new)
                best_gain = gain
        return best

    def _plan_one_leader_move(self, partitions: Collection[Partition]) -> PlannedMove | None:
        """Plan to change one partition's preferred leader to a node that leads at least two fewer."""
        for partition in partitions:
            leader = partition.preferred_leader
            able = [
                node_id
                for node_id in partition.node_ids[1:]
                if node_id in self._nodes_in_service
                and self._loads_by_node[leader].leaders - self._loads_by_node[node_id].leaders >= 2
                and not self._is_needless_coordinator_move(partition, node_id)
            ]
            if able:
                least = min(
                    able, key=lambda node_id: (self._loads_by_node[node_id].leaders, node_id)
                )
                rest = [node_id for node_id in partition.node_ids if node_id != least]
                return self._apply_move_to_loads(PlannedMove(partition, (least, *rest)))
        return None

    def _is_needless_coordinator_move(self, partition: Partition, to: NodeId) -> bool:
        """Return whether giving a queue coordinator's partition to the node `to` would be pointless.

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
        return loads[partition.preferred_leader].leaders - loads[to].leaders < 2

    # -- bookkeeping -----------------------------------------------------------------------------

    def _count_nodes_by_rack(self, nodes: Iterable[NodeId]) -> dict[str, int]:
        used: dict[str, int] = {}
        for node_id in nodes:
            node = self._state.nodes.get(node_id)
            rack = node.rack if node else ""
            used[rack] = used.get(rack, 0) + 1
        return used

    def _is_placement_no_worse(self, new: Sequence[NodeId], old: Sequence[NodeId]) -> bool:
        """Return whether the replica nodes `new` are placed at least as well as `old`.

        They must be on distinct hosts, use as many racks, and be as close together in the placement ring.
        """
        is_as_near = self._ring.distance_over_limit(new) <= self._ring.distance_over_limit(old)
        return (
            is_as_near
            and self._are_on_distinct_hosts(new)
            and len(self._count_nodes_by_rack(new)) >= len(self._count_nodes_by_rack(old))
        )

    def _are_on_distinct_hosts(self, nodes: Sequence[NodeId]) -> bool:
        return len(set(map(self._ring.host_of, nodes))) == len(nodes)

    def _shares_host(self, node_id: NodeId, others: Iterable[NodeId]) -> bool:
        return self._ring.host_of(node_id) in map(self._ring.host_of, others)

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
        before = move.partition
        after = self._partition_after_move(move)
        topic_id = before.topic_id
        of_topic = adjust_node_loads(self._topic_loads(topic_id), [before], -1)
        self._loads_by_topic[topic_id] = adjust_node_loads(of_topic, [after])
        totals = adjust_node_loads(adjust_node_loads(self._loads_by_node, [before], -1), [after])
        self._loads_by_node = {
            node_id: totals.get(node_id, _NO_LOAD) for node_id in self._loads_by_node
        }
        return move

    def _partition_after_move(self, move: PlannedMove) -> Partition:
        """Return the partition after the move. Only the node ids of its replicas are meaningful."""
        some = move.partition.replicas[0]
        return replace(
            move.partition,
            replicas=tuple(replace(some, node_id=node_id) for node_id in move.node_ids),
        )


def _replace_node(nodes: Iterable[NodeId], old: NodeId, new: NodeId) -> tuple[NodeId, ...]:
    return tuple(new if node_id == old else node_id for node_id in nodes)
