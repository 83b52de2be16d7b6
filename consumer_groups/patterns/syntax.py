"""Parses a pattern into a syntax tree. The package's docstring describes the language."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NoReturn

from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import PATTERN_CHARACTERS_MAX, PATTERN_NESTING_MAX

_LOWER: Final = "abcdefghijklmnopqrstuvwxyz"
_DIGITS: Final = "0123456789"
ALPHABET: Final = frozenset(_LOWER + _LOWER.upper() + _DIGITS + "._-")
"""The characters of topic names."""
REPETITIONS_MAX: Final = 249
"""The highest repetition count, which is the maximum length of a topic name."""

_CHARACTER_CLASSES: Final = {
    "d": frozenset(_DIGITS),
    "w": frozenset(_LOWER + _LOWER.upper() + _DIGITS + "_"),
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
        anchored = text.endswith("$") and not text.endswith("\\$")
        self.end = len(text) - 1 if anchored else len(text)

    def refuse(self, why: str) -> NoReturn:
        raise GroupError(
            GroupErrorReason.INVALID_PATTERN,
            f"pattern {self._text!a} is not understood at character {self.position}: {why}",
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
        least = 1
        most = 1
        match self._peek():
            case "*":
                least = 0
                most = -1
            case "+":
                least = 1
                most = -1
            case "?":
                least = 0
                most = 1
            case "{":
                least, most = self._parse_bounds()
            case _:
                return part
        self.position += 1
        if self._peek() and self._peek() in "*+?{":
            self.refuse("a repetition follows a repetition")
        return Repetition(part, least, None if most < 0 else most)

    def _parse_bounds(self) -> tuple[int, int]:
        """Parse {m}, {m,} or {m,n} up to the closing brace. A maximum of -1 means no limit."""
        close = self._text.find("}", self.position)
        inner = self._text[self.position + 1 : close] if close >= 0 else ""
        low, comma, high = inner.partition(",")
        if not low.isdecimal() or not low.isascii() or (high and not high.isdecimal()):
            self.refuse("a repetition must be {m}, {m,} or {m,n}")
        least = int(low)
        most = int(high) if high else (-1 if comma else least)
        if least > REPETITIONS_MAX or most > REPETITIONS_MAX or 0 <= most < least:
            self.refuse(f"repetition counts must be 0 to {REPETITIONS_MAX}, the smaller one first")
        self.position = close
        return least, most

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
        negated = self._consume_if("^")
        found: list[str] = []
        while not self._consume_if("]"):
            if not self._peek():
                self.refuse("']' is missing")
            if self._peek() == "\\":
                found += sorted(self._parse_escape())
                continue
            first = self._parse_literal()
            last = first
            if (
                self._text[self.position : self.position + 1] == "-"
                and self._text[self.position + 1 :][:1] != "]"
            ):
                self.position += 1
                if not self._peek() or self._peek() == "\\":
                    self.refuse("a range must end with a literal character")
                last = self._parse_literal()
            if first > last:
                self.refuse(f"the range {first}-{last} is empty")
            found += [c for c in sorted(ALPHABET) if first <= c <= last]
        if not found:
            self.refuse("an empty set matches nothing")
        return ALPHABET - frozenset(found) if negated else frozenset(found)

    def _peek(self) -> str:
        return self._text[self.position] if self.position < self.end else ""

    def _consume_if(self, character: str) -> bool:
        if self._peek() == character:
            self.position += 1
            return True
        return False


def literal_prefixes(text: str) -> list[str]:
    """Return literal prefixes of a topic pattern: each name that it matches begins with one of them.

    Raises INVALID_PATTERN.
    """
    return _literal_prefixes_of(parse(text))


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
