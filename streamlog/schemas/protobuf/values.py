"""Converts between Protobuf messages and plain values.

Values follow Protobuf's JSON mapping, with changes that suit tables and queries. Fields have their
names from the schema, integers of 64 bits are numbers, and a field without presence appears even
when it has its default. An `Any` is an ordinary message, so its contents are never parsed.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from google.protobuf import json_format

from streamlog.schemas.errors import InvalidPayload, short_repr, shorten
from streamlog.schemas.json_text import (
    NON_FINITE_FLOAT_NAMES,
    from_base64,
    shortest_float32,
    to_json_scalar,
)
from streamlog.schemas.limits import StepBudget
from streamlog.schemas.protobuf.fields import field_kind, is_map, is_repeated

_WRAPPERS_FILE: Final = "google/protobuf/wrappers.proto"
_FILES_WITH_SPECIAL_JSON: Final = frozenset(
    f"google/protobuf/{name}.proto" for name in ("timestamp", "duration", "field_mask", "struct")
)
_FLOAT32_MAX: Final = 3.4028235e38


def message_to_value(message: Any, budget: StepBudget, *, native: bool) -> Any:
    """Convert a Protobuf message to plain Python values, such as a dict of its fields.

    `Schema.decode` describes `native`.
    """
    descriptor = message.DESCRIPTOR
    budget.spend(len(descriptor.fields))
    if descriptor.file.name == _WRAPPERS_FILE:
        return _field_to_value(descriptor.fields[0], message.value, budget, native)
    if descriptor.file.name in _FILES_WITH_SPECIAL_JSON:
        try:
            if native and descriptor.name == "Timestamp":
                return message.ToDatetime(UTC)
            if native and descriptor.name == "Duration":
                return message.ToTimedelta()
            return json_format.MessageToDict(message)
        except (json_format.Error, ValueError, OverflowError):
            pass  # The value is out of range, so its fields are shown as they are.
    values_by_name: dict[str, Any] = {}
    for field in descriptor.fields:
        value = getattr(message, field.name)
        if is_map(field):
            value_field = field.message_type.fields[1]
            values_by_name[field.name] = {
                key if native else _map_key_text(key): _field_to_value(
                    value_field, value[key], budget, native
                )
                for key in sorted(value)
            }
        elif is_repeated(field):
            values_by_name[field.name] = [
                _field_to_value(field, element, budget, native) for element in value
            ]
        elif not field.has_presence or message.HasField(field.name):
            values_by_name[field.name] = _field_to_value(field, value, budget, native)
    return values_by_name


def _field_to_value(
    field: Any, value: Any, budget: StepBudget, should_use_python_types: bool
) -> Any:
    if field.message_type:
        return message_to_value(value, budget, native=should_use_python_types)
    if field.enum_type:
        enum_value = field.enum_type.values_by_number.get(value)
        return enum_value.name if enum_value else value
    if should_use_python_types:
        return value
    return to_json_scalar(shortest_float32(value) if field_kind(field) == "float" else value)


def _map_key_text(key: str | int | bool) -> str:
    return str(key).lower() if isinstance(key, bool) else str(key)


def fill_message(
    message: Any, value: Any, budget: StepBudget, depth: int = 0, *, native: bool
) -> None:
    """Set the fields of an empty message from a value, or raise `InvalidPayload`."""
    descriptor = message.DESCRIPTOR
    budget.spend(1 + len(descriptor.fields) // 16, depth)
    message.SetInParent()
    if descriptor.file.name == _WRAPPERS_FILE:
        _set_field(message, descriptor.fields[0], value, budget, depth, native)
    elif descriptor.file.name in _FILES_WITH_SPECIAL_JSON and not _is_well_known_type_as_dict(
        descriptor, value
    ):
        _fill_well_known_type(message, value)
    elif isinstance(value, Mapping):
        for name, field_value in value.items():
            field = _field_named(descriptor, name, budget)
            try:
                _set_field(message, field, field_value, budget, depth, native)
            except InvalidPayload as error:
                error.path.insert(0, field.name)
                raise
    else:
        raise InvalidPayload(f"must be an object, but it is {short_repr(value)}")


def _is_well_known_type_as_dict(descriptor: Any, value: Any) -> bool:
    return isinstance(value, Mapping) and descriptor.name in ("Timestamp", "Duration", "FieldMask")


def _fill_well_known_type(message: Any, value: Any) -> None:
    name = message.DESCRIPTOR.name
    try:
        if name == "Timestamp" and isinstance(value, datetime) and value.tzinfo:
            message.FromDatetime(value)
        elif name == "Duration" and isinstance(value, timedelta):
            message.FromTimedelta(value)
        else:
            json_format.ParseDict(value, message)
    except (
        json_format.Error,
        ValueError,
        TypeError,
        AttributeError,
        OverflowError,
        RecursionError,
    ):
        example = {"Timestamp": " such as 2030-01-31T23:59:00Z", "Duration": " such as 1.5s"}
        problem = f"must be a {name}{example.get(name, '')}, but it is {short_repr(value)}"
        raise InvalidPayload(problem) from None


def _field_named(descriptor: Any, name: Any, budget: StepBudget) -> Any:
    if isinstance(name, str) and name.isascii() and name in descriptor.fields_by_name:
        return descriptor.fields_by_name[name]
    budget.spend(len(descriptor.fields) // 16)
    for field in descriptor.fields:
        if field.json_name == name:
            return field
    raise InvalidPayload(f"is not in the message {shorten(descriptor.full_name)}", [str(name)])


def _set_field(
    message: Any, field: Any, value: Any, budget: StepBudget, depth: int, has_python_types: bool
) -> None:
    accepts_null = field.message_type and field.message_type.full_name == "google.protobuf.Value"
    if value is None and not accepts_null:
        return
    if (oneof := field.containing_oneof) and (
        conflicting_field_name := message.WhichOneof(oneof.name)
    ):
        raise InvalidPayload(
            f"is in a oneof with '{conflicting_field_name}', so only one of them may be set"
        )
    field_container = getattr(message, field.name)
    if is_repeated(field):
        _set_collection(field_container, field, value, budget, depth, has_python_types)
    elif field.message_type:
        fill_message(field_container, value, budget, depth + 1, native=has_python_types)
    else:
        setattr(message, field.name, _convert_scalar(field, value, has_python_types))


def _set_collection(
    field_container: Any,
    field: Any,
    value: Any,
    budget: StepBudget,
    depth: int,
    has_python_types: bool,
) -> None:
    key_field, item_field = field.message_type.fields if is_map(field) else (None, field)
    if not isinstance(value, Mapping if key_field else list | tuple):
        raise InvalidPayload(
            f"must be {'an object' if key_field else 'a list'}, but it is {short_repr(value)}"
        )
    budget.spend(len(value))
    for key_or_index, element in value.items() if isinstance(value, Mapping) else enumerate(value):
        try:
            if key_field and item_field.message_type:
                fill_message(
                    field_container[_convert_map_key(key_field, key_or_index)],
                    element,
                    budget,
                    depth + 2,
                    native=has_python_types,
                )
            elif key_field:
                field_container[_convert_map_key(key_field, key_or_index)] = _convert_scalar(
                    item_field, element, has_python_types
                )
            elif item_field.message_type:
                fill_message(
                    field_container.add(), element, budget, depth + 1, native=has_python_types
                )
            else:
                field_container.append(_convert_scalar(item_field, element, has_python_types))
        except InvalidPayload as error:
            error.path.insert(0, str(key_or_index) if key_field else key_or_index)
            raise


def _convert_map_key(field: Any, key: Any) -> Any:
    is_bool_text = field_kind(field) == "bool" and key in ("true", "false")
    return key == "true" if is_bool_text else _convert_scalar(field, key, native=False)


def _convert_scalar(field: Any, value: Any, native: bool) -> Any:
    try:
        return _coerce_scalar(field, field_kind(field), value, native)
    except (ValueError, OverflowError):
        expected_description = f"a valid {field_kind(field)}"
        if field.enum_type:
            names = ", ".join(enum_value.name for enum_value in field.enum_type.values)
            expected_description = f"one of the values {shorten(names)}"
        elif field_kind(field) == "bytes":
            expected_description = "bytes" if native else "bytes, or their base64 text"
        raise InvalidPayload(
            f"must be {expected_description}, but it is {short_repr(value)}"
        ) from None


def _coerce_scalar(field: Any, type_name: str, value: Any, has_python_types: bool) -> Any:
    """Convert a value to the field's scalar type `type_name`, or raise ValueError or OverflowError."""
    if type_name == "bool" or isinstance(value, bool):
        if type_name == "bool" and isinstance(value, bool):
            return value
    elif type_name == "string":
        if isinstance(value, str):
            return value.encode().decode()
    elif type_name == "bytes":
        if isinstance(value, bytes | bytearray) or (
            isinstance(value, str) and not has_python_types
        ):
            return from_base64(value) if isinstance(value, str) else bytes(value)
    elif type_name in ("float", "double"):
        if isinstance(value, int | float) or (
            isinstance(value, str) and value in NON_FINITE_FLOAT_NAMES
        ):
            number = float(value)
            if type_name == "double" or not _FLOAT32_MAX < abs(number) < float("inf"):
                return number
    elif type_name == "enum" and isinstance(value, str):
        if value.isascii() and value in field.enum_type.values_by_name:
            return field.enum_type.values_by_name[value].number
    elif isinstance(value, int | str):
        value_count = 1 << (64 if type_name.endswith("64") else 32)
        minimum = 0 if type_name.startswith(("u", "fixed")) else -value_count // 2
        if minimum <= (integer := int(value)) < minimum + value_count:
            enum = field.enum_type
            if not enum or not enum.is_closed or integer in enum.values_by_number:
                return integer
    raise ValueError
