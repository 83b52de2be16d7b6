"""Decides which records pass a `RecordFilter`.

Filters have no regular expressions, so the time that a match takes is bounded.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.v1.queue_service_pb2 import HeaderCondition, NumberRange, RecordFilter
from streamlog.v1.record_pb2 import Record

CONDITIONS_MAX: Final = 32
WORDS_MAX: Final = 32
"""The most words in a key pattern. A key is split into at most this many, and its last word takes
the rest.
"""
NUMBER_BYTES_MAX: Final = 64

Token = bytes | tuple[str] | tuple[str, bytes]
"""A fact about a record that an index can look up: a word of its key, the name of a header, or the
name and the value of a header.
"""


def check_filter(wanted: RecordFilter) -> None:
    """Raise StreamlogError(INVALID_REQUEST) if the filter is invalid or too large."""
    conditions = [*wanted.all_of, *wanted.any_of, *wanted.none_of]
    if len(conditions) > CONDITIONS_MAX:
        raise _invalid(f"{len(conditions)} conditions, at most {CONDITIONS_MAX} are allowed")
    words = wanted.key_pattern.split(".")
    if len(words) > WORDS_MAX or any("*" in word[:-1] for word in words):
        raise _invalid(
            f"the key pattern {wanted.key_pattern[:255]!r}; allowed are {WORDS_MAX} words between"
            " dots, with * only at the end of a word"
        )
    for each in conditions:
        least, most = _bounds(each.range)
        if not each.name:
            raise _invalid("a condition without the name of a header")
        if not least <= most:
            raise _invalid(f"the range {least} to {most} for {each.name[:255]!r}, which is empty")


def passes(wanted: RecordFilter, record: Record) -> bool:
    """Return whether the record passes the filter. A missing key counts as a key without words."""
    return (
        (not wanted.key_pattern or _key_matches(wanted.key_pattern.encode(), record.key))
        and all(_holds(each, record) for each in wanted.all_of)
        and (not wanted.any_of or any(_holds(each, record) for each in wanted.any_of))
        and not any(_holds(each, record) for each in wanted.none_of)
    )


def tokens_of(record: Record) -> Iterator[Token]:
    """Yield the record's tokens."""
    yield from record.key.split(b".", WORDS_MAX - 1)
    for header in record.headers:
        yield (header.name,)
        yield header.name, header.value


def needed_tokens(wanted: RecordFilter) -> list[list[Token]]:
    """Return lists of tokens. A record that passes the filter has a token of each list."""

    def token_of(condition: HeaderCondition) -> Token:
        is_exact = condition.WhichOneof("test") == "equals"
        return (condition.name, condition.equals) if is_exact else (condition.name,)

    words = wanted.key_pattern.encode().split(b".") if wanted.key_pattern else []
    needed: list[list[Token]] = [[w] for w in words if w != b"#" and not w.endswith(b"*")]
    needed += ([token_of(each)] for each in wanted.all_of)
    return [*needed, list(map(token_of, wanted.any_of))] if wanted.any_of else needed


def _key_matches(pattern: bytes, key: bytes) -> bool:
    words = key.split(b".", WORDS_MAX - 1) if key else []
    reached = [0]  # The numbers of words that the pattern so far can match, ascending.
    for part in pattern.split(b"."):
        if part == b"#":
            reached = list(range(reached[0], len(words) + 1))
        elif not (reached := [n + 1 for n in reached if n < len(words) and _is(part, words[n])]):
            return False
    return reached[-1] == len(words)


def _is(part: bytes, word: bytes) -> bool:
    return word.startswith(part[:-1]) if part.endswith(b"*") else word == part


def _holds(condition: HeaderCondition, record: Record) -> bool:
    values = [header.value for header in record.headers if header.name == condition.name]
    match condition.WhichOneof("test"):
        case "equals":
            return condition.equals in values
        case "prefix":
            return any(value.startswith(condition.prefix) for value in values)
        case "range":
            return any(_is_within(value, *_bounds(condition.range)) for value in values)
        case _:
            return bool(values)


def _is_within(value: bytes, least: float, most: float) -> bool:
    try:
        return len(value) <= NUMBER_BYTES_MAX and least <= float(value) <= most
    except ValueError:
        return False


def _bounds(of: NumberRange) -> tuple[float, float]:
    return of.least if of.HasField("least") else -inf, of.most if of.HasField("most") else inf


def _invalid(what: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"a filter has {what}")
