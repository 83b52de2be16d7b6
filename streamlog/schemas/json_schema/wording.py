"""Writes the messages for the ways in which one JSON schema refuses values of another."""

from __future__ import annotations

from typing import Final

from streamlog.schemas.errors import path_text
from streamlog.schemas.schema import Comparison

Path = tuple[str | int, ...]
_KINDS: Final = {
    "null": "null",
    "boolean": "a boolean",
    "integer": "an integer",
    "number": "a number with a fraction",
    "string": "a string",
    "array": "an array",
    "object": "an object",
}


class Wording:
    """Writes the messages about incompatible JSON schemas, for one direction of a check."""

    def __init__(self, comparison: Comparison) -> None:
        self._backward = comparison.backward
        names = ("the new schema", comparison.earlier)
        self._reader, self._writer = names if comparison.backward else reversed(names)

    def kind(self, path: Path, kind: str) -> str:
        return self.value(path, _KINDS[kind])

    def value(self, path: Path, value: str) -> str:
        advice = "Keep allowing that." if self._backward else "Keep refusing that."
        return f"{_subject(path)} may be {value} in {self._writer}, but not in {self._reader}. {advice}"

    def stricter(self, path: Path, keyword: str) -> str:
        advice = "Remove or loosen it." if self._backward else "Keep that rule."
        problem = f"has a rule in {self._reader} that {self._writer} does not ensure: {keyword}"
        return f"{_subject(path)} {problem}. {advice}"

    def required(self, path: Path) -> str:
        advice = (
            "Make it optional, or give it a default." if self._backward else "Keep requiring it."
        )
        return (
            f"{_subject(path)} is required in {self._reader}, but not in {self._writer}. {advice}"
        )

    def closed(self, path: Path) -> str:
        advice = "Keep allowing it." if self._backward else "Leave it out, or use a BACKWARD level."
        problem = f"is allowed in {self._writer}, but the content model of {self._reader} is closed"
        return f"{_subject(path)} {problem} to it. {advice}"

    def open(self, path: Path) -> str:
        advice = "Use a FORWARD level, or start a subject that sets additionalProperties to false."
        problem = (
            f"is declared only in {self._reader}, and the open content model of {self._writer}"
        )
        return f"{_subject(path)} {problem} allows any value for it. {advice if self._backward else 'Keep it.'}"


def _subject(path: Path) -> str:
    return f"The field '{path_text(path)}'" if path else "The value"
