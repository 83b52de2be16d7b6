"""Translates the filter of a subscription into the bindings of its queue.

    filter = term {"AND" term} | term {"OR" term}
    term   = ("NOT" | "-") term | "(" filter ")" | "attributes" ":" key
           | "attributes" "." key ("=" | "!=") string
           | "hasPrefix" "(" "attributes" "." key "," string ")"
    key    = word | string

A queue takes a record that passes any of its bindings, so the parser multiplies the filter out into
alternatives. That work is bounded because FILTER_BYTES_MAX has room for only about 16 tests, which
give a few hundred alternatives at most. Filtering in the gateway instead would deliver, count and
possibly dead-letter messages that the subscriber never asked for.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain, product
from typing import Final, NamedTuple

from streamlog.client import Binding, HeaderCondition

FILTER_BYTES_MAX: Final = 256
"""The longest filter, as in Google's service."""
ALTERNATIVES_MAX: Final = 64
"""The most alternatives in an expanded filter, which is the limit on the bindings of a queue."""

_WORD: Final = re.compile(r"[\w-]+")
_STRING_PATTERN: Final = re.compile(r""""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'""", re.DOTALL)
_ESCAPE_PATTERN: Final = re.compile(
    r"\\(?:([xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})|([0-3][0-7]{2})|(.))", re.DOTALL
)
_SIMPLE_ESCAPES: Final = dict(zip("abfnrtv\\\"'?`", "\a\b\f\n\r\t\v\\\"'?`", strict=True))


class _FilterBranch(NamedTuple):
    """One OR branch of a subscription filter, as conditions on a record's headers.

    It matches if at least one condition in each group of `choices` holds, and none of `excluded` holds.
    """

    choices: tuple[tuple[HeaderCondition, ...], ...] = ()
    excluded: tuple[HeaderCondition, ...] = ()


def filter_to_bindings(topic: str, text: str) -> list[Binding]:
    """Return the bindings that select the records which match a filter. An empty one matches all.

    Raises:
        ValueError: The filter is invalid or too large. The message is meant for its author.
    """
    if (size_bytes := len(text.encode())) > FILTER_BYTES_MAX:
        raise ValueError(
            f"The filter has {size_bytes:,} bytes. At most {FILTER_BYTES_MAX} are allowed."
        )
    if not text.strip():
        return [Binding(topic)]
    bindings_per_branch = (
        _branch_to_bindings(topic, branch) for branch in _FilterParser(text).parse()
    )
    bindings = list(dict.fromkeys(chain.from_iterable(bindings_per_branch)))
    if len(bindings) > ALTERNATIVES_MAX:
        raise ValueError(
            f"The filter has {len(bindings)} alternatives when it is multiplied out. At most"
            f" {ALTERNATIVES_MAX} are allowed. Join fewer groups of OR with AND."
        )
    return bindings


def _branch_to_bindings(topic: str, branch: _FilterBranch) -> Iterator[Binding]:
    """Yield the queue bindings that together match one OR branch of a filter.

    A binding has only one `any_of` list. The largest group of conditions goes there, and each
    combination from the other groups gets a binding of its own.
    """
    condition_groups = sorted(branch.choices, key=len)
    largest_group = (
        condition_groups.pop() if condition_groups and len(condition_groups[-1]) > 1 else ()
    )
    for chosen_conditions in product(*condition_groups):
        yield Binding(
            topic, all_of=chosen_conditions, any_of=largest_group, none_of=branch.excluded
        )


def _combine_with_and(
    left_branches: list[_FilterBranch], right_branches: list[_FilterBranch]
) -> list[_FilterBranch]:
    branch_pairs = product(left_branches, right_branches)
    return [
        _FilterBranch(
            left_branch.choices + right_branch.choices, left_branch.excluded + right_branch.excluded
        )
        for left_branch, right_branch in branch_pairs
    ]


def _combine_with_or(
    left_branches: list[_FilterBranch], right_branches: list[_FilterBranch]
) -> list[_FilterBranch]:
    """Return the OR branches of the filter `left_branches OR right_branches`.

    Branches that are only a list of conditions joined by OR are merged into one, which saves bindings.
    """
    merged_conditions: tuple[HeaderCondition, ...] = ()
    other_branches = []
    for branch in left_branches + right_branches:
        if len(branch.choices) == 1 and not branch.excluded:
            merged_conditions += branch.choices[0]
        else:
            other_branches.append(branch)
    return (
        [_FilterBranch((merged_conditions,)), *other_branches]
        if merged_conditions
        else other_branches
    )


class _FilterParser:
    """Parses a Pub/Sub subscription filter into its OR branches.

    Negations are pushed down to the single conditions, by De Morgan's laws.
    """

    def __init__(self, text: str) -> None:
        self._filter_length = len(text)
        self._remaining_text = text.lstrip()

    def parse(self) -> list[_FilterBranch]:
        branches = self._parse_filter(negated=False)
        if self._remaining_text:
            raise self._syntax_error("Expected AND or OR in capitals, or the end of the filter.")
        return branches

    def _parse_filter(self, *, negated: bool) -> list[_FilterBranch]:
        branches = self._parse_term(negated=negated)
        operator, other_operator = ("AND", "OR") if self._is_next("AND") else ("OR", "AND")
        combine = _combine_with_and if (operator == "AND") != negated else _combine_with_or
        while self._accept(operator):
            branches = combine(branches, self._parse_term(negated=negated))
        if self._is_next(other_operator):
            raise self._syntax_error("Use parentheses to combine AND with OR.")
        return branches

    def _parse_term(self, *, negated: bool) -> list[_FilterBranch]:
        while self._accept("NOT") or self._accept("-"):
            negated = not negated
        if self._accept("("):
            branches = self._parse_filter(negated=negated)
            self._expect(")", "AND or OR in capitals, or a closing parenthesis")
            return branches
        condition, must_hold = self._parse_condition()
        return [
            _FilterBranch(((condition,),))
            if must_hold != negated
            else _FilterBranch((), (condition,))
        ]

    def _parse_condition(self) -> tuple[HeaderCondition, bool]:
        """Parse a condition on one attribute. Return it, with False if it is negated, as by `!=`."""
        if self._accept("hasPrefix"):
            expected_syntax = 'the form hasPrefix(attributes.KEY, "PREFIX")'
            for token in ("(", "attributes", "."):
                self._expect(token, expected_syntax)
            key = self._parse_key()
            self._expect(",", expected_syntax)
            prefix = self._parse_string()
            self._expect(")", expected_syntax)
            return HeaderCondition(key, prefix=prefix), True
        self._expect("attributes", "attributes, hasPrefix, NOT or an opening parenthesis")
        if self._accept(":"):
            return HeaderCondition(self._parse_key()), True
        self._expect(".", "attributes.KEY or attributes:KEY")
        key = self._parse_key()
        if not (is_equal := self._accept("=")):
            self._expect("!=", "= or !=. A key with punctuation other than - and _ needs quotes")
        return HeaderCondition(key, equals=self._parse_string()), is_equal

    def _parse_key(self) -> str:
        if word := _WORD.match(self._remaining_text):
            self._skip(word[0])
            return word[0]
        if not self._remaining_text.startswith(('"', "'")) or self._remaining_text.startswith(
            ('""', "''")
        ):
            raise self._syntax_error("Expected the key of an attribute.")
        return self._parse_string()

    def _parse_string(self) -> str:
        if not (literal := _STRING_PATTERN.match(self._remaining_text)):
            raise self._syntax_error('Expected a string between quotes, such as "42".')
        value = _ESCAPE_PATTERN.sub(self._unescape, literal[0][1:-1])
        self._skip(literal[0])
        return value

    def _unescape(self, escape: re.Match[str]) -> str:
        hexadecimal, octal, letter = escape.groups()
        if letter in _SIMPLE_ESCAPES:
            return _SIMPLE_ESCAPES[letter]
        if not letter:
            code_point = int(octal, 8) if octal else int(hexadecimal[1:], 16)
            if code_point < 0xD800 or 0xE000 <= code_point <= 0x10FFFF:
                return chr(code_point)
        raise self._syntax_error(
            rf"{escape[0]} is not a valid escape, such as \\, \n, \x41 or \u00e9."
        )

    def _is_next(self, token: str) -> bool:
        return bool(
            re.match(rf"{token}\b" if token.isalpha() else re.escape(token), self._remaining_text)
        )

    def _accept(self, token: str) -> bool:
        if is_next := self._is_next(token):
            self._skip(token)
        return is_next

    def _expect(self, token: str, token_description: str) -> None:
        if not self._accept(token):
            raise self._syntax_error(f"Expected {token_description}.")

    def _skip(self, token: str) -> None:
        self._remaining_text = self._remaining_text.removeprefix(token).lstrip()

    def _syntax_error(self, advice: str) -> ValueError:
        location = f"character {self._filter_length - len(self._remaining_text) + 1} ({self._remaining_text[:20]!r})"
        return ValueError(
            f"The filter is invalid at {location if self._remaining_text else 'its end'}. {advice}"
        )
