"""Validates a JSON value against a compiled JSON Schema, with a limit on the number of steps."""

from __future__ import annotations

import operator
from fractions import Fraction
from itertools import islice
from typing import Any, Final

from streamlog.schemas.errors import InvalidPayload, short_repr, shorten
from streamlog.schemas.json_schema.nodes import (
    SIZE_KEYWORDS,
    VALUE_KINDS,
    JsonSchemaNode,
    json_equality_key,
)
from streamlog.schemas.limits import StepBudget

_KIND_OF_TYPE: Final = {
    type(None): "null",
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}
_NUMBER_BOUNDS: Final = {
    "minimum": (operator.ge, "at least"),
    "maximum": (operator.le, "at most"),
    "exclusiveMinimum": (operator.gt, "greater than"),
    "exclusiveMaximum": (operator.lt, "less than"),
}
_SIZE_UNIT_BY_KIND: Final = {"string": "characters", "array": "items", "object": "properties"}
_STEPS_PER_DIVISION: Final = 8
_STEPS_PER_FAILURE: Final = 5

EvaluatedMembers = set[str | int]
"""The property names or item indexes of a JSON value that some schema keyword has evaluated.

`unevaluatedProperties` and `unevaluatedItems` apply to the remaining ones.
"""


def json_type_of(value: Any) -> str:
    """Return the JSON Schema type of a parsed value, such as "object". 1.0 counts as "integer"."""
    return "integer" if type(value) is float and value.is_integer() else _KIND_OF_TYPE[type(value)]


def is_multiple(number: int | float, divisor: int | float) -> bool:
    """Return whether `number` is a multiple of `divisor` in decimal arithmetic, as 0.3 is of 0.1."""
    return Fraction(str(number)) % Fraction(str(divisor)) == 0


class JsonValueValidator:
    """Validates values against a JSON schema, and raises `LimitExceeded` if that takes too many steps."""

    def __init__(self, budget: StepBudget) -> None:
        self._budget = budget

    def accepts(self, node: JsonSchemaNode, value: Any, depth: int) -> bool:
        return not isinstance(self._check_or_return_error(node, value, depth), InvalidPayload)

    def check(self, node: JsonSchemaNode, value: Any, depth: int = 0) -> EvaluatedMembers:
        """Validate a JSON value against a subschema, and return the properties or items that it evaluated.

        Raises `InvalidPayload` if the value is not valid.
        """
        self._budget.spend(1, depth)
        json_type = json_type_of(value)
        if json_type not in node.kinds:
            if not node.kinds:
                raise InvalidPayload("is not allowed by the schema")
            omitted_type = "integer" if "number" in node.kinds else ""
            types_text = " or ".join(
                name for name in VALUE_KINDS if name in node.kinds and name != omitted_type
            )
            raise InvalidPayload(
                f"must have the type {types_text}, but it is {_describe_briefly(value)}"
            )
        if node.values is not None and self._equality_key_within_budget(value) not in node.values:
            allowed_values_text = ", ".join(map(_describe_briefly, islice(node.values.values(), 5)))
            ellipsis_suffix = ", …" * (len(node.values) > 5)
            raise InvalidPayload(
                f"must be one of [{allowed_values_text}{ellipsis_suffix}], but it is {_describe_briefly(value)}"
            )
        if node.bounds:
            _check_bounds(node, value, json_type)
        evaluated_members: EvaluatedMembers = set()
        if json_type == "object":
            self._check_object(node, value, evaluated_members, depth + 1)
        elif json_type == "array":
            self._check_array(node, value, evaluated_members, depth + 1)
        elif json_type == "string":
            if node.pattern and not node.pattern.matches(value, self._budget):
                raise InvalidPayload(f"must match the pattern {short_repr(node.pattern.source)}")
        elif node.multiple_of is not None and json_type in ("integer", "number"):
            self._budget.spend(_STEPS_PER_DIVISION)
            if not is_multiple(value, node.multiple_of):
                raise InvalidPayload(f"must be a multiple of {short_repr(node.multiple_of)}")
        if node.all_of or node.any_of or node.one_of or node.negated or node.condition:
            self._check_combinators(node, value, evaluated_members, depth + 1)
        if json_type == "object" and node.unevaluated_properties:
            self._check_unevaluated(
                node.unevaluated_properties, value, value, evaluated_members, depth + 1
            )
        elif json_type == "array" and node.unevaluated_items:
            self._check_unevaluated(
                node.unevaluated_items, value, range(len(value)), evaluated_members, depth + 1
            )
        return evaluated_members

    def _check_or_return_error(
        self, node: JsonSchemaNode, value: Any, depth: int
    ) -> EvaluatedMembers | InvalidPayload:
        try:
            return self.check(node, value, depth)
        except InvalidPayload as error:
            self._budget.spend(_STEPS_PER_FAILURE)
            return error.with_traceback(None)

    def _check_child(
        self, node: JsonSchemaNode, parent: Any, key_or_index: str | int, depth: int
    ) -> None:
        try:
            self.check(node, parent[key_or_index], depth)
        except InvalidPayload as error:
            error.path.insert(0, key_or_index)
            raise

    def _check_unevaluated(
        self,
        node: JsonSchemaNode,
        value: Any,
        keys_or_indexes: Any,
        evaluated_members: EvaluatedMembers,
        depth: int,
    ) -> None:
        for key_or_index in keys_or_indexes:
            if key_or_index not in evaluated_members:
                self._check_child(node, value, key_or_index, depth)
                evaluated_members.add(key_or_index)

    def _equality_key_within_budget(self, value: Any) -> str:
        key = json_equality_key(value)
        self._budget.spend(1 + len(key) // (64 if isinstance(value, str) else 4))
        return key

    def _check_object(
        self,
        node: JsonSchemaNode,
        value: dict[str, Any],
        evaluated_members: EvaluatedMembers,
        depth: int,
    ) -> None:
        self._budget.spend((len(value) + len(node.required)) // 8)
        for name in node.required:
            if name not in value:
                raise InvalidPayload("is required, but it is missing", [name])
        for name in value:
            if name in node.properties:
                self._check_child(node.properties[name], value, name, depth)
                evaluated_members.add(name)
            for pattern, child in node.pattern_properties.items():
                if pattern.matches(name, self._budget):
                    self._check_child(child, value, name, depth)
                    evaluated_members.add(name)
            if node.property_names and not self.accepts(node.property_names, name, depth):
                raise InvalidPayload("has a name that 'propertyNames' does not allow", [name])
            for dependency in node.dependent_required.get(name, ()):
                self._budget.spend(1)
                if dependency not in value:
                    raise InvalidPayload(
                        f"is required when '{shorten(name)}' is present", [dependency]
                    )
        if node.other_properties:
            self._check_unevaluated(node.other_properties, value, value, evaluated_members, depth)
        for name in value if node.dependent_schemas else ():
            if name in node.dependent_schemas:
                evaluated_members |= self.check(node.dependent_schemas[name], value, depth)

    def _check_array(
        self,
        node: JsonSchemaNode,
        value: list[Any],
        evaluated_members: EvaluatedMembers,
        depth: int,
    ) -> None:
        for index in range(min(len(value), len(node.prefix_items))):
            self._check_child(node.prefix_items[index], value, index, depth)
            evaluated_members.add(index)
        if node.other_items:
            self._check_unevaluated(
                node.other_items, value, range(len(value)), evaluated_members, depth
            )
        if node.unique_items and len(
            {self._equality_key_within_budget(element) for element in value}
        ) < len(value):
            raise InvalidPayload("must not have the same item twice")
        if node.contains:
            matching_indexes = [
                index
                for index, element in enumerate(value)
                if self.accepts(node.contains, element, depth)
            ]
            min_contains = node.bounds.get("minContains", 1)
            max_contains = node.bounds.get("maxContains")
            if len(matching_indexes) < min_contains or (
                max_contains is not None and len(matching_indexes) > max_contains
            ):
                limit_text = (
                    f"at least {min_contains}"
                    if len(matching_indexes) < min_contains
                    else f"at most {max_contains}"
                )
                raise InvalidPayload(f"must have {limit_text} items that match 'contains'")
            if node.contains_evaluates:
                evaluated_members.update(matching_indexes)

    def _check_combinators(
        self, node: JsonSchemaNode, value: Any, evaluated_members: EvaluatedMembers, depth: int
    ) -> None:
        for child in node.all_of:
            evaluated_members |= self.check(child, value, depth)
        for keyword, children in (("anyOf", node.any_of), ("oneOf", node.one_of)):
            results = [self._check_or_return_error(child, value, depth) for child in children]
            matches = [result for result in results if isinstance(result, set)]
            if children and not matches:
                raise _most_helpful_error(keyword, children, results, json_type_of(value))
            if keyword == "oneOf" and len(matches) > 1:
                raise InvalidPayload("matches more than one of the schemas in 'oneOf'")
            evaluated_members.update(*matches)
        if node.negated and self.accepts(node.negated, value, depth):
            raise InvalidPayload("must not match the schema in 'not'")
        if node.condition:
            if_schema, then_schema, else_schema = node.condition
            result = self._check_or_return_error(if_schema, value, depth)
            if isinstance(result, set):
                evaluated_members |= result | self.check(then_schema, value, depth)
            else:
                evaluated_members |= self.check(else_schema, value, depth)


def _check_bounds(node: JsonSchemaNode, value: Any, json_type: str) -> None:
    if json_type in SIZE_KEYWORDS:
        minimum_size, maximum_size = (
            node.bounds.get(key, len(value)) for key in SIZE_KEYWORDS[json_type]
        )
        if not minimum_size <= len(value) <= maximum_size:
            limit_text = (
                f"at least {minimum_size}"
                if len(value) < minimum_size
                else f"at most {maximum_size}"
            )
            raise InvalidPayload(
                f"must have {limit_text} {_SIZE_UNIT_BY_KIND[json_type]}, but it has {len(value)}"
            )
    elif json_type in ("integer", "number"):
        for keyword, (is_within_bound, comparison_text) in _NUMBER_BOUNDS.items():
            if keyword in node.bounds and not is_within_bound(value, bound := node.bounds[keyword]):
                raise InvalidPayload(
                    f"must be {comparison_text} {short_repr(bound)}, but it is {short_repr(value)}"
                )


def _most_helpful_error(
    keyword: str, branches: list[JsonSchemaNode], errors: list[Any], json_type: str
) -> InvalidPayload:
    """Return the error to report for a value that matches no branch of an anyOf or oneOf.

    If exactly one branch allows the value's JSON type, that is the branch's own error.
    """
    same_type_errors: list[InvalidPayload] = [
        error for branch, error in zip(branches, errors, strict=True) if json_type in branch.kinds
    ]
    if len(same_type_errors) == 1:
        return same_type_errors[0]
    return InvalidPayload(f"matches none of the schemas in '{keyword}'")


def _describe_briefly(value: Any) -> str:
    """Describe a value for an error message, without walking through an array or an object.

    It must be cheap, because many branches of an anyOf may fail on the same value.
    """
    return f"an {json_type_of(value)}" if isinstance(value, list | dict) else short_repr(value)
