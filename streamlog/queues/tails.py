"""Waits for new records once per partition, for all the queues of a node that have read to its end.

A new record is offered only to the queues whose filters it passes, and an index finds those. The
others learn later how far the records that did not concern them reach. The cost of a record
therefore does not depend on the number of queues that it does not match.

A queue that has room reads the record at once, in the tail's task, and its reader keeps waiting. The
reader is woken only if it has to wait for room or to read elsewhere.

Invariant: no record between a waiting reader's offset and its tail's offset passes that reader's
filters, and none of those offsets is a control entry or a hole.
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
from streamlog.queues.topic_access import Batch, TopicAccess
from streamlog.v1.queue_service_pb2 import RecordFilter

TURN_RECORDS: Final = 500


@dataclass(slots=True, eq=False)
class Sleeper:
    """A reader that waits at the end of a partition."""

    partition: PartitionId
    offset: int
    start: int
    """The start of the log as the reader knows it. A later start wakes the reader."""
    filters: Sequence[RecordFilter]
    """The filters of which a record must pass one. If there are none, every record wakes the reader."""
    skip: Callable[[int, int], None]
    """A callback that gets the start and the end of a range of records that passed no filter."""
    read: Callable[[int, tuple[int, int]], int]
    """A callback that gets an offset whose batch is cached, and the bounds of the log.

    It reads as far as it can without waiting, and returns the offset that it has reached.
    """
    woken: asyncio.Future[tuple[int, int] | StreamlogError | None]
    """The future that ends the wait. Its result is the log's new bounds, a read error, or None."""


@dataclass(slots=True)
class _Tail:
    """A node's shared read at the end of one partition, with the readers that wait there."""

    offset: int
    start: int
    sleepers: dict[Sleeper, None] = field(default_factory=dict)
    index: FilterIndex[Sleeper] | None = None
    """The index of the readers' filters. It is None until a reader with filters joins."""
    reading: asyncio.Task[None] | None = None


class Tails:
    """Waits at the end of each partition once, on behalf of all readers on this node."""

    def __init__(self, topic_access: TopicAccess) -> None:
        self._topic_access = topic_access
        self._tails: dict[PartitionId, _Tail] = {}

    def join(self, sleeper: Sleeper) -> bool:
        """Add a waiting reader, which the caller must later `wake` or `leave`.

        Return False if the tail has passed its offset or its start. It must then read by itself.
        """
        if (tail := self._tails.get(partition := sleeper.partition)) is None:
            tail = self._tails[partition] = _Tail(sleeper.offset, sleeper.start)
            tail.reading = start_background(self._read(partition, tail), "tail of a partition")
        elif tail.offset > sleeper.offset or tail.start > sleeper.start:
            return False
        if tail.index is None and sleeper.filters:
            tail.index = FilterIndex()
            for each in tail.sleepers:
                tail.index.add(each, ())
        tail.sleepers[sleeper] = None
        if tail.index is not None:
            tail.index.add(sleeper, sleeper.filters)
        return True

    def has_skipped(self, sleeper: Sleeper) -> bool:
        """Return whether the tail has moved past records that the reader's filters left out."""
        tail = self._tails.get(sleeper.partition)
        return tail is not None and tail.offset > sleeper.offset

    def wake(self, sleeper: Sleeper, news: tuple[int, int] | StreamlogError | None = None) -> None:
        """End a reader's wait, after letting it skip the records that its filters left out."""
        if (tail := self.leave(sleeper)) is None or sleeper.woken.done():
            return
        _skip(sleeper, tail.offset)
        sleeper.woken.set_result(news)

    def leave(self, sleeper: Sleeper) -> _Tail | None:
        """Remove a reader, and return its tail, or None if it had left already."""
        tail = self._tails.get(sleeper.partition)
        if tail is None or sleeper not in tail.sleepers:
            return None
        del tail.sleepers[sleeper]
        if tail.index is not None:
            tail.index.remove(sleeper)
        if not tail.sleepers:
            del self._tails[sleeper.partition]
            if tail.reading and tail.reading is not asyncio.current_task():
                tail.reading.cancel()
            tail.reading = None  # The task refers to the tail, so they would form a cycle.
        return tail

    async def _read(self, partition: PartitionId, tail: _Tail) -> None:
        while tail.sleepers:
            try:
                bounds = await self._topic_access.load(partition, tail.offset, tail.start)
            except StreamlogError as error:
                # The traceback refers to the readers, which would form a cycle.
                error.__traceback__ = None
                for sleeper in list(tail.sleepers):
                    self.wake(sleeper, error)
                return
            batch = self._topic_access.cached(partition, tail.offset)
            if batch is None:  # The log starts later, or no longer has this offset.
                for sleeper in list(tail.sleepers):
                    self.wake(sleeper, bounds)
            while batch is not None and tail.sleepers:
                end = batch.header.end_offset
                if batch.records:
                    end = min(end, tail.offset + TURN_RECORDS)
                for sleeper in _concerned(tail, batch, end):
                    if sleeper.offset < end and not sleeper.woken.done():
                        _skip(sleeper, tail.offset)
                        sleeper.offset = sleeper.read(sleeper.offset, bounds)
                        if sleeper.offset < end:
                            self.wake(sleeper, bounds)
                tail.offset = end
                await asyncio.sleep(0)  # The deliveries leave before the next read begins.
                batch = self._topic_access.cached(partition, end)


def _skip(sleeper: Sleeper, end: int) -> None:
    if sleeper.offset < end:
        start, sleeper.offset = sleeper.offset, end
        sleeper.skip(start, end)


def _concerned(tail: _Tail, batch: Batch, end: int) -> list[Sleeper]:
    """Return the readers that must read the batch up to `end`.

    Control entries and holes concern all of them, so that none counts those as filtered records.
    """
    if not batch.records or tail.index is None:
        return list(tail.sleepers)
    base = batch.header.base_offset
    return tail.index.concerned(batch.records[tail.offset - base : end - base])
