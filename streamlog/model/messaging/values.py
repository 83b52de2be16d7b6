"""Defines the typed values of headers and arguments, and splits them into JSON and a type.

An `int` stands for a signed 64-bit integer, and a `float` for a double. Text that is not valid
UTF-8 is kept with Python's "surrogateescape" error handler, so it returns as it was sent.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from typing import Any, Final, NamedTuple, TypeAlias


class Scalar(NamedTuple):
    """A number with an AMQP type that Python lacks, such as int8, float32 or decimal.

    `kind` is a key of INTEGER_RANGES, "float32", or "decimal". A decimal's value is a pair of the
    number of decimal places and the unscaled, unsigned 32-bit integer.
    """

    kind: str
    value: Any


Value: TypeAlias = "bool | int | float | str | bytes | Scalar | list[Value] | Table | None"
Table: TypeAlias = dict[str, Value]

INTEGER_RANGES: Final = {
    **{f"int{bits}": range(-(1 << bits - 1), 1 << bits - 1) for bits in (8, 16, 32, 64)},
    **{f"uint{bits}": range(1 << bits) for bits in (8, 16, 32)},
    "timestamp": range(1 << 64),
}
DEPTH_MAX: Final = 40
"""How deeply stored values may be nested. A protocol's own limit must be at most 32."""
_FLOAT32_MAX: Final = 3.4028235e38
_TYPE_NAMES: Final = {str: "text", bool: "bool", int: "int64", float: "float64", type(None): "null"}


def to_bytes(text: str) -> bytes:
    """Encode text as UTF-8, and restore the invalid bytes that `to_text` has kept."""
    return text.encode(errors="surrogateescape")


def to_text(data: bytes) -> str:
    """Decode UTF-8 without losing invalid bytes."""
    return data.decode(errors="surrogateescape")


def to_json_value(value: Value) -> Any:
    """Convert a value to one that JSON can hold. Bytes become Base64."""
    if isinstance(value, Scalar):
        return list(value.value) if value.kind == "decimal" else value.value
    if isinstance(value, dict):
        return {name: to_json_value(member) for name, member in value.items()}
    if isinstance(value, list):
        return [to_json_value(element) for element in value]
    return b64encode(value).decode() if isinstance(value, bytes) else value


def header_text(value: Value) -> str:
    """Format a value as text, for a protocol whose headers have no other types."""
    json_value = "" if value is None else to_json_value(value)
    return (
        json_value if isinstance(json_value, str) else json.dumps(json_value, separators=(",", ":"))
    )


def describe_type(value: Value) -> Any:
    """Describe a value's type, so that `from_json_value` can restore it: a name, or a list or dict of types."""
    if isinstance(value, Scalar):
        return value.kind
    if isinstance(value, dict):
        return {name: describe_type(member) for name, member in value.items()}
    if isinstance(value, list):
        return [describe_type(element) for element in value]
    return "bytes" if isinstance(value, bytes) else _TYPE_NAMES[type(value)]


def from_json_value(value: Any, type_description: Any, depth: int = 0) -> Value:
    """Restore a value from its JSON form and its type description. This is the inverse of `to_json_value`.

    Raises ValueError if the two do not match, which is possible because any producer can write a
    record.
    """
    match type_description, value:
        case "text", str():
            return to_text(to_bytes(value))
        case ("null", None) | ("bool", bool()) | ("float64", float()):
            return value  # type: ignore[no-any-return]
        case str(), int() if value in INTEGER_RANGES.get(type_description, ()):
            return (
                int(value) if type_description == "int64" else Scalar(type_description, int(value))
            )
        case "float32", float() if not _FLOAT32_MAX < abs(value) < float("inf"):
            return Scalar(type_description, value)
        case "decimal", [int(decimal_places), int(unscaled_value)] if not (
            decimal_places >> 8 or unscaled_value >> 32
        ):
            return Scalar(type_description, (decimal_places, unscaled_value))
        case "bytes", str():
            return b64decode(value)
        case list(), list() if depth < DEPTH_MAX:
            return [
                from_json_value(element, element_type, depth + 1)
                for element, element_type in zip(value, type_description, strict=True)
            ]
        case dict(), dict() if depth < DEPTH_MAX and all(
            len(to_bytes(name)) < 1 << 8 for name in value
        ):
            return {
                name: from_json_value(member, type_description.get(name), depth + 1)
                for name, member in value.items()
            }
    raise ValueError("a value does not have its stated type")
