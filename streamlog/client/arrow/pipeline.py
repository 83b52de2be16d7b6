"""Fetches on the event loop, decodes in threads, and returns the results in fetch order.

Invariant: at most one more chunk than there are threads is being decoded or waiting to be taken.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import AsyncGenerator, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import aclosing
from functools import reduce
from typing import Any, Final, TypeVar

import pyarrow as pa

from streamlog.client.arguments import checked_int
from streamlog.client.arrow import json_types, registered_values
from streamlog.client.arrow.batches import to_record_batch
from streamlog.client.arrow.json_values import infer_type
from streamlog.client.arrow.registered_values import find_schema_ids, load_schemas
from streamlog.client.arrow.values import ArrowLayout, InvalidValue
from streamlog.client.scan import BatchSlice, OffsetRangeScan
from streamlog.client.schemas.cache import SchemaCache

CHUNK_BYTES: Final = 4 * 1024 * 1024
CHUNK_RECORDS: Final = 65_536
CHUNK_BATCHES: Final = 1_024
"""A chunk becomes one record batch. It is full when it reaches any of these three limits. Bytes are
counted uncompressed.
"""
THREADS_MAX: Final = 256
DEFAULT_THREADS_MAX: Final = 8

ResultT = TypeVar("ResultT")


async def read_record_batches(
    scan: OffsetRangeScan, layout: ArrowLayout, cache: SchemaCache, threads: int | None
) -> AsyncGenerator[pa.RecordBatch, None]:
    """Yield the records that `scan` reads as Arrow record batches. Raises ClientError.

    If there are no records, one empty batch is yielded.
    """
    is_empty = True
    if layout.needs_registered_schemas:
        converted = _decode_with_schemas(layout, scan, cache, threads)
    else:
        converted = _map_in_threads(layout.convert_batch, scan, threads)
    async with aclosing(converted) as batches:
        async for batch in batches:
            is_empty = False
            yield batch
    if is_empty:
        yield pa.RecordBatch.from_pylist([], layout.schema)


async def infer_schema(scan: OffsetRangeScan, keep_invalid: bool, threads: int | None) -> pa.Schema:
    """Read all records of `scan`, and return an Arrow schema with every field of their JSON values.

    Raises ClientError, or ValueError if there are too many fields.
    """
    known = pa.struct([])

    def infer(batch: pa.RecordBatch) -> pa.StructType:
        found, invalid = infer_type(batch["value"], known)
        if invalid and not keep_invalid:
            raise InvalidValue(batch, invalid)
        return found

    async with aclosing(_map_in_threads(infer, scan, threads)) as types:
        async for found in types:
            known = json_types.widen_struct(known, found)
    return json_types.to_storable_schema(known)


async def infer_registered_schema(
    scan: OffsetRangeScan, cache: SchemaCache, keep_invalid: bool, threads: int | None
) -> pa.Schema:
    """Read all records of `scan`, and return an Arrow schema with every field of their values.

    The fields come from each value's schema in the registry, or from the value itself if it is plain
    JSON. Raises ClientError, or ValueError if there are too many fields. If no value has a registered
    schema, the result is the same as from `infer_schema`.
    """
    plain = pa.struct([])
    registered: pa.StructType | None = None

    def infer(batch: pa.RecordBatch) -> tuple[pa.RecordBatch, list[int], Any]:
        ids = find_schema_ids(batch["value"])
        return batch, ids, None if ids else ([], *infer_type(batch["value"], plain))

    async with aclosing(_map_in_threads(infer, scan, threads)) as batches:
        async for batch, ids, outcome in batches:
            types, found, invalid = outcome or await asyncio.to_thread(
                registered_values.infer_type, batch["value"], await load_schemas(cache, ids), plain
            )
            if invalid and not keep_invalid:
                raise InvalidValue(batch, invalid)
            plain = json_types.widen_struct(plain, found)
            if types:
                known = pa.struct([]) if registered is None else registered
                registered = await asyncio.to_thread(
                    reduce, registered_values.widen_struct, types, known
                )
    if registered is None:
        return json_types.to_storable_schema(plain)
    return registered_values.merge_into_arrow_schema(registered, plain)


async def _decode_with_schemas(
    layout: ArrowLayout, scan: OffsetRangeScan, cache: SchemaCache, threads: int | None
) -> AsyncGenerator[pa.RecordBatch, None]:
    """Yield the scan's batches, decoded with their registered schemas.

    One batch is converted at a time, because these values are decoded in Python, on one core.
    """
    async with aclosing(
        _map_in_threads(lambda b: (b, find_schema_ids(b["value"])), scan, threads)
    ) as batches:
        async for batch, ids in batches:
            yield await asyncio.to_thread(
                layout.convert_batch, batch, await load_schemas(cache, ids)
            )


async def _map_in_threads(
    function: Callable[[pa.RecordBatch], ResultT], scan: OffsetRangeScan, threads: int | None
) -> AsyncGenerator[ResultT, None]:
    """Apply a function to the scan's record batches in threads, and yield the results in order."""
    if threads is None:
        threads = min(_available_cores(), DEFAULT_THREADS_MAX)
    threads = checked_int("threads", threads, 1, THREADS_MAX)
    pool = ThreadPoolExecutor(threads, "streamlog arrow")
    pending: deque[Future[ResultT]] = deque()
    try:
        async for chunk in _read_in_chunks(scan):
            pending.append(pool.submit(lambda slices: function(to_record_batch(slices)), chunk))
            if len(pending) > threads:
                yield await asyncio.wrap_future(pending.popleft())
        while pending:
            yield await asyncio.wrap_future(pending.popleft())
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


async def _read_in_chunks(scan: OffsetRangeScan) -> AsyncGenerator[list[BatchSlice], None]:
    chunk: list[BatchSlice] = []
    size_bytes = records = 0
    async for each in scan.batch_slices():
        chunk.append(each)
        size_bytes += each.batch.uncompressed_bytes
        records += each.batch.record_count
        if size_bytes >= CHUNK_BYTES or records >= CHUNK_RECORDS or len(chunk) >= CHUNK_BATCHES:
            yield chunk
            chunk = []
            size_bytes = 0
            records = 0
    if chunk:
        yield chunk


def _available_cores() -> int:
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1
