"""Reads CSV for `produce`: each row becomes a JSON object with the names of the header.

`csv_rows` finds rows and cells, and `csv_cells` gives cells their types. This module finds the
table in the file: its delimiter, its header, and the lines that are no data.

Invariant: every cell that holds something is stored, or its row is refused.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import counted
from streamlog.tools.record_formats.csv_cells import Column, ColumnType, json_string
from streamlog.tools.record_formats.csv_rows import RowSplitter, detect_delimiter
from streamlog.tools.record_formats.input_lines import LINE_BYTES_MAX, Input
from streamlog.tools.record_formats.input_text import Utf8Blocks
from streamlog.tools.record_formats.parser import LineUnreadable, ParsedRecord, listed, shown
from streamlog.tools.record_formats.record_fields import RecordFields, field_named

FIRST_LINES: Final = 2
"""The lines to wait for before choosing the delimiter: the header and one more."""
SAMPLE_LINES: Final = 20
"""The most lines that are examined to detect the delimiter, and a title above the header."""
SAMPLE_ROWS: Final = 1_000
"""The most rows that are examined to detect the decimal marks."""

_OTHER_FILES: Final = {
    b"PK\x03\x04": "a spreadsheet (xlsx, ods) or a ZIP archive; save the sheet as CSV",
    b"\xd0\xcf\x11\xe0": "an Excel workbook (xls); save the sheet as CSV",
    b"\x1f\x8b": "compressed with gzip; zcat FILE | streamlog produce ... reads it",
    b"PAR1\x15": "a Parquet file",
    b'{"': "JSON; -f json reads it",
    b"[{": "JSON; -f json reads it",
    b"```": "inside a code fence (```); remove the first and the last line",
}
_DELIMITER_LINE: Final = re.compile(rb'"?sep=([^"\r\n])"?[,;\t]*\s*', re.IGNORECASE)
_DATA: Final = re.compile(r"-?[0-9][0-9.,:/T Z+-]*")
"""Matches a number or a date, which is unlikely to be the name of a column."""
_TOTAL: Final = re.compile(r"(grand |sub)?totals?:?|sum:?", re.IGNORECASE)
_FORCED_TEXT: Final = re.compile(r'="([^"]*)"')
"""Matches ="007", which exports write to keep a spreadsheet from dropping the zeros."""


@dataclass(frozen=True, slots=True)
class CsvOptions:
    """The user's description of a CSV file. The reader detects the options that are None."""

    delimiter: str | None = None
    columns: Sequence[str] | None = None
    """The names of the columns of a file that has no header."""
    skip_lines: int = 0
    decimal_mark: str | None = None
    types: Mapping[str, ColumnType] = field(default_factory=dict)
    null: str | None = None
    encoding: str | None = None


class CsvInput(Input):
    """Splits CSV input into rows, and converts each row to a record.

    There is one item for each line, as with `RowSplitter`. A line without data is an empty item.
    """

    def __init__(
        self, options: CsvOptions, fields: RecordFields, note: Callable[[str], None]
    ) -> None:
        """Create a reader that passes remarks for the user to `note`. Raises CommandFailed."""
        self._options, self._fields, self._note = options, fields, note
        self._text = Utf8Blocks(options.encoding)
        self._delimiter = options.delimiter
        self._rest = bytearray()
        """The start of a line whose end has not arrived."""
        self._head: list[bytes] = []
        """The first lines of the table, until they show the delimiter."""
        self._rows: RowSplitter | None = None
        self._count = 0
        """The number of items that `feed` has returned."""
        self._header: list[str] = []
        self._columns: list[tuple[str, Column]] = []
        """Each column, with its name as JSON and a colon. A column without a name has an empty text."""
        self._named_width = 0
        self._indexes: dict[str, int] = {}
        """The index of each column that `--key-field` or `--timestamp-field` names."""
        self._repeats_header = False
        self._has_totals = False

    def feed(self, block: bytes) -> list[bytes]:
        """Return the items that are complete now. An empty block ends the input.

        Raises CommandFailed, before any row is returned, if the start of the table is not usable.
        """
        lines = self._lines(block)
        too_long = f"it is longer than {LINE_BYTES_MAX} bytes" * (len(self._rest) > LINE_BYTES_MAX)
        self.error = self._text.error or too_long
        items: list[bytes] = []
        if self._rows is None:
            items, lines = self._before_table(lines, final=not block or bool(self.error))
        if self._rows is not None:
            rows = self._rows.feed(lines, final=not block)
            if rows and not self._columns:
                self._begin_table(rows, self._count + len(items) + 1)
            items += rows
            self.error = self.error or self._rows.error
        if not (block or self._columns or self.error):
            self._note("the input is empty: it has no header and no rows")
        self._count += len(items)
        return items

    def _lines(self, block: bytes) -> list[bytes]:
        data = self._text.feed(block)
        if not self._count and not self._head:
            start = bytes(self._rest[:8]) + data[:8]
            for magic, what in _OTHER_FILES.items():
                if start.startswith(magic) and not self._options.skip_lines:
                    raise _unusable(f"the input is not CSV: it is {what}")
        self._rest += data
        if block and b"\n" not in data and b"\r" not in data:
            return []
        lines = bytes(self._rest).splitlines(keepends=True)
        # A line that ends with \r may get its \n with the next block.
        is_partial = (block or self._text.error) and lines and not lines[-1].endswith(b"\n")
        self._rest = bytearray(lines.pop() if is_partial else b"")
        return lines

    def _before_table(self, lines: list[bytes], *, final: bool) -> tuple[list[bytes], list[bytes]]:
        """Return an item for each line above the table, and the table's lines if it can begin."""
        above: list[bytes] = []
        for line in lines:
            if self._head:
                self._head.append(line)
                continue
            if declared := _DELIMITER_LINE.fullmatch(line):
                self._delimiter = self._delimiter or declared[1].decode("latin-1")
            elif self._count + len(above) >= self._options.skip_lines and line.strip(b' ,;"\t\r\n'):
                self._head.append(line)
                continue
            above.append(b"")
        if not self._head or (len(self._head) < FIRST_LINES and not final):
            return above, []
        head, self._head = self._head, []
        try:
            self._rows = RowSplitter(self._delimiter or detect_delimiter(head[:SAMPLE_LINES]))
        except LineUnreadable as error:
            raise _unusable(f"line {self._count + len(above) + 1}: {error}") from None
        return above, head

    def _begin_table(self, rows: list[bytes], line: int) -> None:
        """Find the columns, and blank the header among the first rows, which begin on `line`."""
        assert self._rows is not None
        sample: list[tuple[int, list[str]]] = []
        for number, row in enumerate(rows[:SAMPLE_ROWS], line):
            with suppress(LineUnreadable):  # `parse` reports a bad row later.
                if any(cells := self._rows.cells(row)):
                    sample.append((number, cells))
        where = "--columns"
        try:
            if self._options.columns is not None:
                names = list(self._options.columns)
            else:
                where = f"the header on line {line}"
                self._header, rows[0] = self._rows.cells(rows[0]), b""
                names = self._names(sample[1:SAMPLE_LINES])
            self._make_columns(names)
        except LineUnreadable as error:
            raise _unusable(f"{where} cannot be used: {error}") from None
        for _, cells in sample:
            for (_, column), cell in zip(self._columns, cells, strict=False):
                column.learn(cell)

    def _names(self, below: list[tuple[int, list[str]]]) -> list[str]:
        """Return the names in the header, after checking that it is one. Raises LineUnreadable."""
        names = [" ".join(name.split()) for name in self._header]
        for index, (number, cells) in enumerate(below[:-1]):
            is_wider = any(cells[len(names) :]) or not all(names[1 : _width(cells)])
            agrees = all(len(later) == len(cells) for _, later in below[index:])
            if (
                is_wider
                and agrees
                and all(cells[1 : _width(cells)])
                and not any(map(_DATA.fullmatch, cells))
            ):
                raise LineUnreadable(
                    f"it seems to be a title, and the header seems to be on line {number}; if so,"
                    f" give --skip-lines {number - 1}"
                )
        no_header = "if the file has no header, name its columns with --columns"
        if _DATA.fullmatch(names[0]):
            raise LineUnreadable(
                f"it begins with {shown(names[0])}, which looks like data; {no_header} (and pass over"
                " a header of numbers with --skip-lines 1)"
            )
        if numbers := [name for name in names if _DATA.fullmatch(name)]:
            self._note(f"the header names a column {shown(numbers[0])}; {no_header}")
        if not names[0]:  # pandas and R leave the column of row labels unnamed.
            names[0] = "column_1"
            self._note("the first column has no name, so it is stored as 'column_1'")
        return names

    def _make_columns(self, names: list[str]) -> None:
        assert self._rows is not None
        named = [name for name in names if name]
        seen: set[str] = set()
        for name in named:
            if name.casefold() in seen:  # SQL ignores case, too.
                raise LineUnreadable(
                    f"it has the column {shown(name)} twice; --skip-lines and --columns replace a"
                    " header"
                )
            seen.add(name.casefold())
        options = self._options
        types = {field_named(name, named): kind for name, kind in options.types.items()}
        self._indexes = {name: names.index(field_named(name, named)) for name in self._fields.names}
        self._named_width = _width(names)
        for name in names:
            column = Column(
                name,
                types.get(name),
                delimiter=self._rows.delimiter,
                decimal_mark=options.decimal_mark,
                note=self._note,
            )
            self._columns.append((name and f"{json_string(name)}:", column))

    def parse(self, item: bytes) -> ParsedRecord | None:
        """Return the record of a row, or None if the line is no data. Raises LineUnreadable."""
        if not item:
            return None
        assert self._rows is not None
        cells = self._rows.cells(item)
        if not any(cells):
            return None
        if cells == self._header:
            if not self._repeats_header:
                self._repeats_header = True
                self._note("a row repeats the header, as in joined files; such rows are not stored")
            return None
        if len(cells) != len(self._columns):
            self._check_width(cells)
        if _TOTAL.fullmatch(cells[0]) and not self._has_totals:
            self._has_totals = True
            self._note(f"a row begins with {cells[0]!r}; it is stored like any other row")
        members, null = [], self._options.null
        for index, ((name, column), cell) in enumerate(zip(self._columns, cells, strict=False)):
            if not name:
                if cell:
                    raise LineUnreadable(
                        f"it has {shown(cell)} in column {index + 1}, which has no name; --skip-lines"
                        " passes over a title, and --columns names the columns"
                    )
            elif not cell or cell == null:
                cells[index] = ""
                members.append(f"{name}null")
            elif cell[0] == "=" and (forced := _FORCED_TEXT.fullmatch(cell)):
                cells[index] = forced[1]
                members.append(name + json_string(forced[1]))
            else:
                members.append(name + column.json_of(cell))
        value = f"{{{','.join(members)}}}".encode()
        return self._fields.record(value, lambda name: cells[self._indexes[name]] or None)

    def _check_width(self, cells: list[str]) -> None:
        """Refuse a row that lacks a named column, or has something beyond the last column."""
        assert self._rows is not None
        if len(cells) < self._named_width:
            advice = "the row may be cut off, or be a remark below the table"
        elif any(cells[len(self._columns) :]):
            advice = (
                f"a cell that holds {self._rows.delimiter!r} needs quotes, and --skip-lines passes"
                " over a title"
            )
        else:
            return
        names = listed([column.name for name, column in self._columns if name])
        raise LineUnreadable(
            f"it has {counted(len(cells), 'cell')}, but the table has"
            f" {counted(self._named_width, 'column')} ({names}); {advice}"
        )


def _width(cells: Sequence[str]) -> int:
    """Return the number of cells without the empty ones at the end."""
    return max((index + 1 for index, cell in enumerate(cells) if cell), default=0)


def _unusable(why: str) -> CommandFailed:
    return CommandFailed(f"{why}; nothing was stored", EXIT_USAGE)
