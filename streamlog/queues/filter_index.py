"""Indexes record filters, to find the queue readers that want a record without trying every filter.

Whoever adds filters to the index is a "member". The index is a tree whose edges are conditions. A
filter is stored at the end of a path of its conditions, with one path for each alternative of
`any_of`. A look-up follows only the edges that hold for a record, which the tables of
`value_tables` find, and it tries a filter only at the end of its path. Members with the same filter
share that attempt.

Equalities and prefixes come first in a path, because a record satisfies few of them. A record can
satisfy any number of ranges and negations, so those that most filters share come next. If one of
them fails, it rules out all those filters at once.

Invariant: a record that passes a filter satisfies every condition on one of the filter's paths.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import filterfalse
from typing import Any, Final, Generic, TypeVar

from streamlog.model.record_filter import (
    ComparisonKind,
    FilterCondition,
    FilterSubject,
    filterable_values,
    indexable_conditions,
    passes_filter,
)
from streamlog.queues import value_tables
from streamlog.queues.value_tables import ConditionTable, decrement_count
from streamlog.v1.queue_service_pb2 import RecordFilter
from streamlog.v1.record_pb2 import Record

STEPS_MAX: Final = 4_000
STEPS_PER_RECORD: Final = 16
"""How many tree visits and filter checks a search of the filter index may make for each record.

These steps are allowed in addition to STEPS_MAX.
"""
HEADERS_PER_STEP: Final = 16
"""The number of a record's headers for which a visit to a tree node counts one extra step."""
EDGES_MAX: Final = 512
"""The approximate most conditions that the index's tree stores for all filters of one reader.

Each path of conditions is shortened to fit this total, but to no fewer than two conditions.
"""

_TABLE_CLASS_BY_COMPARISON: Final[Mapping[ComparisonKind, type[ConditionTable[Any, Any]]]] = {
    ComparisonKind.EQUAL: value_tables.EqualTable,
    ComparisonKind.PREFIX: value_tables.PrefixTable,
    ComparisonKind.WITHIN: value_tables.WithinRangeTable,
    ComparisonKind.NOT_EQUAL: value_tables.NotEqualTable,
    ComparisonKind.NOT_PREFIX: value_tables.NotPrefixTable,
    ComparisonKind.OUTSIDE: value_tables.OutsideRangeTable,
}

Member = TypeVar("Member", bound=Hashable)
_Edges = dict[FilterSubject, dict[ComparisonKind, ConditionTable[Any, "_Node"]]]


@dataclass(slots=True, eq=False)
class _Node:
    """A node of the tree of filter conditions. Each edge to a child is one condition."""

    parent: _Node | None = None
    condition: FilterCondition | None = None
    """The filter condition on the edge from the parent to this node, or None for the root."""
    size: int = 0
    """The number of this node's child nodes plus the number of filters that are stored at this node."""
    edges: _Edges = field(default_factory=dict)
    negated_edges: _Edges = field(default_factory=dict)
    """The edges to child nodes whose conditions are negations, such as "not equal".

    These also hold for a record that lacks the key or header that they test.
    """
    leaves: dict[bytes, _FilterLeaf] = field(default_factory=dict)
    """The filters whose paths end here, by their serialized form."""

    def get_or_add_child(self, condition: FilterCondition) -> _Node:
        """Return the child that a record reaches if it meets `condition`, and add it if it is missing."""
        kind, subject, operand = condition
        tables = self._edges_of(kind).setdefault(subject, {})
        table = tables.get(kind) or tables.setdefault(kind, _TABLE_CLASS_BY_COMPARISON[kind]())
        if operand not in table.targets:
            table.add(operand, _Node(self, condition))
            self.size += 1
        return table.targets[operand]

    def remove_child(self, condition: FilterCondition) -> None:
        kind, subject, operand = condition
        tables = (edges := self._edges_of(kind))[subject]
        tables[kind].remove(operand)
        self.size -= 1
        if not tables[kind].targets:
            del tables[kind]
        if not tables:
            del edges[subject]

    def children_for(
        self, values: Mapping[FilterSubject, Sequence[bytes]]
    ) -> Iterator[Iterator[_Node]]:
        """Yield the children whose conditions a record's values meet, grouped by condition table."""
        for subject in min(self.edges, values, key=len):
            if subject in self.edges and subject in values:
                for table in self.edges[subject].values():
                    yield map(table.targets.__getitem__, table.find(values[subject]))
        for subject, tables in self.negated_edges.items():
            for table in tables.values():
                yield map(table.targets.__getitem__, table.find(values.get(subject, ())))

    def _edges_of(self, kind: ComparisonKind) -> _Edges:
        return self.negated_edges if kind >= ComparisonKind.NOT_EQUAL else self.edges


@dataclass(slots=True, eq=False)
class _FilterLeaf:
    """One record filter in the tree of conditions, with the members that use it."""

    parent: _Node
    serialized: bytes
    record_filter: RecordFilter
    members: dict[Any, None] = field(default_factory=dict)


class FilterIndex(Generic[Member]):
    """Finds which members, such as waiting queue readers, have a filter that a record passes.

    A member may have several filters, and wants a record that passes any of them.
    """

    def __init__(self) -> None:
        self._root = _Node()
        self._unfiltered_members: dict[Member, None] = {}
        self._members: dict[Member, tuple[dict[_FilterLeaf, None], list[FilterCondition]]] = {}
        """For each member, the tree's leaves with its filters, and what it has added to `_condition_uses`."""
        self._condition_uses: Counter[FilterCondition] = Counter()
        """For each range condition and negated condition, how many paths of the filter tree contain it."""

    def add(self, member: Member, filters: Sequence[RecordFilter]) -> None:
        """Add a member that is not in the index. If it has no filters, every record matches it."""
        leaves, used_conditions = self._members[member] = {}, []
        if not filters:
            self._unfiltered_members[member] = None
            return
        path_length_max = max(
            2, EDGES_MAX // sum([len(record_filter.any_of) or 1 for record_filter in filters])
        )
        for record_filter in filters:
            required_conditions, alternatives = indexable_conditions(record_filter)
            paths = [
                [alternative, *required_conditions[: path_length_max - 1]]
                for alternative in alternatives
            ] or [required_conditions[:path_length_max]]
            serialized_filter = record_filter.SerializeToString()
            for path in paths:
                node = self._root
                for condition in sorted(path, key=self._condition_sort_key):
                    node = node.get_or_add_child(condition)
                if (leaf := node.leaves.get(serialized_filter)) is None:
                    leaf = node.leaves[serialized_filter] = _FilterLeaf(
                        node, serialized_filter, record_filter
                    )
                    node.size += 1
                leaf.members[member] = leaves[leaf] = None
                used_conditions += (
                    condition for condition in path if condition.kind >= ComparisonKind.WITHIN
                )
        self._condition_uses.update(used_conditions)

    def remove(self, member: Member) -> None:
        """Remove a member that is in the index."""
        self._unfiltered_members.pop(member, None)
        leaves, used_conditions = self._members.pop(member)
        for condition in used_conditions:
            decrement_count(self._condition_uses, condition)
        for leaf in leaves:
            del leaf.members[member]
            if leaf.members:
                continue
            del (node := leaf.parent).leaves[leaf.serialized]
            node.size -= 1
            while not node.size and node.parent and node.condition:
                node.parent.remove_child(node.condition)
                node = node.parent

    def matching_members(self, records: Sequence[Record]) -> list[Member]:
        """Return the members whose filters at least one of the records passes.

        If finding them takes too many steps, return all members. They then filter the records
        themselves, in turns that do not block the event loop.
        """
        search = _MemberSearch(
            dict(self._unfiltered_members), STEPS_MAX + STEPS_PER_RECORD * len(records)
        )
        for record in records:
            if not self._root.size or self._root in search.finished:
                break
            search.visit(self._root, record, filterable_values(record))
            if search.steps_left < 0:
                return list(self._members)
        return list(search.found)

    def _condition_sort_key(self, condition: FilterCondition) -> tuple[bool, int, ComparisonKind]:
        return (
            condition.kind >= ComparisonKind.WITHIN,
            -self._condition_uses.get(condition, 0),
            condition.kind,
        )


@dataclass(slots=True)
class _MemberSearch:
    """The state of one search for the members that some records match.

    The search skips each subtree whose members have all been found.
    """

    found: dict[Any, None]
    steps_left: int
    finished: set[_Node | _FilterLeaf] = field(default_factory=set)
    finished_parts: dict[_Node, int] = field(default_factory=dict)

    def visit(
        self, node: _Node, record: Record, values: Mapping[FilterSubject, Sequence[bytes]]
    ) -> None:
        is_finished = self.finished.__contains__
        steps_per_check = 1 + len(record.headers) // HEADERS_PER_STEP
        self.steps_left -= steps_per_check + len(node.negated_edges)
        for leaf in filterfalse(is_finished, node.leaves.values()):
            self.steps_left -= steps_per_check
            if self.steps_left < 0:
                return
            if passes_filter(leaf.record_filter, record):
                self.found |= leaf.members
                self._mark_finished(leaf)
        for children in node.children_for(values):
            for child in filterfalse(is_finished, children):
                if self.steps_left < 0:
                    return
                self.visit(child, record, values)

    def _mark_finished(self, node_or_leaf: _Node | _FilterLeaf) -> None:
        self.finished.add(node_or_leaf)
        if (parent := node_or_leaf.parent) is not None:
            self.finished_parts[parent] = self.finished_parts.get(parent, 0) + 1
            if self.finished_parts[parent] == parent.size:
                self._mark_finished(parent)
