"""The forms of a record in `send_many` and `append_batch`: a value, or a tuple with a key."""

from __future__ import annotations

from typing import Any, NamedTuple

from streamlog.client.errors import SchemaMismatch
from streamlog.client.produce.record_encoder import Headers

Sendable = Any
"""A value, or a tuple (key, value), (key, value, timestamp_ms) or (key, value, timestamp_ms,
headers); each of them may be None."""
_TUPLE_FORMS_TEXT = (
    "(key, value), (key, value, timestamp_ms) or (key, value, timestamp_ms, headers)"
)


class RecordParts(NamedTuple):
    """The parts of a record, as `TopicWriter.send_nowait` takes them."""

    value: Any
    key: Any = None
    timestamp_ms: Any = None
    headers: Headers | None = None


def parts_of(record: Sendable, *, lists: bool) -> RecordParts:
    """Split a record into its parts. Raises TypeError.

    With `lists`, a list counts as a tuple, and not as a value for a serializer.
    """
    if not isinstance(record, tuple | list if lists else tuple):
        return RecordParts(record)
    if not 2 <= len(record) <= 4:
        raise TypeError(f"a {type(record).__name__} of {len(record)}; give {_TUPLE_FORMS_TEXT}")
    key, value, *rest = record
    return RecordParts(value, key, *rest)


def with_record_context(error: Exception, where: str) -> Exception:
    """Return the error with `where` added, which names the failed record and the fate of the others."""
    if type(error) in (TypeError, ValueError):
        return type(error)(f"{where}: {error}")
    if isinstance(error, SchemaMismatch):
        return SchemaMismatch(f"{where}: {error}", error.field)
    error.add_note(where)
    return error
