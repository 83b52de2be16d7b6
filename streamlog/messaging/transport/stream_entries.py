"""Defines the ids of a stream's entries, and converts between their fields and records.

| fields | the record's value | the header `streamlog.fields` |
|---|---|---|
| only `value`, or `key` and then `value` | that value, untouched | none |
| any others, all in UTF-8 | a JSON object of strings, in order and with duplicates | `json` |
| any others | the same, with each name and value in Base64 | `base64` |

A field named `key` is also the record's key. A record without the header reads as the fields `key`
and `value`, followed by its headers.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Sequence
from contextlib import suppress
from json.encoder import encode_basestring
from typing import Final, NamedTuple

from streamlog.v1.record_pb2 import Record

FIELDS_HEADER: Final = "streamlog.fields"
FIELDS_MAX: Final = 10_000
"""The most fields of one entry."""
ID_PART_MAX: Final = (1 << 64) - 1
FIXED_ID_TIME_MS: Final = 1
"""The time part of every stream entry id in a topic that keeps its producers' timestamps.

It is not 0, because the first entry's id would then be 0-0, which Redis does not allow.
"""

_decode_pairs = json.JSONDecoder(object_pairs_hook=tuple).decode


class EntryId(NamedTuple):
    """The id of a Redis stream entry, `TIME-SEQUENCE`, whose sequence part is the record's offset.

    An id that a client gives need not belong to an entry.
    """

    time_ms: int
    offset: int

    def __bytes__(self) -> bytes:
        return b"%d-%d" % self

    def plus(self, steps: int) -> EntryId:
        """Return the id that is `steps` later or earlier. It may lie outside FIRST_ID to LAST_ID."""
        carry, offset = divmod(self.offset + steps, ID_PART_MAX + 1)
        return EntryId(self.time_ms + carry, offset)


FIRST_ID: Final = EntryId(0, 0)
LAST_ID: Final = EntryId(ID_PART_MAX, ID_PART_MAX)


class StreamEntry(NamedTuple):
    """One entry of a Redis stream."""

    id: EntryId
    fields: list[bytes]
    """The field names and values, alternating."""


def fields_to_record(fields: Sequence[bytes]) -> Record:
    """Return the record that stores a Redis stream entry, given its alternating names and values."""
    names = list(fields[::2])
    key = fields[2 * names.index(b"key") + 1] if b"key" in names else None
    if names in ([b"value"], [b"key", b"value"]):
        return Record(key=key, value=fields[-1])
    try:
        encoding, quoted_fields = b"json", [encode_basestring(field.decode()) for field in fields]
    except UnicodeDecodeError:
        encoding, quoted_fields = b"base64", [f'"{b64encode(field).decode()}"' for field in fields]
    json_members = ",".join(
        map(":".join, zip(quoted_fields[::2], quoted_fields[1::2], strict=True))
    )
    record = Record(key=key, value=f"{{{json_members}}}".encode())
    record.headers.add(name=FIELDS_HEADER, value=encoding)
    return record


def record_to_fields(record: Record) -> list[bytes]:
    """Return the Redis stream fields of any record, as alternating names and values.

    There is always at least one field.
    """
    headers: list[bytes] = []
    for header in record.headers:
        if header.name == FIELDS_HEADER and (fields := _decode_fields(record.value, header.value)):
            return fields
        headers += header.name.encode(), header.value
    fields = [b"key", record.key] if record.HasField("key") else []
    if record.HasField("value") or not fields:
        fields += b"value", record.value
    return fields + headers


def _decode_fields(value: bytes, encoding: bytes) -> list[bytes]:
    """Decode a stream entry's fields from a record's JSON value, or return [] if that is invalid.

    `encoding` is the value of the header `streamlog.fields`. It cannot be trusted, because any producer can
    write that header.
    """
    with suppress(ValueError, TypeError, RecursionError):
        field_pairs = _decode_pairs(value.decode())
        if isinstance(field_pairs, tuple) and len(field_pairs) <= FIELDS_MAX:
            texts = [str.encode(text) for name_and_value in field_pairs for text in name_and_value]
            return (
                [b64decode(text, validate=True) for text in texts]
                if encoding == b"base64"
                else texts
            )
    return []
