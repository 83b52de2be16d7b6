"""Fetches records on the event loop, converts them to Arrow in threads, and yields them in order.

A *chunk* is a series of stored batches that one thread converts into one Arrow record batch.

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
"""The most stored batches that are converted together into one Arrow record batch.

Such a chunk is also full once it reaches CHUNK_RECORDS records or CHUNK_BYTES uncompressed bytes.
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
        converted_batches = _decode_with_schemas(layout, scan, cache, threads)
    else:
        converted_batches = _map_in_threads(layout.convert_batch, scan, threads)
    async with aclosing(converted_batches) as batches:
        async for batch in batches:
            is_empty = False
            yield batch
    if is_empty:
        yield pa.RecordBatch.from_pylist([], layout.schema)


async def infer_schema(scan: OffsetRangeScan, keep_invalid: bool, threads: int | None) -> pa.Schema:
    """Read all records of `scan`, and return an Arrow schema with every field of their JSON values.

    Raises ClientError, or ValueError if there are too many fields.
    """
    known_type = pa.struct([])

    def infer(batch: pa.RecordBatch) -> pa.StructType:
        batch_type, problems_by_row = infer_type(batch["value"], known_type)
        if problems_by_row and not keep_invalid:
            raise InvalidValue(batch, problems_by_row)
        return batch_type

    async with aclosing(_map_in_threads(infer, scan, threads)) as batch_types:
        async for batch_type in batch_types:
            known_type = json_types.widen_struct(known_type, batch_type)
    return json_types.to_storable_schema(known_type)


async def infer_registered_schema(
    scan: OffsetRangeScan, cache: SchemaCache, keep_invalid: bool, threads: int | None
) -> pa.Schema:
    """Read all records of `scan`, and return an Arrow schema with every field of their values.

    The fields come from each value's schema in the registry, or from the value itself if it is plain
    JSON. Raises ClientError, or ValueError if there are too many fields. If no value has a registered
    schema, the result is the same as from `infer_schema`.
    """
    plain_json_type = pa.struct([])
    registered_type: pa.StructType | None = None

    def infer(batch: pa.RecordBatch) -> tuple[pa.RecordBatch, list[int], Any]:
        schema_ids = find_schema_ids(batch["value"])
        return (
            batch,
            schema_ids,
            None if schema_ids else ([], *infer_type(batch["value"], plain_json_type)),
        )

    async with aclosing(_map_in_threads(infer, scan, threads)) as batches:
        async for batch, schema_ids, plain_json_inference in batches:
            schema_types, batch_json_type, problems_by_row = (
                plain_json_inference
                or await asyncio.to_thread(
                    registered_values.infer_type,
                    batch["value"],
                    await load_schemas(cache, schema_ids),
                    plain_json_type,
                )
            )
            if problems_by_row and not keep_invalid:
                raise InvalidValue(batch, problems_by_row)
            plain_json_type = json_types.widen_struct(plain_json_type, batch_json_type)
            if schema_types:
                known_type = pa.struct([]) if registered_type is None else registered_type
                registered_type = await asyncio.to_thread(
                    reduce, registered_values.widen_struct, schema_types, known_type
                )
    if registered_type is None:
        return json_types.to_storable_schema(plain_json_type)
    return registered_values.merge_into_arrow_schema(registered_type, plain_json_type)


async def _decode_with_schemas(
    layout: ArrowLayout, scan: OffsetRangeScan, cache: SchemaCache, threads: int | None
) -> AsyncGenerator[pa.RecordBatch, None]:
    """Yield the scan's batches, decoded with their registered schemas.

    One batch is converted at a time, because these values are decoded in Python, on one core.
    """
    async with aclosing(
        _map_in_threads(
            lambda raw_batch: (raw_batch, find_schema_ids(raw_batch["value"])), scan, threads
        )
    ) as batches:
        async for batch, schema_ids in batches:
            yield await asyncio.to_thread(
                layout.convert_batch, batch, await load_schemas(cache, schema_ids)
            )


async def _map_in_threads(
    function: Callable[[pa.RecordBatch], ResultT], scan: OffsetRangeScan, threads: int | None
) -> AsyncGenerator[ResultT, None]:
    """Apply a function to the scan's record batches in threads, and yield the results in order."""
    if threads is None:
        threads = min(_available_cores(), DEFAULT_THREADS_MAX)
    threads = checked_int("threads", threads, 1, THREADS_MAX)
    pool = ThreadPoolExecutor(threads, "streamlog arrow")
    pending_futures: deque[Future[ResultT]] = deque()
    try:
        async for chunk in _read_in_chunks(scan):
            pending_futures.append(
                pool.submit(lambda slices: function(to_record_batch(slices)), chunk)
            )
            if len(pending_futures) > threads:
                yield await asyncio.wrap_future(pending_futures.popleft())
        while pending_futures:
            yield await asyncio.wrap_future(pending_futures.popleft())
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


async def _read_in_chunks(scan: OffsetRangeScan) -> AsyncGenerator[list[BatchSlice], None]:
    chunk: list[BatchSlice] = []
    size_bytes = record_count = 0
    async for batch_slice in scan.batch_slices():
        chunk.append(batch_slice)
        size_bytes += batch_slice.batch.uncompressed_bytes
        record_count += batch_slice.batch.record_count
        if (
            size_bytes >= CHUNK_BYTES
            or record_count >= CHUNK_RECORDS
            or len(chunk) >= CHUNK_BATCHES
        ):
            yield chunk
            chunk = []
            size_bytes = 0
            record_count = 0
    if chunk:
        yield chunk


def _available_cores() -> int:
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1
