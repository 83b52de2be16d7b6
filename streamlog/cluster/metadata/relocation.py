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
from streamlog.cluster.metadata.placement import Candidate
from streamlog.cluster.metadata.ring import REACH, Ring
from streamlog.cluster.metadata.state import (
    Load,
    MetadataState,
    Node,
    NodeCondition,
    Partition,
    Topic,
    changed_loads,
)
from streamlog.model.internal_topics import MESSAGING, QUEUES

PAIRS_TRIED = 4
"""How many of the fullest and emptiest nodes are tried. This bounds the work if racks prevent balance."""
PARTNERS_MAX = 10
"""The most nodes with which one node shares partitions after balancing.

This is more than placement gives a node, so that a small change of the ring copies little data.
"""
DRAIN_SURPLUS = 1.15
"""A drain fills the nodes that are nearby in the ring up to this multiple of the average load."""
_NOTHING = Load(0, 0)


def undrained(state: MetadataState) -> list[Node]:
    """Return the nodes that may hold new replicas, which are all that are not drained."""
    return [node for node in state.nodes.values() if node.condition is not NodeCondition.DRAINING]


def in_service(state: MetadataState, dead: Collection[NodeId]) -> list[Node]:
    """Return the nodes that should get new replicas: alive, not drained and not in maintenance."""
    return [
        node
        for node in state.nodes.values()
        if node.condition is NodeCondition.ACTIVE and node.node_id not in dead
    ]


def candidates(
    state: MetadataState, topic: Topic | None, dead: Collection[NodeId]
) -> list[Candidate]:
    """Return the nodes with their current loads, as candidates for placement."""
    of_topic = changed_loads({}, topic.partitions if topic else ())
    return [
        Candidate(
            node.node_id,
            node.rack,
            of_topic.get(node.node_id, _NOTHING).replicas,
            of_topic.get(node.node_id, _NOTHING).leaders,
            state.loads.get(node.node_id, _NOTHING).replicas,
            state.loads.get(node.node_id, _NOTHING).leaders,
            2 if node.node_id in dead else int(node.condition is NodeCondition.MAINTENANCE),
            node.host,
        )
        for node in undrained(state)
    ]


@dataclass(frozen=True, slots=True)
class Move:
    """A partition and its desired nodes, with the preferred leader first."""

    partition: Partition
    node_ids: tuple[NodeId, ...]


class Relocation:
    """Plans a sequence of moves. Each move takes the earlier ones into account.

    Args:
        state: the metadata with the current placement.
        dead: nodes that appear dead, which get no replicas.
    """

    def __init__(self, state: MetadataState, dead: Collection[NodeId] = ()) -> None:
        self._state = state
        self._serving = {node.node_id: node for node in in_service(state, dead)}
        self._loads = {node_id: state.loads.get(node_id, _NOTHING) for node_id in state.nodes}
        self._by_topic: dict[int, dict[NodeId, Load]] = {}
        self._held: dict[NodeId, dict[int, Partition]] = {}
        """The partitions that balancing may move, as planned, by node and Raft group."""
        self._ring = Ring(undrained(state), dict.fromkeys(self._serving, 0), state.nodes.values())

    def replacement(self, partition: Partition, gone: NodeId) -> Move | None:
        """Plan a move that replaces the node `gone`. Return None if no node is available."""
        named = self._state.nodes[gone].replacement if gone in self._state.nodes else NodeId(0)
        kept = [node_id for node_id in partition.node_ids if node_id != gone]
        if named and named in self._serving and not self._shares_host(named, kept):
            found: NodeId | None = named
        else:
            found = self._best(partition, kept)
        if found is None:
            return None
        nodes = _exchanged(partition.node_ids, gone, found)
        if found != named and not self._ring.is_small:
            nodes = self._with_room(partition, nodes, found)
        return self._note(Move(partition, nodes))

    def resized(self, partition: Partition, count: int) -> Move | None:
        """Plan a move to `count` replicas. Return None if there are not enough nodes."""
        nodes = list(partition.node_ids)
        while len(nodes) > count:
            nodes.remove(self._most_dispensable(partition, nodes))
        while len(nodes) < count:
            found = self._best(partition, nodes)
            if found is None:
                return None
            nodes.append(found)
        return self._note(Move(partition, tuple(nodes)))

    def balance(self, count: int) -> list[Move]:
        """Plan at most `count` moves towards an even spread. Moving partitions are skipped."""
        fixes = chain(self._separating(), self._gathering())
        return self._plan(
            count,
            lambda each: next(fixes, None) or self._even_replicas() or self._even_leaders(each),
        )

    def even_leaders(self, count: int) -> list[Move]:
        """Plan at most `count` reorderings of replica lists that balance the preferred leaders.

        Moving partitions are skipped.
        """
        # Avoid scanning all partitions when the leaders are already balanced.
        leaders = [load.leaders for load in self._loads.values()]
        if max(leaders, default=0) - min(leaders, default=0) < 2:
            return []
        return self._plan(count, self._even_leaders)

    def _plan(
        self, count: int, choose: Callable[[Collection[Partition]], Move | None]
    ) -> list[Move]:
        present = {partition.group_id: partition for partition in self._settled()}
        for partition in present.values():
            self._index(partition)
        moves: dict[int, Move] = {}
        while len(moves) < count:
            move = choose(present.values())
            if move is None:
                break
            group_id = move.partition.group_id
            # If a partition is planned twice, merge both into one move.
            first = moves.get(group_id)
            moves[group_id] = Move(first.partition if first else move.partition, move.node_ids)
            present[group_id] = self._as_planned(move)
            for node_id in move.partition.node_ids:
                del self._held[node_id][group_id]
            self._index(present[group_id])
        return [move for move in moves.values() if move.node_ids != move.partition.node_ids]

    def _index(self, partition: Partition) -> None:
        for node_id in partition.node_ids:
            self._held.setdefault(node_id, {})[partition.group_id] = partition

    def _settled(self) -> list[Partition]:
        return [
            partition
            for topic_id in sorted(self._state.topics)
            for partition in self._state.topics[topic_id].partitions
            if not partition.moving
        ]

    # -- choice ----------------------------------------------------------------------------------

    def _best(self, partition: Partition, kept: Sequence[NodeId]) -> NodeId | None:
        """Return the least loaded node that suits one more replica besides those on `kept`, or None."""
        of_topic = self._topic_loads(partition.topic_id)
        return min(
            self._ring.choices(kept),
            key=lambda node_id: (of_topic.get(node_id, _NOTHING).replicas, *self._load(node_id)),
            default=None,
        )

    def _with_room(
        self, partition: Partition, nodes: tuple[NodeId, ...], added: NodeId
    ) -> tuple[NodeId, ...]:
        """Return `nodes`, or a set of emptier nodes if the `added` node is too full or too far away."""
        average = sum(load.replicas for load in self._loads.values()) / len(self._serving)
        load = self._loads[added].replicas
        if load <= average * DRAIN_SURPLUS and self._ring.overreach(nodes) <= REACH:
            return nodes
        for empty in self._emptiest(added):
            other = self._around(partition, empty)
            new = [self._loads[each].replicas for each in other if each not in partition.node_ids]
            has_room = bool(new) and max(new) < max(load, average * DRAIN_SURPLUS)
            if has_room and self._is_no_worse(other, nodes):
                return other
        return nodes

    def _emptiest(self, full: NodeId) -> list[NodeId]:
        """Return the emptiest nodes of the cluster, and of the rack and the host of the node `full`."""
        nodes, by_load = self._state.nodes, sorted(self._serving, key=self._load)
        in_rack = [each for each in by_load if nodes[each].rack == nodes[full].rack]
        on_host = [each for each in in_rack if each != full and self._shares_host(each, [full])]
        lists = (by_load, in_rack, on_host)
        return list(dict.fromkeys(each for some in lists for each in some[:PAIRS_TRIED]))

    def _around(
        self, partition: Partition, first: NodeId, *, keep: bool = False
    ) -> tuple[NodeId, ...]:
        """Return a new replica set for the partition: `first` and the emptiest nodes near it.

        Return the present nodes if there are too few others. With `keep`, the nodes that already hold
        the partition are preferred to emptier ones.
        """
        present = partition.node_ids

        def rank(node_id: NodeId) -> tuple[int, ...]:
            holds = node_id in present
            return (keep and not holds, self._loads[node_id].replicas - holds, not holds, node_id)

        nodes = self._ring.completed(first, len(present), rank)
        if len(nodes) < len(present):
            return present
        added = (node_id for node_id in nodes if node_id not in present)
        return tuple(node_id if node_id in nodes else next(added) for node_id in present)

    def _separating(self) -> Iterator[Move]:
        """Yield moves that give each replica its own host, as far as there are enough hosts."""
        if host_count(self._state.nodes.values()) == len(self._state.nodes):
            return
        for partition in self._settled():
            nodes = partition.node_ids
            if self._are_apart(nodes):
                continue
            for node_id in reversed(partition.node_ids):
                kept = [each for each in nodes if each != node_id]
                if self._shares_host(node_id, kept) and (found := self._best(partition, kept)):
                    nodes = _exchanged(nodes, node_id, found)
            if nodes != partition.node_ids:
                yield self._note(Move(partition, nodes))

    def _gathering(self) -> Iterator[Move]:
        """Yield moves that bring replicas closer in the ring, for nodes with too many partners."""
        if self._ring.is_small:
            return
        by_nodes: dict[tuple[NodeId, ...], list[Partition]] = {}
        for partition in self._settled():
            by_nodes.setdefault(partition.node_ids, []).append(partition)
        sharing: dict[NodeId, set[NodeId]] = {}
        for nodes in by_nodes:
            for node_id in nodes:
                sharing.setdefault(node_id, set()).update(nodes)
        for nodes, partitions in by_nodes.items():
            overreach = self._ring.overreach(nodes)
            has_too_many = any(len(sharing[each]) - 1 > PARTNERS_MAX for each in nodes)
            can_move = self._are_apart(nodes) and all(each in self._serving for each in nodes)
            if not (overreach and has_too_many and can_move):
                continue
            for partition in partitions:
                options = [self._around(partition, first, keep=True) for first in nodes]
                best = min((len({*each, *nodes}), each) for each in options)[1]
                if self._ring.overreach(best) == overreach or not self._is_no_worse(best, nodes):
                    break
                yield self._note(Move(partition, best))

    def _most_dispensable(self, partition: Partition, nodes: Sequence[NodeId]) -> NodeId:
        """Return the best node to remove from a partition.

        Nodes that are out of service go first, and then nodes that share a host. After that the
        preferred leader is spared, and the choice is by most used rack, then by highest load.
        """
        of_topic = self._topic_loads(partition.topic_id)
        used = self._racks(nodes)

        def rank(node_id: NodeId) -> tuple[bool, bool, bool, int, int, int, int]:
            node = self._state.nodes.get(node_id)
            return (
                node_id not in self._serving,
                self._shares_host(node_id, [each for each in nodes if each != node_id]),
                node_id != nodes[0],
                used[node.rack if node else ""],
                of_topic.get(node_id, _NOTHING).replicas,
                self._loads.get(node_id, _NOTHING).replicas,
                node_id,
            )

        return max(nodes, key=rank)

    def _even_replicas(self) -> Move | None:
        """Plan to move one replica from a full node to one that has at least two fewer."""
        by_load = sorted(self._serving, key=self._load)
        for full in by_load[: -1 - PAIRS_TRIED : -1]:
            held = self._held.get(full, {}).values()
            for empty in self._emptiest(full):
                if self._loads[full].replicas - self._loads[empty].replicas < 2:
                    break
                move = self._shift(held, full, empty) or self._shift_whole(held, empty)
                if move is not None:
                    return self._note(move)
        return None

    def _shift(self, partitions: Collection[Partition], full: NodeId, empty: NodeId) -> Move | None:
        """Return the best move of a replica from `full` to `empty`, or None if there is none."""
        leads = self._loads[full].leaders > self._loads[empty].leaders

        def rank(partition: Partition) -> tuple[int, bool, int]:
            of_topic = self._topic_loads(partition.topic_id)
            surplus = of_topic.get(full, _NOTHING).replicas - of_topic.get(empty, _NOTHING).replicas
            return (-surplus, (partition.preferred_leader == full) is not leads, partition.group_id)

        @cache
        def allows(nodes: tuple[NodeId, ...]) -> bool:
            return empty not in nodes and self._is_no_worse(_exchanged(nodes, full, empty), nodes)

        able = [partition for partition in partitions if allows(partition.node_ids)]
        if not able:
            return None
        chosen = min(able, key=rank)
        return Move(chosen, _exchanged(chosen.node_ids, full, empty))

    def _shift_whole(self, partitions: Collection[Partition], empty: NodeId) -> Move | None:
        """Return the move of a whole partition to the nodes around `empty` that helps the most."""
        if self._ring.is_small:
            return None
        best, best_gain = None, 0
        for old, partition in {each.node_ids: each for each in partitions}.items():
            new = self._around(partition, empty)
            # A positive gain lowers the sum of the squared loads, so balancing comes to an end.
            gain = sum(self._loads[each].replicas - 1 for each in old if each not in new)
            gain -= sum(self._loads[each].replicas for each in new if each not in old)
            if gain > best_gain and self._is_no_worse(new, old):
                best, best_gain = Move(partition, new), gain
        return best

    def _even_leaders(self, partitions: Collection[Partition]) -> Move | None:
        """Plan to move one preferred leadership to a node that has at least two fewer."""
        for partition in partitions:
            leader = partition.preferred_leader
            able = [
                node_id
                for node_id in partition.node_ids[1:]
                if node_id in self._serving
                and self._loads[leader].leaders - self._loads[node_id].leaders >= 2
                and not self._crowds_queues(partition, node_id)
            ]
            if able:
                least = min(able, key=lambda node_id: (self._loads[node_id].leaders, node_id))
                rest = [node_id for node_id in partition.node_ids if node_id != least]
                return self._note(Move(partition, (least, *rest)))
        return None

    def _crowds_queues(self, partition: Partition, to: NodeId) -> bool:
        """Return whether making `to` the leader would move a queue coordinator without spreading them.

        Messaging places each queue's topic beside its coordinator. Moving coordinators to make up
        for those topics would send all of them, and so all queues, from one node to the next.
        """
        state = self._state
        if state.topics[partition.topic_id].name != QUEUES or MESSAGING not in state.topics_by_name:
            return False
        loads = self._topic_loads(partition.topic_id)
        return loads[partition.preferred_leader].leaders - loads[to].leaders < 2

    # -- bookkeeping -----------------------------------------------------------------------------

    def _racks(self, nodes: Iterable[NodeId]) -> dict[str, int]:
        used: dict[str, int] = {}
        for node_id in nodes:
            node = self._state.nodes.get(node_id)
            rack = node.rack if node else ""
            used[rack] = used.get(rack, 0) + 1
        return used

    def _is_no_worse(self, new: Sequence[NodeId], old: Sequence[NodeId]) -> bool:
        """Return whether `new` is on distinct hosts, and as good as `old` in racks and ring distance."""
        is_as_near = self._ring.overreach(new) <= self._ring.overreach(old)
        return (
            is_as_near and self._are_apart(new) and len(self._racks(new)) >= len(self._racks(old))
        )

    def _are_apart(self, nodes: Sequence[NodeId]) -> bool:
        return len(set(map(self._ring.host_of, nodes))) == len(nodes)

    def _shares_host(self, node_id: NodeId, others: Iterable[NodeId]) -> bool:
        return self._ring.host_of(node_id) in map(self._ring.host_of, others)

    def _load(self, node_id: NodeId) -> tuple[int, NodeId]:
        return (self._loads[node_id].replicas, node_id)

    def _topic_loads(self, topic_id: int) -> dict[NodeId, Load]:
        loads = self._by_topic.get(topic_id)
        if loads is None:
            loads = changed_loads({}, self._state.topics[topic_id].partitions)
            self._by_topic[topic_id] = loads
        return loads

    def _note(self, move: Move) -> Move:
        """Apply the move to the planned loads, and return it."""
        before, after = move.partition, self._as_planned(move)
        topic_id = before.topic_id
        of_topic = changed_loads(self._topic_loads(topic_id), [before], -1)
        self._by_topic[topic_id] = changed_loads(of_topic, [after])
        totals = changed_loads(changed_loads(self._loads, [before], -1), [after])
        self._loads = {node_id: totals.get(node_id, _NOTHING) for node_id in self._loads}
        return move

    def _as_planned(self, move: Move) -> Partition:
        """Return the partition after the move. Only the node ids of its replicas are meaningful."""
        some = move.partition.replicas[0]
        return replace(
            move.partition,
            replicas=tuple(replace(some, node_id=node_id) for node_id in move.node_ids),
        )


def _exchanged(nodes: Iterable[NodeId], old: NodeId, new: NodeId) -> tuple[NodeId, ...]:
    return tuple(new if node_id == old else node_id for node_id in nodes)
