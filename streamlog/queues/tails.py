"""Waits for new records once per partition, for all the queues of a node that have read to its end.

This shared read is the partition's "tail". A new record is offered only to the queues whose filters
it passes, and an index finds those. The other queues later skip the records that they filtered out.
The cost of a record therefore does not depend on the number of queues that it does not match.

A queue that has room reads the record at once, in the tail's task, and its reader keeps waiting.
The reader is woken only if it has to wait for room or to read elsewhere.

Invariant: no record between a waiting reader's offset and its tail's offset passes that reader's
filters, and none of those offsets is a control entry or the offset of a removed record.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from replication.background import start_background
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.queues.filter_index import FilterIndex
from streamlog.queues.topic_access import DecodedBatch, TopicAccess
from streamlog.v1.queue_service_pb2 import RecordFilter

TURN_RECORDS_MAX: Final = 500


@dataclass(slots=True, eq=False)
class WaitingReader:
    """A reader that waits at the end of a partition."""

    partition: PartitionId
    offset: int
    known_start: int
    """The start of the log as the reader knows it. A later start wakes the reader."""
    filters: Sequence[RecordFilter]
    """The filters of which a record must pass one. If there are none, every record wakes the reader."""
    on_skipped: Callable[[int, int], None]
    """A callback that gets the start and the end of a range of records that passed no filter."""
    read_cached: Callable[[int, tuple[int, int]], int]
    """A callback that lets the queue read cached records, and returns the offset that it has reached.

    It gets an offset whose batch is cached, and the log's start and end offsets. It reads as far as it
    can without waiting.
    """
    woken: asyncio.Future[tuple[int, int] | StreamlogError | None]
    """The future that ends the wait. Its result is the log's new bounds, a read error, or None."""


@dataclass(slots=True)
class _Tail:
    """A node's shared read at the end of one partition, with the readers that wait there."""

    offset: int
    start: int
    readers: dict[WaitingReader, None] = field(default_factory=dict)
    index: FilterIndex[WaitingReader] | None = None
    """The index of the readers' filters. It is None until a reader with filters joins."""
    read_task: asyncio.Task[None] | None = None


class PartitionTails:
    """Waits at the end of each partition once, on behalf of all readers on this node."""

    def __init__(self, topic_access: TopicAccess) -> None:
        self._topic_access = topic_access
        self._tails: dict[PartitionId, _Tail] = {}

    def join(self, reader: WaitingReader) -> bool:
        """Add a queue's reader to those that wait at the end of its partition.

        The caller must later pass the reader to `wake` or `leave`. Return False if the shared read is
        already beyond the reader's offset, or knows a later start of the log. The reader must then read
        by itself.
        """
        if (tail := self._tails.get(partition := reader.partition)) is None:
            tail = self._tails[partition] = _Tail(reader.offset, reader.known_start)
            tail.read_task = start_background(
                self._read_tail(partition, tail), "tail of a partition"
            )
        elif tail.offset > reader.offset or tail.start > reader.known_start:
            return False
        if tail.index is None and reader.filters:
            tail.index = FilterIndex()
            for existing_reader in tail.readers:
                tail.index.add(existing_reader, ())
        tail.readers[reader] = None
        if tail.index is not None:
            tail.index.add(reader, reader.filters)
        return True

    def has_skipped_records(self, reader: WaitingReader) -> bool:
        """Return whether records that the reader's filters left out have arrived during its wait."""
        tail = self._tails.get(reader.partition)
        return tail is not None and tail.offset > reader.offset

    def wake(
        self, reader: WaitingReader, result: tuple[int, int] | StreamlogError | None = None
    ) -> None:
        """End a reader's wait, after letting it skip the records that its filters left out."""
        if (tail := self.leave(reader)) is None or reader.woken.done():
            return
        _advance_reader_to(reader, tail.offset)
        reader.woken.set_result(result)

    def leave(self, reader: WaitingReader) -> _Tail | None:
        """Remove a waiting reader. Return its partition's shared read, or None if it was not waiting."""
        tail = self._tails.get(reader.partition)
        if tail is None or reader not in tail.readers:
            return None
        del tail.readers[reader]
        if tail.index is not None:
            tail.index.remove(reader)
        if not tail.readers:
            del self._tails[reader.partition]
            if tail.read_task and tail.read_task is not asyncio.current_task():
                tail.read_task.cancel()
            tail.read_task = None  # The task refers to the tail, so they would form a cycle.
        return tail

    async def _read_tail(self, partition: PartitionId, tail: _Tail) -> None:
        while tail.readers:
            try:
                bounds = await self._topic_access.load(partition, tail.offset, tail.start)
            except StreamlogError as error:
                # The traceback refers to the readers, which would form a cycle.
                error.__traceback__ = None
                for reader in list(tail.readers):
                    self.wake(reader, error)
                return
            batch = self._topic_access.cached_batch(partition, tail.offset)
            if batch is None:  # The log starts later, or no longer has this offset.
                for reader in list(tail.readers):
                    self.wake(reader, bounds)
            while batch is not None and tail.readers:
                chunk_end_offset = batch.header.end_offset
                if batch.records:
                    chunk_end_offset = min(chunk_end_offset, tail.offset + TURN_RECORDS_MAX)
                for reader in _readers_to_wake(tail, batch, chunk_end_offset):
                    if reader.offset < chunk_end_offset and not reader.woken.done():
                        _advance_reader_to(reader, tail.offset)
                        reader.offset = reader.read_cached(reader.offset, bounds)
                        if reader.offset < chunk_end_offset:
                            self.wake(reader, bounds)
                tail.offset = chunk_end_offset
                await asyncio.sleep(0)  # The deliveries leave before the next read begins.
                batch = self._topic_access.cached_batch(partition, chunk_end_offset)


def _advance_reader_to(reader: WaitingReader, end: int) -> None:
    if reader.offset < end:
        start = reader.offset
        reader.offset = end
        reader.on_skipped(start, end)


def _readers_to_wake(tail: _Tail, batch: DecodedBatch, end_offset: int) -> list[WaitingReader]:
    """Return the waiting readers whose filters pass a record of a new batch, up to offset `end_offset`.

    For a control entry or a hole, return all readers, so that none counts those offsets as filtered
    records.
    """
    if not batch.records or tail.index is None:
        return list(tail.readers)
    base_offset = batch.header.base_offset
    return tail.index.matching_members(
        batch.records[tail.offset - base_offset : end_offset - base_offset]
    )
