"""What a dead letter says of itself: headers with fixed names.

A record that could not be handled goes to another topic as it was, with its key, value, headers and
timestamp, and these headers behind its own. Their values are text in UTF-8, numbers in decimals, so
that any client can read them. `docs/internals/formats.md` is their document.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

PREFIX: Final = "streamlog.dlq."
QUEUE_HEADER: Final = PREFIX + "queue"
TIMESTAMP_HEADER: Final = PREFIX + "timestamp_ms"
"""Only a queue's dead letters have these two; their own timestamp is when they were given up."""
ERROR_CHARACTERS_MAX: Final = 1_000
"""Of the header `error`; what is longer is cut off."""
_NUMBERS: Final = {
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
    """The record's own headers, and where it came from, and why it did. Of a record that was a dead
    letter before, the former ones are replaced: it can go round for ever."""
    told = {
        "topic": topic,
        "partition": str(partition),
        "offset": str(offset),
        "attempts": str(attempts),
        "error": error[:ERROR_CHARACTERS_MAX],
        "time_ms": str(time_ms),
    }
    kept = (header for header in own if not header[0].startswith(PREFIX))
    added = ((PREFIX + name, text.encode(errors="replace")) for name, text in told.items())
    return (*kept, *added)


class Origin(NamedTuple):
    """What the headers of a queue's dead letter say."""

    topic: str
    error: str
    partition: int
    offset: int
    timestamp_ms: int
    attempts: int
    died_at_ms: int


def origin_of(headers: Iterable[Header], queue: str) -> Origin | None:
    """None unless they are as this queue writes them: others may write to its dead-letter topic."""
    told = {name[len(PREFIX) :]: value or b"" for name, value in headers if name.startswith(PREFIX)}
    if told.get("queue") != queue.encode():
        return None
    try:
        numbers = {name: int(told[name]) for name in _NUMBERS}
        origin = Origin(told["topic"][:255].decode(), told["error"].decode(), *numbers.values())
    except (KeyError, ValueError):
        return None
    return origin if all(numbers[name] in each for name, each in _NUMBERS.items()) else None
