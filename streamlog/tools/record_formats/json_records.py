"""Takes apart a JSON object that describes a record, as `consume -o json` and `kcat -J` print it."""

from __future__ import annotations

import base64
import json
from collections.abc import Collection
from typing import Any, Final

from streamlog.tools.record_formats.parser import LineUnreadable, ParsedRecord

_POSITION_FIELDS: Final = frozenset({"topic", "partition", "offset"})
_STREAMLOG_FIELDS: Final = _POSITION_FIELDS | {
    "timestamp_ms",
    "key",
    "key_encoding",
    "value",
    "value_encoding",
    "headers",
}
_KCAT_FIELDS: Final = _POSITION_FIELDS | {"ts", "tstype", "broker", "key", "payload", "headers"}
_HEADER_FIELDS: Final = frozenset({"name", "value", "value_encoding"})


def has_record_position(content: dict[str, Any]) -> bool:
    """Return whether a JSON object has a topic, a partition and an offset, as consumers print them."""
    numbers = (content.get("partition"), content.get("offset"))
    return isinstance(content.get("topic"), str) and all(type(number) is int for number in numbers)


def user_fields_named_like_metadata(content: dict[str, Any]) -> list[str]:
    """Return the fields of a JSON object that are named like record metadata, but hold user data.

    A field such as "topic" counts as user data unless the object has a topic, a partition and an offset.
    """
    if has_record_position(content):
        return []
    return sorted(
        content.keys() & _known_fields(content) & (_POSITION_FIELDS | {"broker", "tstype"})
    )


def _known_fields(content: dict[str, Any]) -> frozenset[str]:
    if "payload" in content and "value" not in content:
        return _KCAT_FIELDS
    if content.keys() <= _STREAMLOG_FIELDS:
        return _STREAMLOG_FIELDS
    parts = schema_decoded_parts(content)
    return _STREAMLOG_FIELDS | {
        f"{part}_{suffix}" for part in parts for suffix in ("schema_id", "base64")
    }


def schema_decoded_parts(content: dict[str, Any]) -> list[str]:
    """Return which of "key" and "value" a JSON record has both decoded by a schema and in base64."""
    return [
        part
        for part in ("key", "value")
        if isinstance(content.get(f"{part}_base64"), str) and f"{part}_schema_id" in content
    ]


def unknown_fields(content: dict[str, Any]) -> list[str]:
    """Return the fields of a JSON object that would be lost if it were read as a whole record."""
    known_fields = _known_fields(content)
    foreign_fields = (
        []
        if content.keys() <= known_fields
        else [name for name in content if name not in known_fields]
    )
    encodings = ("key_encoding", "value_encoding")
    foreign_fields += [name for name in encodings if content.get(name) not in (None, "base64")]
    headers = content.get("headers")
    if isinstance(headers, list):
        for header in headers:
            if isinstance(header, dict) and not header.keys() <= _HEADER_FIELDS:
                foreign_fields += [
                    f"headers.{name}" for name in header if name not in _HEADER_FIELDS
                ]
    elif headers:
        foreign_fields.append("headers")
    return foreign_fields


def record_of_json(content: dict[str, Any], base64_parts: Collection[str] = ()) -> ParsedRecord:
    """Convert a JSON object with a "value" or a "payload" to a record. Raises LineUnreadable.

    The object's topic, partition and offset are ignored. `base64_parts` names which of "key" and "value" to
    take from their raw bytes in base64 instead of from their decoded fields.
    """
    key_field, value_field = (
        f"{part}_base64" if part in base64_parts else part for part in ("key", "value")
    )
    timestamp_field = "timestamp_ms"
    errors = "strict"
    headers = _list_field(content, "headers")
    if "payload" in content and "value" not in content:
        # kcat writes bytes as they are, also those that are not UTF-8, and names and values of
        # headers in turn.
        value_field = "payload"
        timestamp_field = "ts"
        errors = "surrogateescape"
        if len(headers) % 2:
            raise LineUnreadable("a header has no name")
        header_pairs = zip(headers[::2], headers[1::2], strict=True)
        headers = [{"name": name, "value": header_value} for name, header_value in header_pairs]
    if not all(
        isinstance(header, dict) and isinstance(header.get("name"), str) for header in headers
    ):
        raise LineUnreadable("a header has no name")
    return ParsedRecord(
        _bytes_field(content, key_field, errors),
        _bytes_field(content, value_field, errors),
        [(header["name"], _bytes_field(header, "value", errors)) for header in headers] or None,
        None,
        _timestamp_field(content, timestamp_field),
    )


def _list_field(content: dict[str, Any], field: str) -> list[Any]:
    value = content.get(field) or []
    if not isinstance(value, list):
        raise LineUnreadable(f'its "{field}" is not a list')
    return value


def _timestamp_field(content: dict[str, Any], field: str) -> int | None:
    time_ms = content.get(field)
    if time_ms is None or (isinstance(time_ms, int) and not isinstance(time_ms, bool)):
        return time_ms
    raise LineUnreadable(f'its "{field}" is not a whole number')


def _bytes_field(content: dict[str, Any], field: str, errors: str) -> bytes | None:
    """Return a field as bytes. Text becomes UTF-8 or is decoded from base64, and other values
    become JSON.
    """
    value = content.get(field)
    if value is None:
        return None
    if not isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).encode(errors="backslashreplace")
    if field.endswith("_base64") or content.get(f"{field}_encoding") == "base64":
        try:
            return base64.b64decode(value, validate=True)
        except ValueError:
            raise LineUnreadable(f'its "{field}" is not base64') from None
    try:
        return value.encode(errors=errors)
    except UnicodeEncodeError:
        problem = "is not UTF-8, which --encoding changes, or holds half a surrogate pair"
        raise LineUnreadable(f'its "{field}" {problem}') from None
