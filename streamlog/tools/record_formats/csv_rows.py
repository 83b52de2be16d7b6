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
        escaped = re.escape(delimiter)
        # A quote opens a cell only at the cell's start: 5" is an ordinary text.
        self._find_closing_quotes = re.compile(
            rf'(?:^|{escaped}) *"[^"]*(?:""[^"]*)*("?)'.encode()
        ).findall
        self._match_cell = re.compile(
            rf'(?: *"([^"]*(?:""[^"]*)*)" *|(?! *")([^{escaped}]*))({escaped}|\Z)'
        ).match
        self._unclosed_lines: list[bytes] = []
        """The lines of a row whose quote is not closed yet."""
        self._unclosed_bytes = 0

    def feed(self, lines: Sequence[bytes], *, final: bool) -> list[bytes]:
        """Add lines, including their line endings, and return the rows that they complete."""
        items: list[bytes] = []
        for line in lines:
            if self._unclosed_lines:
                is_open = b"" in self._find_closing_quotes(b'"' + line)
            else:
                is_open = b'"' in line and b"" in self._find_closing_quotes(line)
            if is_open:
                self._unclosed_lines.append(line)
                self._unclosed_bytes += len(line)
            elif self._unclosed_lines:
                items += [
                    b"".join([*self._unclosed_lines, line.rstrip(b"\r\n")]),
                    *[b""] * len(self._unclosed_lines),
                ]
                self._unclosed_lines = []
                self._unclosed_bytes = 0
            else:
                items.append(line.rstrip(b"\r\n"))
        if self._unclosed_lines and (final or self._unclosed_bytes > LINE_BYTES_MAX):
            self.error = 'a quote (") that opens one of its cells is never closed'
        return items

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
            quoted, bare, delimiter = match.groups()
            cells.append(bare.strip() if quoted is None else quoted.replace('""', '"'))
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
    found = [each for each in DELIMITERS if each in header]
    if not found:  # There is a single column, or this line is a title above the table.
        last = rows[-2:]
        return next((each for each in ";\t|" if last and all(each in row for row in last)), ",")
    fitting = [each for each in found if all(row.count(each) == header.count(each) for row in rows)]
    if len(found) > 1 and len(fitting) != 1:
        raise LineUnreadable(
            f"it could be separated by {' or '.join(map(repr, found))}; choose with --delimiter"
        )
    return fitting[0] if len(found) > 1 else found[0]
