"""Turns the cells of a CSV column into JSON: numbers, true and false, null, or text.

A cell's type follows from its own text, so a file is read in one pass and a load can be resumed. A
number keeps its digits. Whatever would lose something as a number, such as 007 or +4712345678,
stays text. `streamlog query` reads a column that has both numbers and text as text.

Only the decimal mark depends on other cells: 1,234 is a fraction in a column that also has 12,5.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from enum import StrEnum
from typing import Final

from streamlog.tools.record_formats.parser import LineUnreadable, quote_shortened


class ColumnType(StrEnum):
    """The types that a user can force on a CSV column with `--column-type`."""

    STRING = "string"
    NUMBER = "number"
    BOOL = "bool"


json_string: Final = json.JSONEncoder(ensure_ascii=False).encode

_BOOLEANS: Final = frozenset({"true", "false"})
_INTEGER: Final = re.compile(r"-?(?:0|[1-9][0-9]{0,18})")
_NUMBER_FIRST_CHARACTERS: Final = frozenset("-0123456789")
# An exponent needs a fraction or a sign, because 12E3 is more often a code than a number.
_PLAIN_DECIMAL_BY_MARK: Final = {
    mark: re.compile(
        rf"-?(?:0|[1-9][0-9]*)(?:\{mark}[0-9]+(?:[eE][-+]?[0-9]{{1,2}})?|[eE][-+][0-9]{{1,2}})"
    )
    for mark in ".,"
}
_GROUPED_NUMBER_BY_MARK: Final = {
    mark: re.compile(
        rf"-?[1-9][0-9]{{0,2}}(?P<separator>[{other} '\u2019\u00a0\u202f])[0-9]{{3}}"
        rf"(?:(?P=separator)[0-9]{{3}})*(?:\{mark}[0-9]+)?"
    )
    for mark, other in (".,", ",.")
}
_AMBIGUOUS_NUMBER: Final = re.compile(r"-?[1-9][0-9]{0,2}[.,][0-9]{3}")
"""Matches a number such as 1,234, which is a fraction in some countries and an integer in others."""
_IP_ADDRESS: Final = re.compile(r"[0-9]{1,3}(\.[0-9]{3}){3}")
_NUMBER_WITH_UNIT: Final = re.compile(
    r"[-\u2212(]?[$\u20ac\u00a3\u00a5]? ?[\d.,]*\d ?[-)%$\u20ac\u00a3\u00a5]?|\d[\d.,]* [^\W\d]{1,4}"
)
"""Matches a number with a currency, a unit, or an accountant's sign such as parentheses."""
_LENIENT_NUMBER: Final = re.compile(r"([-+\u2212]?)0*([0-9]*)(?:\.([0-9]*))?([eE][-+]?[0-9]{1,2})?")


class CsvColumn:
    """Converts the cells of one CSV column to JSON, and infers whether it uses decimal commas."""

    def __init__(
        self,
        name: str,
        kind: ColumnType | None,
        *,
        delimiter: str,
        decimal_mark: str | None,
        note: Callable[[str], None],
    ) -> None:
        """Create the converter for one column.

        Args:
            name: The column's name in the header.
            kind: The type that the user requires of every cell, or None to infer each cell's type.
            delimiter: The file's delimiter. Semicolons suggest a country with a decimal comma.
            decimal_mark: The user's choice, or None. Only with it are thousands separators removed.
            note: Called with a warning for the user, at most once for each kind of warning.
        """
        self.name = name
        self._kind = kind
        self._delimiter = delimiter
        self._notify_user = note
        self._explicit_decimal_mark = decimal_mark
        self._decimal_mark = decimal_mark or ("." if delimiter == "," else None)
        self._has_numbers = False
        self._first_text_cell = ""
        self._reported_warning_kinds: set[str] = set()

    def infer_decimal_mark(self, cell: str) -> None:
        """Infer the column's decimal mark from the cell, if the cell is unambiguous."""
        if self._decimal_mark is None and not _AMBIGUOUS_NUMBER.fullmatch(cell):
            self._decimal_mark = next(
                (
                    mark
                    for mark in ".,"
                    if mark in cell and _PLAIN_DECIMAL_BY_MARK[mark].fullmatch(cell)
                ),
                None,
            )

    def cell_to_json(self, cell: str) -> str:
        """Return the JSON text of a cell that is not null. Raises LineUnreadable."""
        if self._kind is ColumnType.STRING:
            return json_string(cell)
        if self._kind is not None:
            return self._json_of_required_type(cell)
        if cell[0] in _NUMBER_FIRST_CHARACTERS and (number := self._number_json(cell)):
            if not self._has_numbers:
                self._has_numbers = True
                self._warn_if_types_are_mixed()
            return number
        if len(cell) <= len("false") and cell.lower() in _BOOLEANS:
            return cell.lower()
        if not self._first_text_cell:
            self._first_text_cell = cell
            if _NUMBER_WITH_UNIT.fullmatch(cell) and not re.fullmatch("[0-9.]+", cell):
                self._warn_stored_as_text(cell)
            self._warn_if_types_are_mixed()
        return json_string(cell)

    def _number_json(self, cell: str) -> str | None:
        if _INTEGER.fullmatch(cell):
            return cell if -(2**63) <= int(cell) < 2**63 else None
        self.infer_decimal_mark(cell)
        if self._decimal_mark is None and _AMBIGUOUS_NUMBER.fullmatch(cell):
            if "," in cell or self._delimiter == ";":
                raise LineUnreadable(
                    f"its {self.name!r} is {cell}, which may be a fraction or a whole number; give"
                    f" --decimal-mark . or --decimal-mark , or --column-type '{self.name}=string'"
                )
            return cell
        decimal_mark = self._decimal_mark or "."
        if _PLAIN_DECIMAL_BY_MARK[decimal_mark].fullmatch(cell):
            if "," in cell and self._explicit_decimal_mark is None:
                self._warn_once("comma", f"has decimal commas: {cell} is stored as a number")
            return cell.replace(",", ".")
        if self._explicit_decimal_mark is not None:
            grouped_match = (
                None
                if _IP_ADDRESS.fullmatch(cell)
                else _GROUPED_NUMBER_BY_MARK[decimal_mark].fullmatch(cell)
            )
            return grouped_match and cell.replace(grouped_match["separator"], "").replace(",", ".")
        if "text" not in self._reported_warning_kinds and not _IP_ADDRESS.fullmatch(cell):
            number_patterns = (*_GROUPED_NUMBER_BY_MARK.values(), *_PLAIN_DECIMAL_BY_MARK.values())
            if any(number_pattern.fullmatch(cell) for number_pattern in number_patterns):
                self._warn_once(
                    "text",
                    f"has {quote_shortened(cell)}, which is stored as text; with --decimal-mark, decimal"
                    " commas and thousands separators are read as parts of numbers",
                )
        return None

    def _json_of_required_type(self, cell: str) -> str:
        if self._kind is ColumnType.BOOL:
            if cell.lower() in {*_BOOLEANS, "1", "0"}:
                return "true" if cell.lower() in {"true", "1"} else "false"
        elif number := self._number_json(cell):
            return number
        elif self._decimal_mark != "," or "." not in cell:
            lenient_match = _LENIENT_NUMBER.fullmatch(cell.replace(self._decimal_mark or ".", "."))
            if lenient_match and any(
                map(str.isdigit, cell[: lenient_match.start(4) if lenient_match[4] else None])
            ):
                sign, integer_part, fraction, exponent = lenient_match.groups("")
                minus = "" if sign in {"", "+"} else "-"
                return f"{minus}{integer_part or 0}{fraction and '.'}{fraction}{exponent}"
        raise LineUnreadable(
            f"its {self.name!r} is {quote_shortened(cell)}, but --column-type demands a {self._kind}; see also"
            " --null and --decimal-mark"
        )

    def _warn_stored_as_text(self, cell: str) -> None:
        self._warn_once(
            "text",
            f"has {quote_shortened(cell)}, which is not a plain number and is stored as text",
        )

    def _warn_if_types_are_mixed(self) -> None:
        if self._has_numbers and self._first_text_cell:
            self._warn_once(
                "text",
                f"has both numbers and text, such as {quote_shortened(self._first_text_cell)}, so a query reads it"
                " as text; --null names a marker for missing values, and --column-type sets one type",
            )

    def _warn_once(self, warning_kind: str, warning_text: str) -> None:
        if warning_kind not in self._reported_warning_kinds:
            self._reported_warning_kinds.add(warning_kind)
            self._notify_user(f"the column {self.name!r} {warning_text}")
