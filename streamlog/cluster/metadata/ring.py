"""Decides which nodes may share a partition, so that each node has only a few partners.

A node's partners are the nodes with which it shares a partition. It pays for each of them with
connections and heartbeats, and they take over its leaderships when it dies.

The nodes stand in a ring in which racks and hosts alternate. The replicas of a partition are at most
REPLICA_DISTANCE_MAX places apart, which limits a node to twice that many partners. Hosts and racks
take priority: if no node within reach is suitable, the nearest suitable node is used.

The ring is computed from the registered nodes and is not stored. A node that joins or leaves moves
the others by about one place within their racks, so most partners stay the same.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import combinations
from typing import Final, Protocol

from replication.types import NodeId

REPLICA_DISTANCE_MAX: Final = 4
"""The largest distance between two nodes that share a partition, in places of the placement ring.

The ring is a circular order of all nodes.
"""


class NodeLocation(Protocol):
    """A node's id, rack and host, which is all that the placement ring needs to know about it."""

    @property
    def node_id(self) -> NodeId:
        """The id of the node."""

    @property
    def rack(self) -> str:
        """The rack of the node, which may be empty."""

    @property
    def host(self) -> str:
        """The host of the node, or "" if it shares its host with no other node."""


class PlacementRing:
    """Orders the nodes in a ring, and finds nearby nodes for the replicas of a partition.

    Keeping replicas close limits the number of nodes with which each node shares partitions.

    Args:
        members: the nodes in the ring. A node keeps its position while it is dead or in maintenance,
            so that an outage does not change which nodes share partitions.
        tiers: a priority for each member that may get replicas. A higher number is a last resort.
        leaving: nodes outside the ring that may still hold replicas.
    """

    def __init__(
        self,
        members: Iterable[NodeLocation],
        tiers: Mapping[NodeId, int],
        leaving: Iterable[NodeLocation] = (),
    ) -> None:
        sorted_members = sorted(members, key=lambda node: node.node_id)
        self._nodes_in_order = [node.node_id for node in _alternate_racks_and_hosts(sorted_members)]
        self._position_by_node = {
            node_id: position for position, node_id in enumerate(self._nodes_in_order)
        }
        all_nodes = (*sorted_members, *leaving)
        self._rack_by_node = {node.node_id: node.rack for node in all_nodes}
        self._host_by_node = {node.node_id: node.host for node in all_nodes if node.host}
        self._fallback_tier_by_node = tiers
        self._nodes_by_tier_and_rack: dict[tuple[int, str], list[NodeId]] = {}
        for node_id in sorted(tiers):
            tier_and_rack = (tiers[node_id], self._rack_by_node[node_id])
            self._nodes_by_tier_and_rack.setdefault(tier_and_rack, []).append(node_id)
        self._replica_candidates_cache: dict[tuple[NodeId, ...], list[NodeId]] = {}
        self.are_all_nodes_near = len(sorted_members) <= 2 * REPLICA_DISTANCE_MAX + 1
        """Whether the ring is so small that any two nodes are near enough to share a partition."""

    def host_of(self, node_id: NodeId) -> str | NodeId:
        """Return the node's host name, or its id if it has none. Equal results mean the same host."""
        return self._host_by_node.get(node_id, node_id)

    def distance_over_limit(self, nodes: Iterable[NodeId]) -> int:
        """Return how far the widest ring distance between these nodes exceeds the limit, or 0.

        The limit is `REPLICA_DISTANCE_MAX` positions.
        """
        positions = [
            self._position_by_node[node_id]
            for node_id in nodes
            if node_id in self._position_by_node
        ]
        ring_distances = (
            abs(first_position - second_position)
            for first_position, second_position in combinations(positions, 2)
        )
        return (
            max(
                [
                    REPLICA_DISTANCE_MAX,
                    *(
                        min(ring_distance, len(self._nodes_in_order) - ring_distance)
                        for ring_distance in ring_distances
                    ),
                ]
            )
            - REPLICA_DISTANCE_MAX
        )

    def next_replica_candidates(self, replica_nodes: Sequence[NodeId]) -> Sequence[NodeId]:
        """Return the best candidates for a partition's next replica, given its replicas on `replica_nodes`.

        Candidates are on other hosts than `replica_nodes`. The best have the lowest fallback tier, then the rack
        with the fewest of the partition's replicas, and then the smallest `distance_over_limit`.
        """
        cache_key = tuple(sorted(replica_nodes))
        if cache_key not in self._replica_candidates_cache:
            self._replica_candidates_cache[cache_key] = self._find_replica_candidates(cache_key)
        return self._replica_candidates_cache[cache_key]

    def complete_replica_set(
        self,
        first_node: NodeId,
        replica_count: int,
        rank: Callable[[NodeId], tuple[float | str, ...]],
    ) -> list[NodeId]:
        """Choose `replica_count` replica nodes for a partition, beginning with `first_node`.

        Each further node is the one of `next_replica_candidates` with the lowest `rank`. The result is shorter if
        there are not enough suitable nodes.
        """
        nodes = [first_node]
        while len(nodes) < replica_count and (candidates := self.next_replica_candidates(nodes)):
            nodes.append(min(candidates, key=rank))
        return nodes

    def _find_replica_candidates(self, replica_nodes: Sequence[NodeId]) -> list[NodeId]:
        used_racks = [self._rack_by_node.get(node_id, "") for node_id in replica_nodes]
        used_hosts = [self.host_of(node_id) for node_id in replica_nodes]

        def is_free(node_id: NodeId) -> bool:
            return (
                node_id in self._fallback_tier_by_node and self.host_of(node_id) not in used_hosts
            )

        tier_and_rack_costs = [
            (tier, used_racks.count(rack))
            for (tier, rack), nodes in self._nodes_by_tier_and_rack.items()
            if any(map(is_free, nodes))
        ]
        if not tier_and_rack_costs:
            return []
        lowest_cost = min(tier_and_rack_costs)

        def excess_distance_by_candidate(nodes: Iterable[NodeId]) -> dict[NodeId, int]:
            return {
                node_id: self.distance_over_limit((*replica_nodes, node_id))
                for node_id in filter(is_free, nodes)
                if (
                    self._fallback_tier_by_node[node_id],
                    used_racks.count(self._rack_by_node[node_id]),
                )
                == lowest_cost
            }

        # Widen the search only until no node outside of it could be a better choice.
        ring_size = len(self._nodes_in_order)
        radius = REPLICA_DISTANCE_MAX
        centre_position = next(
            (
                self._position_by_node[node_id]
                for node_id in replica_nodes
                if node_id in self._position_by_node
            ),
            None,
        )
        while centre_position is not None and 2 * radius < ring_size:
            positions = range(centre_position - radius, centre_position + radius + 1)
            excess_distance_by_node = excess_distance_by_candidate(
                self._nodes_in_order[position % ring_size] for position in positions
            )
            if (
                excess_distance_by_node
                and REPLICA_DISTANCE_MAX + min(excess_distance_by_node.values()) <= radius
            ):
                break
            radius *= 2
        else:
            excess_distance_by_node = excess_distance_by_candidate(self._nodes_in_order)
        min_excess_distance = min(excess_distance_by_node.values())
        return [
            node_id
            for node_id, excess_distance in excess_distance_by_node.items()
            if excess_distance == min_excess_distance
        ]


def _alternate_racks_and_hosts(nodes: Sequence[NodeLocation]) -> list[NodeLocation]:
    """Order the nodes so that those of one rack, or of one host, are as far apart as possible."""
    nodes_by_rack_and_host: dict[str, dict[str | NodeId, list[NodeLocation]]] = {}
    for node in nodes:
        nodes_by_rack_and_host.setdefault(node.rack, {}).setdefault(
            node.host or node.node_id, []
        ).append(node)
    return _interleave(
        [
            _interleave(list(nodes_by_rack_and_host[rack].values()))
            for rack in sorted(nodes_by_rack_and_host)
        ]
    )


def _interleave(node_lists: Sequence[Sequence[NodeLocation]]) -> list[NodeLocation]:
    """Merge the lists so that each is spread evenly over the result."""
    positioned_nodes = [
        ((index + (list_index + 0.5) / len(node_lists)) / len(nodes), node)
        for list_index, nodes in enumerate(node_lists)
        for index, node in enumerate(nodes)
    ]
    return [
        node
        for _, node in sorted(positioned_nodes, key=lambda position_and_node: position_and_node[0])
    ]
