"""Converts between an application's objects and the plain values that schemas read and write."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum, Flag
from types import NoneType
from typing import Any, Final
from uuid import UUID

from streamlog.client.schemas.shapes import SCALARS, TypeShape, is_pydantic_model
from streamlog.schemas.errors import InvalidPayload, short_repr, shorten
from streamlog.schemas.json_text import from_base64
from streamlog.schemas.limits import DEPTH_MAX

_PLAIN_TYPES: Final = frozenset(SCALARS)
_CONVERSIONS: Final[dict[tuple[type, type], Callable[[Any], Any]]] = {
    (int, float): float,
    (bytes, str): bytes.decode,
    (str, datetime): datetime.fromisoformat,
    (str, date): date.fromisoformat,
    (str, time): time.fromisoformat,
    (str, UUID): UUID,
    (UUID, str): str,
    (str, Decimal): Decimal,
    (int, Decimal): Decimal,
    (float, Decimal): lambda number: Decimal(repr(number)),
    (str, bytes): str.encode,
}
"""The functions that convert a decoded value to an annotated type, by (decoded type, target type)."""
_JSON_CONVERSIONS: Final = _CONVERSIONS | {
    (str, bytes): from_base64,
    (float, int): lambda number: int(f"{number}".removesuffix(".0")),
}


def to_plain_value(value: Any, depth: int = 0) -> Any:
    """Convert an application's value to plain dicts, lists and scalars, which a schema can encode.

    Objects become dicts, enum members their values, and sets lists. Raises InvalidPayload if the value
    is nested too deeply, as one that contains itself is.
    """
    value_type = type(value)
    if value_type in _PLAIN_TYPES:
        return value
    if depth > DEPTH_MAX:
        raise InvalidPayload(f"is nested deeper than the limit of {DEPTH_MAX} levels")
    depth += 1
    if isinstance(value, Mapping):
        return {
            to_plain_value(key, depth): to_plain_value(entry_value, depth)
            for key, entry_value in value.items()
        }
    if isinstance(value, Enum):
        return to_plain_value(value.value, depth)
    if isinstance(value, list | tuple):
        return [to_plain_value(element, depth) for element in value]
    if isinstance(value, set | frozenset):
        # Equal keys must give equal bytes in every process, whatever its hash seed is.
        return sorted((to_plain_value(element, depth) for element in value), key=repr)
    if dataclasses.is_dataclass(value_type):
        fields = dataclasses.fields(value_type)
        return {field.name: to_plain_value(getattr(value, field.name), depth) for field in fields}
    if is_pydantic_model(value_type):
        return to_plain_value(
            value.model_dump(by_alias=True, round_trip=True, warnings=False), depth
        )
    return value


class ObjectBuilder:
    """Builds instances of an application's classes from decoded dicts, lists and scalars.

    The values may have been written with any version of a schema.
    """

    def __init__(self, *, is_json: bool, dry_run: bool = False) -> None:
        """Create a builder. Set `is_json` for values from JSON, in which bytes are base64 text.

        With `dry_run`, dicts and lists are not converted to classes and sets, so no code of the
        application runs.
        """
        self._dry_run = dry_run
        self._conversions = _JSON_CONVERSIONS if is_json else _CONVERSIONS

    def build(self, shape: TypeShape, value: Any) -> Any:
        """Convert a decoded value to the Python type that `shape` describes. Raises InvalidPayload."""
        if shape.kind == "scalar":
            if type(value) is shape.python:
                return value
            with suppress(KeyError, ValueError, ArithmeticError):
                return self._conversions[type(value), shape.python](value)
        elif shape.kind == "record" and isinstance(value, dict):
            return self._build_record(shape, value)
        elif shape.kind == "union":
            return self.choose_union_branch(shape, value)[1]
        elif shape.kind == "list" and isinstance(value, list):
            (element_shape,) = shape.children
            elements = [
                self._build_nested(index, element_shape, element)
                for index, element in enumerate(value)
            ]
            return elements if self._dry_run else shape.python(elements)
        elif shape.kind == "map" and isinstance(value, dict):
            key_shape, element_shape = shape.children
            return {
                self.build(key_shape, key): self._build_nested(str(key), element_shape, entry_value)
                for key, entry_value in value.items()
            }
        elif shape.kind == "choice":
            if (member := _find_enum_or_literal(shape, value)) is not dataclasses.MISSING:
                return member
        elif shape.kind == "other":
            return value
        raise InvalidPayload(
            f"must be {_describe_expected_type(shape)}, but it is {short_repr(value)}"
        )

    def _build_nested(self, key_or_index: str | int, shape: TypeShape, value: Any) -> Any:
        try:
            return self.build(shape, value)
        except InvalidPayload as error:
            error.path.insert(0, key_or_index)
            raise

    def choose_union_branch(self, shape: TypeShape, value: Any) -> tuple[TypeShape, Any]:
        """Find the member of a union type that fits a decoded value, preferring an exact match.

        Return that member, and the value converted to it. Raises InvalidPayload if none fits.
        """
        errors = []
        for branch in sorted(
            shape.children, key=lambda child: not _matches_without_conversion(child, value)
        ):
            try:
                return branch, self.build(branch, value)
            except InvalidPayload as error:
                if branch.python is not NoneType:
                    errors.append(error)
        if len(errors) == 1:
            raise errors[0]
        raise InvalidPayload(
            f"must be {_describe_expected_type(shape)}, but it is {short_repr(value)}"
        )

    def _build_record(self, shape: TypeShape, value: dict[str, Any]) -> Any:
        record_class = shape.python
        is_pydantic = is_pydantic_model(shape.python)
        arguments: dict[str, Any] = {}
        attributes: dict[str, Any] = {}
        for field in shape.fields:
            if field.name in value:
                try:
                    field_value = self._build_nested(field.name, field.shape, value[field.name])
                except InvalidPayload:
                    # No model validates in a dry run, so a Literal must select the branch here.
                    if not is_pydantic or (self._dry_run and field.shape.kind == "choice"):
                        raise
                    field_value = value[field.name]  # The model's own validators may accept it.
            elif not field.is_required:
                continue
            elif field.shape.is_optional:
                field_value = None
            else:
                problem = f"is missing, and it has no default in {record_class.__name__}"
                raise InvalidPayload(problem, [field.name])
            if self._dry_run:
                arguments[field.name] = field_value
            elif not field.is_argument:
                attributes[field.attribute] = field_value
            else:
                _set_nested(
                    arguments,
                    (field.attribute,) if shape.by_name else field.argument_path,
                    field_value,
                )
        if self._dry_run:
            return arguments
        result = _instantiate_class(shape, arguments, validates=is_pydantic)
        for name, attribute_value in attributes.items():
            object.__setattr__(result, name, attribute_value)
        return result


def _set_nested(arguments: dict[Any, Any], path: tuple[str | int, ...], value: Any) -> None:
    """Store a value at a path in nested dicts, creating the dicts as needed.

    A list index in the path becomes a dict key too, because Pydantic looks both up in the same way.
    """
    if len(path) == 1:
        arguments[path[0]] = value
    elif isinstance(nested_arguments := arguments.setdefault(path[0], {}), dict):
        _set_nested(nested_arguments, path[1:], value)


def _instantiate_class(shape: TypeShape, arguments: dict[str, Any], *, validates: bool) -> Any:
    """Create an instance of a dataclass or a Pydantic model from its arguments.

    If the class refuses them, raise InvalidPayload, which names the field as the schema does.
    """
    record_class = shape.python
    try:
        if shape.by_name:
            return record_class.model_validate(arguments, by_alias=False, by_name=True)
        return record_class.model_validate(arguments) if validates else record_class(**arguments)
    except (ValueError, TypeError) as error:
        first_error = error.errors()[0] if validates and hasattr(error, "errors") else {}
        problem = (
            f"is refused by {record_class.__name__} ({shorten(first_error.get('msg', str(error)))})"
        )
        path = first_error.get("loc", ())
        for field in shape.fields:
            argument_path = (field.attribute,) if shape.by_name else field.argument_path
            if path[: len(argument_path)] == argument_path:
                path = (field.name, *path[len(argument_path) :])
                break
        raise InvalidPayload(problem, path) from error


def _find_enum_or_literal(shape: TypeShape, value: Any) -> Any:
    """Return the enum member or the `Literal` value that a decoded value matches, or MISSING."""
    for choice in shape.choices:
        if to_plain_value(choice) == value:
            return choice
    for choice in shape.choices:  # Protobuf's enums arrive as names.
        if isinstance(choice, Enum) and choice.name == value:
            return choice
    if type(value) is int and isinstance(shape.python, type) and issubclass(shape.python, Flag):
        with suppress(ValueError):
            if to_plain_value(combined_flags := shape.python(value)) == value:
                return combined_flags
    return dataclasses.MISSING


def _matches_without_conversion(shape: TypeShape, value: Any) -> bool:
    if shape.kind == "record":
        return isinstance(value, dict) and value.keys() == {field.name for field in shape.fields}
    return type(value) is shape.python


def _describe_expected_type(shape: TypeShape) -> str:
    if shape.kind == "choice":
        return shorten(
            f"one of {', '.join(short_repr(to_plain_value(choice)) for choice in shape.choices)}"
        )
    if shape.kind == "union":
        return " or ".join(map(_describe_expected_type, shape.children))
    return "None" if shape.python is NoneType else f"of type {shape.python.__name__}"
