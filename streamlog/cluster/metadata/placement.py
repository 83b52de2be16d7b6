"""Chooses the nodes for the replicas of a topic's partitions. It is pure and deterministic.

1. A partition's replicas go to different racks. If there are more replicas than racks, the racks
are used again in turn. No node or host gets two replicas of a partition.
2. A partition's replicas are near each other in the `ring`, which bounds each node's partners.
3. Within these constraints, every node gets equally many replicas of the topic. Ties go to the one
with the fewest replicas of other topics. Remaining ties are broken differently each time, so that a
node shares partitions with all of its partners, and they share its load when it dies.
4. Every node leads equally many partitions of the topic.
5. A node with a higher `fallback_tier` gets replicas only if the nodes with a lower one do not suffice,
and it leads none.

With racks of equal size and at most nine nodes, the counts differ by at most 1. Taking the k least
loaded of n racks keeps their loads within 1 of each other, and so does taking the least loaded node
within a rack. In a larger cluster the least loaded nodes may be out of each other's reach, so the
counts can differ by a little more. With k
replicas per partition, all nodes can simultaneously lead between floor(r/k) and ceil(r/k) of their
r replicas: the fractional assignment 1/k is feasible, so an integral one is too. `_balance_leaders`
finds it by moving leaderships along augmenting paths until no path lowers a maximum.

Racks of different sizes cannot be balanced like that. Distinct racks then take priority.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from replication.errors import invariant
from replication.types import NodeId
from streamlog.cluster.metadata.ring import PlacementRing

_REPLICA_IMBALANCE_MAX: Final = 3
"""The most extra replicas of a new topic that a node may get while its partitions are being placed.

Tolerating this imbalance widens the choice of nodes in a large cluster. The tolerance shrinks to 0
for the last partitions, so that the other nodes can catch up.
"""
_SHUFFLE_TIES_NODE_COUNT_MIN: Final = 6
"""The number of nodes from which replica placement breaks ties between nodes pseudo-randomly.

A fixed order could split the nodes into groups of three that share no partitions with each other.
Fewer nodes cannot fall into such groups, so they are simply taken in turn.
"""


@dataclass(frozen=True, slots=True)
class PlacementCandidate:
    """A node that may get replicas, with its load before the placement."""

    node_id: NodeId
    rack: str
    topic_replicas: int = 0
    """The node's replicas of the topic that is being placed."""
    topic_leaders: int = 0
    total_replicas: int = 0
    """The node's replicas of all topics."""
    total_leaders: int = 0
    fallback_tier: int = 0
    """How reluctantly the node is given replicas: 0 normally, 1 in maintenance, and 2 if it appears dead.

    Nodes of a higher tier are used only if the lower tiers have too few nodes.
    """
    host: str = ""


@dataclass(slots=True)
class _NodeTopicLoad:
    """A node's counts of replicas and preferred leaders, for the topic that is being placed."""

    candidate: PlacementCandidate
    replicas: int
    leaders: int

    def leader_sort_key(self) -> tuple[int, int, int, int]:
        candidate = self.candidate
        return (candidate.fallback_tier, self.leaders, candidate.total_leaders, candidate.node_id)


class _NodeChooser:
    """Chooses the replica nodes for one new partition at a time, and tracks the load on each node."""

    def __init__(self, loads: dict[NodeId, _NodeTopicLoad]) -> None:
        self._loads_by_node = loads
        candidates = [load.candidate for load in loads.values()]
        self._ring = PlacementRing(
            candidates, {node.node_id: node.fallback_tier for node in candidates}
        )
        self._shuffle_seed = sum(node.total_replicas for node in candidates)
        self._shuffles_ties = len(candidates) >= _SHUFFLE_TIES_NODE_COUNT_MIN
        self._counts_load_of_other_topics = True
        self._equal_load_threshold = 0
        """Nodes with up to this many replicas of the topic count as equally loaded."""
        self._node_count_by_rack: Counter[str] = Counter()
        self._topic_replicas_by_rack: Counter[str] = Counter()
        self._total_replicas_by_rack: Counter[str] = Counter()
        lowest_fallback_tier = min(node.fallback_tier for node in candidates)
        for node in candidates:
            if node.fallback_tier == lowest_fallback_tier:
                self._node_count_by_rack[node.rack] += 1
                self._topic_replicas_by_rack[node.rack] += node.topic_replicas
                self._total_replicas_by_rack[node.rack] += node.total_replicas
        self._load_heap = sorted(map(self._heap_entry, self._ring.next_replica_candidates(())))

    def choose_nodes(self, replica_count: int, partitions_left: int) -> list[NodeId]:
        """Choose `replica_count` nodes for the replicas of the next partition, and add those replicas to their loads.

        `partitions_left` is the number of partitions that remain to be placed, including this one.
        """
        self._shuffle_seed += replica_count
        # Other topics only decide who gets the remainder. Before that, they would bring the same
        # nodes together in every round.
        rounds_left = (partitions_left - 1) * replica_count // len(self._loads_by_node)
        self._counts_load_of_other_topics = not (rounds_left and self._shuffles_ties)
        first_node_id = self._least_loaded_node()
        if not self._ring.are_all_nodes_near:
            # An exact balance in every round would leave a node little choice among its partners.
            self._equal_load_threshold = self._loads_by_node[first_node_id].replicas + min(
                rounds_left // 4, _REPLICA_IMBALANCE_MAX
            )
        replica_node_ids = self._ring.complete_replica_set(
            first_node_id, replica_count, self._rank_node
        )
        for node_id in replica_node_ids:
            load = self._loads_by_node[node_id]
            load.replicas += 1
            self._topic_replicas_by_rack[load.candidate.rack] += 1
        return replica_node_ids

    def _least_loaded_node(self) -> NodeId:
        if self._ring.are_all_nodes_near:
            return min(self._ring.next_replica_candidates(()), key=self._rank_node)
        while (heap_entry := self._heap_entry(self._load_heap[0][-1])) != self._load_heap[0]:
            heapq.heapreplace(self._load_heap, heap_entry)
        return heap_entry[-1]

    def _heap_entry(self, node_id: NodeId) -> tuple[int, int, NodeId]:
        load = self._loads_by_node[node_id]
        return (load.replicas, load.candidate.total_replicas, node_id)

    def _rank_node(self, node_id: NodeId) -> tuple[float | str, ...]:
        load = self._loads_by_node[node_id]
        has_replicas = load.replicas or load.candidate.total_replicas
        rank = (
            max(load.replicas, self._equal_load_threshold),
            load.candidate.total_replicas if self._counts_load_of_other_topics else 0,
            _shuffle_key(node_id, self._shuffle_seed)
            if self._shuffles_ties and has_replicas
            else node_id,
        )
        if not self._ring.are_all_nodes_near:
            return rank
        rack = load.candidate.rack
        rack_node_count = self._node_count_by_rack[rack] or 1
        if self._shuffles_ties:
            return (self._topic_replicas_by_rack[rack] / rack_node_count, *rank)
        return (
            self._topic_replicas_by_rack[rack] / rack_node_count,
            self._total_replicas_by_rack[rack] / rack_node_count,
            rack,
            *rank,
        )


def _shuffle_key(node_id: NodeId, seed: int) -> int:
    """Return a pseudo-random sort key for a node. Each value of `seed` gives the nodes another order."""
    return pow(node_id * 1_000_003 + seed * 7_919, 5, 2**31 - 1)


def place_partitions(
    partition_count: int, replication_factor: int, candidates: Sequence[PlacementCandidate]
) -> tuple[tuple[NodeId, ...], ...]:
    """Return the nodes for each partition's replicas, with the preferred leader first.

    Requires 1 <= replication_factor <= the number of hosts, and distinct node ids.
    """
    invariant(
        1
        <= replication_factor
        <= len({candidate.host or candidate.node_id for candidate in candidates}),
        "placement needs a host for every replica",
        replication_factor=replication_factor,
        nodes=len(candidates),
    )
    sorted_candidates = sorted(candidates, key=lambda candidate: candidate.node_id)
    loads = {
        candidate.node_id: _NodeTopicLoad(
            candidate, candidate.topic_replicas, candidate.topic_leaders
        )
        for candidate in sorted_candidates
    }
    chooser = _NodeChooser(loads)
    replica_sets: list[list[NodeId]] = []
    leaders: list[NodeId] = []
    for remaining_count in range(partition_count, 0, -1):
        replica_node_ids = chooser.choose_nodes(replication_factor, remaining_count)
        leader = min(replica_node_ids, key=lambda node: loads[node].leader_sort_key())
        loads[leader].leaders += 1
        replica_sets.append(replica_node_ids)
        leaders.append(leader)
    lowest_fallback_tier = min(candidate.fallback_tier for candidate in candidates)
    eligible_loads = {
        node: load
        for node, load in loads.items()
        if load.candidate.fallback_tier == lowest_fallback_tier
    }
    _balance_leaders(replica_sets, leaders, eligible_loads)
    return tuple(
        (leader, *_rotate_followers([node for node in nodes if node != leader], partition))
        for partition, (nodes, leader) in enumerate(zip(replica_sets, leaders, strict=True))
    )


def _balance_leaders(
    replica_sets: list[list[NodeId]], leaders: list[NodeId], loads: dict[NodeId, _NodeTopicLoad]
) -> None:
    """Change `leaders`, the preferred leader of each partition, to spread leadership evenly over nodes.

    `replica_sets` has each partition's replica nodes, and `loads` the nodes that may lead. Stop when no node can
    pass a leadership, directly or through other nodes, to one that leads at least two fewer partitions.
    """
    partitions_by_leader: dict[NodeId, list[int]] = {node: [] for node in loads}
    for partition, leader in enumerate(leaders):
        partitions_by_leader[leader].append(partition)
    while True:
        leader_count_min = min(load.leaders for load in loads.values())
        overloaded_nodes = [
            node
            for node in loads
            if partitions_by_leader[node] and loads[node].leaders >= leader_count_min + 2
        ]
        overloaded_nodes.sort(key=lambda node: (-loads[node].leaders, node))
        if not any(
            _shed_one_leadership(node, replica_sets, leaders, partitions_by_leader, loads)
            for node in overloaded_nodes
        ):
            return


def _shed_one_leadership(
    start_node: NodeId,
    replica_sets: list[list[NodeId]],
    leaders: list[NodeId],
    partitions_by_leader: dict[NodeId, list[int]],
    loads: dict[NodeId, _NodeTopicLoad],
) -> bool:
    """Relieve `start_node` of one leadership, in favour of a node that leads at least two fewer.

    If the two nodes share no suitable partition, each node on the shortest path between them takes one
    leadership and passes on another. Return False if there is no such path.
    """
    partition_to_take_by_node: dict[NodeId, int] = {}
    nodes_to_visit = deque([start_node])
    while nodes_to_visit:
        node = nodes_to_visit.popleft()
        if loads[node].leaders <= loads[start_node].leaders - 2:
            loads[start_node].leaders -= 1
            loads[node].leaders += 1
            while node != start_node:
                partition = partition_to_take_by_node[node]
                previous_leader = leaders[partition]
                partitions_by_leader[previous_leader].remove(partition)
                partitions_by_leader[node].append(partition)
                leaders[partition] = node
                node = previous_leader
            return True
        for partition in partitions_by_leader[node]:
            for replica_node in replica_sets[partition]:
                if (
                    replica_node in loads
                    and replica_node != start_node
                    and replica_node not in partition_to_take_by_node
                ):
                    partition_to_take_by_node[replica_node] = partition
                    nodes_to_visit.append(replica_node)
    return False


def _rotate_followers(follower_node_ids: list[NodeId], step_count: int) -> list[NodeId]:
    """Rotate the followers, so that a dead leader's partitions do not all go to one node."""
    if not follower_node_ids:
        return follower_node_ids
    split_index = step_count % len(follower_node_ids)
    return follower_node_ids[split_index:] + follower_node_ids[:split_index]
