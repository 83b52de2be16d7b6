"""Finds the rows and cells of CSV (RFC 4180), in the dialects that spreadsheets write.

The module `csv` is not used for three reasons. It pulls its input, while ours arrives block by
block. It cannot continue after a bad row, which `--from-line` needs. It also does not say whether a
cell was in quotes, and only spaces outside of quotes are padding.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from streamlog.tools.record_formats.input_lines import LINE_BYTES_MAX
from streamlog.tools.record_formats.parser import LineUnreadable

DELIMITERS: Final = (",", ";", "\t", "|")
_QUOTED: Final = re.compile(r'"[^"]*"?')


class CsvRowSplitter:
    """Groups the lines of CSV input into rows, since a quoted cell may contain line breaks.

    Invariant: `feed` returns one entry per line. A row's first line gives the whole row, and its
    further lines give empty entries. So an entry's number is the line on which an editor shows the row.
    """

    def __init__(self, delimiter: str) -> None:
        """Split at the given delimiter, which is one character."""
        self.delimiter = delimiter
        self.error = ""
        """Why the input cannot be read beyond the last returned row, or ""."""
        escaped_delimiter = re.escape(delimiter)
        # A quote opens a cell only at the cell's start: 5" is an ordinary text.
        self._find_closing_quotes = re.compile(
            rf'(?:^|{escaped_delimiter}) *"[^"]*(?:""[^"]*)*("?)'.encode()
        ).findall
        self._match_cell = re.compile(
            rf'(?: *"([^"]*(?:""[^"]*)*)" *|(?! *")([^{escaped_delimiter}]*))({escaped_delimiter}|\Z)'
        ).match
        self._unclosed_lines: list[bytes] = []
        """The lines of a row whose quote is not closed yet."""
        self._unclosed_bytes = 0

    def feed(self, lines: Sequence[bytes], *, final: bool) -> list[bytes]:
        """Add lines, including their line endings, and return the rows that they complete."""
        rows: list[bytes] = []
        for line in lines:
            if self._unclosed_lines:
                is_quote_open = b"" in self._find_closing_quotes(b'"' + line)
            else:
                is_quote_open = b'"' in line and b"" in self._find_closing_quotes(line)
            if is_quote_open:
                self._unclosed_lines.append(line)
                self._unclosed_bytes += len(line)
            elif self._unclosed_lines:
                rows += [
                    b"".join([*self._unclosed_lines, line.rstrip(b"\r\n")]),
                    *[b""] * len(self._unclosed_lines),
                ]
                self._unclosed_lines = []
                self._unclosed_bytes = 0
            else:
                rows.append(line.rstrip(b"\r\n"))
        if self._unclosed_lines and (final or self._unclosed_bytes > LINE_BYTES_MAX):
            self.error = 'a quote (") that opens one of its cells is never closed'
        return rows

    def split_cells(self, row: bytes) -> list[str]:
        """Return the texts of a row's cells, without quotes and padding. Raises LineUnreadable."""
        try:
            # Joined files have a byte-order mark in the middle, and DOS ends a file with Ctrl-Z.
            text = row.decode().removeprefix("\ufeff").removesuffix("\x1a")
        except UnicodeDecodeError as error:
            raise LineUnreadable(
                f"its byte 0x{row[error.start]:02x} is not UTF-8; name the file's encoding, such as"
                " --encoding windows-1252 for CSV from Excel in western Europe and America"
            ) from None
        if '"' not in text:
            return [cell.strip() for cell in text.split(self.delimiter)]
        cells: list[str] = []
        position = 0
        while match := self._match_cell(text, position):
            quoted_cell, unquoted_cell, delimiter = match.groups()
            cells.append(
                unquoted_cell.strip() if quoted_cell is None else quoted_cell.replace('""', '"')
            )
            if not delimiter:
                return cells
            position = match.end()
        raise LineUnreadable(
            f"its cell {len(cells) + 1} has text after the closing quote; a quote inside a cell is"
            ' written twice (""), not as \\"'
        )


def detect_delimiter(lines: Sequence[bytes]) -> str:
    """Detect the delimiter from the first lines. Raises LineUnreadable if several fit."""
    text = _QUOTED.sub("", b"".join(lines).decode(errors="replace"))
    header, *rows = [row for row in re.split("[\r\n]", text) if row.strip()] or [""]
    candidates = [delimiter for delimiter in DELIMITERS if delimiter in header]
    if not candidates:  # There is a single column, or this line is a title above the table.
        last_rows = rows[-2:]
        return next(
            (
                delimiter
                for delimiter in ";\t|"
                if last_rows and all(delimiter in row for row in last_rows)
            ),
            ",",
        )
    consistent_delimiters = [
        delimiter
        for delimiter in candidates
        if all(row.count(delimiter) == header.count(delimiter) for row in rows)
    ]
    if len(candidates) > 1 and len(consistent_delimiters) != 1:
        raise LineUnreadable(
            f"it could be separated by {' or '.join(map(repr, candidates))}; choose with --delimiter"
        )
    return consistent_delimiters[0] if len(candidates) > 1 else candidates[0]
