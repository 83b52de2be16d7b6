"""The forms of a record in `send_many` and `append_batch`: a value, or a tuple with a key."""

from __future__ import annotations

from typing import Any, NamedTuple

from streamlog.client.errors import SchemaMismatch
from streamlog.client.produce.record_encoder import Headers

Sendable = Any
"""A record as `send_many` and `append_batch` accept it.

It is a bare value, or a tuple (key, value), (key, value, timestamp_ms) or (key, value,
timestamp_ms, headers). Each of these parts may be None.
"""
_TUPLE_FORMS_TEXT = (
    "(key, value), (key, value, timestamp_ms) or (key, value, timestamp_ms, headers)"
)


class RecordParts(NamedTuple):
    """The value, key, timestamp and headers of a record to send."""

    value: Any
    key: Any = None
    timestamp_ms: Any = None
    headers: Headers | None = None


def unpack_record(record: Sendable, *, lists: bool) -> RecordParts:
    """Unpack a record given as a bare value or as a tuple `(key, value, …)`. Raises TypeError.

    With `lists`, a list is unpacked like a tuple. Otherwise it is a value for a serializer.
    """
    if not isinstance(record, tuple | list if lists else tuple):
        return RecordParts(record)
    if not 2 <= len(record) <= 4:
        raise TypeError(f"a {type(record).__name__} of {len(record)}; give {_TUPLE_FORMS_TEXT}")
    key, value, *optional_fields = record
    return RecordParts(value, key, *optional_fields)


def with_failed_record_note(error: Exception, where: str) -> Exception:
    """Return the error with the text `where` added to its message or its notes.

    That text says which record of a `send_many` or `append_batch` failed, and what became of the others.
    """
    if type(error) in (TypeError, ValueError):
        return type(error)(f"{where}: {error}")
    if isinstance(error, SchemaMismatch):
        return SchemaMismatch(f"{where}: {error}", error.field)
    error.add_note(where)
    return error
