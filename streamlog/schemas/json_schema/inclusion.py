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
_WILDCARD_PATH_ELEMENT: Final = "*"
_STEPS_PER_CASE: Final = 4


class JsonSchemaSubsetChecker:
    """Checks that a reader's JSON schema accepts every value that a writer's schema accepts."""

    def __init__(self, comparison: CompatibilityCheckContext) -> None:
        self._budget = comparison.budget
        self._messages = IncompatibilityMessages(comparison)
        self._validator = JsonValueValidator(comparison.budget)
        self._compatible_schema_pairs: dict[tuple[JsonSchemaNode, WriterNodes], None] = {}
        """The (reader, writer) schema pairs that are compatible or still being compared, in insertion order.

        A pair that is met again is assumed to be compatible, which ends the recursion for cyclic schemas.
        """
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
        for writer_nodes in self._expand_writer_branches(writer):
            allowed_json_types = ALL_KINDS.intersection(
                *(writer_node.kinds for writer_node in writer_nodes)
            )
            enum_values = next(
                (part.values for part in writer_nodes if part.values is not None), None
            )
            if enum_values is not None:
                yield from self._check_enumerated_values(
                    reader, writer_nodes, enum_values.values(), path, depth
                )
                continue
            implied_kinds = frozenset[str]().union(*(part.implied_kinds for part in writer_nodes))
            if allowed_json_types == ALL_KINDS and implied_kinds and implied_kinds <= reader.kinds:
                allowed_json_types = reader.kinds
            for json_type in filter(allowed_json_types.__contains__, VALUE_KINDS):
                if json_type in _ALL_VALUES_BY_KIND:
                    yield from self._check_enumerated_values(
                        reader, writer_nodes, _ALL_VALUES_BY_KIND[json_type], path, depth
                    )
                else:
                    yield from self._check_values_of_type(
                        reader, writer_nodes, json_type, path, depth
                    )

    def _expand_writer_branches(self, writer: WriterNodes) -> Iterator[WriterNodes]:
        """Yield each way to choose among the anyOf and oneOf branches of the writer's schema.

        Each result is a tuple of the subschemas that a value then satisfies all at once.
        """
        stack: list[tuple[dict[JsonSchemaNode, None], list[list[JsonSchemaNode]]]] = [
            ({}, [[node] for node in writer])
        ]
        while stack:
            chosen_nodes, undecided_alternatives = stack.pop()
            while undecided_alternatives and len(undecided_alternatives[-1]) == 1:
                (node,) = undecided_alternatives.pop()
                self._budget.spend(1)
                if node not in chosen_nodes:
                    chosen_nodes[node] = None
                    undecided_alternatives += [
                        alternatives for alternatives in (node.any_of, node.one_of) if alternatives
                    ]
                    undecided_alternatives += [[child] for child in self._effective_all_of(node)]
            if undecided_alternatives:
                group = undecided_alternatives.pop()
                self._budget.spend(
                    len(group) * (1 + (len(chosen_nodes) + len(undecided_alternatives)) // 8)
                )
                stack += [
                    (dict(chosen_nodes), [*undecided_alternatives, [node]])
                    for node in reversed(group)
                ]
            else:
                yield tuple(chosen_nodes)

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
                accepts(writer_node, value, depth) for writer_node in writer
            ):
                if json_type_of(value) in reader.kinds:
                    yield self._messages.describe_refused_value(path, short_repr(value))
                else:
                    yield self._messages.describe_refused_type(path, json_type_of(value))

    def _check_values_of_type(
        self,
        reader: JsonSchemaNode,
        writer: WriterNodes,
        json_type: str,
        path: FieldPath,
        depth: int,
    ) -> list[str]:
        """Return why the reader's schema rejects values of one JSON type that the writer's allows."""
        self._budget.spend(_STEPS_PER_CASE + len(writer), depth)
        if json_type not in reader.kinds:
            return [self._messages.describe_refused_type(path, json_type)]
        if reader.values is not None:
            return [
                self._messages.describe_stricter_rule(
                    path, f"enum {short_repr([*islice(reader.values.values(), 7)])}"
                )
            ]
        problems = [
            self._messages.describe_stricter_rule(path, rule)
            for rule in keywords.stricter_reader_constraints(reader, writer, json_type)
        ]
        if json_type == "object":
            problems += _first_problems(self._check_properties(reader, writer, path, depth))
            problems += _first_problems(self._check_object_constraints(reader, writer, path, depth))
        elif json_type == "array":
            problems += _first_problems(self._check_array(reader, writer, path, depth))
        for child in self._effective_all_of(reader):
            problems += self._check_values_of_type(child, writer, json_type, path, depth + 1)
        for alternatives in (reader.any_of, reader.one_of):
            if alternatives:
                problems += self._check_reader_branches(
                    alternatives, writer, json_type, path, depth + 1
                )
        if reader.negated and not self._satisfies_not_keyword(
            reader.negated, writer, json_type, depth
        ):
            problems.append(self._messages.describe_stricter_rule(path, "not"))
        if reader.condition and not self._satisfies_if_then_else(
            reader.condition, writer, json_type, depth
        ):
            problems.append(self._messages.describe_stricter_rule(path, "if"))
        return problems[:PROBLEMS_MAX]

    def _check_reader_branches(
        self,
        alternatives: list[JsonSchemaNode],
        writer: WriterNodes,
        json_type: str,
        path: FieldPath,
        depth: int,
    ) -> list[str]:
        """Check that a branch of the reader's anyOf or oneOf accepts the writer's values of one type.

        Return [] if one does. Otherwise return the problems of the branch that has the fewest.
        """
        # Alternatives mostly keep their order, so the search starts after the previous match.
        first_index = self._last_matching_alternative.get(id(alternatives), -1) + 1
        problems_per_branch = []
        for index in range(first_index, first_index + len(alternatives)):
            node = alternatives[index % len(alternatives)]
            self._budget.spend(1)
            if json_type in node.kinds:
                problems_per_branch.append(
                    self._check_values_of_type(node, writer, json_type, path, depth)
                )
                if not problems_per_branch[-1]:
                    self._last_matching_alternative[id(alternatives)] = index
                    return []
        return min(problems_per_branch, key=len, default=None) or [
            self._messages.describe_refused_type(path, json_type)
        ]

    def _accepts_all_values_of(
        self, reader: JsonSchemaNode, writer: JsonSchemaNode, depth: int
    ) -> bool:
        return not self.find_problems(reader, (writer,), (), depth + 1)

    def _satisfies_not_keyword(
        self, negated_schema: JsonSchemaNode, writer: WriterNodes, json_type: str, depth: int
    ) -> bool:
        return json_type not in negated_schema.kinds or any(
            writer_node.negated
            and self._accepts_all_values_of(writer_node.negated, negated_schema, depth)
            for writer_node in writer
        )

    def _satisfies_if_then_else(
        self,
        condition: tuple[JsonSchemaNode, JsonSchemaNode, JsonSchemaNode],
        writer: WriterNodes,
        json_type: str,
        depth: int,
    ) -> bool:
        if_schema, *reader_branches = condition
        writer_branches = [ACCEPT_ALL, ACCEPT_ALL]
        for writer_if_schema, *other_branches in (
            writer_node.condition for writer_node in writer if writer_node.condition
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
            self._check_values_of_type(branch, writer, json_type, (), depth + 1)
            for branch in reader_branches
        )

    def _check_properties(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath, depth: int
    ) -> Iterator[str]:
        nodes = (reader, *writer)
        self._budget.spend(
            sum(len(node.properties) + len(node.pattern_properties) for node in nodes)
        )
        restricts_undeclared_properties = reader.other_properties or reader.pattern_properties
        declaring_nodes = nodes if restricts_undeclared_properties else (reader,)
        for name in {name: None for node in declaring_nodes for name in node.properties}:
            writer_schemas = tuple(
                child
                for writer_node in writer
                for child in self._schemas_for_property(writer_node, name)
            )
            for child in self._schemas_for_property(reader, name):
                yield from self._check_property_or_item(child, writer_schemas, (*path, name), depth)
        patterns = (pattern.source for node in nodes for pattern in node.pattern_properties)
        for pattern_source in (
            (*dict.fromkeys(patterns), None) if restricts_undeclared_properties else ()
        ):
            self._budget.spend(sum(1 + len(node.pattern_properties) // 8 for node in nodes))
            writer_schemas = tuple(
                child for part in writer for child in _schemas_for_pattern(part, pattern_source)
            )
            for child in _schemas_for_pattern(reader, pattern_source):
                yield from self._check_property_or_item(
                    child, writer_schemas, (*path, pattern_source or _WILDCARD_PATH_ELEMENT), depth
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
            and path[-1] != _WILDCARD_PATH_ELEMENT
            and set(writer) <= {ACCEPT_ALL}
        ):
            return [self._messages.describe_open_content_model(path)]
        return problems

    def _check_object_constraints(
        self, reader: JsonSchemaNode, writer: WriterNodes, path: FieldPath, depth: int
    ) -> Iterator[str]:
        self._budget.spend(sum(len(node.required) for node in (reader, *writer)) // 4)
        always_present_names = {name for writer_node in writer for name in writer_node.required}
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
                child for writer_node in writer for child in _schemas_for_index(writer_node, index)
            )
            path_element = index if index < prefix_length else _WILDCARD_PATH_ELEMENT
            if REJECT_ALL in writer_schemas or any(
                index >= part.bounds.get("maxItems", index + 1) for part in writer
            ):
                break
            for child in _schemas_for_index(reader, index):
                yield from self._check_property_or_item(
                    child, writer_schemas, (*path, path_element), depth
                )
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
        meets_min_contains = min_contains == 0
        meets_max_contains = max_contains is None
        for writer_node in writer:
            if writer_node.contains and writer_node.bounds.get("minContains", 1) >= min_contains:
                meets_min_contains |= self._accepts_all_values_of(
                    contains_schema, writer_node.contains, depth
                )
            if (
                writer_node.contains
                and max_contains is not None
                and writer_node.bounds.get("maxContains", max_contains + 1) <= max_contains
            ):
                meets_max_contains |= self._accepts_all_values_of(
                    writer_node.contains, contains_schema, depth
                )
        return meets_min_contains and meets_max_contains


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


def _schemas_for_pattern(node: JsonSchemaNode, pattern_source: str | None) -> list[JsonSchemaNode]:
    """Return the node's subschemas for an undeclared property whose name matches the regex `pattern_source`.

    They come from `patternProperties`, or else from `additionalProperties`. A `pattern_source` of None stands
    for a name that matches no regex.
    """
    subschemas = [
        child
        for pattern, child in node.pattern_properties.items()
        if pattern.source == pattern_source
    ]
    return subschemas or _as_list(node.other_properties)


def _schemas_for_index(node: JsonSchemaNode, index: int) -> list[JsonSchemaNode]:
    return node.prefix_items[index : index + 1] or _as_list(node.other_items)


def _as_list(node: JsonSchemaNode | None) -> list[JsonSchemaNode]:
    return [node] if node else []


def _first_problems(problems: Iterable[str]) -> list[str]:
    """Return the first `PROBLEMS_MAX` problems without duplicates, and stop the search there."""
    return list(dict.fromkeys(islice(problems, PROBLEMS_MAX)))
