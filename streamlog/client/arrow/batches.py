"""Converts stored batches to an Arrow record batch whose keys and values are bytes."""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from itertools import groupby
from operator import itemgetter
from typing import Final

import pyarrow as pa
import zstandard

from streamlog.client.consume.columns import BinaryColumn, Columns, decode_columns
from streamlog.client.consume.decoding import decode_records
from streamlog.client.scan import BatchSlice
from streamlog.model.record_set import new_decompressor

SMALL_BATCH_RECORDS: Final = 32
"""The record count below which a stored batch is converted to Arrow one record at a time.

For so few records, creating Python objects is cheaper than building an array for each column.
"""

_TIMESTAMP: Final = pa.timestamp("ms", "UTC")
_HEADER_STRUCT_TYPE: Final = pa.struct({"name": pa.string(), "value": pa.binary()})
_HEADER_LIST_TYPE: Final = pa.list_(_HEADER_STRUCT_TYPE)
_NO_HEADERS: Final = pa.nulls(0, _HEADER_STRUCT_TYPE)
_OFFSETS_ONLY_TYPE: Final = pa.list_(pa.null())
RECORD_SCHEMA: Final = pa.schema(
    {
        "topic": pa.string(),
        "partition": pa.int32(),
        "offset": pa.int64(),
        "timestamp": _TIMESTAMP,
        "key": pa.binary(),
        "value": pa.binary(),
        "headers": _HEADER_LIST_TYPE,
    }
)
"""The Arrow columns of undecoded records, in the order of the fields of `ConsumerRecord`."""
_RECORD_STRUCT_TYPE: Final = pa.struct(RECORD_SCHEMA)


def to_record_batch(slices: Sequence[BatchSlice]) -> pa.RecordBatch:
    """Convert one or more slices of stored batches to one Arrow record batch. Raises DataCorrupt.

    The records keep their order.
    """
    decompressor = new_decompressor()
    struct_arrays = [
        (_convert_column_by_column if is_large else _convert_record_by_record)(
            list(consecutive_slices), decompressor
        )
        for is_large, consecutive_slices in groupby(slices, _is_whole_large_batch)
    ]
    return pa.RecordBatch.from_struct_array(
        pa.concat_arrays(struct_arrays) if struct_arrays[1:] else struct_arrays[0]
    )


def table_of(batches: Sequence[pa.RecordBatch]) -> pa.Table:
    """Combine one or more record batches into a table without copying them."""
    return pa.Table.from_batches(batches)


def _is_whole_large_batch(batch_slice: BatchSlice) -> bool:
    _, batch, start_offset, end_offset = batch_slice
    is_whole = start_offset <= batch.base_offset < end_offset - batch.last_offset_delta
    return is_whole and batch.record_count >= SMALL_BATCH_RECORDS


def _convert_record_by_record(
    slices: list[BatchSlice], decompressor: zstandard.ZstdDecompressor
) -> pa.StructArray:
    records = [
        record
        for topic, batch, start_offset, end_offset in slices
        for record in decode_records(batch, topic, start_offset, decompressor)
        if record.offset < end_offset
    ]
    return pa.array(records, _RECORD_STRUCT_TYPE)


def _convert_column_by_column(
    slices: list[BatchSlice], decompressor: zstandard.ZstdDecompressor
) -> pa.StructArray:
    values_builder = _BinaryArrayBuilder(
        sum(batch_slice.batch.uncompressed_bytes for batch_slice in slices)
    )
    topics_and_counts = []
    partitions = []
    offsets = []
    timestamps = []
    keys = []
    headers = []
    for topic, batch, _, _ in slices:
        columns = decode_columns(batch, topic, decompressor)
        topics_and_counts.append((topic, columns.length))
        partitions.append(array("i", [batch.partition]) * columns.length)
        offsets.append(columns.offsets)
        timestamps.append(columns.timestamps_ms)
        keys.append(_binary_array(pa.binary(), columns.keys))
        values_builder.append(columns.values)
        headers.append(_headers_array(columns))
    record_count = sum(count for _, count in topics_and_counts)
    topic_arrays = [
        pa.repeat(pa.scalar(topic, pa.string()), sum(count for _, count in same_topic_counts))
        for topic, same_topic_counts in groupby(topics_and_counts, itemgetter(0))
    ]
    column_arrays = [
        pa.concat_arrays(topic_arrays),
        _array_from_buffers(pa.int32(), record_count, None, b"".join(partitions)),
        _array_from_buffers(pa.int64(), record_count, None, b"".join(offsets)),
        _array_from_buffers(_TIMESTAMP, record_count, None, b"".join(timestamps)),
        pa.concat_arrays(keys),
        values_builder.finish(),
        pa.concat_arrays(headers),
    ]
    return _array_from_buffers(_RECORD_STRUCT_TYPE, record_count, None, children=column_arrays)


class _BinaryArrayBuilder:
    """Builds one Arrow binary array from the binary columns of several batches.

    Each column's bytes are copied as soon as the column is appended. If all columns were kept until the
    end, malloc would return their memory to the kernel after every array. The resulting page faults
    cost as much as decompression.
    """

    def __init__(self, bytes_max: int) -> None:
        self._data = pa.allocate_buffer(bytes_max, resizable=True)
        self._size_bytes = 0
        self._column_layouts: list[pa.ListArray] = []
        """The validity bitmap and value offsets of each appended column, without the values' bytes.

        Each is stored as an Arrow list array whose elements are all null, so that Arrow can join them.
        """

    def append(self, column: BinaryColumn) -> None:
        start = self._size_bytes
        self._size_bytes = self._size_bytes + len(column.data)
        memoryview(self._data).cast("B")[start : self._size_bytes] = column.data
        nulls = _array_from_buffers(pa.null(), len(column.data), None)
        self._column_layouts.append(
            _array_from_buffers(
                _OFFSETS_ONLY_TYPE, column.length, column.validity, column.offsets, children=[nulls]
            )
        )

    def finish(self) -> pa.BinaryArray:
        combined_layout = pa.concat_arrays(self._column_layouts)
        self._data.resize(self._size_bytes, shrink_to_fit=self._size_bytes < self._data.size // 2)
        return pa.Array.from_buffers(
            pa.binary(), len(combined_layout), [*combined_layout.buffers()[:2], self._data]
        )


def _headers_array(columns: Columns) -> pa.ListArray:
    header_structs = _NO_HEADERS
    if columns.header_names.length:
        fields = (
            _binary_array(pa.string(), columns.header_names),
            _binary_array(pa.binary(), columns.header_values),
        )
        header_structs = _array_from_buffers(
            _HEADER_STRUCT_TYPE, columns.header_names.length, None, children=fields
        )
    return _array_from_buffers(
        _HEADER_LIST_TYPE, columns.length, None, columns.header_offsets, children=[header_structs]
    )


def _binary_array(arrow_type: pa.DataType, column: BinaryColumn) -> pa.Array:
    return _array_from_buffers(
        arrow_type, column.length, column.validity, column.offsets, column.data
    )


def _array_from_buffers(
    arrow_type: pa.DataType, length: int, *buffers: bytes | None, children: Sequence[pa.Array] = ()
) -> pa.Array:
    arrow_buffers = [None if buffer is None else pa.py_buffer(buffer) for buffer in buffers]
    return pa.Array.from_buffers(arrow_type, length, arrow_buffers, children=children)
