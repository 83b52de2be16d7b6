"""Prints the rows of a query as a table, CSV or JSON."""

from __future__ import annotations

import csv
import io
import json
import sys
from collections.abc import Sequence

from streamlog.cli.escaping import escape_multiline_text
from streamlog.cli.output import align_columns
from streamlog.model.csv_escaping import escape_csv_cell


def print_rows(
    names: Sequence[str], rows: Sequence[Sequence[str | None]], is_first: bool, *, output: str
) -> None:
    """Print one batch of a query's result rows. `is_first` adds the column names to a table or CSV."""
    text_buffer = io.StringIO()
    lines = [names, *rows] if is_first else rows
    if output == "json":
        keys = _unique_json_keys(names)
        for row in rows:
            json_members = [f"{key}:{cell or 'null'}" for key, cell in zip(keys, row, strict=True)]
            # A cell of the type JSON keeps the line breaks between its tokens.
            text_buffer.write(f"{{{','.join(json_members)}}}".replace("\n", " ") + "\n")
    elif output == "csv":
        csv.writer(text_buffer).writerows(map(escape_csv_cell, line) for line in lines)
    elif output == "raw-csv":
        csv.writer(text_buffer).writerows(lines)
    elif names[-1] == "explain_value":  # The value is a drawing of the query plan.
        text_buffer.writelines(f"{row[-1]}\n" for row in rows)
    else:
        cells = (["-" if cell is None else cell for cell in line] for line in lines)
        text_buffer.write(align_columns(zip(*cells, strict=True)) + "\n")
    output_text = text_buffer.getvalue()
    if sys.stdout.isatty():
        output_text = escape_multiline_text(output_text.replace("\r\n", "\n"))
    sys.stdout.write(output_text)
    sys.stdout.flush()


def _unique_json_keys(column_names: Sequence[str]) -> list[str]:
    """Return a unique, quoted JSON key for each column, because JSON parsers drop duplicate keys."""
    unique_keys: list[str] = []
    for name in column_names:
        key = name
        suffix_number = 0
        while key in unique_keys or (suffix_number and key in column_names):
            suffix_number += 1
            key = f"{name}_{suffix_number}"
        unique_keys.append(key)
    return [json.dumps(key, ensure_ascii=False) for key in unique_keys]
