"""Reads and writes strict JSON for schemas and payloads, and refuses nesting deeper than DEPTH_MAX."""

from __future__ import annotations

import base64
import json
import math
import struct
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from streamlog.schemas.errors import InvalidSchema, short_repr, shorten
from streamlog.schemas.limits import DEPTH_MAX

NON_FINITE_FLOAT_NAMES: Final = ("NaN", "Infinity", "-Infinity")
"""The strings that stand for the floats that JSON lacks."""
_TOO_DEEP_PROBLEM: Final = f"is nested deeper than the limit of {DEPTH_MAX} levels"
_DIGITS_MAX: Final = 400


class InvalidJson(Exception):
    """A text is not valid JSON, or exceeds a limit.

    The message is the end of a sentence, such as "is not JSON", so the caller can put a name for the
    text in front of it.
    """


def loads(text: str) -> Any:
    """Parse JSON, or raise `InvalidJson`."""
    try:
        value = _DECODER.decode(text)
    except json.JSONDecodeError as error:
        location = f"line {error.lineno}, column {error.colno}"
        raise InvalidJson(f"is not JSON ({location}: {error.msg})") from None
    except RecursionError:
        raise InvalidJson(_TOO_DEEP_PROBLEM) from None
    if text.count("[") + text.count("{") > DEPTH_MAX:
        _check_depth(value)
    return value


def load_schema(text: str) -> Any:
    """Parse the JSON of a schema, or raise `InvalidSchema`."""
    try:
        value = loads(text)
        dumps(value).encode()
    except InvalidJson as error:
        raise InvalidSchema(f"The schema {error}.") from None
    except UnicodeEncodeError:
        raise InvalidSchema("The schema has a \\u escape for half of a surrogate pair.") from None
    return value


def dumps(value: Any, *, sort_keys: bool = False) -> str:
    """Write JSON without spaces."""
    return json.dumps(
        value, separators=(",", ":"), ensure_ascii=False, allow_nan=False, sort_keys=sort_keys
    )


def to_json_scalar(value: Any) -> Any:
    """Make a scalar fit for JSON: bytes become base64, and NaN and infinities become strings."""
    if type(value) is bytes:
        return base64.b64encode(value).decode()
    if type(value) is float and not math.isfinite(value):
        return json.dumps(value)
    return value


def as_json_text(value: Any) -> Any:
    """Convert a date, time, decimal, UUID or bytes to a string for JSON, or raise TypeError.

    The strings are those that decoding Avro or Protobuf gives for such values.
    """
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, Decimal | UUID):
        return str(value)
    if isinstance(value, bytes):
        return to_json_scalar(value)
    raise TypeError(f"JSON has no type for {short_repr(value)}")


def shortest_float32(number: float) -> float:
    """Return the number with the fewest digits that is stored as the same float of 32 bits."""
    with suppress(OverflowError):
        float32_bytes = struct.pack("<f", number)
        for digit_count in (6, 7, 8, 9):
            rounded_number = float(f"{number:.{digit_count}g}")
            if struct.pack("<f", rounded_number) == float32_bytes:
                return rounded_number
    return number


def from_base64(text: str) -> bytes:
    """Decode base64, or raise ValueError."""
    return base64.b64decode(text, validate=True)


def _check_depth(value: Any) -> None:
    containers_at_depth = [value] if isinstance(value, dict | list) else []
    for _ in range(DEPTH_MAX):
        containers_at_depth = [
            child
            for parent in containers_at_depth
            for child in (parent.values() if isinstance(parent, dict) else parent)
            if isinstance(child, dict | list)
        ]
        if not containers_at_depth:
            return
    raise InvalidJson(_TOO_DEEP_PROBLEM)


def _parse_finite_float(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise InvalidJson(f"contains {shorten(text)}, which is not a finite number")
    return number


def _parse_limited_integer(text: str) -> int:
    if len(text) > _DIGITS_MAX:
        raise InvalidJson(f"contains a number with more than the limit of {_DIGITS_MAX} digits")
    return int(text)


_DECODER: Final = json.JSONDecoder(
    parse_float=_parse_finite_float,
    parse_int=_parse_limited_integer,
    parse_constant=_parse_finite_float,
)
