"""The rows of a query, printed. DuckDB makes the text of its many types."""

from __future__ import annotations

import csv
import io
import json
import sys
from collections.abc import Generator, Sequence
from typing import Final

import duckdb
import pyarrow as pa

from streamlog.cli.escaping import csv_cell, printable_lines
from streamlog.cli.output import aligned

Row = Sequence[str | None]

ROWS_AT_ONCE: Final = 10_000
"""The columns of a table are aligned within so many."""


def text_rows(result: duckdb.DuckDBPyRelation, output: str) -> Generator[list[Row], None, None]:
    """Run the query; each cell is text, or JSON text. Raises duckdb.Error."""
    cells = []
    for number, kind in enumerate(map(str, result.types), 1):
        cell = f"#{number}"  # a name may be there twice
        if kind == "BLOB":
            cell = f"coalesce(try(decode({cell})), {cell}::varchar)"
        elif kind in ("FLOAT", "DOUBLE") and output == "json":  # which has no NaN
            cell = f"if(isfinite({cell}), to_json({cell}), to_json({cell}::varchar))"
        cells.append(f"to_json({cell})" if output == "json" else f"{cell}::varchar")
    try:
        with result.project(", ".join(cells)).to_arrow_reader(ROWS_AT_ONCE) as batches:
            for batch in filter(len, batches):
                yield list(zip(*(column.to_pylist() for column in batch.columns), strict=True))
    except (OSError, pa.ArrowException) as error:  # DuckDB's, as Arrow hands it on
        raise duckdb.Error(str(error)) from None


def print_rows(names: Sequence[str], rows: Sequence[Row], output: str, *, is_first: bool) -> None:
    """Print the next rows of `text_rows`."""
    text = io.StringIO()
    lines = [names, *rows] if is_first else rows
    if output == "json":
        keys = _keys(names)
        for row in rows:
            pairs = [f"{key}:{cell or 'null'}" for key, cell in zip(keys, row, strict=True)]
            # A cell of the type JSON keeps the line breaks between its tokens.
            text.write(f"{{{','.join(pairs)}}}".replace("\n", " ") + "\n")
    elif output == "csv":
        csv.writer(text).writerows(map(csv_cell, line) for line in lines)
    elif output == "raw-csv":
        csv.writer(text).writerows(lines)
    elif names[-1] == "explain_value":  # a drawing
        text.writelines(f"{row[-1]}\n" for row in rows)
    else:
        cells = (["-" if cell is None else cell for cell in line] for line in lines)
        text.write(aligned(zip(*cells, strict=True)) + "\n")
    printed = text.getvalue()
    if sys.stdout.isatty():
        printed = printable_lines(printed.replace("\r\n", "\n"))
    sys.stdout.write(printed)
    sys.stdout.flush()


def _keys(names: Sequence[str]) -> list[str]:
    """In JSON, each once: a reader would keep only the last of two equal ones."""
    unique: list[str] = []
    for name in names:
        key, number = name, 0
        while key in unique or (number and key in names):
            number += 1
            key = f"{name}_{number}"
        unique.append(key)
    return [json.dumps(key, ensure_ascii=False) for key in unique]
