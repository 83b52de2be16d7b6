"""What others wrote stays text: a terminal does not obey it, a spreadsheet does not compute it."""

from __future__ import annotations

import re
from typing import Final

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Also what breaks lines or turns their direction, and halves of pairs, which have no UTF-8."""

FORMULA: Final = "^[ \t\r\n]*[-+=@\uff0d\uff0b\uff1d\uff20]|^[\t\r]"
"""How a cell begins that a spreadsheet may take for one. Python and Arrow both know this syntax."""
NUMBER: Final = r"^[-+]?(([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?|inf)$"
TEXT_MARK: Final = "'"
_FORMULA, _NUMBER = re.compile(FORMULA), re.compile(NUMBER)


def printable(text: str | bytes, kept: str = "") -> str:
    """With escapes for control characters, but for `kept`, and for bytes that are no UTF-8.

    JSON stays valid: it has escaped ASCII's below the space itself, and the others get its form.
    """

    def escape(found: re.Match[str]) -> str:
        character = found[0]
        if character in kept:
            return character
        return ascii(character)[1:-1] if character < " " else f"\\u{ord(character):04x}"

    decoded = text if isinstance(text, str) else text.decode(errors="backslashreplace")
    return _CONTROL.sub(escape, decoded)


def printable_lines(text: str | bytes) -> str:
    """The same of a text that may have lines and tabs."""
    return printable(text, "\n\t")


def csv_cell(value: object) -> object:
    """A text that could be a formula gets an apostrophe before it; numbers stay as they are."""
    if isinstance(value, str) and _FORMULA.match(value) and not _NUMBER.fullmatch(value):
        return TEXT_MARK + value
    return value
