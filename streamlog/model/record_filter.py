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
KEY_WORDS_MAX: Final = 32
"""The most words in a key pattern. A key is split into at most this many, and its last word takes
the rest.
"""
NUMBER_BYTES_MAX: Final = 64
_DECIMAL: Final = re.compile(rb"[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?")

NumberBounds = tuple[float, float]
"""The least and the greatest number of a range, both inclusive."""
FilterSubject = str | int | None
"""The part of a record that a condition tests.

A string selects the headers with that name. An integer selects a word of the key, and counts from
the end if it is negative. None selects all words of the key.
"""


class ComparisonKind(IntEnum):
    """How a filter condition compares a header value or a word of the key with its operand."""

    EQUAL = 0
    PREFIX = 1
    WITHIN = 2
    NOT_EQUAL = 3
    NOT_PREFIX = 4
    OUTSIDE = 5


class FilterCondition(NamedTuple):
    """One test of a record filter, on a header or a word of the key, in a form that can be indexed."""

    kind: ComparisonKind
    subject: FilterSubject
    operand: bytes | NumberBounds


def check_filter(record_filter: RecordFilter) -> None:
    """Raise StreamlogError(INVALID_REQUEST) if the filter is invalid or too large."""
    conditions = [*record_filter.all_of, *record_filter.any_of, *record_filter.none_of]
    if len(conditions) > CONDITIONS_MAX:
        raise _invalid_filter_error(
            f"{len(conditions)} conditions, at most {CONDITIONS_MAX} are allowed"
        )
    words = record_filter.key_pattern.split(".")
    if len(words) > KEY_WORDS_MAX or any("*" in word[:-1] for word in words):
        raise _invalid_filter_error(
            f"the key pattern {record_filter.key_pattern[:255]!r}; allowed are {KEY_WORDS_MAX} words between"
            " dots, with * only at the end of a word"
        )
    for each in conditions:
        least, most = _range_bounds(each.range)
        if not each.name:
            raise _invalid_filter_error("a condition without the name of a header")
        if not least <= most:
            raise _invalid_filter_error(
                f"the range {least} to {most} for {each.name[:255]!r}, which is empty"
            )


def passes_filter(record_filter: RecordFilter, record: Record) -> bool:
    """Return whether the record's key and headers match the filter. A missing key counts as empty."""
    return (
        (
            not record_filter.key_pattern
            or _key_matches(record_filter.key_pattern.encode(), record.key)
        )
        and all(_header_condition_holds(each, record) for each in record_filter.all_of)
        and (
            not record_filter.any_of
            or any(_header_condition_holds(each, record) for each in record_filter.any_of)
        )
        and not any(_header_condition_holds(each, record) for each in record_filter.none_of)
    )


def filterable_values(record: Record) -> dict[FilterSubject, list[bytes]]:
    """Return the values of a record that a filter can test: its headers and the words of its key.

    Header values are listed under the header's name. Each dot-separated word of the key is listed under
    its index from the front and from the back, and all words are listed under None.
    """
    words = _split_key(record.key)
    values: dict[FilterSubject, list[bytes]] = {None: words}
    for index, word in enumerate(words):
        values[index] = values[index - len(words)] = [word]
    for header in record.headers:
        values.setdefault(header.name, []).append(header.value)
    return values


def indexable_conditions(
    record_filter: RecordFilter,
) -> tuple[list[FilterCondition], list[FilterCondition]]:
    """Split a record filter into conditions that must all hold, and those of which one must hold.

    The second list may be empty. A record that meets the conditions may still fail the filter, because
    they do not capture all of a key pattern.
    """
    parts = record_filter.key_pattern.encode().split(b".") if record_filter.key_pattern else []
    gaps = [index for index, part in enumerate(parts) if part == b"#"] or [len(parts)]
    required = []
    for index, part in enumerate(parts):
        subject = index if index < gaps[0] else index - len(parts) if index > gaps[-1] else None
        if part not in (b"#", b"*"):
            kind = ComparisonKind.PREFIX if part.endswith(b"*") else ComparisonKind.EQUAL
            required.append(FilterCondition(kind, subject, part.removesuffix(b"*")))
    required += map(_to_filter_condition, record_filter.all_of)
    required += (_to_filter_condition(each, is_negated=True) for each in record_filter.none_of)
    return required, list(map(_to_filter_condition, record_filter.any_of))


def parse_number(value: bytes) -> float | None:
    """Parse a header's value as a decimal number, or return None if it is not one."""
    return float(value) if len(value) <= NUMBER_BYTES_MAX and _DECIMAL.fullmatch(value) else None


def _to_filter_condition(of: HeaderCondition, *, is_negated: bool = False) -> FilterCondition:
    match of.WhichOneof("test"):
        case "equals":
            return FilterCondition(
                ComparisonKind.NOT_EQUAL if is_negated else ComparisonKind.EQUAL, of.name, of.equals
            )
        case "range":
            return FilterCondition(
                ComparisonKind.OUTSIDE if is_negated else ComparisonKind.WITHIN,
                of.name,
                _range_bounds(of.range),
            )
        case _:  # A header exists if its value has the empty prefix.
            return FilterCondition(
                ComparisonKind.NOT_PREFIX if is_negated else ComparisonKind.PREFIX,
                of.name,
                of.prefix,
            )


def _split_key(key: bytes) -> list[bytes]:
    return key.split(b".", KEY_WORDS_MAX - 1) if key else []


def _key_matches(pattern: bytes, key: bytes) -> bool:
    words = _split_key(key)
    reached = [0]  # The numbers of words that the pattern so far can match, ascending.
    for part in pattern.split(b"."):
        if part == b"#":
            reached = list(range(reached[0], len(words) + 1))
        elif not (
            reached := [n + 1 for n in reached if n < len(words) and _word_matches(part, words[n])]
        ):
            return False
    return reached[-1] == len(words)


def _word_matches(part: bytes, word: bytes) -> bool:
    return word.startswith(part[:-1]) if part.endswith(b"*") else word == part


def _header_condition_holds(condition: HeaderCondition, record: Record) -> bool:
    values = [header.value for header in record.headers if header.name == condition.name]
    match condition.WhichOneof("test"):
        case "equals":
            return condition.equals in values
        case "prefix":
            return any(value.startswith(condition.prefix) for value in values)
        case "range":
            return any(
                _is_number_in_range(value, *_range_bounds(condition.range)) for value in values
            )
        case _:
            return bool(values)


def _is_number_in_range(value: bytes, least: float, most: float) -> bool:
    return (number := parse_number(value)) is not None and least <= number <= most


def _range_bounds(of: NumberRange) -> NumberBounds:
    return of.least if of.HasField("least") else -inf, of.most if of.HasField("most") else inf


def _invalid_filter_error(what: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"a filter has {what}")
