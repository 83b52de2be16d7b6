"""Infers the Arrow type of single JSON values in Python, and a common type for several.

Types only widen: null to any type, int64 to float64, a struct by more fields, and any other
mismatch to string. A string column accepts every value, and stores a non-string as its JSON text.
"""

from __future__ import annotations

import json
from typing import Any, Final, NoReturn

import pyarrow as pa

FIELDS_MAX: Final = 1_000
"""The most fields, including nested ones. Each field takes memory in every row, and objects that
use ids as names would add fields without end.
"""
DEPTH_MAX: Final = 16
"""Values that are nested deeper than this stay JSON text."""


class _Decimal(str):
    """A number with a fraction or an exponent, with the digits that it was written with."""

    __slots__ = ()


def load(value: bytes) -> dict[str, Any]:
    """Parse exactly one JSON object. Raises ValueError or RecursionError for anything else."""
    found = _DECODER.decode(value.decode())
    if not isinstance(found, dict):
        raise ValueError(f"it begins with {value[:20].decode(errors='ignore')!r}")  # noqa: TRY004
    return found


def dump(value: object, kind: pa.DataType | None) -> str:
    """Serialize a result of `load` to fit `kind`: only its fields, and strings where it has them."""
    if kind == pa.string() and value is not None and type(value) is not str:
        value = dump(value, None)
    if isinstance(value, dict):
        kinds = _fields(kind) if isinstance(kind, pa.StructType) else dict.fromkeys(value)
        pairs = [f"{_encode(k)}:{dump(v, kinds[k])}" for k, v in value.items() if k in kinds]
        return f"{{{','.join(pairs)}}}"
    if isinstance(value, list):
        item = kind.value_type if isinstance(kind, pa.ListType) else None
        return f"[{','.join([dump(each, item) for each in value])}]"
    return str(value) if isinstance(value, _Decimal) else _encode(value)


def type_of(value: object, depth: int = 0) -> pa.DataType:
    """Return the narrowest Arrow type for a result of `load`."""
    match value:
        case None:
            return pa.null()
        case bool():
            return pa.bool_()
        case int() if -(2**63) <= value < 2**63:
            return pa.int64()
        case _Decimal():
            return pa.float64()
        case dict() if depth < DEPTH_MAX:
            return pa.struct({name: type_of(each, depth + 1) for name, each in value.items()})
        case list() if depth < DEPTH_MAX:
            item = pa.null()
            for each in value:
                item = _common(item, type_of(each, depth + 1))
            return pa.list_(item)
        case _:
            return pa.string()


def widened(known: pa.StructType, found: pa.StructType) -> pa.StructType:
    """Return the type that holds both types. Raises ValueError for more than FIELDS_MAX fields."""
    common = _common(known, found)
    if common != known and _count(common) > FIELDS_MAX:
        raise ValueError(
            f"the JSON values have more than {FIELDS_MAX:,} different fields; name those that you"
            " need in a schema, where a string takes a whole object as JSON text"
        )
    return common


def schema_of(known: pa.StructType) -> pa.Schema:
    """Convert a type to a schema, using string for fields that were always null or `{}`.

    Parquet and query engines have no types for those.
    """
    return pa.schema({field.name: _storable(field.type) for field in known})


def _storable(kind: pa.DataType) -> pa.DataType:
    if kind in (pa.null(), pa.struct([])):
        return pa.string()
    if isinstance(kind, pa.StructType):
        return pa.struct(schema_of(kind))
    return pa.list_(_storable(kind.value_type)) if isinstance(kind, pa.ListType) else kind


def _common(one: pa.DataType, other: pa.DataType) -> pa.DataType:
    if other in (one, pa.null()):
        return one
    if one == pa.null():
        return other
    if isinstance(one, pa.StructType) and isinstance(other, pa.StructType):
        fields = _fields(one)
        for field in other:
            fields[field.name] = _common(fields.get(field.name, pa.null()), field.type)
        return pa.struct(fields)
    if isinstance(one, pa.ListType) and isinstance(other, pa.ListType):
        return pa.list_(_common(one.value_type, other.value_type))
    return pa.float64() if {one, other} == {pa.int64(), pa.float64()} else pa.string()


def _fields(kind: pa.StructType) -> dict[str, pa.DataType]:
    return {field.name: field.type for field in kind}


def _count(kind: pa.DataType) -> int:
    return sum(1 + _count(kind.field(index).type) for index in range(kind.num_fields))


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("it has two fields with the same name")
    return found


def _constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")


_DECODER: Final = json.JSONDecoder(
    parse_float=_Decimal, parse_constant=_constant, object_pairs_hook=_object
)
_encode: Final = json.JSONEncoder(ensure_ascii=False).encode
