"""Appends entries to a stream, and carries out the trims that they ask for.

The leader answers a repeated batch with the offset and time of the stored one, so the ids are right
after a failover too. All trims that a batch's entries ask for become one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from replication.ports import Clock
from streamlog.messaging.transport.stream import StreamBounds, StreamTrim, TopicStream
from streamlog.messaging.transport.stream_entries import EntryId
from streamlog.messaging.transport.writers import (
    BATCH_BYTES,
    BATCH_RECORDS,
    MESSAGE_OVERHEAD_BYTES,
    BatchWriter,
    ProducerEpochs,
    Refusals,
    WriterResources,
)
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.v1.leader_service_pb2 import AppendRequest, AppendResponse
from streamlog.v1.record_pb2 import Record

BATCH_LINGER_LOOP_TURNS: Final = 2
"""How many turns of the event loop a stream's writer waits after a batch with several entries.

The wait lets the next batch fill. The replies are written in the first turn, and the next entries
of the quickest clients are read in the second.
"""
RECREATIONS_MAX: Final = 20
"""How often one batch creates its stream again, if other clients keep deleting it. The batch then fails."""

AddResult = EntryId | StreamlogError


@dataclass(slots=True, eq=False)
class PendingAddition:
    """An entry that XADD has accepted, and that waits to be stored."""

    record: Record
    size_bytes: int
    trim: StreamTrim | None
    create: Callable[[], Awaitable[object]] | None
    """A function that creates the stream again if it has been deleted meanwhile."""
    on_result: Callable[[], None]
    """The callback for when `result` is set."""
    release: Callable[[int], None] | None = None
    """The function to which the entry's memory is returned before that, as a negative number of bytes."""
    result: AddResult | None = None

    def __len__(self) -> int:
        return self.size_bytes


class RedisStreamWriter(BatchWriter[PendingAddition]):
    """Appends the entries that this node's clients add to one Redis stream, in shared batches.

    It must not share its `ProducerEpochs` with a `TopicBatchWriter`, because that writer's newer epochs
    would fence this writer's batches.
    """

    def __init__(
        self, stream: TopicStream, sending: WriterResources, epochs: ProducerEpochs, clock: Clock
    ) -> None:
        super().__init__(sending)
        self._stream = stream
        self._producer_epochs = epochs
        self._clock = clock
        self._open_batch: list[PendingAddition] = []
        self._open_batch_bytes = 0

    def add(self, addition: PendingAddition) -> None:
        """Store an entry after all earlier ones, and then give it its result."""
        batch = self._open_batch
        if (
            self._waiting_batches
            and self._waiting_batches[-1][0] is batch
            and len(batch) < BATCH_RECORDS
            and self._open_batch_bytes < BATCH_BYTES
        ):
            batch.append(addition)
            self._open_batch_bytes += addition.size_bytes
        else:
            self._open_batch = [addition]
            self._open_batch_bytes = addition.size_bytes
            self.put(self._open_batch, _ignore)

    def add_together(self, additions: list[PendingAddition]) -> None:
        """Store entries in one batch after all earlier ones, and then give each its result."""
        self.put(additions, _ignore)

    async def _store_batch(self, records: list[PendingAddition]) -> Refusals:
        if not self._waiting_batches:
            self._open_batch = []  # An idle writer must not keep its last entries.
        recreation_count = 0
        while records:
            try:
                await self._append(records)
                break
            except StreamlogError as error:
                if error.reason is not Reason.UNKNOWN_TOPIC or recreation_count == RECREATIONS_MAX:
                    finish_additions(records, [error] * len(records))
                    break
                recreation_count += 1
                records = await _recreate_stream(records, error)
        for _ in range(BATCH_LINGER_LOOP_TURNS if len(records) > 1 else 0):
            await asyncio.sleep(0)
        return {}

    async def _append(self, batch: list[PendingAddition]) -> None:
        """Store a batch, and give each entry its result. After a StreamlogError, none has a result."""
        stream = self._stream = self._stream.look_up_again()
        producer_id, epoch = await self._producer_epochs.allocate()
        request = AppendRequest(producer_id=producer_id, epoch=epoch)
        request.records.records.extend(timestamped_records(batch, self._clock))
        response = await stream.append(request)
        finish_additions(batch, await trim_and_get_entry_ids(stream, batch, response))


def _ignore(_: Refusals) -> None:
    pass


def finish_additions(batch: Sequence[PendingAddition], results: Sequence[AddResult]) -> None:
    """Give each entry its result, release its memory, and tell its client."""
    for addition, result in zip(batch, results, strict=True):
        addition.result = result
        if addition.release is not None:
            addition.release(-addition.size_bytes - MESSAGE_OVERHEAD_BYTES)
        addition.on_result()


def timestamped_records(batch: Sequence[PendingAddition], clock: Clock) -> list[Record]:
    """Give the records of a batch the present time, and return them."""
    records = [addition.record for addition in batch]
    now_ms = clock.wall_ms()
    for record in records:
        record.timestamp_delta_ms = now_ms
    return records


async def trim_and_get_entry_ids(
    stream: TopicStream, batch: Sequence[PendingAddition], response: AppendResponse
) -> list[AddResult]:
    """Apply the MAXLEN and MINID trims of a stored batch, and return each entry's id or error."""
    time_ms, base_offset = stream.id_of(response.base_offset, response.timestamp_ms)
    offsets = range(base_offset, base_offset + len(batch))
    ids = [tuple.__new__(EntryId, (time_ms, offset)) for offset in offsets]  # This avoids a call.
    try:
        if trims := _due_trims(batch, response):
            await retrying(partial(_apply_trims, stream, trims), None)
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_TOPIC:
            error_message = f"the entry was added, but the stream was not trimmed: {error.message}"
            failure = StreamlogError(error.reason, error_message)
            return [
                failure if addition.trim else entry_id
                for addition, entry_id in zip(batch, ids, strict=True)
            ]
    return list(ids)


async def _recreate_stream(
    batch: list[PendingAddition], error: StreamlogError
) -> list[PendingAddition]:
    """Recreate a stream that was deleted before a batch of XADDs was stored.

    Return the entries to store again. The others fail, such as those that may not create the stream.
    """
    additions_to_retry = []
    for addition in batch:
        if addition.create is None:
            finish_additions([addition], [error])
            continue
        try:
            await addition.create()
            additions_to_retry.append(addition)
        except StreamlogError as refusal:
            finish_additions([addition], [refusal])
    return additions_to_retry


def _due_trims(batch: Sequence[PendingAddition], response: AppendResponse) -> dict[StreamTrim, int]:
    """Return the MAXLEN and MINID trims of a stored batch that may remove entries.

    Each trim comes with the offset after the last entry that asked for it.
    """
    end_offsets_by_trim = {
        addition.trim: end_offset
        for end_offset, addition in enumerate(batch, response.base_offset + 1)
        if addition.trim
    }
    return {
        trim: end_offset
        for trim, end_offset in end_offsets_by_trim.items()
        if trim.may_remove(StreamBounds(response.start, end_offset))
    }


async def _apply_trims(stream: TopicStream, trims: dict[StreamTrim, int]) -> None:
    remaining_bounds = bounds = await stream.read_bounds()
    for trim, end_offset in reversed(
        trims.items()
    ):  # The last one usually leaves the others nothing to do.
        if trim.may_remove(
            bounds_at_trim := remaining_bounds._replace(end=min(end_offset, remaining_bounds.end))
        ):
            remaining_bounds = remaining_bounds._replace(
                start=await stream.start_after_trim(trim, bounds_at_trim)
            )
    if remaining_bounds.start > bounds.start:
        await stream.remove_below(remaining_bounds.start)
