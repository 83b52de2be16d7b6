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


def has_record_position(json_object: dict[str, Any]) -> bool:
    """Return whether a JSON object has a topic, a partition and an offset, as consumers print them."""
    partition_and_offset = (json_object.get("partition"), json_object.get("offset"))
    return isinstance(json_object.get("topic"), str) and all(
        type(number) is int for number in partition_and_offset
    )


def user_fields_named_like_metadata(json_object: dict[str, Any]) -> list[str]:
    """Return the fields of a JSON object that are named like record metadata, but hold user data.

    A field such as "topic" counts as user data unless the object has a topic, a partition and an offset.
    """
    if has_record_position(json_object):
        return []
    return sorted(
        json_object.keys() & _known_fields(json_object) & (_POSITION_FIELDS | {"broker", "tstype"})
    )


def _known_fields(json_object: dict[str, Any]) -> frozenset[str]:
    if "payload" in json_object and "value" not in json_object:
        return _KCAT_FIELDS
    if json_object.keys() <= _STREAMLOG_FIELDS:
        return _STREAMLOG_FIELDS
    decoded_parts = schema_decoded_parts(json_object)
    return _STREAMLOG_FIELDS | {
        f"{part}_{suffix}" for part in decoded_parts for suffix in ("schema_id", "base64")
    }


def schema_decoded_parts(json_object: dict[str, Any]) -> list[str]:
    """Return which of "key" and "value" a JSON record has both decoded by a schema and in base64."""
    return [
        part
        for part in ("key", "value")
        if isinstance(json_object.get(f"{part}_base64"), str) and f"{part}_schema_id" in json_object
    ]


def unknown_fields(json_object: dict[str, Any]) -> list[str]:
    """Return the fields of a JSON object that would be lost if it were read as a whole record."""
    known_fields = _known_fields(json_object)
    foreign_fields = (
        []
        if json_object.keys() <= known_fields
        else [name for name in json_object if name not in known_fields]
    )
    encoding_field_names = ("key_encoding", "value_encoding")
    foreign_fields += [
        name for name in encoding_field_names if json_object.get(name) not in (None, "base64")
    ]
    headers = json_object.get("headers")
    if isinstance(headers, list):
        for header in headers:
            if isinstance(header, dict) and not header.keys() <= _HEADER_FIELDS:
                foreign_fields += [
                    f"headers.{name}" for name in header if name not in _HEADER_FIELDS
                ]
    elif headers:
        foreign_fields.append("headers")
    return foreign_fields


def record_of_json(json_object: dict[str, Any], base64_parts: Collection[str] = ()) -> ParsedRecord:
    """Convert a JSON object with a "value" or a "payload" to a record. Raises LineUnreadable.

    The object's topic, partition and offset are ignored. `base64_parts` names which of "key" and "value" to
    take from their raw bytes in base64 instead of from their decoded fields.
    """
    key_field, value_field = (
        f"{part}_base64" if part in base64_parts else part for part in ("key", "value")
    )
    timestamp_field = "timestamp_ms"
    encoding_error_handler = "strict"
    headers = _list_field(json_object, "headers")
    if "payload" in json_object and "value" not in json_object:
        # kcat writes bytes as they are, also those that are not UTF-8, and names and values of
        # headers in turn.
        value_field = "payload"
        timestamp_field = "ts"
        encoding_error_handler = "surrogateescape"
        if len(headers) % 2:
            raise LineUnreadable("a header has no name")
        header_pairs = zip(headers[::2], headers[1::2], strict=True)
        headers = [{"name": name, "value": header_value} for name, header_value in header_pairs]
    if not all(
        isinstance(header, dict) and isinstance(header.get("name"), str) for header in headers
    ):
        raise LineUnreadable("a header has no name")
    return ParsedRecord(
        _bytes_field(json_object, key_field, encoding_error_handler),
        _bytes_field(json_object, value_field, encoding_error_handler),
        [
            (header["name"], _bytes_field(header, "value", encoding_error_handler))
            for header in headers
        ]
        or None,
        None,
        _timestamp_field(json_object, timestamp_field),
    )


def _list_field(json_object: dict[str, Any], field: str) -> list[Any]:
    value = json_object.get(field) or []
    if not isinstance(value, list):
        raise LineUnreadable(f'its "{field}" is not a list')
    return value


def _timestamp_field(json_object: dict[str, Any], field: str) -> int | None:
    time_ms = json_object.get(field)
    if time_ms is None or (isinstance(time_ms, int) and not isinstance(time_ms, bool)):
        return time_ms
    raise LineUnreadable(f'its "{field}" is not a whole number')


def _bytes_field(
    json_object: dict[str, Any], field: str, encoding_error_handler: str
) -> bytes | None:
    """Return a field as bytes. Text becomes UTF-8 or is decoded from base64, and other values
    become JSON.
    """
    value = json_object.get(field)
    if value is None:
        return None
    if not isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).encode(errors="backslashreplace")
    if field.endswith("_base64") or json_object.get(f"{field}_encoding") == "base64":
        try:
            return base64.b64decode(value, validate=True)
        except ValueError:
            raise LineUnreadable(f'its "{field}" is not base64') from None
    try:
        return value.encode(errors=encoding_error_handler)
    except UnicodeEncodeError:
        problem = "is not UTF-8, which --encoding changes, or holds half a surrogate pair"
        raise LineUnreadable(f'its "{field}" {problem}') from None
