"""Chooses the nodes for the replicas of a topic's partitions. It is pure and deterministic.

1. A partition's replicas go to different racks. If there are more replicas than racks, the racks
are used again in turn. No node gets two replicas of a partition.
2. Within these constraints, every rack and every node gets equally many replicas of the topic. Ties
go to the one with the fewest replicas of other topics.
3. Every node leads equally many partitions of the topic.
4. A node with a higher `reserve` gets replicas only if the nodes with a lower one do not suffice,
and it leads none.

With racks of equal size, the counts differ by at most 1. Taking the k least loaded of n racks keeps
their loads within 1 of each other, and so does taking the least loaded node within a rack. With k
replicas per partition, all nodes can simultaneously lead between floor(r/k) and ceil(r/k) of their
r replicas: the fractional assignment 1/k is feasible, so an integral one is too. `_balance_leaders`
finds it by moving leaderships along augmenting paths until no path lowers a maximum.

Racks of different sizes cannot be balanced like that. Distinct racks then take priority.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from replication.errors import invariant
from replication.types import NodeId


@dataclass(frozen=True, slots=True)
class Candidate:
    """A node that may get replicas, with its load before the placement."""

    node_id: NodeId
    rack: str
    topic_replicas: int = 0
    """The node's replicas of the topic that is being placed."""
    topic_leaders: int = 0
    total_replicas: int = 0
    """The node's replicas of all topics."""
    total_leaders: int = 0
    reserve: int = 0
    """The fallback tier, normally 0. Higher tiers are used only if lower ones have too few nodes.
    """


@dataclass(slots=True)
class _Load:
    candidate: Candidate
    replicas: int
    leaders: int

    def rank(self) -> tuple[int, int, int, int]:
        who = self.candidate
        return (who.reserve, self.replicas, who.total_replicas, who.node_id)

    def leader_rank(self) -> tuple[int, int, int, int]:
        who = self.candidate
        return (who.reserve, self.leaders, who.total_leaders, who.node_id)


@dataclass(slots=True)
class _Rack:
    name: str
    nodes: list[_Load]
    """The rack's nodes in the order in which their tiers are used, lowest `reserve` first."""
    replicas: int
    total: int

    def share(self, used: int) -> tuple[int, int, float, float, str]:
        size, reserve = len(self.nodes), self.nodes[used].candidate.reserve
        return (reserve, used, self.replicas / size, self.total / size, self.name)


def place(
    partition_count: int, replication_factor: int, candidates: Sequence[Candidate]
) -> tuple[tuple[NodeId, ...], ...]:
    """Return the nodes for each partition's replicas, with the preferred leader first.

    Requires 1 <= replication_factor <= len(candidates), and distinct node ids.
    """
    invariant(
        1 <= replication_factor <= len(candidates),
        "placement needs a node for every replica",
        replication_factor=replication_factor,
        nodes=len(candidates),
    )
    ordered = sorted(candidates, key=lambda c: c.node_id)
    loads = {c.node_id: _Load(c, c.topic_replicas, c.topic_leaders) for c in ordered}
    racks = _racks(loads)
    sets: list[list[NodeId]] = []
    leaders: list[NodeId] = []
    for _ in range(partition_count):
        nodes = _choose_nodes(racks, replication_factor)
        leader = min(nodes, key=lambda node: loads[node].leader_rank())
        loads[leader].leaders += 1
        sets.append(nodes)
        leaders.append(leader)
    first = min(candidate.reserve for candidate in candidates)
    able = {node: load for node, load in loads.items() if load.candidate.reserve == first}
    _balance_leaders(sets, leaders, able)
    return tuple(
        (leader, *_rotated([node for node in nodes if node != leader], number))
        for number, (nodes, leader) in enumerate(zip(sets, leaders, strict=True))
    )


def _racks(loads: dict[NodeId, _Load]) -> list[_Rack]:
    by_name: dict[str, _Rack] = {}
    for load in sorted(loads.values(), key=lambda load: load.candidate.reserve):
        candidate = load.candidate
        rack = by_name.setdefault(candidate.rack, _Rack(candidate.rack, [], 0, 0))
        rack.nodes.append(load)
        rack.replicas += candidate.topic_replicas
        rack.total += candidate.total_replicas
    return [by_name[name] for name in sorted(by_name)]


def _choose_nodes(racks: list[_Rack], count: int) -> list[NodeId]:
    """Choose `count` nodes for one partition, and add it to their loads."""
    used: dict[str, list[NodeId]] = {rack.name: [] for rack in racks}
    chosen: list[NodeId] = []
    for _ in range(count):
        rack = min(
            (rack for rack in racks if len(used[rack.name]) < len(rack.nodes)),
            key=lambda rack: rack.share(len(used[rack.name])),
        )
        taken = used[rack.name]
        load = min(
            (load for load in rack.nodes if load.candidate.node_id not in taken), key=_Load.rank
        )
        taken.append(load.candidate.node_id)
        chosen.append(load.candidate.node_id)
        load.replicas += 1
        rack.replicas += 1
    return chosen


def _balance_leaders(
    sets: list[list[NodeId]], leaders: list[NodeId], loads: dict[NodeId, _Load]
) -> None:
    """Move leaderships until no chain of moves can pass one to a node with at least two fewer.

    `loads` has the nodes that may lead.
    """
    led: dict[NodeId, list[int]] = {node: [] for node in loads}
    for number, leader in enumerate(leaders):
        led[leader].append(number)
    while True:
        least = min(load.leaders for load in loads.values())
        heavy = [node for node in loads if led[node] and loads[node].leaders >= least + 2]
        heavy.sort(key=lambda node: (-loads[node].leaders, node))
        if not any(_shed(node, sets, leaders, led, loads) for node in heavy):
            return


def _shed(
    start: NodeId,
    sets: list[list[NodeId]],
    leaders: list[NodeId],
    led: dict[NodeId, list[int]],
    loads: dict[NodeId, _Load],
) -> bool:
    """Pass one leadership on along the shortest chain that ends at a node with two fewer."""
    came_by: dict[NodeId, int] = {}
    queue = deque([start])
    while queue:
        node = queue.popleft()
        if loads[node].leaders <= loads[start].leaders - 2:
            loads[start].leaders -= 1
            loads[node].leaders += 1
            while node != start:
                number = came_by[node]
                giver = leaders[number]
                led[giver].remove(number)
                led[node].append(number)
                leaders[number] = node
                node = giver
            return True
        for number in led[node]:
            for other in sets[number]:
                if other in loads and other != start and other not in came_by:
                    came_by[other] = number
                    queue.append(other)
    return False


def _rotated(nodes: list[NodeId], by: int) -> list[NodeId]:
    """Rotate the followers, so that a dead leader's partitions do not all go to one node."""
    if not nodes:
        return nodes
    cut = by % len(nodes)
    return nodes[cut:] + nodes[:cut]
