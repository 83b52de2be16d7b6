"""Parses the file of offsets for `streamlog group reset --from-file`.

A JSON file holds the output of `group describe -o json` or `group reset -o json`, or a list of
objects with `topic`, `partition` and `offset`. Other keys are ignored.

A CSV file holds the output of `group describe -o csv`, or lines of topic,partition,offset. With a
header, the columns may be in any order. Lines that begin with # are comments.

A partition whose offset is null, empty or `-` has no committed offset, and is skipped.
"""

from __future__ import annotations

import csv
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from streamlog.cli.places import OffsetsByPartition
from streamlog.files.small_files import UnusableFile, decode_text
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.csv_escaping import CSV_ESCAPE_PREFIX
from streamlog.model.position_specs import OFFSET_MAX

FILE_BYTES_MAX: Final = 64 * 1024 * 1024
COLUMNS: Final = ("topic", "partition", "offset")
STANDARD_INPUT: Final = "-"


def read_offsets(path: str) -> OffsetsByPartition:
    """Read offsets by topic and partition from a file, or from standard input if `path` is `-`.

    Raises CommandFailed with the location of the problem.
    """
    source_name = "standard input" if path == STANDARD_INPUT else path
    try:
        if path == STANDARD_INPUT:
            data = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)
        else:
            with Path(path).open("rb") as file:
                data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise CommandFailed(f"{source_name}: {error.strerror or error}", EXIT_USAGE) from error
    if len(data) > FILE_BYTES_MAX:
        raise _invalid_file_error(source_name, f"larger than {FILE_BYTES_MAX} bytes")
    try:
        text = decode_text(data)
    except UnusableFile as error:
        raise _invalid_file_error(source_name, f"it {error}") from error
    return parse_offsets(text, source_name)


def parse_offsets(text: str, source_name: str) -> OffsetsByPartition:
    """Parse JSON or CSV text into offsets. `source_name` names the source in error messages."""
    if not text.strip():
        raise _invalid_file_error(source_name, "it is empty")
    is_json = text.lstrip()[0] in "[{"
    offsets_by_partition: OffsetsByPartition = {}
    for row_label, row in (
        _parse_json_rows(text, source_name) if is_json else _parse_csv_rows(text, source_name)
    ):
        partition_key, offset = _parse_row(f"{source_name} {row_label}", row)
        if offset is None:
            continue
        if partition_key in offsets_by_partition:
            raise _invalid_file_error(
                f"{source_name} {row_label}", f"{partition_key[0]}/{partition_key[1]} appears twice"
            )
        offsets_by_partition[partition_key] = offset
    if not offsets_by_partition:
        raise _invalid_file_error(source_name, "it contains no offsets")
    return offsets_by_partition


def _parse_json_rows(text: str, source_name: str) -> Iterator[tuple[str, dict[str, Any]]]:
    try:
        content = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise _invalid_file_error(source_name, f"invalid JSON: {error}") from error
    rows = content.get("partitions") if isinstance(content, dict) else content
    if not isinstance(rows, list):
        raise _invalid_file_error(
            source_name, "neither a list of offsets nor an object with 'partitions'"
        )
    for entry_number, row in enumerate(rows, start=1):
        if not isinstance(row, dict):
            raise _invalid_file_error(f"{source_name} entry {entry_number}", "not an object")
        yield f"entry {entry_number}", row


def _parse_csv_rows(text: str, source_name: str) -> Iterator[tuple[str, dict[str, Any]]]:
    reader = csv.reader(text.splitlines())
    columns: list[str] | None = None
    try:
        for cells in reader:
            line_label = f"line {reader.line_num}"
            if not any(cell.strip() for cell in cells) or cells[0].lstrip().startswith("#"):
                continue
            values = [cell.strip().removeprefix(CSV_ESCAPE_PREFIX) for cell in cells]
            if columns is None:
                columns = [value.lower() for value in values]
                if set(COLUMNS) <= set(columns):
                    continue
                columns = list(COLUMNS)
            if len(values) < len(COLUMNS):
                raise _invalid_file_error(
                    f"{source_name} {line_label}", "expected topic,partition,offset"
                )
            yield line_label, dict(zip(columns, values, strict=False))
    except csv.Error as error:
        raise _invalid_file_error(source_name, f"invalid CSV: {error}") from error


def _parse_row(location: str, row: dict[str, Any]) -> tuple[tuple[str, int], int | None]:
    """Parse a row of the offsets file into ((topic, partition), offset). A missing offset is None."""
    topic = row.get("topic")
    offset = row.get("offset")
    partition = _parse_whole_number(row.get("partition"))
    if not isinstance(topic, str) or not topic:
        raise _invalid_file_error(location, f"the topic is {topic!r}")
    if partition is None:
        raise _invalid_file_error(
            location, f"the partition is {row.get('partition')!r}, which is not a whole number"
        )
    if offset is None or offset in ("", "-"):
        return (topic, partition), None
    parsed_offset = _parse_whole_number(offset)
    if parsed_offset is None or parsed_offset > OFFSET_MAX:
        raise _invalid_file_error(
            location,
            f"the offset is {offset!r}, which is not a whole number from 0 to {OFFSET_MAX}",
        )
    return (topic, partition), parsed_offset


def _parse_whole_number(value: object) -> int | None:
    if isinstance(value, int) and not isinstance(value, bool):
        return value if value >= 0 else None
    if isinstance(value, str) and re.fullmatch(r"[0-9]{1,19}", value):
        return int(value)
    return None


def _invalid_file_error(location: str, problem: str) -> CommandFailed:
    return CommandFailed(f"{location}: {problem}", EXIT_USAGE)
