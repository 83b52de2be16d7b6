"""Reads, appends to, counts and trims one Redis stream from any node, through the queues' read cache.

An entry's id is its record's append time and offset. A partition's append time never decreases, so
the ids rise. Producers' own timestamps may decrease, so in a topic that keeps those, all ids have
the same fixed time.

Readers see what a `read_committed` consumer sees. Permissions are checked in `streams`. Every
method waits through a failover, and raises StreamlogError, such as UNKNOWN_TOPIC after a deletion.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Sequence
from copy import deepcopy
from functools import partial
from typing import Final, NamedTuple, TypeVar

from streamlog.cluster.metadata.state import Topic
from streamlog.messaging.transport.stream_entries import (
    FIRST_ID,
    FIXED_ID_TIME_MS,
    EntryId,
    StreamEntry,
    record_to_fields,
)
from streamlog.messaging.waiting import OPERATION_TIMEOUT_S, retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.topic_access import DecodedBatch, TopicAccess
from streamlog.queues.v1.leader_service_pb2 import AppendRequest, AppendResponse
from streamlog.storage.validation import TIMESTAMP_MS_MAX
from streamlog.v1.record_pb2 import Record

COUNTED_RECORDS_MAX: Final = 1_000_000
"""The most records that are counted one by one, in a topic whose offsets have gaps."""
APPROXIMATE_TRIM_MIN: Final = 100
"""An approximate trim removes nothing unless it can remove this many entries."""
RECORDS_PER_YIELD: Final = 500
"""A scan yields to the event loop after this many records."""

ResultT = TypeVar("ResultT")


class StreamBounds(NamedTuple):
    """A half-open range of readable offsets."""

    start: int
    end: int
    has_gaps: bool = False
    """Whether some of the offsets may have no record."""


class StreamTrim(NamedTuple):
    """A request to remove a stream's oldest entries, as with MAXLEN or MINID."""

    keep: int | EntryId
    """The number of entries to keep, or the lowest id to keep."""
    is_exact: bool = True
    limit: int = 0
    """The most entries to remove, or 0 for no limit."""

    def may_remove(self, bounds: StreamBounds) -> bool:
        """Return whether a stream with these offsets is long enough for this trim to remove entries."""
        removable_count = (
            bounds.end - bounds.start - (self.keep if isinstance(self.keep, int) else 0)
        )
        return removable_count >= (1 if self.is_exact or self.keep == 0 else APPROXIMATE_TRIM_MIN)


class TopicStream:
    """A topic with one partition, seen as a Redis stream. An instance is stateless."""

    def __init__(self, topic: Topic, access: TopicAccess) -> None:
        self.topic = topic
        self.partition = (topic.topic_id, 0)
        self._topic_access = access
        self.has_append_times = topic.config.message_timestamp_type == "append"

    def id_of(self, offset: int, timestamp_ms: int) -> EntryId:
        """Return the id of the record with this offset and timestamp."""
        return EntryId(
            max(timestamp_ms, FIXED_ID_TIME_MS) if self.has_append_times else FIXED_ID_TIME_MS,
            offset,
        )

    async def retrying(
        self,
        attempt: Callable[[], Awaitable[ResultT]],
        timeout_s: float | None = OPERATION_TIMEOUT_S,
    ) -> ResultT:
        """Repeat an attempt while it fails temporarily and the topic exists."""

        async def unless_deleted() -> ResultT:
            if self._topic_access.is_deleted(self.topic.topic_id):
                raise StreamlogError(Reason.UNKNOWN_TOPIC, f"topic {self.topic.name} was deleted")
            return await attempt()

        return await retrying(unless_deleted, timeout_s)

    def look_up_again(self) -> TopicStream:
        """Look the stream up again by its name, in case its topic was deleted and recreated."""
        topic = self._topic_access.view.topic(self.topic.name)
        return TopicStream(topic, self._topic_access) if topic else self

    async def append(self, request: AppendRequest) -> AppendResponse:
        """Store a batch exactly once, and retry for as long as that takes."""
        attempt = partial(self._topic_access.append_with_offset, self.partition)
        return await self.retrying(lambda: attempt(deepcopy(request)), None)

    async def read_bounds(self) -> StreamBounds:
        """Return the stream's first and end offsets, including every append and trim confirmed so far."""
        partition_bounds = await self.retrying(partial(self._topic_access.bounds, self.partition))
        end = (
            min(partition_bounds.end, partition_bounds.held_at)
            if partition_bounds.HasField("held_at")
            else partition_bounds.end
        )
        has_gaps = partition_bounds.has_holes or not self.topic.slot_bits
        return StreamBounds(partition_bounds.start, max(partition_bounds.start, end), has_gaps)

    async def first_offset_from_id(self, lowest_id: EntryId, bounds: StreamBounds) -> int:
        """Return the first offset within the bounds whose entry has this id or a higher one."""
        time_ms, offset = lowest_id
        if time_ms < FIXED_ID_TIME_MS or bounds.start == bounds.end:
            return bounds.start
        if time_ms > (TIMESTAMP_MS_MAX - 1 if self.has_append_times else FIXED_ID_TIME_MS):
            return bounds.end
        if self.has_append_times and not await self._has_entry_at_or_just_before(lowest_id, bounds):
            first_offset_at_time = await self._offset_at_time(time_ms)
            offset = (
                first_offset_at_time
                if offset <= first_offset_at_time
                else min(offset, await self._offset_at_time(time_ms + 1))
            )
        return max(bounds.start, min(offset, bounds.end))

    async def _has_entry_at_or_just_before(self, entry_id: EntryId, bounds: StreamBounds) -> bool:
        """Return whether an entry has this id, or the id just before it.

        The id's offset can then be used as it is, without a search by time.
        """
        nearby_bounds = StreamBounds(
            max(entry_id.offset - 1, bounds.start), min(entry_id.offset + 1, bounds.end)
        )
        return (
            await self.scan(
                nearby_bounds, lambda scanned_id, _: scanned_id.time_ms == entry_id.time_ms
            )
            is not None
        )

    async def _offset_at_time(self, time_ms: int) -> int:
        partition_bounds = await self.retrying(
            partial(self._topic_access.bounds, self.partition, time_ms)
        )
        return partition_bounds.offset_at_time

    async def first_or_last_entry(
        self, bounds: StreamBounds, *, is_last: bool = False
    ) -> StreamEntry | None:
        """Return the first or the last entry within the bounds, if there is one."""
        return await self.scan(bounds, lambda *_: True, backwards=is_last)

    async def last_id(self, bounds: StreamBounds) -> EntryId:
        """Return the id of the last entry within the bounds, or 0-0 if there is none."""
        return (
            last_entry.id
            if (last_entry := await self.first_or_last_entry(bounds, is_last=True))
            else FIRST_ID
        )

    async def scan(
        self,
        bounds: StreamBounds,
        should_stop: Callable[[EntryId, Record], bool],
        *,
        backwards: bool = False,
    ) -> StreamEntry | None:
        """Return the first entry within the bounds for which `should_stop` returns true, or None."""
        (start, end, _), scanned_count = bounds, 0
        while start < end:
            offset = end - 1 if backwards else start
            batch = self._topic_access.cached_whole_batch(self.partition, offset)
            if (
                batch is None and backwards and scanned_count
            ):  # One read brings the batches in between too.
                await self._load_batch_into_cache(
                    max(start, offset - min(scanned_count, RECORDS_PER_YIELD))
                )
                batch = self._topic_access.cached_whole_batch(self.partition, offset)
            if batch is None:
                log_start, log_end = await self._load_batch_into_cache(offset)
                start = max(start, log_start)
                end = min(end, log_end)
                if (batch := self._topic_access.cached_whole_batch(self.partition, offset)) is None:
                    continue
            base_offset = batch.header.base_offset
            offset_deltas = _offset_deltas(batch)
            indexes = range(
                bisect_left(offset_deltas, start - base_offset),
                bisect_left(offset_deltas, end - base_offset),
            )
            for index in reversed(indexes) if backwards else indexes:
                record = batch.records[index]
                entry_id = self.id_of(
                    base_offset + offset_deltas[index], batch.timestamp_ms(record)
                )
                if should_stop(entry_id, record):
                    return StreamEntry(entry_id, record_to_fields(record))
                if not (scanned_count := scanned_count + 1) % RECORDS_PER_YIELD:
                    await asyncio.sleep(0)
            start, end = (start, base_offset) if backwards else (batch.header.end_offset, end)
        return None

    async def _load_batch_into_cache(
        self, offset: int, timeout_s: float | None = OPERATION_TIMEOUT_S
    ) -> tuple[int, int]:
        await asyncio.sleep(0)  # A read from the leader's own memory would not yield.
        return await self.retrying(
            partial(self._topic_access.load, self.partition, offset), timeout_s
        )

    async def wait_until_beyond(self, offset: int) -> None:
        """Wait, without a time limit, until the stream's end has passed an offset."""
        await self._load_batch_into_cache(offset, None)

    async def length(self, bounds: StreamBounds) -> int:
        """Return the number of entries within the bounds."""
        return (await self._count_newest(bounds, bounds.end - bounds.start))[0]

    async def _count_newest(self, bounds: StreamBounds, requested_count: int) -> tuple[int, int]:
        """Return how many of the `requested_count` newest entries exist, and the offset where they begin."""
        if not (bounds.has_gaps and requested_count):
            return (count := min(requested_count, bounds.end - bounds.start)), bounds.end - count
        count = 0

        def is_enough(*_: object) -> bool:
            nonlocal count
            if (count := count + 1) > COUNTED_RECORDS_MAX:
                error_message = f"the offsets of topic {self.topic.name} have gaps, so at most"
                error_message += f" {COUNTED_RECORDS_MAX:,} of its entries can be counted"
                raise StreamlogError(Reason.INVALID_REQUEST, error_message)
            return count == requested_count

        oldest_entry = await self.scan(bounds, is_enough, backwards=True)
        return count, oldest_entry.id.offset if oldest_entry else bounds.start

    def check_trim(self, trim: StreamTrim) -> None:
        """Raise INVALID_REQUEST for a MINID that is a time, if this stream's ids contain no times.

        That is the case in a topic with producers' timestamps, where such a trim would remove every
        entry.
        """
        if (
            isinstance(trim.keep, EntryId)
            and trim.keep.time_ms > FIXED_ID_TIME_MS
            and not self.has_append_times
        ):
            error_message = f"topic {self.topic.name} has producers' timestamps, so its ids are {FIXED_ID_TIME_MS}-OFFSET"
            raise StreamlogError(
                Reason.INVALID_REQUEST, f"{error_message}, and MINID cannot be a time"
            )

    async def start_after_trim(self, trim: StreamTrim, bounds: StreamBounds) -> int:
        """Return the offset at which the stream would start after a trim."""
        if isinstance(trim.keep, EntryId):
            start = await self.first_offset_from_id(trim.keep, bounds)
        else:
            _, start = await self._count_newest(bounds, trim.keep)
        if not trim.is_exact and start < min(bounds.start + APPROXIMATE_TRIM_MIN, bounds.end):
            return bounds.start
        return min(start, bounds.start + trim.limit) if trim.limit else start

    async def remove_below(self, offset: int) -> None:
        """Delete the records below an offset, for the readers of all protocols."""
        await self.retrying(partial(self._topic_access.trim_now, self.partition, offset))


def _offset_deltas(batch: DecodedBatch) -> Sequence[int]:
    return batch.deltas or range(len(batch.records))
