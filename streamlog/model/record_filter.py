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
"""The most dot-separated words in a filter's key pattern.

A record's key is also split into at most this many words. The last takes the rest of the key.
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
    for condition in conditions:
        minimum, maximum = _range_bounds(condition.range)
        if not condition.name:
            raise _invalid_filter_error("a condition without the name of a header")
        if not minimum <= maximum:
            raise _invalid_filter_error(
                f"the range {minimum} to {maximum} for {condition.name[:255]!r}, which is empty"
            )


def passes_filter(record_filter: RecordFilter, record: Record) -> bool:
    """Return whether the record's key and headers match the filter. A missing key counts as empty."""
    return (
        (
            not record_filter.key_pattern
            or _key_matches(record_filter.key_pattern.encode(), record.key)
        )
        and all(_header_condition_holds(condition, record) for condition in record_filter.all_of)
        and (
            not record_filter.any_of
            or any(_header_condition_holds(condition, record) for condition in record_filter.any_of)
        )
        and not any(
            _header_condition_holds(condition, record) for condition in record_filter.none_of
        )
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
    pattern_words = (
        record_filter.key_pattern.encode().split(b".") if record_filter.key_pattern else []
    )
    hash_wildcard_indexes = [
        index for index, pattern_word in enumerate(pattern_words) if pattern_word == b"#"
    ] or [len(pattern_words)]
    required_conditions = []
    for index, pattern_word in enumerate(pattern_words):
        subject = (
            index
            if index < hash_wildcard_indexes[0]
            else index - len(pattern_words)
            if index > hash_wildcard_indexes[-1]
            else None
        )
        if pattern_word not in (b"#", b"*"):
            kind = ComparisonKind.PREFIX if pattern_word.endswith(b"*") else ComparisonKind.EQUAL
            required_conditions.append(
                FilterCondition(kind, subject, pattern_word.removesuffix(b"*"))
            )
    required_conditions += map(_to_filter_condition, record_filter.all_of)
    required_conditions += (
        _to_filter_condition(condition, is_negated=True) for condition in record_filter.none_of
    )
    return required_conditions, list(map(_to_filter_condition, record_filter.any_of))


def parse_number(value: bytes) -> float | None:
    """Parse a header's value as a decimal number, or return None if it is not one."""
    return float(value) if len(value) <= NUMBER_BYTES_MAX and _DECIMAL.fullmatch(value) else None


def _to_filter_condition(
    condition: HeaderCondition, *, is_negated: bool = False
) -> FilterCondition:
    match condition.WhichOneof("test"):
        case "equals":
            return FilterCondition(
                ComparisonKind.NOT_EQUAL if is_negated else ComparisonKind.EQUAL,
                condition.name,
                condition.equals,
            )
        case "range":
            return FilterCondition(
                ComparisonKind.OUTSIDE if is_negated else ComparisonKind.WITHIN,
                condition.name,
                _range_bounds(condition.range),
            )
        case _:  # A header exists if its value has the empty prefix.
            return FilterCondition(
                ComparisonKind.NOT_PREFIX if is_negated else ComparisonKind.PREFIX,
                condition.name,
                condition.prefix,
            )


def _split_key(key: bytes) -> list[bytes]:
    return key.split(b".", KEY_WORDS_MAX - 1) if key else []


def _key_matches(pattern: bytes, key: bytes) -> bool:
    key_words = _split_key(key)
    matched_word_counts = [0]  # The numbers of words that the pattern so far can match, ascending.
    for pattern_word in pattern.split(b"."):
        if pattern_word == b"#":
            matched_word_counts = list(range(matched_word_counts[0], len(key_words) + 1))
        elif not (
            matched_word_counts := [
                count + 1
                for count in matched_word_counts
                if count < len(key_words) and _word_matches(pattern_word, key_words[count])
            ]
        ):
            return False
    return matched_word_counts[-1] == len(key_words)


def _word_matches(pattern_word: bytes, key_word: bytes) -> bool:
    return (
        key_word.startswith(pattern_word[:-1])
        if pattern_word.endswith(b"*")
        else key_word == pattern_word
    )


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


def _is_number_in_range(value: bytes, minimum: float, maximum: float) -> bool:
    return (number := parse_number(value)) is not None and minimum <= number <= maximum


def _range_bounds(number_range: NumberRange) -> NumberBounds:
    return number_range.least if number_range.HasField(
        "least"
    ) else -inf, number_range.most if number_range.HasField("most") else inf


def _invalid_filter_error(problem: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"a filter has {problem}")
