"""How commands print what they found: a table for people, JSON for programs, from the same rows.

A row holds what programs get: plain values, with the unit at the end of the name (`size_bytes`,
`lag_seconds`, `committed_at_ms`). People read the same value with its unit in the cell. Where they
shall read something else, the value is a `Cell`, and columns that only programs need are left out of
the table by naming the others.

A table is never cut to the width of the terminal: `streamlog topic list | grep` sees whole names.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum
from typing import Annotated, Any, Final

import typer

from streamlog.cli.escaping import printable, printable_lines

# The doctor shares these; commands take all their wording from here.
from streamlog.model.text import counted as counted  # noqa: PLC0414
from streamlog.model.text import duration_text as duration_text  # noqa: PLC0414
from streamlog.model.text import size_text as size_text  # noqa: PLC0414

PARTITIONS_NAMED_MAX: Final = 8
"""Of one topic, in one cell."""

Row = Mapping[str, Any]


class Output(StrEnum):
    """Forms of output."""

    TABLE = "table"
    JSON = "json"


OutputOption = Annotated[
    Output, typer.Option("--output", "-o", help="Print a table, or JSON for programs.")
]


@dataclass(frozen=True, slots=True)
class Cell:
    """A value that people read in other words than programs."""

    value: Any
    """In JSON."""
    text: Any
    """In a table."""


def echo(text: str, *, err: bool = False, nl: bool = True) -> None:
    """Print lines that may quote what others wrote: names, records, errors."""
    typer.echo(printable_lines(text), err=err, nl=nl)


def note(text: str) -> None:
    """Print a remark on standard error."""
    echo(f"note: {text}", err=True)


def show(
    rows: Sequence[Row], output: Output, *, none: str, columns: Sequence[str] | None = None
) -> None:
    """Print rows of the same columns.

    Args:
        rows: what programs get.
        output: form.
        none: what people read when there are no rows.
        columns: of the table; default: all.
    """
    if output is Output.JSON:
        show_json(rows)
    else:
        echo(table(rows, columns) if rows else none)


def say(text: str, content: Any, output: Output) -> None:
    """Print a text for people, or the same content for programs."""
    if output is Output.JSON:
        show_json(content)
    else:
        echo(text)


def show_json(content: Any) -> None:
    """Print one JSON document."""
    typer.echo(json.dumps(content, indent=2, default=_value))


def json_line(content: Any) -> str:
    """One JSON document in one line, for output that goes on."""
    return json.dumps(content, separators=(",", ":"), default=_value)


def table(rows: Sequence[Row], columns: Sequence[str] | None = None) -> str:
    """Each column as wide as its widest value; at least one row. Default: all columns."""
    texts = []
    for name in columns or rows[0]:
        heading, form = _form_of(name)
        texts.append([heading.replace("_", " "), *(_text(row[name], form) for row in rows)])
    return aligned(texts)


def aligned(columns: Iterable[Sequence[str]]) -> str:
    """Columns of texts side by side; a cell stays in its line."""
    texts = []
    for column in columns:
        cells = list(map(printable, column))
        width = max(map(len, cells))
        texts.append([cell.ljust(width) for cell in cells])
    return "\n".join("  ".join(line).rstrip() for line in zip(*texts, strict=True))


def log_words(row: Row) -> str:
    """What people read, for a line in a log: size=1.50MiB lag=4."""
    words = []
    for name, value in row.items():
        heading, form = _form_of(name)
        words.append(f"{heading}={printable(_text(value, form)).replace(' ', '')}")
    return " ".join(words)


def time_text(unix_ms: int) -> str:
    """ISO 8601 in UTC, to the second; empty for 0."""
    if not unix_ms:
        return ""
    return datetime.fromtimestamp(unix_ms / 1_000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def partitions_text(pairs: Iterable[tuple[str, int]]) -> str | None:
    """orders:0,1,2 late:0; None when there are none."""
    by_topic: dict[str, list[int]] = {}
    for topic, partition in pairs:
        by_topic.setdefault(topic, []).append(partition)
    texts = []
    for topic, numbers in by_topic.items():
        shown = ",".join(map(str, numbers[:PARTITIONS_NAMED_MAX]))
        more = len(numbers) - PARTITIONS_NAMED_MAX
        texts.append(f"{topic}:{shown}" + (f"+{more}" if more > 0 else ""))
    return " ".join(texts) or None


_UNITS: Final[Mapping[str, tuple[str, Callable[[Any], str]]]] = {
    "_bytes": ("", size_text),
    "_at_ms": ("", time_text),
    "_ms": ("", duration_text),
    "_seconds": ("_time", lambda seconds: duration_text(seconds * 1_000)),
    "_records": ("", str),
}
"""By the end of a column's name: what the heading has instead, and how people read the values."""


_HEADINGS: Final = {"let_go": "deleted", "positions": "offsets"}
"""Today's words, where programs know an older name."""


def _form_of(name: str) -> tuple[str, Callable[[Any], str]]:
    for unit, (instead, form) in _UNITS.items():
        if name.endswith(unit):
            return name.removesuffix(unit) + instead, form
    return _HEADINGS.get(name, name), str


def _text(value: object, form: Callable[[Any], str] = str) -> str:
    match value:
        case Cell():
            return _text(value.text)
        case None:
            return "-"
        case bool():
            return "yes" if value else "NO"
        case list() | tuple():
            return ",".join(map(str, value))
        case str():
            return value
        case _:
            return form(value)


def _value(cell: object) -> Any:
    """What JSON does not know."""
    if isinstance(cell, Cell):
        return cell.value
    raise TypeError(f"{type(cell).__name__} has no form in JSON")
