"""Converts decoded Python values so that Arrow can store them in a given type.

The type may be wider than the value's own, because it covers several schemas. Arrow would refuse a
whole batch for one value that does not fit. The checks here name the field of that value instead.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Context, Decimal, Inexact, InvalidOperation
from typing import Any, Final

import pyarrow as pa

from streamlog.client.arrow import json_types
from streamlog.schemas.errors import InvalidPayload, short_repr
from streamlog.schemas.json_text import to_json_scalar

ValueConverter = Callable[[Any], object]
"""A function that converts a non-null value for an Arrow type, or raises InvalidPayload."""

_NANOSECOND_TIMESTAMP_YEARS: Final = range(1678, 2262)


def converter_for(kind: pa.DataType, *, is_plain_json: bool = False) -> ValueConverter:
    """Return a function that converts decoded Python values so that the Arrow type `kind` can store them.

    Set `is_plain_json` if the values come from `json_types.load`, which keeps fractions as text. Raises
    ValueError for an Arrow type that no registered schema produces.
    """

    def of(kind: pa.DataType) -> ValueConverter:
        if pa.types.is_struct(kind):
            return _struct_converter(kind, [(field.name, of(field.type)) for field in kind])
        if pa.types.is_map(kind):
            return _map_converter(kind, of(kind.key_type), of(kind.item_type))
        if pa.types.is_list(kind):
            return _list_converter(kind, of(kind.value_type))
        convert = _scalar_converter(kind, _dump_plain_json if is_plain_json else _to_text)

        def fit(value: Any) -> object:
            try:
                converted_value = convert(value)
            except (ValueError, ArithmeticError):
                converted_value = None
            if converted_value is None:
                raise _type_mismatch_error(value, kind)
            return converted_value

        return fit

    return of(kind)


def _struct_converter(
    arrow_type: pa.DataType, field_converters: list[tuple[str, ValueConverter]]
) -> ValueConverter:
    def fit(value: Any) -> object:
        if type(value) is not dict:
            raise _type_mismatch_error(value, arrow_type)
        return tuple(
            [_convert_nested(name, convert, value.get(name)) for name, convert in field_converters]
        )

    return fit


def _map_converter(
    arrow_type: pa.DataType, convert_key: ValueConverter, convert_value: ValueConverter
) -> ValueConverter:
    def fit(value: Any) -> object:
        map_entries = list(value.items()) if type(value) is dict else value
        if type(map_entries) is not list or (map_entries and type(map_entries[0]) is not tuple):
            raise _type_mismatch_error(value, arrow_type)
        return [
            (convert_key(key), _convert_nested(str(key), convert_value, entry_value))
            for key, entry_value in map_entries
        ]

    return fit


def _list_converter(arrow_type: pa.DataType, convert_element: ValueConverter) -> ValueConverter:
    def fit(value: Any) -> object:
        if type(value) is not list:
            raise _type_mismatch_error(value, arrow_type)
        return [
            _convert_nested(index, convert_element, element) for index, element in enumerate(value)
        ]

    return fit


def _convert_nested(path_element: str | int, convert: ValueConverter, value: Any) -> object:
    """Convert a struct's field, a map's value or a list's item with `convert`.

    If that raises InvalidPayload, add `path_element` (the name or the index) to the error's field path.
    """
    try:
        return None if value is None else convert(value)
    except InvalidPayload as error:
        error.path.insert(0, path_element)
        raise


def _type_mismatch_error(value: object, arrow_type: pa.DataType) -> InvalidPayload:
    type_name = str(arrow_type).partition("<")[0]
    return InvalidPayload(
        f"is {short_repr(value)}, which a column of the type {type_name} cannot hold"
    )


def _scalar_converter(
    arrow_type: pa.DataType, to_text: Callable[[Any], str]
) -> Callable[[Any], object]:
    """Return a function that converts a Python value for a scalar Arrow type, or gives None if unfit."""
    if pa.types.is_integer(arrow_type):
        minimum = -(1 << arrow_type.bit_width - 1) if pa.types.is_signed_integer(arrow_type) else 0
        return _integer_converter(minimum, minimum + (1 << arrow_type.bit_width))
    if pa.types.is_floating(arrow_type):
        return lambda value: (
            float(value) if type(value) in (float, int, json_types.JsonNumberText) else None
        )
    if pa.types.is_decimal(arrow_type):
        smallest_decimal_step = Decimal(1).scaleb(-arrow_type.scale)
        exact_context = Context(arrow_type.precision, traps=[Inexact, InvalidOperation])
        return lambda value: (
            exact_context.quantize(value, smallest_decimal_step)
            if type(value) in (Decimal, int)
            else None
        )
    if pa.types.is_timestamp(arrow_type) and arrow_type.unit == "ns":
        return _to_nanosecond_timestamp
    if arrow_type == pa.string():
        return lambda value: _checked_utf8(value if type(value) is str else to_text(value))
    if arrow_type == pa.binary():
        return lambda value: (
            value
            if type(value) is bytes
            else (value if type(value) is str else to_text(value)).encode()
        )
    for matches_arrow_type, python_type in (
        (pa.types.is_boolean, bool),
        (pa.types.is_timestamp, datetime),
        (pa.types.is_date, date),
        (pa.types.is_time, time),
    ):
        if matches_arrow_type(arrow_type):
            return lambda value: (
                value if type(value) is python_type else None
            )  # The loop ends here.
    raise ValueError(f"values with a registered schema cannot be read as the type {arrow_type}")


def _integer_converter(minimum: int, exclusive_maximum: int) -> Callable[[Any], object]:
    def convert(value: Any) -> object:
        if type(value) is float and value.is_integer():  # In JSON Schema, 1.0 is an integer.
            value = int(value)
        return value if type(value) is int and minimum <= value < exclusive_maximum else None

    return convert


def _to_nanosecond_timestamp(value: Any) -> object:
    is_in_range = type(value) is int or (
        type(value) is datetime and value.year in _NANOSECOND_TIMESTAMP_YEARS
    )
    return value if is_in_range else None


def _checked_utf8(text: str) -> str:
    """Return the text, or raise ValueError for a lone surrogate, which JSON can hold and Arrow cannot."""
    if not text.isascii():
        text.encode()
    return text


def _dump_plain_json(value: object) -> str:
    return json_types.dump(value, None)


def _to_text(value: object) -> str:
    json_value = _to_json_value(value)
    return json_value if isinstance(json_value, str) else _to_compact_json(json_value)


def _to_json_value(value: object) -> object:
    match value:
        case dict():
            return {name: _to_json_value(field_value) for name, field_value in value.items()}
        case list() | tuple():
            return list(map(_to_json_value, value))
        case date() | time():
            return value.isoformat()
        case Decimal():
            return format(value, "f")
        case None | str() | int() | float() | bytes():
            return to_json_scalar(value)
        case _:
            return str(value)


_to_compact_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
