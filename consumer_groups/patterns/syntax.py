"""Parses a pattern into a syntax tree. The package's docstring describes the language."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NoReturn

from consumer_groups.errors import GroupError, Reason
from consumer_groups.limits import PATTERN_CHARACTERS_MAX, PATTERN_NESTING_MAX

_LOWER: Final = "abcdefghijklmnopqrstuvwxyz"
_DIGITS: Final = "0123456789"
ALPHABET: Final = frozenset(_LOWER + _LOWER.upper() + _DIGITS + "._-")
"""The characters of topic names."""
REPETITIONS_MAX: Final = 249
"""The highest repetition count, which is the maximum length of a topic name."""

_CLASSES: Final = {
    "d": frozenset(_DIGITS),
    "w": frozenset(_LOWER + _LOWER.upper() + _DIGITS + "_"),
}
_ESCAPABLE: Final = frozenset("._-\\^$*+?()[]{}|")


@dataclass(frozen=True, slots=True)
class Characters:
    """Matches one character of a set."""

    allowed: frozenset[str]


@dataclass(frozen=True, slots=True)
class Chain:
    """Matches its parts in sequence. Without parts, it matches the empty string."""

    parts: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Choice:
    """Matches any one of its branches."""

    branches: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Repeat:
    """Matches `part` from `least` to `most` times. If `most` is None, there is no upper limit."""

    part: Node
    least: int
    most: int | None


Node = Characters | Chain | Choice | Repeat


def parse(text: str) -> Node:
    """Return the syntax tree of a pattern. Raises INVALID_PATTERN with the error's position."""
    if not 1 <= len(text) <= PATTERN_CHARACTERS_MAX:
        raise GroupError(
            Reason.INVALID_PATTERN,
            f"a pattern of {len(text)} characters is out of range: 1 to {PATTERN_CHARACTERS_MAX}",
            {"length": str(len(text)), "maximum": str(PATTERN_CHARACTERS_MAX)},
        )
    parser = _Parser(text)
    node = parser.choice(0)
    if parser.at < parser.end:
        parser.refuse("')' has no matching '('")
    return node


class _Parser:
    """A recursive descent parser. `at` is the current position in the text."""

    def __init__(self, text: str) -> None:
        self._text = text
        self.at = 1 if text.startswith("^") else 0
        anchored = text.endswith("$") and not text.endswith("\\$")
        self.end = len(text) - 1 if anchored else len(text)

    def refuse(self, why: str) -> NoReturn:
        raise GroupError(
            Reason.INVALID_PATTERN,
            f"pattern {self._text!a} is not understood at character {self.at}: {why}",
            {"pattern": ascii(self._text), "at": str(self.at)},
        )

    def choice(self, depth: int) -> Node:
        if depth > PATTERN_NESTING_MAX:
            self.refuse(f"groups are nested deeper than {PATTERN_NESTING_MAX}")
        branches = [self._chain(depth)]
        while self._take("|"):
            branches.append(self._chain(depth))
        return branches[0] if len(branches) == 1 else Choice(tuple(branches))

    def _chain(self, depth: int) -> Node:
        parts: list[Node] = []
        while (character := self._peek()) and character not in "|)":
            parts.append(self._repeated(self._atom(depth)))
        return parts[0] if len(parts) == 1 else Chain(tuple(parts))

    def _repeated(self, part: Node) -> Node:
        least, most = 1, 1
        match self._peek():
            case "*":
                least, most = 0, -1
            case "+":
                least, most = 1, -1
            case "?":
                least, most = 0, 1
            case "{":
                least, most = self._bounds()
            case _:
                return part
        self.at += 1
        if self._peek() and self._peek() in "*+?{":
            self.refuse("a repetition follows a repetition")
        return Repeat(part, least, None if most < 0 else most)

    def _bounds(self) -> tuple[int, int]:
        """Parse {m}, {m,} or {m,n} up to the closing brace. A maximum of -1 means no limit."""
        close = self._text.find("}", self.at)
        inner = self._text[self.at + 1 : close] if close >= 0 else ""
        low, comma, high = inner.partition(",")
        if not low.isdecimal() or not low.isascii() or (high and not high.isdecimal()):
            self.refuse("a repetition must be {m}, {m,} or {m,n}")
        least = int(low)
        most = int(high) if high else (-1 if comma else least)
        if least > REPETITIONS_MAX or most > REPETITIONS_MAX or 0 <= most < least:
            self.refuse(f"repetition counts must be 0 to {REPETITIONS_MAX}, the smaller one first")
        self.at = close
        return least, most

    def _atom(self, depth: int) -> Node:
        match self._text[self.at]:
            case "(":
                return self._group(depth)
            case "[":
                return Characters(self._set())
            case "\\":
                return Characters(self._escape())
            case ".":
                self.at += 1
                return Characters(ALPHABET)
            case "*" | "+" | "?" | "{":
                self.refuse("there is nothing to repeat")
            case _:
                pass
        return Characters(frozenset(self._literal()))

    def _group(self, depth: int) -> Node:
        self.at += 1
        if self._take("?") and not self._take(":"):
            self.refuse("only (...) and (?:...) are groups")
        node = self.choice(depth + 1)
        if not self._take(")"):
            self.refuse("')' is missing")
        return node

    def _literal(self) -> str:
        character = self._text[self.at]
        if character not in ALPHABET:
            self.refuse(f"{character!a} cannot occur in a topic name, and is not supported syntax")
        self.at += 1
        return character

    def _escape(self) -> frozenset[str]:
        self.at += 1
        character = self._peek()
        if character in _CLASSES:
            self.at += 1
            return _CLASSES[character]
        if not character or character not in _ESCAPABLE:
            self.refuse("a backslash must be followed by d, w or punctuation")
        if character not in ALPHABET:
            self.refuse(f"{character!a} cannot occur in a topic name")
        self.at += 1
        return frozenset(character)

    def _set(self) -> frozenset[str]:
        self.at += 1
        negated = self._take("^")
        found: list[str] = []
        while not self._take("]"):
            if not self._peek():
                self.refuse("']' is missing")
            if self._peek() == "\\":
                found += sorted(self._escape())
                continue
            first = self._literal()
            last = first
            if self._text[self.at : self.at + 1] == "-" and self._text[self.at + 1 :][:1] != "]":
                self.at += 1
                if not self._peek() or self._peek() == "\\":
                    self.refuse("a range must end with a literal character")
                last = self._literal()
            if first > last:
                self.refuse(f"the range {first}-{last} is empty")
            found += [c for c in sorted(ALPHABET) if first <= c <= last]
        if not found:
            self.refuse("an empty set matches nothing")
        return ALPHABET - frozenset(found) if negated else frozenset(found)

    def _peek(self) -> str:
        return self._text[self.at] if self.at < self.end else ""

    def _take(self, character: str) -> bool:
        if self._peek() == character:
            self.at += 1
            return True
        return False


def literal_prefixes(text: str) -> list[str]:
    """Return prefixes such that every matching name begins with one. Raises INVALID_PATTERN."""
    return _prefixes(parse(text))


def _prefixes(node: Node) -> list[str]:
    if isinstance(node, Choice):
        return [prefix for branch in node.branches for prefix in _prefixes(branch)]
    literal = ""
    for part in node.parts if isinstance(node, Chain) else (node,):
        if isinstance(part, Chain | Choice):
            return [literal + prefix for prefix in _prefixes(part)]
        if isinstance(part, Repeat) or len(part.allowed) != 1:
            break
        literal += min(part.allowed)
    return [literal]
