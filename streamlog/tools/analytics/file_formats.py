"""Encodes record batches as bytes that can be appended to an export.

A Parquet file cannot be appended to, and is unreadable without its footer. So its batches are kept
as a series of compressed Arrow streams, and are converted when all have been written.
"""

from __future__ import annotations

import base64
import json
import math
from collections.abc import Iterator
from datetime import date, time
from decimal import Decimal
from pathlib import Path
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv

from streamlog.client.arrow.batches import RECORD_SCHEMA
from streamlog.client.arrow.values import column_names
from streamlog.client.arrow.widening import replace_leaf_types
from streamlog.model.csv_escaping import (
    CSV_ESCAPE_PREFIX,
    FORMULA_PATTERN,
    NUMBER_PATTERN,
    escape_csv_cell,
)
from streamlog.model.text import bytes_as_json_field

ROW_GROUP_BYTES: Final = 64 * 1024 * 1024
"""The size of a Parquet row group, measured in memory."""
_TEXT_FORMAT_COLUMNS: Final = ("timestamp_ms", "key_encoding", "invalid_value_encoding")
"""The columns that only the text formats have. Fields of values must not take these names."""


def encode(batch: pa.RecordBatch, file_format: str, *, is_first: bool) -> bytes:
    """Encode an Arrow batch in the file format, as bytes to append to the export's data file."""
    sink = pa.BufferOutputStream()
    if file_format == "parquet":
        options = pa.ipc.IpcWriteOptions(compression="zstd")
        with pa.ipc.new_stream(sink, batch.schema, options=options) as writer:
            writer.write_batch(batch)
    elif file_format in ("csv", "raw-csv"):
        table = pa.table(
            {name: _flatten_for_csv(name, column) for name, column in _text_columns(batch)}
        )
        if file_format == "csv":
            table = pa.table(
                list(map(_escape_csv_formulas, table.columns)),
                list(map(escape_csv_cell, table.column_names)),
            )
        pyarrow.csv.write_csv(table, sink, pyarrow.csv.WriteOptions(include_header=is_first))
    else:
        sink.write("".join(_batch_as_json_lines(batch)).encode())
    return bytes(sink.getvalue())


def read_row_groups(streams_path: Path) -> Iterator[pa.Table]:
    """Read the Arrow streams that `encode` wrote, and yield them as tables of about ROW_GROUP_BYTES."""
    with pa.OSFile(str(streams_path)) as file:
        while file.tell() < file.size():
            tables = []
            size_bytes = 0
            while file.tell() < file.size() and size_bytes < ROW_GROUP_BYTES:
                tables.append(pa.ipc.open_stream(file).read_all())
                size_bytes += tables[-1].nbytes
            yield pa.concat_tables(tables)


def _text_columns(batch: pa.RecordBatch) -> Iterator[tuple[str, pa.Array]]:
    """Yield a batch's columns by name, with keys and values as text, as `consume -o json` prints them.

    Bytes that are not UTF-8 become base64, and an additional `NAME_encoding` column marks them.
    """
    binary_column_names = ("key", "value" if batch.schema == RECORD_SCHEMA else "invalid_value")
    for name, column in zip(
        column_names(batch.schema.names, _TEXT_FORMAT_COLUMNS), batch.columns, strict=True
    ):
        if name not in binary_column_names:
            yield name, column
            continue
        try:
            texts, encodings = column.cast(pa.string()), pa.nulls(len(column), pa.string())
        except pa.ArrowInvalid:
            struct_type = pa.struct({name: pa.string(), f"{name}_encoding": pa.string()})
            texts, encodings = pa.array(
                [bytes_as_json_field(name, value) for value in column.to_pylist()], struct_type
            ).flatten()
        yield name, texts
        yield f"{name}_encoding", encodings


def _batch_as_json_lines(batch: pa.RecordBatch) -> Iterator[str]:
    columns = {}
    for name, column in _text_columns(batch):
        if name == "timestamp":
            name = "timestamp_ms"
            column = column.cast(pa.int64())
        columns[name] = _to_json_values(name, column)
    for row in zip(*columns.values(), strict=True):
        yield _encode_json_text(dict(zip(columns, row, strict=True))) + "\n"


def _flatten_for_csv(name: str, column: pa.Array) -> pa.Array:
    """Convert nested values and bytes to text, because CSV has neither."""
    if pa.types.is_nested(column.type):
        return pa.array(
            [
                value if value is None else _encode_json_text(value) if value else "[]"
                for value in _to_json_values(name, column)
            ],
            pa.string(),
        )
    return (
        pa.array(_to_json_values(name, column), pa.string())
        if column.type == pa.binary()
        else column
    )


def _escape_csv_formulas(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Escape the cells of a column that a spreadsheet would run as formulas."""
    if column.type != pa.string():
        return column
    is_formula = pc.match_substring_regex(column, FORMULA_PATTERN)
    if not pc.any(is_formula).as_py():
        return column
    is_formula = pc.and_not(is_formula, pc.match_substring_regex(column, NUMBER_PATTERN))
    return pc.if_else(
        is_formula, pc.binary_join_element_wise(CSV_ESCAPE_PREFIX, column, ""), column
    )


def _to_json_values(name: str, column: pa.Array) -> list[object]:
    """Return a column as values that JSON can represent."""
    if (target_type := replace_leaf_types(column.type, _without_nanoseconds)) != column.type:
        column = column.cast(target_type)
    values: list[Any] = column.to_pylist()
    if name == "headers":
        return [
            headers
            and [header | bytes_as_json_field("value", header["value"]) for header in headers]
            for headers in values
        ]
    if column.type == pa.string() or pa.types.is_integer(column.type):
        return values
    return list(map(_json_value, values))


def _without_nanoseconds(data_type: pa.DataType) -> pa.DataType:
    """Replace timestamps in nanoseconds by integers, because Python's times cannot hold them."""
    return pa.int64() if pa.types.is_timestamp(data_type) and data_type.unit == "ns" else data_type


def _json_value(value: object) -> object:
    """Convert bytes, times, decimals, NaN and infinities to strings, as protobuf's JSON does."""
    match value:
        case dict():
            return {name: _json_value(field_value) for name, field_value in value.items()}
        case list() | tuple():
            return list(map(_json_value, value))
        case bytes():
            return base64.b64encode(value).decode()
        case date() | time():
            return value.isoformat()
        case Decimal():
            return format(value, "f")
        case float() if not math.isfinite(value):
            return _encode_json_text(value)
        case _:
            return value


_encode_json_text: Final = json.JSONEncoder(ensure_ascii=False).encode
