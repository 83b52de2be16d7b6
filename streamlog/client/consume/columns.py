"""Decodes a stored batch into columns with the memory layout of Apache Arrow.

The buffers hold numbers in this machine's byte order, and Arrow uses them without a copy. The
layout is from Arrow's columnar format, "Validity bitmaps" and "Variable-size Binary Layout".
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

import zstandard

from streamlog.client import compiled
from streamlog.client.consume.decoding import (
    base_offset_and_timestamp,
    corrupt_batch_error,
    decompress_records,
    parse_records,
)
from streamlog.client.records import ConsumerRecord
from streamlog.model.batch import CONTROL
from streamlog.model.record_set import MalformedPayload
from streamlog.v1.batch_pb2 import RecordBatch


class BinaryColumn(NamedTuple):
    """A column of byte strings. Element i is `data[offsets[i] : offsets[i + 1]]`."""

    length: int
    validity: bytes | None
    """One bit per element, lowest bit first, where 0 means null. It is None if nothing is null."""
    offsets: bytes
    """`length + 1` int32 values."""
    data: bytes


class Columns(NamedTuple):
    """The records of one batch, as columns."""

    length: int
    offsets: bytes
    """The records' offsets, as int64 values."""
    timestamps_ms: bytes
    """The records' timestamps, as int64 values."""
    keys: BinaryColumn
    values: BinaryColumn
    header_offsets: bytes
    """`length + 1` int32 indexes of each record's first header in `header_names` and `header_values`."""
    header_names: BinaryColumn
    """The names of all headers. They are valid UTF-8 and never null."""
    header_values: BinaryColumn


def decode_columns(
    batch: RecordBatch, topic: str, decompressor: zstandard.ZstdDecompressor
) -> Columns:
    """Verify the checksum, and decode all records. A control batch has none. Raises DataCorrupt."""
    if batch.format_and_flags & CONTROL:
        return _to_columns([])
    serialized_records = decompress_records(batch, topic, decompressor)
    if compiled.codec is not None:
        fields = compiled.codec.decode_columns(serialized_records, base_offset_and_timestamp(batch))
        if fields is not None:
            return Columns._make(
                BinaryColumn._make(column) if isinstance(column, tuple) else column
                for column in fields
            )
    try:
        return _to_columns(parse_records(batch, topic, serialized_records))
    except OverflowError:
        error = MalformedPayload("a record's offset or timestamp does not fit in 64 bits")
        raise corrupt_batch_error(batch, topic, error) from None


def _to_columns(records: Sequence[ConsumerRecord]) -> Columns:
    headers = [header for record in records for header in record.headers]
    return Columns(
        len(records),
        array("q", [record.offset for record in records]).tobytes(),
        array("q", [record.timestamp_ms for record in records]).tobytes(),
        _binary_column([record.key for record in records]),
        _binary_column([record.value for record in records]),
        _cumulative_offsets([len(record.headers) for record in records]),
        _binary_column([name.encode() for name, _ in headers]),
        _binary_column([value for _, value in headers]),
    )


def _binary_column(values: Sequence[bytes | None]) -> BinaryColumn:
    validity = None
    if None in values:
        validity_bits = "".join(["0" if value is None else "1" for value in reversed(values)])
        validity = int(validity_bits, 2).to_bytes((len(values) + 7) // 8, "little")
    parts = [value or b"" for value in values]
    return BinaryColumn(
        len(values), validity, _cumulative_offsets(map(len, parts)), b"".join(parts)
    )


def _cumulative_offsets(lengths: Iterable[int]) -> bytes:
    return array("i", accumulate(lengths, initial=0)).tobytes()
