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
from streamlog.model.text import format_count
from streamlog.tools.record_formats.csv_cells import ColumnType, CsvColumn, json_string
from streamlog.tools.record_formats.csv_rows import CsvRowSplitter, detect_delimiter
from streamlog.tools.record_formats.input_lines import LINE_BYTES_MAX, InputSplitter
from streamlog.tools.record_formats.input_text import Utf8Converter
from streamlog.tools.record_formats.parser import (
    LineUnreadable,
    ParsedRecord,
    quote_names,
    quote_shortened,
)
from streamlog.tools.record_formats.record_fields import KeyAndTimestampFields, find_field_name

DETECTION_LINES_MIN: Final = 2
"""The lines to wait for before choosing the delimiter: the header and one more."""
SAMPLE_LINES: Final = 20
"""The most lines that are examined to detect the delimiter, and a title above the header."""
SAMPLE_ROWS: Final = 1_000
"""The most rows that are examined to detect the decimal marks."""

_NON_CSV_SIGNATURES: Final = {
    b"PK\x03\x04": "a spreadsheet (xlsx, ods) or a ZIP archive; save the sheet as CSV",
    b"\xd0\xcf\x11\xe0": "an Excel workbook (xls); save the sheet as CSV",
    b"\x1f\x8b": "compressed with gzip; zcat FILE | streamlog produce ... reads it",
    b"PAR1\x15": "a Parquet file",
    b'{"': "JSON; -f json reads it",
    b"[{": "JSON; -f json reads it",
    b"```": "inside a code fence (```); remove the first and the last line",
}
_DELIMITER_LINE: Final = re.compile(rb'"?sep=([^"\r\n])"?[,;\t]*\s*', re.IGNORECASE)
_NUMBER_OR_DATE: Final = re.compile(r"-?[0-9][0-9.,:/T Z+-]*")
"""Matches a number or a date, which is unlikely to be the name of a column."""
_TOTALS_LABEL: Final = re.compile(r"(grand |sub)?totals?:?|sum:?", re.IGNORECASE)
_SPREADSHEET_TEXT_FORMULA: Final = re.compile(r'="([^"]*)"')
"""Matches ="007", which exports write to keep a spreadsheet from dropping the zeros."""


@dataclass(frozen=True, slots=True)
class CsvOptions:
    """The command-line options for reading a CSV file. An option that is None is detected."""

    delimiter: str | None = None
    columns: Sequence[str] | None = None
    """The names of the columns of a file that has no header."""
    skip_lines: int = 0
    decimal_mark: str | None = None
    types: Mapping[str, ColumnType] = field(default_factory=dict)
    null: str | None = None
    encoding: str | None = None


class CsvInput(InputSplitter):
    """Splits CSV input into rows, and converts each row to a record with a JSON value.

    `feed` returns one entry per input line, so that errors can name line numbers. A line that does not
    begin a data row, such as the header, gives an empty entry.
    """

    def __init__(
        self, options: CsvOptions, fields: KeyAndTimestampFields, note: Callable[[str], None]
    ) -> None:
        """Create a reader that passes remarks for the user to `note`. Raises CommandFailed."""
        self._options = options
        self._fields = fields
        self._notify_user = note
        self._utf8_converter = Utf8Converter(options.encoding)
        self._delimiter = options.delimiter
        self._partial_line = bytearray()
        """The start of a line whose end has not arrived."""
        self._first_lines: list[bytes] = []
        """The CSV table's first lines, which are buffered until there are enough to detect the delimiter."""
        self._row_splitter: CsvRowSplitter | None = None
        self._item_count = 0
        """The number of entries that `feed` has returned so far, which is one per line of input."""
        self._header: list[str] = []
        self._columns: list[tuple[str, CsvColumn]] = []
        """For each CSV column, its JSON member prefix, such as `"price":`, and the converter of its cells.

        The prefix is "" for a column without a name.
        """
        self._required_cell_count = 0
        self._field_indexes: dict[str, int] = {}
        """The index of each column that `--key-field` or `--timestamp-field` names."""
        self._has_seen_repeated_header = False
        self._has_seen_totals_row = False

    def feed(self, block: bytes) -> list[bytes]:
        """Add a block of input, and return the rows that it completes. An empty block ends the input.

        Raises CommandFailed, before any row is returned, if the header or the delimiter is unusable.
        """
        lines = self._split_lines(block)
        length_error = f"it is longer than {LINE_BYTES_MAX} bytes" * (
            len(self._partial_line) > LINE_BYTES_MAX
        )
        self.error = self._utf8_converter.error or length_error
        completed_rows: list[bytes] = []
        if self._row_splitter is None:
            completed_rows, lines = self._find_table_start(
                lines, final=not block or bool(self.error)
            )
        if self._row_splitter is not None:
            rows = self._row_splitter.feed(lines, final=not block)
            if rows and not self._columns:
                self._begin_table(rows, self._item_count + len(completed_rows) + 1)
            completed_rows += rows
            self.error = self.error or self._row_splitter.error
        if not (block or self._columns or self.error):
            self._notify_user("the input is empty: it has no header and no rows")
        self._item_count += len(completed_rows)
        return completed_rows

    def _split_lines(self, block: bytes) -> list[bytes]:
        data = self._utf8_converter.feed(block)
        if not self._item_count and not self._first_lines:
            first_bytes = bytes(self._partial_line[:8]) + data[:8]
            for magic, format_name in _NON_CSV_SIGNATURES.items():
                if first_bytes.startswith(magic) and not self._options.skip_lines:
                    raise _unusable_input_error(f"the input is not CSV: it is {format_name}")
        self._partial_line += data
        if block and b"\n" not in data and b"\r" not in data:
            return []
        lines = bytes(self._partial_line).splitlines(keepends=True)
        # A line that ends with \r may get its \n with the next block.
        is_partial = (
            (block or self._utf8_converter.error) and lines and not lines[-1].endswith(b"\n")
        )
        self._partial_line = bytearray(lines.pop() if is_partial else b"")
        return lines

    def _find_table_start(
        self, lines: list[bytes], *, final: bool
    ) -> tuple[list[bytes], list[bytes]]:
        """Skip the lines above the CSV table, and detect the delimiter once enough lines have arrived.

        Return two lists. The first has `b""` for each skipped line, which keeps line numbers right. The
        second has the table's first lines, or is empty while more input is needed.
        """
        skipped_lines: list[bytes] = []
        for line in lines:
            if self._first_lines:
                self._first_lines.append(line)
                continue
            if delimiter_match := _DELIMITER_LINE.fullmatch(line):
                self._delimiter = self._delimiter or delimiter_match[1].decode("latin-1")
            elif self._item_count + len(skipped_lines) >= self._options.skip_lines and line.strip(
                b' ,;"\t\r\n'
            ):
                self._first_lines.append(line)
                continue
            skipped_lines.append(b"")
        if not self._first_lines or (len(self._first_lines) < DETECTION_LINES_MIN and not final):
            return skipped_lines, []
        first_lines = self._first_lines
        self._first_lines = []
        try:
            self._row_splitter = CsvRowSplitter(
                self._delimiter or detect_delimiter(first_lines[:SAMPLE_LINES])
            )
        except LineUnreadable as error:
            raise _unusable_input_error(
                f"line {self._item_count + len(skipped_lines) + 1}: {error}"
            ) from None
        return skipped_lines, first_lines

    def _begin_table(self, rows: list[bytes], first_line_number: int) -> None:
        """Set up the columns from the table's first rows, and replace the header row by an empty one.

        `first_line_number` is the line number of the first row.
        """
        assert self._row_splitter is not None
        sample_rows: list[tuple[int, list[str]]] = []
        for line_number, row in enumerate(rows[:SAMPLE_ROWS], first_line_number):
            with suppress(LineUnreadable):  # `parse` reports a bad row later.
                if any(cells := self._row_splitter.split_cells(row)):
                    sample_rows.append((line_number, cells))
        names_source = "--columns"
        try:
            if self._options.columns is not None:
                names = list(self._options.columns)
            else:
                names_source = f"the header on line {first_line_number}"
                self._header = self._row_splitter.split_cells(rows[0])
                rows[0] = b""
                names = self._header_names(sample_rows[1:SAMPLE_LINES])
            self._make_columns(names)
        except LineUnreadable as error:
            raise _unusable_input_error(f"{names_source} cannot be used: {error}") from None
        for _, cells in sample_rows:
            for (_, column), cell in zip(self._columns, cells, strict=False):
                column.infer_decimal_mark(cell)

    def _header_names(self, rows_below: list[tuple[int, list[str]]]) -> list[str]:
        """Return the column names in the header row.

        Raises LineUnreadable if that row looks like a title or like data.
        """
        names = [" ".join(name.split()) for name in self._header]
        for index, (line_number, cells) in enumerate(rows_below[:-1]):
            is_wider = any(cells[len(names) :]) or not all(names[1 : _used_cell_count(cells)])
            has_same_width = all(
                len(later_cells) == len(cells) for _, later_cells in rows_below[index:]
            )
            if (
                is_wider
                and has_same_width
                and all(cells[1 : _used_cell_count(cells)])
                and not any(map(_NUMBER_OR_DATE.fullmatch, cells))
            ):
                raise LineUnreadable(
                    f"it seems to be a title, and the header seems to be on line {line_number}; if so,"
                    f" give --skip-lines {line_number - 1}"
                )
        no_header_hint = "if the file has no header, name its columns with --columns"
        if _NUMBER_OR_DATE.fullmatch(names[0]):
            raise LineUnreadable(
                f"it begins with {quote_shortened(names[0])}, which looks like data; {no_header_hint} (and pass over"
                " a header of numbers with --skip-lines 1)"
            )
        if numeric_names := [name for name in names if _NUMBER_OR_DATE.fullmatch(name)]:
            self._notify_user(
                f"the header names a column {quote_shortened(numeric_names[0])}; {no_header_hint}"
            )
        if not names[0]:  # pandas and R leave the column of row labels unnamed.
            names[0] = "column_1"
            self._notify_user("the first column has no name, so it is stored as 'column_1'")
        return names

    def _make_columns(self, names: list[str]) -> None:
        assert self._row_splitter is not None
        nonempty_names = [name for name in names if name]
        seen_names: set[str] = set()
        for name in nonempty_names:
            if name.casefold() in seen_names:  # SQL ignores case, too.
                raise LineUnreadable(
                    f"it has the column {quote_shortened(name)} twice; --skip-lines and --columns replace a"
                    " header"
                )
            seen_names.add(name.casefold())
        options = self._options
        types_by_column_name = {
            find_field_name(name, nonempty_names): column_type
            for name, column_type in options.types.items()
        }
        self._field_indexes = {
            name: names.index(find_field_name(name, nonempty_names)) for name in self._fields.names
        }
        self._required_cell_count = _used_cell_count(names)
        for name in names:
            column = CsvColumn(
                name,
                types_by_column_name.get(name),
                delimiter=self._row_splitter.delimiter,
                decimal_mark=options.decimal_mark,
                note=self._notify_user,
            )
            self._columns.append((name and f"{json_string(name)}:", column))

    def parse(self, item: bytes) -> ParsedRecord | None:
        """Convert a CSV row to a record. Return None for a blank row or a repeated header.

        Raises LineUnreadable.
        """
        if not item:
            return None
        assert self._row_splitter is not None
        cells = self._row_splitter.split_cells(item)
        if not any(cells):
            return None
        if cells == self._header:
            if not self._has_seen_repeated_header:
                self._has_seen_repeated_header = True
                self._notify_user(
                    "a row repeats the header, as in joined files; such rows are not stored"
                )
            return None
        if len(cells) != len(self._columns):
            self._check_width(cells)
        if _TOTALS_LABEL.fullmatch(cells[0]) and not self._has_seen_totals_row:
            self._has_seen_totals_row = True
            self._notify_user(f"a row begins with {cells[0]!r}; it is stored like any other row")
        json_members = []
        null_marker = self._options.null
        for index, ((name, column), cell) in enumerate(zip(self._columns, cells, strict=False)):
            if not name:
                if cell:
                    raise LineUnreadable(
                        f"it has {quote_shortened(cell)} in column {index + 1}, which has no name; --skip-lines"
                        " passes over a title, and --columns names the columns"
                    )
            elif not cell or cell == null_marker:
                cells[index] = ""
                json_members.append(f"{name}null")
            elif cell[0] == "=" and (
                forced_text_match := _SPREADSHEET_TEXT_FORMULA.fullmatch(cell)
            ):
                cells[index] = forced_text_match[1]
                json_members.append(name + json_string(forced_text_match[1]))
            else:
                json_members.append(name + column.cell_to_json(cell))
        value = f"{{{','.join(json_members)}}}".encode()
        return self._fields.record(value, lambda name: cells[self._field_indexes[name]] or None)

    def _check_width(self, cells: list[str]) -> None:
        """Raise LineUnreadable if a row has too few cells, or has content beyond the last column."""
        assert self._row_splitter is not None
        if len(cells) < self._required_cell_count:
            advice = "the row may be cut off, or be a remark below the table"
        elif any(cells[len(self._columns) :]):
            advice = (
                f"a cell that holds {self._row_splitter.delimiter!r} needs quotes, and --skip-lines passes"
                " over a title"
            )
        else:
            return
        names = quote_names([column.name for name, column in self._columns if name])
        raise LineUnreadable(
            f"it has {format_count(len(cells), 'cell')}, but the table has"
            f" {format_count(self._required_cell_count, 'column')} ({names}); {advice}"
        )


def _used_cell_count(cells: Sequence[str]) -> int:
    """Return the number of cells without the empty ones at the end."""
    return max((index + 1 for index, cell in enumerate(cells) if cell), default=0)


def _unusable_input_error(reason: str) -> CommandFailed:
    return CommandFailed(f"{reason}; nothing was stored", EXIT_USAGE)
