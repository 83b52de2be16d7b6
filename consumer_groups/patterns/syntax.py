"""Parses a pattern into a syntax tree. The package's docstring describes the language."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NoReturn

from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import PATTERN_CHARACTERS_MAX, PATTERN_NESTING_MAX

_LOWERCASE_LETTERS: Final = "abcdefghijklmnopqrstuvwxyz"
_DIGITS: Final = "0123456789"
ALPHABET: Final = frozenset(_LOWERCASE_LETTERS + _LOWERCASE_LETTERS.upper() + _DIGITS + "._-")
"""The characters of topic names."""
REPETITIONS_MAX: Final = 249
"""The highest repetition count, which is the maximum length of a topic name."""

_CHARACTER_CLASSES: Final = {
    "d": frozenset(_DIGITS),
    "w": frozenset(_LOWERCASE_LETTERS + _LOWERCASE_LETTERS.upper() + _DIGITS + "_"),
}
_ESCAPABLE: Final = frozenset("._-\\^$*+?()[]{}|")


@dataclass(frozen=True, slots=True)
class CharacterSet:
    """Matches one character of a set."""

    allowed: frozenset[str]


@dataclass(frozen=True, slots=True)
class Concatenation:
    """Matches its parts in sequence. Without parts, it matches the empty string."""

    parts: tuple[PatternNode, ...]


@dataclass(frozen=True, slots=True)
class Alternation:
    """Matches any one of its branches."""

    branches: tuple[PatternNode, ...]


@dataclass(frozen=True, slots=True)
class Repetition:
    """Matches `part` from `least` to `most` times. If `most` is None, there is no upper limit."""

    part: PatternNode
    least: int
    most: int | None


PatternNode = CharacterSet | Concatenation | Alternation | Repetition


def parse(text: str) -> PatternNode:
    """Return the syntax tree of a pattern. Raises INVALID_PATTERN with the error's position."""
    if not 1 <= len(text) <= PATTERN_CHARACTERS_MAX:
        raise GroupError(
            GroupErrorReason.INVALID_PATTERN,
            f"a pattern of {len(text)} characters is out of range: 1 to {PATTERN_CHARACTERS_MAX}",
            {"length": str(len(text)), "maximum": str(PATTERN_CHARACTERS_MAX)},
        )
    parser = _Parser(text)
    node = parser.parse_alternation(0)
    if parser.position < parser.end:
        parser.refuse("')' has no matching '('")
    return node


class _Parser:
    """A recursive descent parser. `position` is the current position in the text."""

    def __init__(self, text: str) -> None:
        self._text = text
        self.position = 1 if text.startswith("^") else 0
        has_end_anchor = text.endswith("$") and not text.endswith("\\$")
        self.end = len(text) - 1 if has_end_anchor else len(text)

    def refuse(self, reason: str) -> NoReturn:
        raise GroupError(
            GroupErrorReason.INVALID_PATTERN,
            f"pattern {self._text!a} is not understood at character {self.position}: {reason}",
            {"pattern": ascii(self._text), "at": str(self.position)},
        )

    def parse_alternation(self, depth: int) -> PatternNode:
        if depth > PATTERN_NESTING_MAX:
            self.refuse(f"groups are nested deeper than {PATTERN_NESTING_MAX}")
        branches = [self._parse_concatenation(depth)]
        while self._consume_if("|"):
            branches.append(self._parse_concatenation(depth))
        return branches[0] if len(branches) == 1 else Alternation(tuple(branches))

    def _parse_concatenation(self, depth: int) -> PatternNode:
        parts: list[PatternNode] = []
        while (character := self._peek()) and character not in "|)":
            parts.append(self._parse_repetition(self._parse_atom(depth)))
        return parts[0] if len(parts) == 1 else Concatenation(tuple(parts))

    def _parse_repetition(self, part: PatternNode) -> PatternNode:
        min_count = 1
        max_count = 1
        match self._peek():
            case "*":
                min_count = 0
                max_count = -1
            case "+":
                min_count = 1
                max_count = -1
            case "?":
                min_count = 0
                max_count = 1
            case "{":
                min_count, max_count = self._parse_bounds()
            case _:
                return part
        self.position += 1
        if self._peek() and self._peek() in "*+?{":
            self.refuse("a repetition follows a repetition")
        return Repetition(part, min_count, None if max_count < 0 else max_count)

    def _parse_bounds(self) -> tuple[int, int]:
        """Parse {m}, {m,} or {m,n} up to the closing brace. A maximum of -1 means no limit."""
        closing_brace_index = self._text.find("}", self.position)
        bounds_text = (
            self._text[self.position + 1 : closing_brace_index] if closing_brace_index >= 0 else ""
        )
        min_text, comma, max_text = bounds_text.partition(",")
        if (
            not min_text.isdecimal()
            or not min_text.isascii()
            or (max_text and not max_text.isdecimal())
        ):
            self.refuse("a repetition must be {m}, {m,} or {m,n}")
        min_count = int(min_text)
        max_count = int(max_text) if max_text else (-1 if comma else min_count)
        if min_count > REPETITIONS_MAX or max_count > REPETITIONS_MAX or 0 <= max_count < min_count:
            self.refuse(f"repetition counts must be 0 to {REPETITIONS_MAX}, the smaller one first")
        self.position = closing_brace_index
        return min_count, max_count

    def _parse_atom(self, depth: int) -> PatternNode:
        match self._text[self.position]:
            case "(":
                return self._parse_group(depth)
            case "[":
                return CharacterSet(self._parse_character_set())
            case "\\":
                return CharacterSet(self._parse_escape())
            case ".":
                self.position += 1
                return CharacterSet(ALPHABET)
            case "*" | "+" | "?" | "{":
                self.refuse("there is nothing to repeat")
            case _:
                pass
        return CharacterSet(frozenset(self._parse_literal()))

    def _parse_group(self, depth: int) -> PatternNode:
        self.position += 1
        if self._consume_if("?") and not self._consume_if(":"):
            self.refuse("only (...) and (?:...) are groups")
        node = self.parse_alternation(depth + 1)
        if not self._consume_if(")"):
            self.refuse("')' is missing")
        return node

    def _parse_literal(self) -> str:
        character = self._text[self.position]
        if character not in ALPHABET:
            self.refuse(f"{character!a} cannot occur in a topic name, and is not supported syntax")
        self.position += 1
        return character

    def _parse_escape(self) -> frozenset[str]:
        self.position += 1
        character = self._peek()
        if character in _CHARACTER_CLASSES:
            self.position += 1
            return _CHARACTER_CLASSES[character]
        if not character or character not in _ESCAPABLE:
            self.refuse("a backslash must be followed by d, w or punctuation")
        if character not in ALPHABET:
            self.refuse(f"{character!a} cannot occur in a topic name")
        self.position += 1
        return frozenset(character)

    def _parse_character_set(self) -> frozenset[str]:
        self.position += 1
        is_negated = self._consume_if("^")
        characters: list[str] = []
        while not self._consume_if("]"):
            if not self._peek():
                self.refuse("']' is missing")
            if self._peek() == "\\":
                characters += sorted(self._parse_escape())
                continue
            range_start = self._parse_literal()
            range_end = range_start
            if (
                self._text[self.position : self.position + 1] == "-"
                and self._text[self.position + 1 :][:1] != "]"
            ):
                self.position += 1
                if not self._peek() or self._peek() == "\\":
                    self.refuse("a range must end with a literal character")
                range_end = self._parse_literal()
            if range_start > range_end:
                self.refuse(f"the range {range_start}-{range_end} is empty")
            characters += [
                character for character in sorted(ALPHABET) if range_start <= character <= range_end
            ]
        if not characters:
            self.refuse("an empty set matches nothing")
        return ALPHABET - frozenset(characters) if is_negated else frozenset(characters)

    def _peek(self) -> str:
        return self._text[self.position] if self.position < self.end else ""

    def _consume_if(self, character: str) -> bool:
        if self._peek() == character:
            self.position += 1
            return True
        return False


def literal_prefixes(pattern_text: str) -> list[str]:
    """Return literal prefixes of a topic pattern: each name that it matches begins with one of them.

    Raises INVALID_PATTERN.
    """
    return _literal_prefixes_of(parse(pattern_text))


def _literal_prefixes_of(node: PatternNode) -> list[str]:
    if isinstance(node, Alternation):
        return [prefix for branch in node.branches for prefix in _literal_prefixes_of(branch)]
    literal = ""
    for part in node.parts if isinstance(node, Concatenation) else (node,):
        if isinstance(part, Concatenation | Alternation):
            return [literal + prefix for prefix in _literal_prefixes_of(part)]
        if isinstance(part, Repetition) or len(part.allowed) != 1:
            break
        literal += min(part.allowed)
    return [literal]
