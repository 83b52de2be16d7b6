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

AddResult = EntryId | StreamlogError


@dataclass(slots=True)
class PendingAddition:
    """An entry that XADD has accepted, and that waits to be stored."""

    record: Record
    size_bytes: int
    trim: StreamTrim | None
    create: Callable[[], Awaitable[object]] | None
    """A function that creates the stream again if it has been deleted meanwhile."""
    done: Callable[[AddResult], None]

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

    def add(self, *additions: PendingAddition) -> None:
        """Store entries in one batch after all earlier ones, and then call the `done` of each."""
        self.put(additions, lambda _: None)

    async def _store_batch(self, records: list[PendingAddition]) -> Refusals:
        while records:
            stream = self._stream = self._stream.look_up_again()
            try:
                producer_id, epoch = await self._producer_epochs.allocate()
                request = AppendRequest(producer_id=producer_id, epoch=epoch)
                request.records.records.extend(timestamped_records(records, self._clock))
                results = await trim_and_get_entry_ids(
                    stream, records, await stream.append(request)
                )
            except StreamlogError as error:
                if error.reason is Reason.UNKNOWN_TOPIC:
                    records = await _recreate_stream(records, error)
                    continue
                results = [error] * len(records)
            for addition, result in zip(records, results, strict=True):
                addition.done(result)
            break
        for _ in range(BATCH_LINGER_LOOP_TURNS if len(records) > 1 else 0):
            await asyncio.sleep(0)
        return {}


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
    ids = [EntryId(time_ms, base_offset + index) for index in range(len(batch))]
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

    Return the entries to store again. An entry that may not create the stream, or has already done so
    once, fails instead.
    """
    additions_to_retry = []
    for addition in batch:
        recreate_stream = addition.create
        addition.create = None
        if recreate_stream is None:
            addition.done(error)
            continue
        try:
            await recreate_stream()
            additions_to_retry.append(addition)
        except StreamlogError as refusal:
            addition.done(refusal)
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
