"""From stored batches to an Arrow record batch, with keys and values as bytes."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import groupby
from typing import Final

import pyarrow as pa
import zstandard

from streamlog.client.consume.columns import BinaryColumn, decode_columns
from streamlog.client.consume.decoding import decode_records
from streamlog.client.scan import BatchSlice
from streamlog.model.record_set import new_decompressor

SMALL_BATCH_RECORDS: Final = 32
"""For fewer records, Python objects cost less than a set of arrays."""

_TIMESTAMP: Final = pa.timestamp("ms", "UTC")
_HEADER: Final = pa.struct({"name": pa.string(), "value": pa.binary()})
_HEADERS: Final = pa.list_(_HEADER)
SCHEMA: Final = pa.schema(
    {
        "topic": pa.string(),
        "partition": pa.int32(),
        "offset": pa.int64(),
        "timestamp": _TIMESTAMP,
        "key": pa.binary(),
        "value": pa.binary(),
        "headers": _HEADERS,
    }
)
"""In the order of `ConsumerRecord`."""
_RECORD: Final = pa.struct(SCHEMA)


def record_batch(slices: Sequence[BatchSlice]) -> pa.RecordBatch:
    """The wanted records of all, in order. Raises DataCorrupt."""
    decompressor = new_decompressor()
    parts = [pa.nulls(0, _RECORD)]
    for small, run in groupby(slices, lambda each: each.batch.record_count < SMALL_BATCH_RECORDS):
        if small:
            records = [
                record
                for topic, batch, start, end in run
                for record in decode_records(batch, topic, start, decompressor)
                if record.offset < end
            ]
            parts.append(pa.array(records, _RECORD))
        else:
            parts += [_records(each, decompressor) for each in run]
    return pa.RecordBatch.from_struct_array(pa.concat_arrays(parts))


def table_of(batches: Sequence[pa.RecordBatch]) -> pa.Table:
    """Of at least one, without a copy."""
    return pa.Table.from_batches(batches)


def _records(wanted: BatchSlice, decompressor: zstandard.ZstdDecompressor) -> pa.StructArray:
    columns = decode_columns(wanted.batch, wanted.topic, decompressor)
    length = columns.length
    header_fields = [
        _binary(pa.string(), columns.header_names),
        _binary(pa.binary(), columns.header_values),
    ]
    headers = _array(_HEADER, columns.header_names.length, None, children=header_fields)
    fields = [
        pa.repeat(pa.scalar(wanted.topic, pa.string()), length),
        pa.repeat(pa.scalar(wanted.batch.partition, pa.int32()), length),
        _array(pa.int64(), length, None, columns.offsets),
        _array(_TIMESTAMP, length, None, columns.timestamps_ms),
        _binary(pa.binary(), columns.keys),
        _binary(pa.binary(), columns.values),
        _array(_HEADERS, length, None, columns.header_offsets, children=[headers]),
    ]
    offsets = memoryview(columns.offsets).cast("q")
    first, end = bisect_left(offsets, wanted.start), bisect_left(offsets, wanted.end)
    return _array(_RECORD, length, None, children=fields).slice(first, end - first)


def _binary(kind: pa.DataType, column: BinaryColumn) -> pa.Array:
    return _array(kind, column.length, column.validity, column.offsets, column.data)


def _array(
    kind: pa.DataType, length: int, *buffers: bytes | None, children: Sequence[pa.Array] = ()
) -> pa.Array:
    wrapped = [None if each is None else pa.py_buffer(each) for each in buffers]
    return pa.Array.from_buffers(kind, length, wrapped, children=children)
