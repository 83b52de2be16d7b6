"""Compiles a JSON Schema document into a graph of `JsonSchemaNode`s, in one form for all drafts."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final

from streamlog.schemas.errors import InvalidSchema, short_repr
from streamlog.schemas.json_schema.documents import (
    JsonSchemaDocument,
    Subschema,
    check_subschema_count,
)
from streamlog.schemas.json_schema.patterns import PATTERNS_MAX, Re2Pattern
from streamlog.schemas.limits import CHECK_STEPS_MAX, LimitExceeded, StepBudget

VALUE_KINDS: Final = ("null", "boolean", "integer", "number", "string", "array", "object")
"""The JSON Schema type names. They do not overlap here, so "number" means a number with a fraction."""
ALL_KINDS: Final = frozenset(VALUE_KINDS)
SIZE_KEYWORDS: Final = {
    "string": ("minLength", "maxLength"),
    "array": ("minItems", "maxItems"),
    "object": ("minProperties", "maxProperties"),
}
_KEYWORDS_BY_KIND: Final = {
    "integer": ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"),
    "number": ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"),
    "string": (*SIZE_KEYWORDS["string"], "pattern", "format"),
    "array": (*SIZE_KEYWORDS["array"], "items", "prefixItems", "additionalItems", "uniqueItems"),
    "object": (
        *SIZE_KEYWORDS["object"],
        *("properties", "patternProperties", "additionalProperties", "required", "dependencies"),
    ),
}
_REF_AND_ANNOTATIONS: Final = frozenset(("$ref", "title", "description", "$comment", "examples"))


@dataclass(eq=False, slots=True, repr=False)
class JsonSchemaNode:
    """One compiled JSON subschema, in the same form for all drafts. By default it accepts any value."""

    kinds: frozenset[str] = ALL_KINDS
    implied_kinds: frozenset[str] = frozenset()
    """The JSON types that this subschema's keywords apply to, such as "string" for `maxLength`.

    If the subschema has no `type`, its author may have meant to allow only these types.
    """
    values: dict[str, Any] | None = None
    """The values of `enum` and `const`, by their `json_equality_key`."""
    has_default: bool = False
    bounds: dict[str, int | float] = field(default_factory=dict)
    """The limits of numbers and sizes, by their keywords in the latest draft."""
    multiple_of: int | float | None = None
    pattern: Re2Pattern | None = None

    prefix_items: list[JsonSchemaNode] = field(default_factory=list)
    other_items: JsonSchemaNode | None = None
    unevaluated_items: JsonSchemaNode | None = None
    unique_items: bool = False
    contains: JsonSchemaNode | None = None
    contains_evaluates: bool = False

    properties: dict[str, JsonSchemaNode] = field(default_factory=dict)
    pattern_properties: dict[Re2Pattern, JsonSchemaNode] = field(default_factory=dict)
    other_properties: JsonSchemaNode | None = None
    unevaluated_properties: JsonSchemaNode | None = None
    property_names: JsonSchemaNode | None = None
    required: dict[str, None] = field(default_factory=dict)
    dependent_required: dict[str, list[str]] = field(default_factory=dict)
    dependent_schemas: dict[str, JsonSchemaNode] = field(default_factory=dict)

    all_of: list[JsonSchemaNode] = field(default_factory=list)
    """The schemas of `allOf`, and the target of a `$ref` that has other keywords beside it."""
    any_of: list[JsonSchemaNode] = field(default_factory=list)
    one_of: list[JsonSchemaNode] = field(default_factory=list)
    negated: JsonSchemaNode | None = None
    condition: tuple[JsonSchemaNode, JsonSchemaNode, JsonSchemaNode] | None = None
    """The schemas of `if`, `then` and `else`."""

    def in_place_subschemas(self) -> Iterator[JsonSchemaNode]:
        """Yield the subschemas, such as those of `allOf`, that apply to the value itself.

        Those for its properties or items are left out, and so is the subschema of `not`.
        """
        yield from (*self.all_of, *self.any_of, *self.one_of, *self.dependent_schemas.values())
        yield from self.condition or ()


ACCEPT_ALL: Final = JsonSchemaNode()
REJECT_ALL: Final = JsonSchemaNode(kinds=frozenset())


def json_equality_key(value: Any) -> str:
    """Return a text that is the same for values that JSON Schema treats as equal, like 1 and 1.0."""
    if isinstance(value, dict):
        members = (f"{json.dumps(name)}:{json_equality_key(value[name])}" for name in sorted(value))
        return f"{{{','.join(members)}}}"
    if isinstance(value, list):
        return f"[{','.join(map(json_equality_key, value))}]"
    return repr(int(value) if isinstance(value, float) and value.is_integer() else value)


def compile_schema_graph(document: JsonSchemaDocument) -> tuple[JsonSchemaNode, int]:
    """Compile a JSON schema document into a graph of nodes, with all `$ref`s resolved.

    Return the root node, and the number of budget steps that one pass over all its keywords costs.
    """
    graph_builder = _SchemaGraphBuilder()
    try:
        root = graph_builder.node_for(document.root)
        while graph_builder.unfilled_nodes:
            graph_builder.fill_node(*graph_builder.unfilled_nodes.pop())
    except LimitExceeded as error:
        raise InvalidSchema(f"Linking the schema {error}. Simplify its patterns.") from None
    graph_builder.refuse_cycles()
    return root, graph_builder.steps_per_validation_pass


class _SchemaGraphBuilder:
    def __init__(self) -> None:
        self.unfilled_nodes: list[tuple[JsonSchemaNode, Subschema]] = []
        self.steps_per_validation_pass = 0
        self._nodes: dict[int, JsonSchemaNode] = {}
        """The compiled node of each subschema, keyed by the Python `id` of the subschema's JSON object."""
        self._subschema_by_node: dict[JsonSchemaNode, Subschema] = {}
        self._patterns: dict[str, Re2Pattern] = {}
        self._budget = StepBudget(CHECK_STEPS_MAX)

    def node_for(self, subschema: Subschema) -> JsonSchemaNode:
        """Return the compiled node for a subschema. A new node starts empty, queued for `fill_node`.

        A subschema that is only a `$ref` gets the node of its target.
        """
        visited_source_ids: dict[int, None] = {}
        while (node := self._existing_node(subschema)) is None:
            source = subschema.source
            if id(source) in visited_source_ids:
                raise _cycle_error(subschema)
            subschema.check_against_metaschema()  # A reference can point to a place that was not checked.
            visited_source_ids[id(source)] = None
            check_subschema_count(len(self._nodes) + len(visited_source_ids))
            is_draft_7_or_older = subschema.document.draft <= 7
            is_only_ref = "$ref" in source and (
                "default" not in source
                if is_draft_7_or_older
                else source.keys() <= _REF_AND_ANNOTATIONS
            )
            if not is_only_ref:
                node = JsonSchemaNode()
                self._subschema_by_node[node] = subschema
                self.unfilled_nodes.append((node, subschema))
                break
            subschema = self._reference_target(subschema)
        self._nodes.update(dict.fromkeys(visited_source_ids, node))
        self.steps_per_validation_pass += 1
        return node

    def _existing_node(self, subschema: Subschema) -> JsonSchemaNode | None:
        if isinstance(subschema.source, bool):
            return ACCEPT_ALL if subschema.source else REJECT_ALL
        return self._nodes.get(id(subschema.source))

    def _reference_target(self, subschema: Subschema) -> Subschema:
        if not isinstance(reference := subschema.source["$ref"], str):
            raise subschema.invalid_schema_error("'$ref' must be a string")
        return subschema.document.resolve_reference(subschema, reference)

    def fill_node(self, node: JsonSchemaNode, subschema: Subschema) -> None:
        keywords = subschema.keywords()
        node.has_default = "default" in keywords
        if "$ref" in keywords:
            node.all_of.append(self.node_for(self._reference_target(subschema)))
            if subschema.document.draft <= 7:
                return
        for name in ("$dynamicRef", "$recursiveRef"):
            if name in keywords:
                raise subschema.invalid_schema_error(f"{name} is not supported. Use $ref")
        _fill_simple_keywords(node, keywords)
        if "pattern" in keywords:
            node.pattern = self._compile_pattern(keywords["pattern"], subschema)
        self._fill_array_keywords(node, subschema, keywords)
        self._fill_object_keywords(node, subschema, keywords)
        node.all_of += self._nodes_for_list_keyword(subschema, keywords, "allOf")
        node.any_of = self._nodes_for_list_keyword(subschema, keywords, "anyOf")
        node.one_of = self._nodes_for_list_keyword(subschema, keywords, "oneOf")
        node.negated = self._node_for_optional_keyword(subschema, keywords, "not")
        if "if" in keywords:
            if_schema, then_schema, else_schema = (
                self._node_for_optional_keyword(subschema, keywords, key) or ACCEPT_ALL
                for key in ("if", "then", "else")
            )
            node.condition = (if_schema, then_schema, else_schema)

    def _fill_array_keywords(
        self, node: JsonSchemaNode, subschema: Subschema, keywords: dict[str, Any]
    ) -> None:
        is_tuple = isinstance(keywords.get("items"), list)
        prefix_keyword, other_items_keyword = (
            ("items", "additionalItems") if is_tuple else ("prefixItems", "items")
        )
        node.prefix_items = self._nodes_for_list_keyword(subschema, keywords, prefix_keyword)
        node.other_items = self._node_for_optional_keyword(subschema, keywords, other_items_keyword)
        node.unevaluated_items = self._node_for_optional_keyword(
            subschema, keywords, "unevaluatedItems"
        )
        node.contains = self._node_for_optional_keyword(subschema, keywords, "contains")
        node.contains_evaluates = subschema.document.draft >= 2020

    def _fill_object_keywords(
        self, node: JsonSchemaNode, subschema: Subschema, keywords: dict[str, Any]
    ) -> None:
        for name in keywords.get("properties", ()):
            node.properties[name] = self.node_for(subschema.child("properties", name))
        for pattern_source in keywords.get("patternProperties", ()):
            child = self.node_for(subschema.child("patternProperties", pattern_source))
            node.pattern_properties[self._compile_pattern(pattern_source, subschema)] = child
        node.other_properties = self._node_for_optional_keyword(
            subschema, keywords, "additionalProperties"
        )
        node.unevaluated_properties = self._node_for_optional_keyword(
            subschema, keywords, "unevaluatedProperties"
        )
        node.property_names = self._node_for_optional_keyword(subschema, keywords, "propertyNames")
        for keyword in ("dependencies", "dependentRequired", "dependentSchemas"):
            for name, dependency in keywords.get(keyword, {}).items():
                if isinstance(dependency, list):
                    node.dependent_required.setdefault(name, []).extend(dependency)
                else:
                    node.dependent_schemas[name] = self.node_for(subschema.child(keyword, name))
        self.steps_per_validation_pass += len(node.required) + len(node.dependent_required)

    def _node_for_optional_keyword(
        self, subschema: Subschema, keywords: dict[str, Any], key: str
    ) -> JsonSchemaNode | None:
        return self.node_for(subschema.child(key)) if key in keywords else None

    def _nodes_for_list_keyword(
        self, subschema: Subschema, keywords: dict[str, Any], key: str
    ) -> list[JsonSchemaNode]:
        return [
            self.node_for(subschema.child(key, index))
            for index in range(len(keywords.get(key, ())))
        ]

    def _compile_pattern(self, pattern_source: str, subschema: Subschema) -> Re2Pattern:
        if pattern_source not in self._patterns:
            if sum(pattern.expression_count for pattern in self._patterns.values()) >= PATTERNS_MAX:
                raise subschema.invalid_schema_error(
                    f"there are more than the limit of {PATTERNS_MAX} patterns"
                )
            try:
                self._patterns[pattern_source] = Re2Pattern(pattern_source)
            except ValueError as error:
                advice = "Use a simpler pattern, without backreferences or lookaround"
                problem = (
                    f"the pattern {short_repr(pattern_source)} is not supported ({error}). {advice}"
                )
                raise subschema.invalid_schema_error(problem) from None
            self._budget.spend(self._patterns[pattern_source].instruction_count)
        self.steps_per_validation_pass += 1 + self._patterns[pattern_source].instruction_count // 16
        return self._patterns[pattern_source]

    def refuse_cycles(self) -> None:
        """Raise InvalidSchema if a subschema refers to itself without descending into the value.

        Validation against such a schema would never end.
        """
        edges = {
            node: [*node.in_place_subschemas(), node.negated or REJECT_ALL]
            for node in self._subschema_by_node
        }
        try:
            TopologicalSorter(edges).prepare()
        except CycleError as error:
            raise _cycle_error(self._subschema_by_node[error.args[1][0]]) from None


def _cycle_error(subschema: Subschema) -> InvalidSchema:
    return subschema.invalid_schema_error(
        "its references form a cycle. A schema may refer to itself only for a property or an item"
    )


def _fill_simple_keywords(node: JsonSchemaNode, keywords: dict[str, Any]) -> None:
    if "type" in keywords:
        type_names = [keywords["type"]] if isinstance(keywords["type"], str) else keywords["type"]
        node.kinds = frozenset([*type_names, "integer"] if "number" in type_names else type_names)
    node.implied_kinds = frozenset(
        kind for kind in VALUE_KINDS if keywords.keys() & _KEYWORDS_BY_KIND.get(kind, ())
    )
    if "enum" in keywords:
        node.values = {json_equality_key(value): value for value in keywords["enum"]}
    if "const" in keywords:
        key = json_equality_key(keywords["const"])
        node.values = {key: keywords["const"]} if node.values is None or key in node.values else {}
    size_keywords = (name for keyword_pair in SIZE_KEYWORDS.values() for name in keyword_pair)
    for name in (*size_keywords, "minimum", "maximum", "minContains", "maxContains"):
        if name in keywords:
            node.bounds[name] = keywords[name]
    for exclusive_keyword, inclusive_keyword in (
        ("exclusiveMinimum", "minimum"),
        ("exclusiveMaximum", "maximum"),
    ):
        bound = keywords.get(exclusive_keyword, False)
        if bound is not False:  # In draft 4 it is a flag for the other keyword.
            node.bounds[exclusive_keyword] = (
                node.bounds.pop(inclusive_keyword) if bound is True else bound
            )
    node.multiple_of = keywords.get("multipleOf")
    node.unique_items = keywords.get("uniqueItems", False)
    node.required = dict.fromkeys(keywords.get("required", ()))
