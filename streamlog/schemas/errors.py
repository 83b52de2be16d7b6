"""Defines the errors for schemas and payloads, and keeps untrusted text in their messages short."""

from __future__ import annotations

import reprlib
from collections.abc import Iterable
from datetime import date, time
from typing import Final

_SHOWN_CHARACTERS: Final = 200
_REPR: Final = reprlib.Repr()
_REPR.maxlevel = 2
_REPR.maxstring = _REPR.maxother = 80


class InvalidSchema(ValueError):
    """A schema breaks a rule of its format, or a limit. The message says which one, and where."""


class InvalidPayload(ValueError):
    """A payload or a value does not match its schema.

    Attributes:
        problem: The end of a sentence about the field, such as "is missing".
        path: The names and indexes that lead to the field. It is empty for the whole value.
    """

    def __init__(self, problem: str, path: Iterable[str | int] = ()) -> None:
        super().__init__(problem)
        self.problem = problem
        self.path = list(path)

    @property
    def field(self) -> str:
        """The path as text, such as `items[2].price`."""
        return format_field_path(self.path)

    def __str__(self) -> str:
        subject = f"The field '{self.field}'" if self.path else "The value"
        return f"{subject} {self.problem}."


def format_field_path(path: Iterable[str | int]) -> str:
    """Format the path to a field as text, such as `items[2].price`."""
    parts = (
        f"[{path_element}]" if isinstance(path_element, int) else f".{path_element}"
        for path_element in path
    )
    return shorten("".join(parts).removeprefix("."))


def shorten(text: str) -> str:
    """Shorten a long text for an error message, by replacing its middle with an ellipsis.

    The result can always be encoded as UTF-8.
    """
    if len(text) > _SHOWN_CHARACTERS:
        half = _SHOWN_CHARACTERS // 2
        text = f"{text[:half]}…{text[-half:]}"
    return text.encode(errors="backslashreplace").decode()


def short_repr(value: object) -> str:
    """Return a short `repr` of a value for an error message. It writes null, true and false as JSON."""
    if value is None or isinstance(value, bool):
        return {None: "null", True: "true", False: "false"}[value]
    if isinstance(value, int) and value.bit_length() > 256:
        return "a very large number"
    if isinstance(value, date | time):
        return value.isoformat()
    return shorten(_REPR.repr(value))
