"""Prints the results of commands as a table or as JSON, from the same rows.

A row holds the plain values that JSON shows. The end of a column's name gives its unit, as in
`size_bytes`, `lag_seconds` and `committed_at_ms`, and a table shows the value with that unit. A
`Cell` gives a value a different text in tables. To keep a column out of the table, list the other
columns.

A table is never truncated to the terminal's width, so `streamlog topic list | grep` sees whole
names.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum
from typing import Annotated, Any, Final

import typer

from streamlog.cli.escaping import escape_multiline_text, printable

# These are shared with the doctor. Commands import them from this module.
from streamlog.model.text import format_count as format_count  # noqa: PLC0414
from streamlog.model.text import format_duration as format_duration  # noqa: PLC0414
from streamlog.model.text import format_size as format_size  # noqa: PLC0414

PARTITIONS_NAMED_MAX: Final = 8
"""The most partition numbers of one topic that a table cell lists. The others are only counted."""

Row = Mapping[str, Any]


class OutputFormat(StrEnum):
    """The output formats of most commands."""

    TABLE = "table"
    JSON = "json"


OutputOption = Annotated[
    OutputFormat, typer.Option("--output", "-o", help="Print a table, or JSON for programs.")
]


@dataclass(frozen=True, slots=True)
class Cell:
    """A field of an output row that has one value for JSON, and another for a table."""

    value: Any
    """The value in JSON."""
    text: Any
    """The value in a table."""


def echo(text: str, *, err: bool = False, nl: bool = True) -> None:
    """Print text with its control characters escaped, because it may quote untrusted data."""
    typer.echo(escape_multiline_text(text), err=err, nl=nl)


def print_note(text: str) -> None:
    """Print a remark on standard error."""
    echo(f"note: {text}", err=True)


def print_rows(
    rows: Sequence[Row], output: OutputFormat, *, none: str, columns: Sequence[str] | None = None
) -> None:
    """Print rows that all have the same columns.

    Args:
        rows: The rows, as JSON shows them.
        output: The output format.
        none: The text that replaces an empty table.
        columns: The columns of the table. The default is all of them.
    """
    if output is OutputFormat.JSON:
        print_json(rows)
    else:
        echo(format_table(rows, columns) if rows else none)


def print_result(text: str, content: Any, output: OutputFormat) -> None:
    """Print `text`, or `content` if the output format is JSON."""
    if output is OutputFormat.JSON:
        print_json(content)
    else:
        echo(text)


def print_json(content: Any) -> None:
    """Print one JSON document."""
    typer.echo(json.dumps(content, indent=2, default=_cell_json_value))


def json_line(content: Any) -> str:
    """Return a JSON document on one line, for streaming output."""
    return json.dumps(content, separators=(",", ":"), default=_cell_json_value)


def format_table(rows: Sequence[Row], columns: Sequence[str] | None = None) -> str:
    """Format at least one row as a table, with all columns unless `columns` is given."""
    column_texts = []
    for name in columns or rows[0]:
        heading, format_value = _heading_and_formatter(name)
        column_texts.append(
            [heading.replace("_", " "), *(_cell_text(row[name], format_value) for row in rows)]
        )
    return align_columns(column_texts)


def align_columns(columns: Iterable[Sequence[str]]) -> str:
    """Align columns of text side by side. Line breaks within a cell are escaped."""
    padded_columns = []
    for column in columns:
        cells = list(map(printable, column))
        width = max(map(len, cells))
        padded_columns.append([cell.ljust(width) for cell in cells])
    return "\n".join("  ".join(line).rstrip() for line in zip(*padded_columns, strict=True))


def format_log_fields(row: Row) -> str:
    """Format a row for a log line, as in `size=1.50MiB lag=4`."""
    field_texts = []
    for name, value in row.items():
        heading, format_value = _heading_and_formatter(name)
        field_texts.append(
            f"{heading}={printable(_cell_text(value, format_value)).replace(' ', '')}"
        )
    return " ".join(field_texts)


def format_utc_time(unix_ms: int) -> str:
    """Format a time as ISO 8601 in UTC, to the second. The time 0 gives an empty string."""
    if not unix_ms:
        return ""
    return datetime.fromtimestamp(unix_ms / 1_000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def format_partition_list(partition_keys: Iterable[tuple[str, int]]) -> str | None:
    """Format partitions as in `orders:0,1,2 late:0`, or return None if there are none."""
    numbers_by_topic: dict[str, list[int]] = {}
    for topic, partition in partition_keys:
        numbers_by_topic.setdefault(topic, []).append(partition)
    texts = []
    for topic, numbers in numbers_by_topic.items():
        numbers_text = ",".join(map(str, numbers[:PARTITIONS_NAMED_MAX]))
        omitted_count = len(numbers) - PARTITIONS_NAMED_MAX
        texts.append(f"{topic}:{numbers_text}" + (f"+{omitted_count}" if omitted_count > 0 else ""))
    return " ".join(texts) or None


_UNIT_FORMATS: Final[Mapping[str, tuple[str, Callable[[Any], str]]]] = {
    "_bytes": ("", format_size),
    "_at_ms": ("", format_utc_time),
    "_ms": ("", format_duration),
    "_seconds": ("_time", lambda seconds: format_duration(seconds * 1_000)),
    "_records": ("", str),
}
"""Maps the unit at the end of a column's name, such as `_ms`, to how a table shows that column.

Each value holds the text that replaces the suffix in the heading, and the function that formats the
column's values.
"""


_HEADING_OVERRIDES: Final = {"let_go": "deleted", "positions": "offsets"}
"""Table headings for the JSON fields that keep an older name for compatibility."""


def _heading_and_formatter(column_name: str) -> tuple[str, Callable[[Any], str]]:
    """Return a table column's heading, and the function that formats its values.

    Both depend on the unit at the end of the column's name, such as `_ms` or `_bytes`.
    """
    for unit_suffix, (heading_suffix, format_value) in _UNIT_FORMATS.items():
        if column_name.endswith(unit_suffix):
            return column_name.removesuffix(unit_suffix) + heading_suffix, format_value
    return _HEADING_OVERRIDES.get(column_name, column_name), str


def _cell_text(value: object, format_value: Callable[[Any], str] = str) -> str:
    match value:
        case Cell():
            return _cell_text(value.text)
        case None:
            return "-"
        case bool():
            return "yes" if value else "NO"
        case list() | tuple():
            return ",".join(map(str, value))
        case str():
            return value
        case _:
            return format_value(value)


def _cell_json_value(cell: object) -> Any:
    """Convert a `Cell` for `json.dumps`."""
    if isinstance(cell, Cell):
        return cell.value
    raise TypeError(f"{type(cell).__name__} has no form in JSON")
