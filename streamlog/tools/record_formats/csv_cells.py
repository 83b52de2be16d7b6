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

from streamlog.tools.record_formats.parser import LineUnreadable, shown


class ColumnType(StrEnum):
    """The types that `--column-type` can demand."""

    STRING = "string"
    NUMBER = "number"
    BOOL = "bool"


json_string: Final = json.JSONEncoder(ensure_ascii=False).encode

_BOOLEANS: Final = frozenset({"true", "false"})
_INTEGER: Final = re.compile(r"-?(?:0|[1-9][0-9]{0,18})")
_STARTS: Final = frozenset("-0123456789")
# An exponent needs a fraction or a sign, because 12E3 is more often a code than a number.
_PLAIN: Final = {
    mark: re.compile(
        rf"-?(?:0|[1-9][0-9]*)(?:\{mark}[0-9]+(?:[eE][-+]?[0-9]{{1,2}})?|[eE][-+][0-9]{{1,2}})"
    )
    for mark in ".,"
}
_GROUPED: Final = {
    mark: re.compile(
        rf"-?[1-9][0-9]{{0,2}}(?P<separator>[{other} '\u2019\u00a0\u202f])[0-9]{{3}}"
        rf"(?:(?P=separator)[0-9]{{3}})*(?:\{mark}[0-9]+)?"
    )
    for mark, other in (".,", ",.")
}
_EITHER: Final = re.compile(r"-?[1-9][0-9]{0,2}[.,][0-9]{3}")
"""Matches a number such as 1,234, which is a fraction in some countries and an integer in others."""
_ADDRESS: Final = re.compile(r"[0-9]{1,3}(\.[0-9]{3}){3}")
_DECORATED: Final = re.compile(
    r"[-\u2212(]?[$\u20ac\u00a3\u00a5]? ?[\d.,]*\d ?[-)%$\u20ac\u00a3\u00a5]?|\d[\d.,]* [^\W\d]{1,4}"
)
"""Matches a number with a currency, a unit, or an accountant's sign such as parentheses."""
_LOOSE: Final = re.compile(r"([-+\u2212]?)0*([0-9]*)(?:\.([0-9]*))?([eE][-+]?[0-9]{1,2})?")


class Column:
    """Converts the cells of one CSV column to JSON, and learns its decimal mark from them."""

    def __init__(
        self,
        name: str,
        kind: ColumnType | None,
        *,
        delimiter: str,
        decimal_mark: str | None,
        note: Callable[[str], None],
    ) -> None:
        """Describe the column.

        Args:
            name: Its name in the header.
            kind: The type that the user demands of every cell, or None.
            delimiter: That of the file. Semicolons suggest a country with a decimal comma.
            decimal_mark: The user's choice, or None. Thousands separators are removed only with it.
            note: Called with what the user should know, at most once for each kind of surprise.
        """
        self.name, self._kind, self._delimiter, self._note = name, kind, delimiter, note
        self._given_mark = decimal_mark
        self._mark = decimal_mark or ("." if delimiter == "," else None)
        self._has_numbers = False
        self._first_text = ""
        self._noted: set[str] = set()

    def learn(self, cell: str) -> None:
        """Infer the column's decimal mark from the cell, if the cell is unambiguous."""
        if self._mark is None and not _EITHER.fullmatch(cell):
            self._mark = next((m for m in ".," if m in cell and _PLAIN[m].fullmatch(cell)), None)

    def json_of(self, cell: str) -> str:
        """Return the JSON text of a cell that is not null. Raises LineUnreadable."""
        if self._kind is ColumnType.STRING:
            return json_string(cell)
        if self._kind is not None:
            return self._demanded(cell)
        if cell[0] in _STARTS and (number := self._number(cell)):
            if not self._has_numbers:
                self._has_numbers = True
                self._note_mix()
            return number
        if len(cell) <= len("false") and cell.lower() in _BOOLEANS:
            return cell.lower()
        if not self._first_text:
            self._first_text = cell
            if _DECORATED.fullmatch(cell) and not re.fullmatch("[0-9.]+", cell):
                self._note_text(cell)
            self._note_mix()
        return json_string(cell)

    def _number(self, cell: str) -> str | None:
        if _INTEGER.fullmatch(cell):
            return cell if -(2**63) <= int(cell) < 2**63 else None
        self.learn(cell)
        if self._mark is None and _EITHER.fullmatch(cell):
            if "," in cell or self._delimiter == ";":
                raise LineUnreadable(
                    f"its {self.name!r} is {cell}, which may be a fraction or a whole number; give"
                    f" --decimal-mark . or --decimal-mark , or --column-type '{self.name}=string'"
                )
            return cell
        mark = self._mark or "."
        if _PLAIN[mark].fullmatch(cell):
            if "," in cell and self._given_mark is None:
                self._note_once("comma", f"has decimal commas: {cell} is stored as a number")
            return cell.replace(",", ".")
        if self._given_mark is not None:
            grouped = None if _ADDRESS.fullmatch(cell) else _GROUPED[mark].fullmatch(cell)
            return grouped and cell.replace(grouped["separator"], "").replace(",", ".")
        if "text" not in self._noted and not _ADDRESS.fullmatch(cell):
            forms = (*_GROUPED.values(), *_PLAIN.values())
            if any(form.fullmatch(cell) for form in forms):
                self._note_once(
                    "text",
                    f"has {shown(cell)}, which is stored as text; with --decimal-mark, decimal"
                    " commas and thousands separators are read as parts of numbers",
                )
        return None

    def _demanded(self, cell: str) -> str:
        if self._kind is ColumnType.BOOL:
            if cell.lower() in {*_BOOLEANS, "1", "0"}:
                return "true" if cell.lower() in {"true", "1"} else "false"
        elif number := self._number(cell):
            return number
        elif self._mark != "," or "." not in cell:
            loose = _LOOSE.fullmatch(cell.replace(self._mark or ".", "."))
            if loose and any(map(str.isdigit, cell[: loose.start(4) if loose[4] else None])):
                sign, whole, fraction, exponent = loose.groups("")
                minus = "" if sign in {"", "+"} else "-"
                return f"{minus}{whole or 0}{fraction and '.'}{fraction}{exponent}"
        raise LineUnreadable(
            f"its {self.name!r} is {shown(cell)}, but --column-type demands a {self._kind}; see also"
            " --null and --decimal-mark"
        )

    def _note_text(self, cell: str) -> None:
        self._note_once(
            "text", f"has {shown(cell)}, which is not a plain number and is stored as text"
        )

    def _note_mix(self) -> None:
        if self._has_numbers and self._first_text:
            self._note_once(
                "text",
                f"has both numbers and text, such as {shown(self._first_text)}, so a query reads it"
                " as text; --null names a marker for missing values, and --column-type sets one type",
            )

    def _note_once(self, kind: str, note: str) -> None:
        if kind not in self._noted:
            self._noted.add(kind)
            self._note(f"the column {self.name!r} {note}")
