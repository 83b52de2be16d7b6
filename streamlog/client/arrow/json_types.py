"""Infers the Arrow type of single JSON values in Python, and a common type for several.

`widening` has the rules for the common type.
"""

from __future__ import annotations

import json
from typing import Any, Final, NoReturn

import pyarrow as pa

from streamlog.client.arrow.widening import common_type, field_count, parquet_compatible_type

FIELDS_MAX: Final = 1_000
"""The most fields, including nested ones, in an Arrow type that is inferred from JSON values.

Each field takes memory in every row, and objects that use ids as names would add fields without
end.
"""
DEPTH_MAX: Final = 16
"""The deepest nesting that is expanded into Arrow structs and lists. Deeper values stay JSON text."""


class JsonNumberText(str):
    """A JSON number with a fraction or an exponent, kept as its original text."""

    __slots__ = ()


def load(value: bytes) -> dict[str, Any]:
    """Parse exactly one JSON object. Raises ValueError or RecursionError for anything else."""
    parsed_value = _DECODER.decode(value.decode())
    if not isinstance(parsed_value, dict):
        raise ValueError(f"it begins with {value[:20].decode(errors='ignore')!r}")  # noqa: TRY004
    return parsed_value


def dump(value: object, kind: pa.DataType | None) -> str:
    """Serialize a parsed JSON value back to JSON text that matches the Arrow type `kind`.

    Fields that the type lacks are left out. Where the type has a string, any value becomes a JSON string.
    """
    if kind == pa.string() and value is not None and type(value) is not str:
        value = dump(value, None)
    if isinstance(value, dict):
        types_by_field = (
            _field_types(kind) if isinstance(kind, pa.StructType) else dict.fromkeys(value)
        )
        json_members = [
            f"{_encode(name)}:{dump(field_value, types_by_field[name])}"
            for name, field_value in value.items()
            if name in types_by_field
        ]
        return f"{{{','.join(json_members)}}}"
    if isinstance(value, list):
        element_type = kind.value_type if isinstance(kind, pa.ListType) else None
        return f"[{','.join([dump(element, element_type) for element in value])}]"
    return str(value) if isinstance(value, JsonNumberText) else _encode(value)


def arrow_type_of(value: object, depth: int = 0) -> pa.DataType:
    """Return the narrowest Arrow type that can store a parsed JSON value."""
    match value:
        case None:
            return pa.null()
        case bool():
            return pa.bool_()
        case int() if -(2**63) <= value < 2**63:
            return pa.int64()
        case JsonNumberText():
            return pa.float64()
        case dict() if depth < DEPTH_MAX:
            return pa.struct(
                {name: arrow_type_of(field_value, depth + 1) for name, field_value in value.items()}
            )
        case list() if depth < DEPTH_MAX:
            element_type = pa.null()
            for element in value:
                element_type = common_type(element_type, arrow_type_of(element, depth + 1))
            return pa.list_(element_type)
        case _:
            return pa.string()


def widen_struct(known: pa.StructType, found: pa.StructType) -> pa.StructType:
    """Return an Arrow struct type that can store the values of both `known` and `found`.

    Raises ValueError if it would have more than `FIELDS_MAX` fields.
    """
    widened_type = common_type(known, found)
    if widened_type != known and field_count(widened_type) > FIELDS_MAX:
        raise ValueError(
            f"the JSON values have more than {FIELDS_MAX:,} different fields; name those that you"
            " need in a schema, where a string takes a whole object as JSON text"
        )
    return widened_type


def to_storable_schema(known: pa.StructType) -> pa.Schema:
    """Convert an inferred struct type to an Arrow schema.

    Fields that were always null or `{}` become strings, because Parquet and query engines have no types
    for them.
    """
    return pa.schema({field.name: parquet_compatible_type(field.type) for field in known})


def _field_types(struct_type: pa.StructType) -> dict[str, pa.DataType]:
    return {field.name: field.type for field in struct_type}


def _dict_without_duplicates(json_members: list[tuple[str, Any]]) -> dict[str, Any]:
    values_by_name = dict(json_members)
    if len(values_by_name) < len(json_members):
        raise ValueError("it has two fields with the same name")
    return values_by_name


def _reject_nan_or_infinity(constant_name: str) -> NoReturn:
    raise ValueError(f"JSON has no {constant_name}")


_DECODER: Final = json.JSONDecoder(
    parse_float=JsonNumberText,
    parse_constant=_reject_nan_or_infinity,
    object_pairs_hook=_dict_without_duplicates,
)
_encode: Final = json.JSONEncoder(ensure_ascii=False).encode
