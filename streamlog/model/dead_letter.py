"""Writes and reads the headers that say where a dead letter came from and why it failed.

A record that could not be processed is copied to another topic with its key, value, headers and
timestamp. The dead-letter headers are added after the record's own. Their values are UTF-8 text,
with numbers in decimal, so any client can read them. `docs/internals/formats.md` specifies them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

DLQ_HEADER_PREFIX: Final = "streamlog.dlq."
QUEUE_HEADER: Final = DLQ_HEADER_PREFIX + "queue"
TIMESTAMP_HEADER: Final = DLQ_HEADER_PREFIX + "timestamp_ms"
"""The header with the original record's timestamp. Only a queue's dead letters have it.

The dead letter's own timestamp is the time at which the queue gave the message up. `QUEUE_HEADER`
is also specific to queues.
"""
ERROR_CHARACTERS_MAX: Final = 1_000
"""The length at which the header `error` is truncated."""
_NUMERIC_HEADER_RANGES: Final = {
    "partition": range(1 << 31),
    "offset": range(1 << 63),
    "timestamp_ms": range(-1 << 62, 1 << 62),
    "attempts": range(1 << 32),
    "time_ms": range(1 << 47),
}

Header = tuple[str, bytes | None]


def dead_letter_headers(
    own: Iterable[Header],
    *,
    topic: str,
    partition: int,
    offset: int,
    attempts: int,
    error: str,
    time_ms: int,
) -> tuple[Header, ...]:
    """Return the record's own headers, followed by headers that describe its origin and failure.

    Dead-letter headers from an earlier failure are replaced, so that they do not pile up when a
    record fails repeatedly.
    """
    values_by_name = {
        "topic": topic,
        "partition": str(partition),
        "offset": str(offset),
        "attempts": str(attempts),
        "error": error[:ERROR_CHARACTERS_MAX],
        "time_ms": str(time_ms),
    }
    kept_headers = (header for header in own if not header[0].startswith(DLQ_HEADER_PREFIX))
    added_headers = (
        (DLQ_HEADER_PREFIX + name, text.encode(errors="replace"))
        for name, text in values_by_name.items()
    )
    return (*kept_headers, *added_headers)


class DeadLetterOrigin(NamedTuple):
    """The origin and failure of a queue's dead letter, as its headers record them."""

    topic: str
    error: str
    partition: int
    offset: int
    timestamp_ms: int
    attempts: int
    died_at_ms: int


def parse_dead_letter_origin(headers: Iterable[Header], queue: str) -> DeadLetterOrigin | None:
    """Parse a dead letter's headers. Return None unless they have the form that this queue writes.

    Other queues and producers may write to the same dead-letter topic.
    """
    values_by_name = {
        name[len(DLQ_HEADER_PREFIX) :]: value or b""
        for name, value in headers
        if name.startswith(DLQ_HEADER_PREFIX)
    }
    if values_by_name.get("queue") != queue.encode():
        return None
    try:
        numbers_by_name = {name: int(values_by_name[name]) for name in _NUMERIC_HEADER_RANGES}
        origin = DeadLetterOrigin(
            values_by_name["topic"][:255].decode(),
            values_by_name["error"].decode(),
            *numbers_by_name.values(),
        )
    except (KeyError, ValueError):
        return None
    return (
        origin
        if all(
            numbers_by_name[name] in valid_range
            for name, valid_range in _NUMERIC_HEADER_RANGES.items()
        )
        else None
    )
