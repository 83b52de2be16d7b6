"""Decides which records pass a `RecordFilter`.

Filters have no regular expressions, so the time that a match takes is bounded.
"""

from __future__ import annotations

import re
from enum import IntEnum
from math import inf
from typing import Final, NamedTuple

from streamlog.model.errors import Reason, StreamlogError
from streamlog.v1.queue_service_pb2 import HeaderCondition, NumberRange, RecordFilter
from streamlog.v1.record_pb2 import Record

CONDITIONS_MAX: Final = 32
WORDS_MAX: Final = 32
"""The most words in a key pattern. A key is split into at most this many, and its last word takes
the rest.
"""
NUMBER_BYTES_MAX: Final = 64
_DECIMAL: Final = re.compile(rb"[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?")

Bounds = tuple[float, float]
"""The least and the greatest number of a range, both inclusive."""
Subject = str | int | None
"""The part of a record that a condition tests.

A string selects the headers with that name. An integer selects a word of the key, and counts from
the end if it is negative. None selects all words of the key.
"""


class Kind(IntEnum):
    """How a condition compares the values of its subject with its operand."""

    EQUAL = 0
    PREFIX = 1
    WITHIN = 2
    NOT_EQUAL = 3
    NOT_PREFIX = 4
    OUTSIDE = 5


class Condition(NamedTuple):
    """One part of a filter, in a form that an index can look up."""

    kind: Kind
    subject: Subject
    operand: bytes | Bounds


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


def values_by_subject(record: Record) -> dict[Subject, list[bytes]]:
    """Return the record's testable values, by header name and by position of a word in its key."""
    words = _words(record.key)
    values: dict[Subject, list[bytes]] = {None: words}
    for index, word in enumerate(words):
        values[index] = values[index - len(words)] = [word]
    for header in record.headers:
        values.setdefault(header.name, []).append(header.value)
    return values


def conditions_of(wanted: RecordFilter) -> tuple[list[Condition], list[Condition]]:
    """Return a filter's required conditions and its alternatives.

    A record that passes the filter satisfies all of the former, and one of the latter if there are
    any. The reverse is not true, because the conditions do not capture all of a key pattern.
    """
    parts = wanted.key_pattern.encode().split(b".") if wanted.key_pattern else []
    gaps = [index for index, part in enumerate(parts) if part == b"#"] or [len(parts)]
    required = []
    for index, part in enumerate(parts):
        subject = index if index < gaps[0] else index - len(parts) if index > gaps[-1] else None
        if part not in (b"#", b"*"):
            kind = Kind.PREFIX if part.endswith(b"*") else Kind.EQUAL
            required.append(Condition(kind, subject, part.removesuffix(b"*")))
    required += map(_condition, wanted.all_of)
    required += (_condition(each, is_negated=True) for each in wanted.none_of)
    return required, list(map(_condition, wanted.any_of))


def number_in(value: bytes) -> float | None:
    """Return the number that a header's value spells, or None if it is not a number."""
    return float(value) if len(value) <= NUMBER_BYTES_MAX and _DECIMAL.fullmatch(value) else None


def _condition(of: HeaderCondition, *, is_negated: bool = False) -> Condition:
    match of.WhichOneof("test"):
        case "equals":
            return Condition(Kind.NOT_EQUAL if is_negated else Kind.EQUAL, of.name, of.equals)
        case "range":
            return Condition(
                Kind.OUTSIDE if is_negated else Kind.WITHIN, of.name, _bounds(of.range)
            )
        case _:  # A header exists if its value has the empty prefix.
            return Condition(Kind.NOT_PREFIX if is_negated else Kind.PREFIX, of.name, of.prefix)


def _words(key: bytes) -> list[bytes]:
    return key.split(b".", WORDS_MAX - 1) if key else []


def _key_matches(pattern: bytes, key: bytes) -> bool:
    words = _words(key)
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
    return (number := number_in(value)) is not None and least <= number <= most


def _bounds(of: NumberRange) -> Bounds:
    return of.least if of.HasField("least") else -inf, of.most if of.HasField("most") else inf


def _invalid(what: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"a filter has {what}")
