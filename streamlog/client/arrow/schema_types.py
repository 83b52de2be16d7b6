"""Derives Arrow types from Avro types, JSON Schemas and Protobuf messages.

Arrow has no recursive types, and few engines read its unions. So the alternatives of a union get
their common type, and a type that contains itself is cut off at the repetition.

A small schema can describe a huge type, because it may use a definition many times. Such a type is
cut off at the greatest depth at which it has at most FIELDS_MAX fields. What is cut off becomes JSON
text, or bytes in Protobuf.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import lru_cache, reduce
from typing import Any, Final

import pyarrow as pa

from streamlog.client.arrow.json_types import DEPTH_MAX
from streamlog.client.arrow.protobuf_values import Conversion, message_type_and_converter
from streamlog.client.arrow.widening import common_type, decimal_type, field_count
from streamlog.schemas.avro.logical import logical_type
from streamlog.schemas.avro.types import AvroType
from streamlog.schemas.json_schema.nodes import ACCEPT_ALL, ALL_KINDS, JsonSchemaNode
from streamlog.schemas.limits import LimitExceeded, StepBudget

FIELDS_MAX: Final = 2_000
"""The most fields, including nested ones, in the Arrow type that is derived from registered schemas.

Each field takes memory in every row.
"""
STEPS_MAX: Final = 20_000
"""The limit on the work of one attempt to derive an Arrow type from a schema.

A step is roughly one type or field of the schema that is visited.
"""

_AVRO_TYPES: Final = {
    "null": pa.null(),
    "boolean": pa.bool_(),
    "int": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "string": pa.string(),
    "enum": pa.string(),
    "bytes": pa.binary(),
    "fixed": pa.binary(),
    "uuid": pa.string(),
    "date": pa.date32(),
    "time-millis": pa.time32("ms"),
    "time-micros": pa.time64("us"),
    "timestamp-millis": pa.timestamp("ms", "UTC"),
    "timestamp-micros": pa.timestamp("us", "UTC"),
    "timestamp-nanos": pa.timestamp("ns", "UTC"),
    "local-timestamp-millis": pa.timestamp("ms"),
    "local-timestamp-micros": pa.timestamp("us"),
    "local-timestamp-nanos": pa.timestamp("ns"),
}
_NANOSECOND_TYPES: Final = ("timestamp-nanos", "local-timestamp-nanos")
_JSON_TYPES: Final = {
    "null": pa.null(),
    "boolean": pa.bool_(),
    "integer": pa.int64(),
    "number": pa.float64(),
    "string": pa.string(),
}
_JSON_TYPE_NAMES_BY_PYTHON_TYPE: Final = {
    type(None): "null",
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}


class TooManyFields(ValueError):
    """The records' schemas have more than `FIELDS_MAX` fields in all, or are too complex for Arrow."""

    def __init__(self) -> None:
        super().__init__(
            f"the schemas of the values have more than {FIELDS_MAX:,} fields, or are too complex;"
            " read the values as bytes, or read a shorter range that has fewer schemas"
        )


@lru_cache(maxsize=64)
def derive_type_and_converter(structure: Any) -> Conversion:
    """Return the Arrow type for an Avro type, a JSON Schema or a Protobuf descriptor, with a converter.

    The converter turns a Protobuf message into a row of that type. For Avro and JSON, it returns its
    argument unchanged. Raises TooManyFields.
    """
    deepest_conversion = _derive_at_depth(structure, DEPTH_MAX)
    if deepest_conversion is None:
        for depth_max in range(1, DEPTH_MAX):  # Shallow attempts are cheap, so they come first.
            if (deeper_conversion := _derive_at_depth(structure, depth_max)) is None:
                break
            deepest_conversion = deeper_conversion
    if deepest_conversion is None:
        raise TooManyFields
    return deepest_conversion


def _derive_at_depth(parsed_schema_type: Any, depth_max: int) -> Conversion | None:
    """Return a schema's Arrow type and converter, expanding nested types only down to `depth_max`.

    Return None if the type has too many fields, or takes too many steps to derive.
    """
    deriver = _ArrowTypeDeriver(depth_max)
    conversion: Conversion
    try:
        if isinstance(parsed_schema_type, AvroType):
            conversion = deriver.from_avro(parsed_schema_type, ()), lambda value: value
        elif isinstance(parsed_schema_type, JsonSchemaNode):
            conversion = deriver.json([parsed_schema_type], ()), lambda value: value
        else:
            conversion = message_type_and_converter(parsed_schema_type, deriver.may_expand)
    except (LimitExceeded, RecursionError):
        return None
    return conversion if field_count(conversion[0]) <= FIELDS_MAX else None


class _ArrowTypeDeriver:
    """One attempt to derive an Arrow type from a schema, down to a maximum depth.

    In its methods, `parents` identifies the enclosing types, outermost first.
    """

    def __init__(self, depth_max: int) -> None:
        self._depth_max = depth_max
        self._step_budget = StepBudget(STEPS_MAX)

    def may_expand(self, depth: int, fields: int) -> bool:
        """Return whether a nested type at this depth is expanded into fields, rather than stored whole.

        Raises LimitExceeded once the derivation has taken too many steps.
        """
        self._step_budget.spend(1 + fields * (depth < self._depth_max))
        return depth < self._depth_max

    def from_avro(self, node: AvroType, parents: tuple[AvroType, ...]) -> pa.DataType:
        self._step_budget.spend()
        if node.kind == "union":
            return _common_type_of_all(self.from_avro(branch, parents) for branch in node.children)
        if node.kind in _AVRO_TYPES:
            return _from_avro_scalar(node)
        if node in parents or not self.may_expand(len(parents), len(node.fields)):
            return pa.string()
        parents = (*parents, node)
        if node.kind == "record":
            return pa.struct(
                {
                    name: self.from_avro(avro_field.type, parents)
                    for name, avro_field in node.fields.items()
                }
            )
        item_type = self.from_avro(node.children[0], parents)
        return pa.list_(item_type) if node.kind == "array" else pa.map_(pa.string(), item_type)

    def json(
        self, nodes: list[JsonSchemaNode], parents: tuple[frozenset[JsonSchemaNode], ...]
    ) -> pa.DataType:
        """Return the Arrow type for the JSON values that match all of these JSON Schema nodes."""
        if frozenset(nodes) in parents:
            return pa.string()
        return self._from_json_branches([], nodes, (*parents, frozenset(nodes)))

    def _from_json_branches(
        self,
        chosen_nodes: list[JsonSchemaNode],
        nodes: list[JsonSchemaNode],
        parents: tuple[frozenset[JsonSchemaNode], ...],
    ) -> pa.DataType:
        """Return an Arrow type for all branches (`anyOf`, `oneOf`, `if`) of these JSON Schema nodes.

        A value must also match the `chosen_nodes`, whose branches the callers have already chosen.
        """
        added_nodes = list(dict.fromkeys(nodes))
        seen_nodes = set(added_nodes)
        for node in added_nodes:
            self._step_budget.spend(1 + len(node.all_of) + len(chosen_nodes) // 8)
            added_nodes += [part for part in node.all_of if part not in seen_nodes]
            seen_nodes.update(node.all_of)
        branches = [branch for node in added_nodes for branch in (*node.any_of, *node.one_of)]
        if not branches and any(node.condition or node.dependent_schemas for node in added_nodes):
            branches.append(ACCEPT_ALL)  # Perhaps none of the following applies.
        for node in added_nodes:
            branches += [*(node.condition or ())[1:], *node.dependent_schemas.values()]
        if not branches:
            return self._from_json_type_keyword([*chosen_nodes, *added_nodes], parents)
        return _common_type_of_all(
            self._from_json_branches([*chosen_nodes, *added_nodes], [branch], parents)
            for branch in branches
        )

    def _from_json_type_keyword(
        self, nodes: list[JsonSchemaNode], parents: tuple[frozenset[JsonSchemaNode], ...]
    ) -> pa.DataType:
        json_type_names = ALL_KINDS.intersection(*map(_allowed_json_types, nodes))
        if (
            json_type_names == ALL_KINDS
        ):  # A schema that lists properties but no type means an object.
            json_type_names = (
                json_type_names
                if not any(node.properties for node in nodes)
                else frozenset(["object"])
            )
        if json_type_names == ALL_KINDS:
            return pa.string()
        builders_by_json_type: dict[str, Callable[..., pa.DataType]] = {
            "array": self._from_json_array,
            "object": self._from_json_object,
        }
        return _common_type_of_all(
            _JSON_TYPES[json_type_name]
            if json_type_name in _JSON_TYPES
            else builders_by_json_type[json_type_name](nodes, parents)
            for json_type_name in sorted(json_type_names)
        )

    def _from_json_array(
        self, nodes: list[JsonSchemaNode], parents: tuple[frozenset[JsonSchemaNode], ...]
    ) -> pa.DataType:
        if not self.may_expand(len(parents) - 1, 1):
            return pa.string()
        other_item_nodes = [node.other_items for node in nodes if node.other_items]
        item_alternatives = [
            *([item_node] for node in nodes for item_node in node.prefix_items),
            other_item_nodes,
        ]
        return pa.list_(
            _common_type_of_all(self.json(item_nodes, parents) for item_nodes in item_alternatives)
        )

    def _from_json_object(
        self, nodes: list[JsonSchemaNode], parents: tuple[frozenset[JsonSchemaNode], ...]
    ) -> pa.DataType:
        properties: dict[str, list[JsonSchemaNode]] = {}
        for node in nodes:
            self._step_budget.spend(len(node.properties) // 8)
            for name, child in node.properties.items():
                properties.setdefault(name, []).append(child)
        if not self.may_expand(len(parents) - 1, len(properties)):
            return pa.string()
        other_property_nodes = [node.other_properties for node in nodes if node.other_properties]
        is_map = not properties and not any(node.pattern_properties for node in nodes)
        if (
            is_map
            and other_property_nodes
            and all(node.kinds for node in other_property_nodes)
            and other_property_nodes != [ACCEPT_ALL]
        ):
            return pa.map_(pa.string(), self.json(other_property_nodes, parents))
        return pa.struct(
            {
                name: self.json(property_nodes, parents)
                for name, property_nodes in properties.items()
            }
        )


def _common_type_of_all(arrow_types: Iterable[pa.DataType]) -> pa.DataType:
    return reduce(common_type, arrow_types, pa.null())


def _from_avro_scalar(node: AvroType) -> pa.DataType:
    logical_type_name = logical_type(node)
    if logical_type_name == "decimal":
        return decimal_type(node.properties["precision"], node.properties.get("scale", 0))
    if node.kind == "long" and node.properties.get("logicalType") in _NANOSECOND_TYPES:
        logical_type_name = node.properties[
            "logicalType"
        ]  # Python has no such type, but Arrow has.
    return _AVRO_TYPES[logical_type_name or node.kind]


def _allowed_json_types(node: JsonSchemaNode) -> frozenset[str]:
    if node.values is None or node.kinds != ALL_KINDS:
        return node.kinds
    json_type_names = {
        _JSON_TYPE_NAMES_BY_PYTHON_TYPE[type(value)] for value in node.values.values()
    }
    return frozenset(
        [*json_type_names, "integer"] if "number" in json_type_names else json_type_names
    )
