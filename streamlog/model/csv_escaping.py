"""Escapes the cells of CSV output, so that a spreadsheet does not evaluate their text as a formula."""

import re
from typing import Final

FORMULA_PATTERN: Final = "^[ \t\r\n]*[-+=@\uff0d\uff0b\uff1d\uff20]|^[\t\r]"
"""The regular expression for the start of a cell that a spreadsheet may evaluate as a formula.

Its syntax works in both Python and Arrow.
"""
NUMBER_PATTERN: Final = r"^[-+]?(([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?|inf)$"
CSV_ESCAPE_PREFIX: Final = "'"
_FORMULA, _NUMBER = re.compile(FORMULA_PATTERN), re.compile(NUMBER_PATTERN)


def escape_csv_cell(value: object) -> object:
    """Put an apostrophe before text that could be a formula. Leave numbers and other values alone."""
    if isinstance(value, str) and _FORMULA.match(value) and not _NUMBER.fullmatch(value):
        return CSV_ESCAPE_PREFIX + value
    return value
