"""Decides whether a reader's JSON schema accepts every value that a writer's schema accepts.

The writer is split into cases. A case is one kind of value, and one choice from each `anyOf` and
`oneOf`. The reader must accept each case. If the writer lists its values, they are simply validated.
Otherwise each of the reader's keywords must follow from one of the writer's.

The check errs towards a refusal, except for these assumptions, which Confluent's registry makes too:

- A reader fills in a required property that has a default.
- The alternatives of a `oneOf` do not overlap, and neither do different patterns of properties.
- A schema that has no `type`, but keywords for only some types, describes values of those types.
- A property or item counts as evaluated if any alternative declares it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final

from streamlog.schemas.errors import shortened, shown
from streamlog.schemas.json_schema import keywords
from streamlog.schemas.json_schema.nodes import ALL_KINDS, ANYTHING, KINDS, NOTHING, Node
from streamlog.schemas.json_schema.validation import Validator, kind_of
from streamlog.schemas.json_schema.wording import Path, Wording
from streamlog.schemas.limits import PROBLEMS_MAX
from streamlog.schemas.schema import Comparison

Writer = tuple[Node, ...]
"""The schema nodes that every written value satisfies. An empty tuple allows any value."""
_ONLY: Final = {kind: Node(kinds=frozenset([kind])) for kind in ("string", "object")}
_FINITE: Final[dict[str, list[Any]]] = {"null": [None], "boolean": [False, True]}
_ANY_NAME: Final = "*"
_STEPS_PER_CASE: Final = 4


class Inclusion:
    """Checks that a reader's JSON schema accepts every value that a writer's schema accepts."""

    def __init__(self, comparison: Comparison) -> None:
        self._budget = comparison.budget
        self._say = Wording(comparison)
        self._validator = Validator(comparison.budget)
        self._accepted: dict[tuple[Node, Writer], None] = {}
        """The pairs that passed or are being compared, in order. This ends recursion."""
        self._refused: dict[tuple[Node, Writer], list[str]] = {}
        self._unevaluated: dict[Node, list[Node]] = {}
        self._last_match: dict[int, int] = {}

    def problems(self, reader: Node, writer: Writer, path: Path = (), depth: int = 0) -> list[str]:
        """Return the reasons why the reader refuses some of the writer's values."""
        self._budget.spend(1 + len(writer), depth)
        pair = (reader, writer)
        if reader is ANYTHING or pair in self._accepted:
            return []
        if pair not in self._refused:
            assumed = len(self._accepted)
            self._accepted[pair] = None
            problems = _first(self._cases(reader, writer, path, depth + 1))
            if not problems:
                return []
            # The pairs that passed in the meantime may have relied on this one.
            while len(self._accepted) > assumed:
                self._accepted.popitem()
            self._refused[pair] = problems
        return self._refused[pair]

    def _cases(self, reader: Node, writer: Writer, path: Path, depth: int) -> Iterator[str]:
        for parts in self._choices(writer):
            kinds = ALL_KINDS.intersection(*(part.kinds for part in parts))
            listed = next((part.values for part in parts if part.values is not None), None)
            if listed is not None:
                yield from self._values(reader, parts, listed.values(), path, depth)
                continue
            hinted = frozenset[str]().union(*(part.hinted_kinds for part in parts))
            if kinds == ALL_KINDS and hinted and hinted <= reader.kinds:
                kinds = reader.kinds
            for kind in filter(kinds.__contains__, KINDS):
                if kind in _FINITE:
                    yield from self._values(reader, parts, _FINITE[kind], path, depth)
                else:
                    yield from self._case(reader, parts, kind, path, depth)

    def _choices(self, writer: Writer) -> Iterator[Writer]:
        """Yield the nodes that apply together, for each choice among the writer's anyOf and oneOf."""
        stack: list[tuple[dict[Node, None], list[list[Node]]]] = [({}, [[node] for node in writer])]
        while stack:
            parts, undecided = stack.pop()
            while undecided and len(undecided[-1]) == 1:
                (node,) = undecided.pop()
                self._budget.spend(1)
                if node not in parts:
                    parts[node] = None
                    undecided += [group for group in (node.any_of, node.one_of) if group]
                    undecided += [[child] for child in self._all_of(node)]
            if undecided:
                group = undecided.pop()
                self._budget.spend(len(group) * (1 + (len(parts) + len(undecided)) // 8))
                stack += [(dict(parts), [*undecided, [node]]) for node in reversed(group)]
            else:
                yield tuple(parts)

    def _all_of(self, node: Node) -> list[Node]:
        """Return `allOf`, and a node that has the effect of the `unevaluated` keywords."""
        if not (node.unevaluated_properties or node.unevaluated_items):
            return node.all_of
        if node not in self._unevaluated:
            rest = Node(
                other_properties=node.unevaluated_properties, other_items=node.unevaluated_items
            )
            found, seen = [node], {node}
            for other in found:
                children = [child for child in dict.fromkeys(other.in_place()) if child not in seen]
                self._budget.spend(
                    1 + len(children) + len(other.properties) + len(other.prefix_items)
                )
                seen.update(children)
                found += children
                _exempt_evaluated(rest, other, is_inner=other is not node)
            self._unevaluated[node] = [*node.all_of, rest]
        return self._unevaluated[node]

    def _values(
        self, reader: Node, writer: Writer, values: Iterable[Any], path: Path, depth: int
    ) -> Iterator[str]:
        accepts = self._validator.accepts
        for value in values:
            if not accepts(reader, value, depth) and all(
                accepts(part, value, depth) for part in writer
            ):
                if kind_of(value) in reader.kinds:
                    yield self._say.value(path, shown(value))
                else:
                    yield self._say.kind(path, kind_of(value))

    def _case(self, reader: Node, writer: Writer, kind: str, path: Path, depth: int) -> list[str]:
        """Return why the reader refuses some of the writer's values of one kind."""
        self._budget.spend(_STEPS_PER_CASE + len(writer), depth)
        if kind not in reader.kinds:
            return [self._say.kind(path, kind)]
        if reader.values is not None:
            return [self._say.stricter(path, f"enum {shown([*islice(reader.values.values(), 7)])}")]
        problems = [
            self._say.stricter(path, rule) for rule in keywords.unensured(reader, writer, kind)
        ]
        if kind == "object":
            problems += _first(self._properties(reader, writer, path, depth))
            problems += _first(self._object_rules(reader, writer, path, depth))
        elif kind == "array":
            problems += _first(self._array(reader, writer, path, depth))
        for child in self._all_of(reader):
            problems += self._case(child, writer, kind, path, depth + 1)
        for group in (reader.any_of, reader.one_of):
            if group:
                problems += self._alternatives(group, writer, kind, path, depth + 1)
        if reader.negated and not self._excludes(reader.negated, writer, kind, depth):
            problems.append(self._say.stricter(path, "not"))
        if reader.condition and not self._meets(reader.condition, writer, kind, depth):
            problems.append(self._say.stricter(path, "if"))
        return problems[:PROBLEMS_MAX]

    def _alternatives(
        self, group: list[Node], writer: Writer, kind: str, path: Path, depth: int
    ) -> list[str]:
        """Return no problems if one of the reader's alternatives fits, or else the closest one's."""
        # Alternatives mostly keep their order, so the search starts after the previous match.
        start = self._last_match.get(id(group), -1) + 1
        failures = []
        for position in range(start, start + len(group)):
            node = group[position % len(group)]
            self._budget.spend(1)
            if kind in node.kinds:
                failures.append(self._case(node, writer, kind, path, depth))
                if not failures[-1]:
                    self._last_match[id(group)] = position
                    return []
        return min(failures, key=len, default=None) or [self._say.kind(path, kind)]

    def _includes(self, reader: Node, writer: Node, depth: int) -> bool:
        return not self.problems(reader, (writer,), (), depth + 1)

    def _excludes(self, negated: Node, writer: Writer, kind: str, depth: int) -> bool:
        return kind not in negated.kinds or any(
            part.negated and self._includes(part.negated, negated, depth) for part in writer
        )

    def _meets(
        self, condition: tuple[Node, Node, Node], writer: Writer, kind: str, depth: int
    ) -> bool:
        test, *branches = condition
        given = [ANYTHING, ANYTHING]
        for other_test, *other_branches in (part.condition for part in writer if part.condition):
            if self._includes(test, other_test, depth) and self._includes(other_test, test, depth):
                given = other_branches
                if all(self._includes(*pair, depth) for pair in zip(branches, given, strict=True)):
                    return True
        return not any(self._case(branch, writer, kind, (), depth + 1) for branch in branches)

    def _properties(self, reader: Node, writer: Writer, path: Path, depth: int) -> Iterator[str]:
        nodes = (reader, *writer)
        self._budget.spend(
            sum(len(node.properties) + len(node.pattern_properties) for node in nodes)
        )
        restricts_others = reader.other_properties or reader.pattern_properties
        declaring = nodes if restricts_others else (reader,)
        for name in {name: None for node in declaring for name in node.properties}:
            written = tuple(child for part in writer for child in self._for_name(part, name))
            for child in self._for_name(reader, name):
                yield from self._member(child, written, (*path, name), depth)
        patterns = (pattern.source for node in nodes for pattern in node.pattern_properties)
        for source in (*dict.fromkeys(patterns), None) if restricts_others else ():
            self._budget.spend(sum(1 + len(node.pattern_properties) // 8 for node in nodes))
            written = tuple(child for part in writer for child in _for_pattern(part, source))
            for child in _for_pattern(reader, source):
                yield from self._member(child, written, (*path, source or _ANY_NAME), depth)

    def _for_name(self, node: Node, name: str) -> list[Node]:
        """Return the subschemas that a node applies to a property."""
        self._budget.spend(1)
        patterns = node.pattern_properties.items()
        found = [child for pattern, child in patterns if pattern.matches(name, self._budget)]
        if name in node.properties:
            found.append(node.properties[name])
        return found or _optional(node.other_properties)

    def _member(self, reader: Node, writer: Writer, path: Path, depth: int) -> list[str]:
        """Compare the schemas of a property or an item.

        If an open or closed content model causes the problem, the message says so.
        """
        problems = self.problems(reader, writer, path, depth)
        if problems and reader is NOTHING:
            return [self._say.closed(path)]
        if (
            problems
            and isinstance(path[-1], str)
            and path[-1] != _ANY_NAME
            and set(writer) <= {ANYTHING}
        ):
            return [self._say.open(path)]
        return problems

    def _object_rules(self, reader: Node, writer: Writer, path: Path, depth: int) -> Iterator[str]:
        self._budget.spend(sum(len(node.required) for node in (reader, *writer)) // 4)
        present = {name for part in writer for name in part.required}
        for name in reader.required:
            if name not in present and not reader.properties.get(name, ANYTHING).has_default:
                yield self._say.required((*path, name))
        for name in reader.dependent_required | reader.dependent_schemas:
            if any(NOTHING in self._for_name(part, name) for part in writer):
                continue
            needed = reader.dependent_required.get(name, ())
            given = [other for part in writer for other in part.dependent_required.get(name, ())]
            self._budget.spend((len(needed) + len(given)) // 4)
            schemas = [
                part.dependent_schemas[name] for part in writer if name in part.dependent_schemas
            ]
            schema = reader.dependent_schemas.get(name, ANYTHING)
            if set(needed).difference(given, [name]) - present or self.problems(
                schema, (_ONLY["object"], *schemas), path, depth
            ):
                yield self._say.stricter(path, f"the dependencies of '{shortened(name)}'")
        names = (_ONLY["string"], *(part.property_names for part in writer if part.property_names))
        if reader.property_names and self.problems(reader.property_names, names, path, depth):
            yield self._say.stricter(path, "propertyNames")

    def _array(self, reader: Node, writer: Writer, path: Path, depth: int) -> Iterator[str]:
        positions = max(len(node.prefix_items) for node in (reader, *writer))
        for index in range(positions + 1):
            self._budget.spend(1 + len(writer))
            written = tuple(child for part in writer for child in _for_index(part, index))
            step = index if index < positions else _ANY_NAME
            if NOTHING in written or any(
                index >= p.bounds.get("maxItems", index + 1) for p in writer
            ):
                break
            for child in _for_index(reader, index):
                yield from self._member(child, written, (*path, step), depth)
        if reader.contains and not self._contains(reader, reader.contains, writer, depth):
            yield self._say.stricter(path, "contains")

    def _contains(self, reader: Node, wanted: Node, writer: Writer, depth: int) -> bool:
        lowest, highest = reader.bounds.get("minContains", 1), reader.bounds.get("maxContains")
        has_enough, has_few_enough = lowest == 0, highest is None
        for part in writer:
            if part.contains and part.bounds.get("minContains", 1) >= lowest:
                has_enough |= self._includes(wanted, part.contains, depth)
            if (
                part.contains
                and highest is not None
                and part.bounds.get("maxContains", highest + 1) <= highest
            ):
                has_few_enough |= self._includes(part.contains, wanted, depth)
        return has_enough and has_few_enough


def _exempt_evaluated(rest: Node, other: Node, *, is_inner: bool) -> None:
    """Make `rest` accept the properties and items that `other` evaluates."""
    rest.properties |= dict.fromkeys(other.properties, ANYTHING)
    rest.pattern_properties |= dict.fromkeys(other.pattern_properties, ANYTHING)
    rest.prefix_items += [ANYTHING] * (len(other.prefix_items) - len(rest.prefix_items))
    if other.other_properties or (is_inner and other.unevaluated_properties):
        rest.other_properties = None
    if other.other_items or (is_inner and other.unevaluated_items):
        rest.other_items = None
    elif other.contains and other.contains_evaluates and rest.other_items:
        rest.other_items = Node(any_of=[other.contains, rest.other_items])


def _for_pattern(node: Node, source: str | None) -> list[Node]:
    """Return the subschemas for undeclared properties that match only one pattern, or none."""
    found = [
        child for pattern, child in node.pattern_properties.items() if pattern.source == source
    ]
    return found or _optional(node.other_properties)


def _for_index(node: Node, index: int) -> list[Node]:
    return node.prefix_items[index : index + 1] or _optional(node.other_items)


def _optional(node: Node | None) -> list[Node]:
    return [node] if node else []


def _first(problems: Iterable[str]) -> list[str]:
    """Return the first `PROBLEMS_MAX` problems without duplicates, and stop the search there."""
    return list(dict.fromkeys(islice(problems, PROBLEMS_MAX)))
