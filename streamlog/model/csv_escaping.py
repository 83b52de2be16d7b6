"""Keeps a spreadsheet from evaluating what a user wrote as a formula."""

import re
from typing import Final

FORMULA: Final = "^[ \t\r\n]*[-+=@\uff0d\uff0b\uff1d\uff20]|^[\t\r]"
"""How a cell begins that a spreadsheet may take for one. Python and Arrow both know this syntax."""
NUMBER: Final = r"^[-+]?(([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?|inf)$"
TEXT_MARK: Final = "'"
_FORMULA, _NUMBER = re.compile(FORMULA), re.compile(NUMBER)


def csv_cell(value: object) -> object:
    """A text that could be a formula gets an apostrophe before it; numbers stay as they are."""
    if isinstance(value, str) and _FORMULA.match(value) and not _NUMBER.fullmatch(value):
        return TEXT_MARK + value
    return value
