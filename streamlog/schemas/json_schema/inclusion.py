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

from streamlog.schemas.errors import short_repr, shorten
from streamlog.schemas.json_schema import keywords
from streamlog.schemas.json_schema.nodes import (
    ACCEPT_ALL,
    ALL_KINDS,
    REJECT_ALL,
    VALUE_KINDS,
    JsonSchemaNode,
)
from streamlog.schemas.json_schema.validation import JsonValueValidator, json_type_of
from streamlog.schemas.json_schema.wording import FieldPath, IncompatibilityMessages
from streamlog.schemas.limits import PROBLEMS_MAX
from streamlog.schemas.schema import CompatibilityCheckContext

WriterNodes = tuple[JsonSchemaNode, ...]
"""The schema nodes that every written value satisfies. An empty tuple allows any value."""
_NODE_OF_KIND: Final = {
    kind: JsonSchemaNode(kinds=frozenset([kind])) for kind in ("string", "object")
}
_ALL_VALUES_BY_KIND: Final[dict[str, list[Any]]] = {"null": [None], "boolean": [False, True]}
_ANY_NAME: Final = "*"
_STEPS_PER_CASE: Final = 4


class JsonSchemaSubsetChecker:
    """Checks that a reader's JSON schema accepts every value that a writer's schema accepts."""

    def __init__(self, comparison: CompatibilityCheckContext) -> None:
        self._budget = comparison.budget
        self._messages = IncompatibilityMessages(comparison)
        self._validator = JsonValueValidator(comparison.budget)
        self._compatible_schema_pairs: dict[tuple[JsonSchemaNode, WriterNodes], None] = {}
        """The pairs that passed or are being compared, in order. This ends recursion."""
        self._problems_by_schema_pair: dict[tuple[JsonSchemaNode, WriterNodes], list[str]] = {}
        self._all_of_cache: dict[JsonSchemaNode, list[JsonSchemaNode]] = {}
        self._last_matching_alternative: dict[int, int] = {}

    def find_problems(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath = (), depth: int = 0
    ) -> list[str]:
        """Return the reasons why the reader refuses some of the writer's values."""
        self._budget.spend(1 + len(writer), depth)
        schema_pair = (reader, writer)
        if reader is ACCEPT_ALL or schema_pair in self._compatible_schema_pairs:
            return []
        if schema_pair not in self._problems_by_schema_pair:
            assumed_pair_count = len(self._compatible_schema_pairs)
            self._compatible_schema_pairs[schema_pair] = None
            problems = _first_problems(
                self._check_each_branch_and_type(reader, writer, path, depth + 1)
            )
            if not problems:
                return []
            # The pairs that passed in the meantime may have relied on this one.
            while len(self._compatible_schema_pairs) > assumed_pair_count:
                self._compatible_schema_pairs.popitem()
            self._problems_by_schema_pair[schema_pair] = problems
        return self._problems_by_schema_pair[schema_pair]

    def _check_each_branch_and_type(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath, depth: int
    ) -> Iterator[str]:
        for writer_parts in self._expand_writer_branches(writer):
            kinds = ALL_KINDS.intersection(*(part.kinds for part in writer_parts))
            enum_values = next(
                (part.values for part in writer_parts if part.values is not None), None
            )
            if enum_values is not None:
                yield from self._check_enumerated_values(
                    reader, writer_parts, enum_values.values(), path, depth
                )
                continue
            implied_kinds = frozenset[str]().union(*(part.implied_kinds for part in writer_parts))
            if kinds == ALL_KINDS and implied_kinds and implied_kinds <= reader.kinds:
                kinds = reader.kinds
            for kind in filter(kinds.__contains__, VALUE_KINDS):
                if kind in _ALL_VALUES_BY_KIND:
                    yield from self._check_enumerated_values(
                        reader, writer_parts, _ALL_VALUES_BY_KIND[kind], path, depth
                    )
                else:
                    yield from self._check_values_of_type(reader, writer_parts, kind, path, depth)

    def _expand_writer_branches(self, writer: WriterNodes) -> Iterator[WriterNodes]:
        """Yield each way to choose among the anyOf and oneOf branches of the writer's schema.

        Each result is a tuple of the subschemas that a value then satisfies all at once.
        """
        stack: list[tuple[dict[JsonSchemaNode, None], list[list[JsonSchemaNode]]]] = [
            ({}, [[node] for node in writer])
        ]
        while stack:
            parts, undecided_groups = stack.pop()
            while undecided_groups and len(undecided_groups[-1]) == 1:
                (node,) = undecided_groups.pop()
                self._budget.spend(1)
                if node not in parts:
                    parts[node] = None
                    undecided_groups += [group for group in (node.any_of, node.one_of) if group]
                    undecided_groups += [[child] for child in self._effective_all_of(node)]
            if undecided_groups:
                group = undecided_groups.pop()
                self._budget.spend(len(group) * (1 + (len(parts) + len(undecided_groups)) // 8))
                stack += [(dict(parts), [*undecided_groups, [node]]) for node in reversed(group)]
            else:
                yield tuple(parts)

    def _effective_all_of(self, node: JsonSchemaNode) -> list[JsonSchemaNode]:
        """Return the node's `allOf` subschemas, with one more if it has `unevaluated…` keywords.

        The added subschema has the same effect as `unevaluatedProperties` and `unevaluatedItems`.
        """
        if not (node.unevaluated_properties or node.unevaluated_items):
            return node.all_of
        if node not in self._all_of_cache:
            unevaluated_node = JsonSchemaNode(
                other_properties=node.unevaluated_properties, other_items=node.unevaluated_items
            )
            reachable_nodes = [node]
            visited_nodes = {node}
            for subschema in reachable_nodes:
                children = [
                    child
                    for child in dict.fromkeys(subschema.in_place_subschemas())
                    if child not in visited_nodes
                ]
                self._budget.spend(
                    1 + len(children) + len(subschema.properties) + len(subschema.prefix_items)
                )
                visited_nodes.update(children)
                reachable_nodes += children
                _exempt_from_unevaluated_rules(
                    unevaluated_node, subschema, is_inner=subschema is not node
                )
            self._all_of_cache[node] = [*node.all_of, unevaluated_node]
        return self._all_of_cache[node]

    def _check_enumerated_values(
        self,
        reader: JsonSchemaNode,
        writer: WriterNodes,
        values: Iterable[Any],
        path: FieldPath,
        depth: int,
    ) -> Iterator[str]:
        accepts = self._validator.accepts
        for value in values:
            if not accepts(reader, value, depth) and all(
                accepts(part, value, depth) for part in writer
            ):
                if json_type_of(value) in reader.kinds:
                    yield self._messages.describe_refused_value(path, short_repr(value))
                else:
                    yield self._messages.describe_refused_type(path, json_type_of(value))

    def _check_values_of_type(
        self, reader: JsonSchemaNode, writer: WriterNodes, kind: str, path: FieldPath, depth: int
    ) -> list[str]:
        """Return why the reader's schema rejects values of one JSON type that the writer's allows."""
        self._budget.spend(_STEPS_PER_CASE + len(writer), depth)
        if kind not in reader.kinds:
            return [self._messages.describe_refused_type(path, kind)]
        if reader.values is not None:
            return [
                self._messages.describe_stricter_rule(
                    path, f"enum {short_repr([*islice(reader.values.values(), 7)])}"
                )
            ]
        problems = [
            self._messages.describe_stricter_rule(path, rule)
            for rule in keywords.stricter_reader_constraints(reader, writer, kind)
        ]
        if kind == "object":
            problems += _first_problems(self._check_properties(reader, writer, path, depth))
            problems += _first_problems(self._check_object_constraints(reader, writer, path, depth))
        elif kind == "array":
            problems += _first_problems(self._check_array(reader, writer, path, depth))
        for child in self._effective_all_of(reader):
            problems += self._check_values_of_type(child, writer, kind, path, depth + 1)
        for group in (reader.any_of, reader.one_of):
            if group:
                problems += self._check_reader_branches(group, writer, kind, path, depth + 1)
        if reader.negated and not self._satisfies_not_keyword(reader.negated, writer, kind, depth):
            problems.append(self._messages.describe_stricter_rule(path, "not"))
        if reader.condition and not self._satisfies_if_then_else(
            reader.condition, writer, kind, depth
        ):
            problems.append(self._messages.describe_stricter_rule(path, "if"))
        return problems[:PROBLEMS_MAX]

    def _check_reader_branches(
        self,
        group: list[JsonSchemaNode],
        writer: WriterNodes,
        kind: str,
        path: FieldPath,
        depth: int,
    ) -> list[str]:
        """Check that a branch of the reader's anyOf or oneOf accepts the writer's values of one type.

        Return [] if one does. Otherwise return the problems of the branch that has the fewest.
        """
        # Alternatives mostly keep their order, so the search starts after the previous match.
        start = self._last_matching_alternative.get(id(group), -1) + 1
        failures = []
        for position in range(start, start + len(group)):
            node = group[position % len(group)]
            self._budget.spend(1)
            if kind in node.kinds:
                failures.append(self._check_values_of_type(node, writer, kind, path, depth))
                if not failures[-1]:
                    self._last_matching_alternative[id(group)] = position
                    return []
        return min(failures, key=len, default=None) or [
            self._messages.describe_refused_type(path, kind)
        ]

    def _accepts_all_values_of(
        self, reader: JsonSchemaNode, writer: JsonSchemaNode, depth: int
    ) -> bool:
        return not self.find_problems(reader, (writer,), (), depth + 1)

    def _satisfies_not_keyword(
        self, negated_schema: JsonSchemaNode, writer: WriterNodes, kind: str, depth: int
    ) -> bool:
        return kind not in negated_schema.kinds or any(
            part.negated and self._accepts_all_values_of(part.negated, negated_schema, depth)
            for part in writer
        )

    def _satisfies_if_then_else(
        self,
        condition: tuple[JsonSchemaNode, JsonSchemaNode, JsonSchemaNode],
        writer: WriterNodes,
        kind: str,
        depth: int,
    ) -> bool:
        if_schema, *reader_branches = condition
        writer_branches = [ACCEPT_ALL, ACCEPT_ALL]
        for writer_if_schema, *other_branches in (
            part.condition for part in writer if part.condition
        ):
            if self._accepts_all_values_of(
                if_schema, writer_if_schema, depth
            ) and self._accepts_all_values_of(writer_if_schema, if_schema, depth):
                writer_branches = other_branches
                if all(
                    self._accepts_all_values_of(*branch_pair, depth)
                    for branch_pair in zip(reader_branches, writer_branches, strict=True)
                ):
                    return True
        return not any(
            self._check_values_of_type(branch, writer, kind, (), depth + 1)
            for branch in reader_branches
        )

    def _check_properties(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath, depth: int
    ) -> Iterator[str]:
        nodes = (reader, *writer)
        self._budget.spend(
            sum(len(node.properties) + len(node.pattern_properties) for node in nodes)
        )
        restricts_others = reader.other_properties or reader.pattern_properties
        declaring_nodes = nodes if restricts_others else (reader,)
        for name in {name: None for node in declaring_nodes for name in node.properties}:
            writer_schemas = tuple(
                child for part in writer for child in self._schemas_for_property(part, name)
            )
            for child in self._schemas_for_property(reader, name):
                yield from self._check_property_or_item(child, writer_schemas, (*path, name), depth)
        patterns = (pattern.source for node in nodes for pattern in node.pattern_properties)
        for pattern_source in (*dict.fromkeys(patterns), None) if restricts_others else ():
            self._budget.spend(sum(1 + len(node.pattern_properties) // 8 for node in nodes))
            writer_schemas = tuple(
                child for part in writer for child in _schemas_for_pattern(part, pattern_source)
            )
            for child in _schemas_for_pattern(reader, pattern_source):
                yield from self._check_property_or_item(
                    child, writer_schemas, (*path, pattern_source or _ANY_NAME), depth
                )

    def _schemas_for_property(self, node: JsonSchemaNode, name: str) -> list[JsonSchemaNode]:
        """Return the subschemas that a node applies to a property."""
        self._budget.spend(1)
        patterns = node.pattern_properties.items()
        subschemas = [child for pattern, child in patterns if pattern.matches(name, self._budget)]
        if name in node.properties:
            subschemas.append(node.properties[name])
        return subschemas or _as_list(node.other_properties)

    def _check_property_or_item(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath, depth: int
    ) -> list[str]:
        """Return why the reader's schema for a property or array item rejects the writer's values.

        If the cause is that one side allows or forbids undeclared properties, the message says so.
        """
        problems = self.find_problems(reader, writer, path, depth)
        if problems and reader is REJECT_ALL:
            return [self._messages.describe_closed_content_model(path)]
        if (
            problems
            and isinstance(path[-1], str)
            and path[-1] != _ANY_NAME
            and set(writer) <= {ACCEPT_ALL}
        ):
            return [self._messages.describe_open_content_model(path)]
        return problems

    def _check_object_constraints(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath, depth: int
    ) -> Iterator[str]:
        self._budget.spend(sum(len(node.required) for node in (reader, *writer)) // 4)
        always_present_names = {name for part in writer for name in part.required}
        for name in reader.required:
            if (
                name not in always_present_names
                and not reader.properties.get(name, ACCEPT_ALL).has_default
            ):
                yield self._messages.describe_newly_required((*path, name))
        for name in reader.dependent_required | reader.dependent_schemas:
            if any(REJECT_ALL in self._schemas_for_property(part, name) for part in writer):
                continue
            reader_dependencies = reader.dependent_required.get(name, ())
            writer_dependencies = [
                dependency
                for part in writer
                for dependency in part.dependent_required.get(name, ())
            ]
            self._budget.spend((len(reader_dependencies) + len(writer_dependencies)) // 4)
            writer_schemas = [
                part.dependent_schemas[name] for part in writer if name in part.dependent_schemas
            ]
            reader_schema = reader.dependent_schemas.get(name, ACCEPT_ALL)
            if set(reader_dependencies).difference(
                writer_dependencies, [name]
            ) - always_present_names or self.find_problems(
                reader_schema, (_NODE_OF_KIND["object"], *writer_schemas), path, depth
            ):
                yield self._messages.describe_stricter_rule(
                    path, f"the dependencies of '{shorten(name)}'"
                )
        writer_name_schemas = (
            _NODE_OF_KIND["string"],
            *(part.property_names for part in writer if part.property_names),
        )
        if reader.property_names and self.find_problems(
            reader.property_names, writer_name_schemas, path, depth
        ):
            yield self._messages.describe_stricter_rule(path, "propertyNames")

    def _check_array(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath, depth: int
    ) -> Iterator[str]:
        prefix_length = max(len(node.prefix_items) for node in (reader, *writer))
        for index in range(prefix_length + 1):
            self._budget.spend(1 + len(writer))
            writer_schemas = tuple(
                child for part in writer for child in _schemas_for_index(part, index)
            )
            step = index if index < prefix_length else _ANY_NAME
            if REJECT_ALL in writer_schemas or any(
                index >= part.bounds.get("maxItems", index + 1) for part in writer
            ):
                break
            for child in _schemas_for_index(reader, index):
                yield from self._check_property_or_item(child, writer_schemas, (*path, step), depth)
        if reader.contains and not self._satisfies_contains(reader, reader.contains, writer, depth):
            yield self._messages.describe_stricter_rule(path, "contains")

    def _satisfies_contains(
        self,
        reader: JsonSchemaNode,
        contains_schema: JsonSchemaNode,
        writer: WriterNodes,
        depth: int,
    ) -> bool:
        min_contains = reader.bounds.get("minContains", 1)
        max_contains = reader.bounds.get("maxContains")
        has_enough = min_contains == 0
        has_few_enough = max_contains is None
        for part in writer:
            if part.contains and part.bounds.get("minContains", 1) >= min_contains:
                has_enough |= self._accepts_all_values_of(contains_schema, part.contains, depth)
            if (
                part.contains
                and max_contains is not None
                and part.bounds.get("maxContains", max_contains + 1) <= max_contains
            ):
                has_few_enough |= self._accepts_all_values_of(part.contains, contains_schema, depth)
        return has_enough and has_few_enough


def _exempt_from_unevaluated_rules(
    unevaluated_node: JsonSchemaNode, subschema: JsonSchemaNode, *, is_inner: bool
) -> None:
    """Exempt the properties and items that `subschema` covers from `unevaluated…` rules.

    `unevaluated_node` is the node that stands for those rules, and is changed in place.
    """
    unevaluated_node.properties |= dict.fromkeys(subschema.properties, ACCEPT_ALL)
    unevaluated_node.pattern_properties |= dict.fromkeys(subschema.pattern_properties, ACCEPT_ALL)
    unevaluated_node.prefix_items += [ACCEPT_ALL] * (
        len(subschema.prefix_items) - len(unevaluated_node.prefix_items)
    )
    if subschema.other_properties or (is_inner and subschema.unevaluated_properties):
        unevaluated_node.other_properties = None
    if subschema.other_items or (is_inner and subschema.unevaluated_items):
        unevaluated_node.other_items = None
    elif subschema.contains and subschema.contains_evaluates and unevaluated_node.other_items:
        unevaluated_node.other_items = JsonSchemaNode(
            any_of=[subschema.contains, unevaluated_node.other_items]
        )


def _schemas_for_pattern(node: JsonSchemaNode, source: str | None) -> list[JsonSchemaNode]:
    """Return the node's subschemas for an undeclared property whose name matches the regex `source`.

    They come from `patternProperties`, or else from `additionalProperties`. A `source` of None stands
    for a name that matches no regex.
    """
    subschemas = [
        child for pattern, child in node.pattern_properties.items() if pattern.source == source
    ]
    return subschemas or _as_list(node.other_properties)


def _schemas_for_index(node: JsonSchemaNode, index: int) -> list[JsonSchemaNode]:
    return node.prefix_items[index : index + 1] or _as_list(node.other_items)


def _as_list(node: JsonSchemaNode | None) -> list[JsonSchemaNode]:
    return [node] if node else []


def _first_problems(problems: Iterable[str]) -> list[str]:
    """Return the first `PROBLEMS_MAX` problems without duplicates, and stop the search there."""
    return list(dict.fromkeys(islice(problems, PROBLEMS_MAX)))
