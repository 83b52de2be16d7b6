"""Turns stored batches into the messages that a subscriber receives.

A stored payload is a serialized RecordSet, and SubscribeResponse uses the same field number for its
records. So a batch is checked, decompressed and forwarded in three C calls, with its offsets and
times appended as a few fields. Work per record is needed only to split a batch that begins before
the requested offset or exceeds one message (`record_runs`). A sparse batch is then also
decoded once on the node's worker, to learn its records' offsets.

Invariants:
- A message has at most MESSAGE_RECORDS_BYTES_MAX of records, or a single record that is larger.
- No message exceeds its subscriber's limit. A record that is too large ends the subscription, with
  an error that identifies it, so the subscriber can resume after it.
- Messages larger than MESSAGE_RECORDS_BYTES_MAX share one budget across all subscribers of the node.
"""

from __future__ import annotations

import asyncio
from array import array
from bisect import bisect_left
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from zstandard import ZstdDecompressor as Decompressor

from replication.ports import ComputeWorker, ServerStream
from streamlog.client.consume.consumer import StoredBatch
from streamlog.client.consume.decoding import (
    checked_payload,
    compression_codec_of,
    corrupt_batch_error,
    decompress_records,
)
from streamlog.model.batch import APPEND_TIME, CONTROL, RECORDS_PER_BATCH_MAX
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import MalformedPayload, decode_payload, new_decompressor
from streamlog.model.sparse import is_sparse, offset_deltas
from streamlog.protocols.native.records.record_runs import RecordRunReader
from streamlog.serving.budget import ByteBudget
from streamlog.v1.batch_pb2 import RecordBatch
from streamlog.v1.record_service_pb2 import SubscribeResponse

MESSAGE_RECORDS_BYTES_MAX: Final = 1024 * 1024
TRAILING_FIELDS_BYTES_MAX: Final = 64
"""The maximum size of the fields that follow the records in a message."""
BUDGET_WAIT_S_MAX: Final = 30.0
"""How many seconds a large record waits for the node's memory budget before its subscription fails."""


class SubscribeResponseSender:
    """Converts stored batches to SubscribeResponse messages, and sends them to one subscriber."""

    def __init__(
        self,
        stream: ServerStream,
        decompressor: Decompressor,
        worker: ComputeWorker,
        large_budget: ByteBudget,
        message_bytes_max: int,
    ) -> None:
        """Create the sender.

        `large_budget` is the node's memory budget for messages larger than MESSAGE_RECORDS_BYTES_MAX.
        """
        self._stream = stream
        self._decompressor = decompressor
        self._worker = worker
        self._large_message_budget = large_budget
        self._message_bytes_max = message_bytes_max
        self._record_bytes_per_message_max = min(
            MESSAGE_RECORDS_BYTES_MAX, message_bytes_max - TRAILING_FIELDS_BYTES_MAX
        )

    async def send(self, stored: StoredBatch) -> None:
        """Send a batch's records from the requested offset on. Control and empty batches are skipped.

        Raises DataCorrupt, or StreamlogError with MESSAGE_TOO_LARGE or OVERLOADED.
        """
        batch = stored.batch
        if batch.format_and_flags & CONTROL or not batch.record_count:
            return
        if (
            batch.uncompressed_bytes > self._record_bytes_per_message_max
            or batch.base_offset < stored.from_offset
        ):
            try:
                await self._send_batch_in_parts(stored)
            except MalformedPayload as error:
                raise corrupt_batch_error(batch, stored.topic, error) from None
        else:
            records = decompress_records(batch, stored.topic, self._decompressor)
            await self._stream.send(records + _encode_trailing_fields(stored, stored.end_offset))

    async def _send_batch_in_parts(self, stored_batch: StoredBatch) -> None:
        """Send a batch that is too large for one message, or begins before the requested offset.

        The records are sent in as many messages as needed, and those before that offset are skipped.
        """
        batch = stored_batch.batch
        payload = checked_payload(batch, stored_batch.topic)
        run_reader = RecordRunReader(
            payload,
            compression_codec_of(batch),
            batch.uncompressed_bytes,
            self._record_bytes_per_message_max,
        )
        base_offset = batch.base_offset
        record_offset_deltas: Sequence[int] = range(batch.record_count)
        if is_sparse(batch):
            record_offset_deltas = await self._worker.run(
                partial(_decode_offset_deltas, batch, payload)
            )
        skip_count = bisect_left(record_offset_deltas, stored_batch.from_offset - base_offset)
        while run_reader.records_read < skip_count and (
            run := run_reader.peek_run(skip_count - run_reader.records_read)
        ):
            async for _ in run_reader.read_run(run):
                pass
        while run := run_reader.peek_run(RECORDS_PER_BATCH_MAX):
            size_bytes = run.size_bytes + TRAILING_FIELDS_BYTES_MAX
            if size_bytes > self._message_bytes_max:
                raise self._record_too_large_error(
                    stored_batch,
                    base_offset + record_offset_deltas[run_reader.records_read],
                    size_bytes,
                )
            async with self._reserve_memory_if_large(size_bytes):
                parts = [part async for part in run_reader.read_run(run)]
                is_last = run_reader.records_read >= len(record_offset_deltas)
                next_offset = (
                    stored_batch.end_offset
                    if is_last
                    else base_offset + record_offset_deltas[run_reader.records_read - 1] + 1
                )
                parts.append(_encode_trailing_fields(stored_batch, next_offset))
                message = b"".join(parts)
                del parts
                await self._stream.send(message)
                del message

    @asynccontextmanager
    async def _reserve_memory_if_large(self, size_bytes: int) -> AsyncIterator[None]:
        if size_bytes <= MESSAGE_RECORDS_BYTES_MAX + TRAILING_FIELDS_BYTES_MAX:
            yield
            return
        budget = self._large_message_budget
        user = self._stream.call.principal.user
        try:
            async with asyncio.timeout(BUDGET_WAIT_S_MAX):
                await budget.take(size_bytes, user)
        except TimeoutError:
            raise StreamlogError(
                Reason.OVERLOADED,
                f"{budget.used} bytes of large records wait for other subscribers to take them, at"
                f" most {budget.limit} may (subscribe.buffer.bytes): retry, or use another node",
                retry_after_ms=1_000,
            ) from None
        try:
            yield
        finally:
            budget.give_back(size_bytes, user)

    def _record_too_large_error(
        self, stored_batch: StoredBatch, offset: int, size_bytes: int
    ) -> StreamlogError:
        topic = stored_batch.topic
        partition = stored_batch.partition
        limit_bytes = self._message_bytes_max
        return StreamlogError(
            Reason.MESSAGE_TOO_LARGE,
            f"{topic}/{partition}: the record at offset {offset} takes a message of {size_bytes}"
            f" bytes, and the subscription takes {limit_bytes}: raise the client's own limit, and"
            f" max_message_bytes of the request with it; or resume at offset {offset + 1}",
            {
                "topic": topic,
                "partition": str(partition),
                "offset": str(offset),
                "message_bytes": str(size_bytes),
                "max_message_bytes": str(limit_bytes),
            },
        )


def _decode_offset_deltas(batch: RecordBatch, payload: bytes) -> Sequence[int]:
    """Return each record's offset delta, for a batch whose offsets have gaps.

    The result is a compact array, because it stays in memory for as long as a slow subscriber reads.
    """
    record_set = decode_payload(
        payload, compression_codec_of(batch), batch.uncompressed_bytes, new_decompressor()
    )
    return array("I", offset_deltas(batch, record_set.records))


def _encode_trailing_fields(stored_batch: StoredBatch, next_offset: int) -> bytes:
    batch = stored_batch.batch
    has_append_time = batch.format_and_flags & APPEND_TIME
    return SubscribeResponse(
        partition=stored_batch.partition,
        base_offset=batch.base_offset,
        base_timestamp_ms=batch.first_timestamp_ms,
        append_time_ms=batch.max_timestamp_ms if has_append_time else 0,
        next_offset=next_offset,
    ).SerializeToString()
