"""Lets the coordinators on a node read and write partitions, whichever node leads them.

The leader answers these calls in `streamlog.queues.partition_server`.

Decoded batches are cached, so a record is normally read only once between its arrival and its
delivery, even if several queues deliver it.

A sparse batch has holes, which are offsets whose records were removed. The cache hands out such a
batch in pieces, each of which is either consecutive records or consecutive holes. Its callers can
therefore always find a record at `offset - base_offset`.

Every write is a *fenced append*. The caller commits a producer id and a new epoch to its own log
before it sends the batch, so the partition can recognize a repeated batch. The protobuf message
that describes a fenced append is named `Outbox`.

Invariant: a forced recovery reuses offsets, so the cache holds only batches of the newest known
recovery epoch. The `recovery_callbacks` run before any data of a newer epoch is returned.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from sortedcontainers import SortedList

from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.state import Topic
from streamlog.model import batch as format_
from streamlog.model.partitioning import PartitionId
from streamlog.model.record_set import (
    decode_payload,
    new_decompressor,
)
from streamlog.model.sparse import end_of_consecutive_run, is_sparse, offset_deltas
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.core.state import MessageRange
from streamlog.queues.trim_holds import TrimHolds
from streamlog.queues.v1.leader_service_pb2 import (
    AppendRequest,
    AppendResponse,
    ReadRequest,
    ReadResponse,
    TrimRequest,
)
from streamlog.queues.v1.queues_pb2 import Outbox
from streamlog.storage.validation import SEQUENCE_MAX, TIMESTAMP_MS_MAX
from streamlog.v1.record_pb2 import Record

CACHE_BYTES: Final = 64 << 20
CACHE_LIFETIME_S: Final = 60.0
"""How often the cache is emptied, so that erased records leave it even without an explicit eviction."""
DECODED_BYTES_MAX: Final = 1 << 20
"""The most bytes that one read decodes. Its first batch may exceed this."""
BATCH_OVERHEAD_BYTES: Final = 1_500
RECORD_OVERHEAD_BYTES: Final = 100
PIECE_RECORDS_MAX: Final = 250
"""The most consecutive records that the cache returns at once from a batch whose offsets have gaps."""
FENCED_PRODUCERS_MAX: Final = 10_000
_NO_RECORDS: Final[Sequence[Record]] = ()


class DecodedBatch(NamedTuple):
    """A batch's header with its decoded records.

    It has no records if it is a control entry, or if it covers only offsets whose records were removed.
    """

    header: format_.BatchHeader
    records: Sequence[Record]
    deltas: Sequence[int] = ()
    """Each record's offset relative to the batch's base offset, or empty if the offsets have no gaps."""

    def piece_at(self, offset: int) -> DecodedBatch:
        """Return the part of a batch with offset gaps that begins at `offset`, as a batch of its own.

        The part is either consecutive records, or consecutive offsets whose records were removed.
        """
        header = self.header
        deltas = self.deltas
        delta = offset - self.header.base_offset
        start_index = stop_index = bisect_left(deltas, delta)
        offset_count = (deltas[start_index] if start_index < len(deltas) else header.span) - delta
        if not offset_count:
            stop_index = min(
                end_of_consecutive_run(deltas, start_index), start_index + PIECE_RECORDS_MAX
            )
            offset_count = stop_index - start_index
        header = header._replace(
            base_offset=offset,
            last_offset_delta=offset_count - 1,
            record_count=stop_index - start_index,
            uncompressed_bytes=header.uncompressed_bytes
            * (stop_index - start_index)
            // len(deltas),
        )
        return DecodedBatch(header, self.records[start_index:stop_index])

    def timestamp_ms(self, record: Record) -> int:
        """Return the timestamp of one of this batch's records."""
        if self.header.has_append_time:
            return self.header.max_timestamp_ms
        stated_ms = self.header.first_timestamp_ms + record.timestamp_delta_ms
        return max(-TIMESTAMP_MS_MAX, min(stated_ms, TIMESTAMP_MS_MAX))

    def timestamps_ms(self, records: Sequence[Record]) -> list[int]:
        """Return the timestamps of several of this batch's records."""
        first_ms = self.header.first_timestamp_ms
        stated_ms = [first_ms + record.timestamp_delta_ms for record in records]
        if self.header.has_append_time or max(map(abs, stated_ms)) > TIMESTAMP_MS_MAX:
            return list(map(self.timestamp_ms, records))
        return stated_ms

    @property
    def size_bytes(self) -> int:
        """The approximate size in memory."""
        overhead = BATCH_OVERHEAD_BYTES + RECORD_OVERHEAD_BYTES * len(self.records)
        return self.header.uncompressed_bytes + overhead


class ExistingRecords(NamedTuple):
    """Consecutive records of a queue's message range that have not been deleted from their topic."""

    skipped: int
    """The index of the first of these records within the queue's message range that they belong to."""
    records: list[Record]
    timestamps_ms: list[int]


class TopicAccess:
    """Reads, caches and appends records for the queues and schedules of a node.

    Its methods do not retry, and they raise the same errors as `PartitionLeaderCalls.call`.
    """

    def __init__(self, data: DataPlane, cluster: Cluster) -> None:
        self._data_plane = data
        self._cluster = cluster
        self._calls = data.leader_calls
        self.view = cluster.view
        self._cache: OrderedDict[tuple[int, int, int], DecodedBatch] = OrderedDict()
        """The batches, oldest first, keyed by topic id, partition and base offset."""
        self._cache_keys: SortedList[tuple[int, int, int]] = SortedList()
        self._cached_bytes = 0
        self._cache_timer: asyncio.TimerHandle | None = None
        self._eviction_counts: dict[int, int] = {}
        """The number of calls of `evict_topic` for each existing topic that had any."""
        self._decompressor = new_decompressor()
        self.trim_holds = TrimHolds()
        self.recovery_cut_offsets: dict[PartitionId, Sequence[int]] = {}
        """The offsets at which forced recoveries cut each partition, as in ReadResponse."""
        self.recovery_callbacks: dict[Callable[[PartitionId], None], None] = {}
        self._recoveries_seen = 0
        self._last_epoch_by_producer: dict[int, int] = {}
        """The last epoch that was issued for each producer id."""

    def is_deleted(self, topic_id: int) -> bool:
        """Return whether the topic was deleted, as opposed to not yet known on this node."""
        state = self.view.state
        return bool(
            state and topic_id < state.next_topic_id and not self.view.topic_by_id(topic_id)
        )

    async def check_schemas(
        self, topic: Topic, records: Sequence[Record], record_label: str
    ) -> None:
        """Raise StreamlogError if a record fails its topic's schemas. `record_label` names it in the error."""
        if topic.config.validates_schemas:
            refusals = await self._data_plane.appender.schemas.find_invalid_records(
                topic, records, record_label
            )
            if refusals:
                raise refusals[min(refusals)]

    async def end_offset(self, partition: PartitionId) -> int:
        """Return an end offset that covers every record acknowledged before the call."""
        return (await self.bounds(partition)).end

    async def bounds(self, partition: PartitionId, timestamp_ms: int | None = None) -> ReadResponse:
        """Return the start, the end and the size of the log, as a majority confirms them.

        If a time is given, the response also has `offset_at_time`.
        """
        return await self._read_from_leader(partition, ReadRequest(timestamp_ms=timestamp_ms))

    def evict(self, partition: PartitionId) -> None:
        """Remove the partition's batches from the cache."""
        for cache_key in list(self._cache_keys.irange((*partition, 0), (*partition, 1 << 64))):
            self._evict(cache_key)

    def evict_topic(self, topic_id: int) -> None:
        """Remove a topic's batches from the cache, and make reads in progress repeat themselves."""
        self._eviction_counts = {
            other_topic_id: eviction_count
            for other_topic_id, eviction_count in self._eviction_counts.items()
            if not self.is_deleted(other_topic_id)
        }
        self._eviction_counts[topic_id] = self._eviction_counts.get(topic_id, 0) + 1
        for cache_key in list(self._cache_keys.irange((topic_id, 0, 0), (topic_id, 1 << 64, 0))):
            self._evict(cache_key)

    def _clear_cache(self) -> None:
        self._cache_timer = None
        self._cached_bytes = 0
        self._cache.clear()
        self._cache_keys.clear()

    def cached_batch(self, partition: PartitionId, offset: int) -> DecodedBatch | None:
        """Return the cached batch, or piece of a sparse batch, that contains the offset, if there is one."""
        batch = self.cached_whole_batch(partition, offset)
        return batch.piece_at(offset) if batch and batch.deltas else batch

    def cached_whole_batch(self, partition: PartitionId, offset: int) -> DecodedBatch | None:
        """Return the cached batch that contains the offset, with its holes, if there is one."""
        index = self._cache_keys.bisect_right((*partition, offset))
        if not index or (cache_key := self._cache_keys[index - 1])[:2] != partition:
            return None
        batch = self._cache[cache_key]
        return batch if offset < batch.header.end_offset else None

    async def load(
        self, partition: PartitionId, offset: int, known_start: int | None = None
    ) -> tuple[int, int]:
        """Wait until the log reaches an offset, cache its batch, and return the log's start and end.

        The wait also ends when the log starts above `known_start`. If the offset is within the
        returned bounds, `cached_batch` returns its batch until the caller next awaits.
        """
        recoveries_seen = self._recoveries_seen
        eviction_count = self._eviction_counts.get(partition[0])
        request = ReadRequest(offset=offset, known_start=known_start)
        response = await self._read_from_leader(partition, request)
        if eviction_count != self._eviction_counts.get(partition[0]):
            # The response may be older than an erasure.
            response = await self._read_from_leader(partition, request)
        if self._cache_timer is None:
            self._cache_timer = asyncio.get_running_loop().call_later(
                CACHE_LIFETIME_S, self._clear_cache
            )
        if recoveries_seen != self._recoveries_seen:  # The caller's offsets may now be invalid.
            raise leader_unavailable_error("a partition was recovered by force")
        while self._cached_bytes > CACHE_BYTES:
            self._evict(next(iter(self._cache)))
        frames = response.frames
        remaining_bytes = DECODED_BYTES_MAX
        for frame_position, header in format_.iterate_frames(frames):
            if (
                remaining_bytes := remaining_bytes - header.uncompressed_bytes
            ) < 0 and frame_position:
                break
            cache_key = (*partition, header.base_offset)
            differs_from_cached = (
                cache_key in self._cache and self._cache[cache_key].header != header
            )
            if differs_from_cached or header.base_offset < offset:
                self._evict_replaced(partition, header)
            if cache_key not in self._cache:
                batch = self._cache[cache_key] = self._decode_batch(
                    header, header.payload(frames, frame_position)
                )
                self._cache_keys.add(cache_key)
                self._cached_bytes += batch.size_bytes
        return response.start, response.end

    async def read_records(self, messages: Sequence[MessageRange]) -> list[list[ExistingRecords]]:
        """Read the records of each message range. Deleted records and holes are left out."""
        records_per_range: list[list[ExistingRecords]] = []
        start_offsets: dict[PartitionId, int] = {}
        for message in messages:
            partition = message.topic_id, message.partition
            offset = message.offset
            end_offset = offset if self.is_deleted(message.topic_id) else offset + message.length
            record_runs: list[ExistingRecords] = []
            run_end_offset = -1
            while offset < end_offset:
                batch = self.cached_batch(partition, offset)
                if batch is None and offset >= start_offsets.get(partition, 0):
                    start_offsets[partition], _ = await self.load(partition, offset)
                    batch = self.cached_batch(partition, offset)
                if batch is None or offset < start_offsets.get(partition, 0):
                    offset = max(offset + 1, start_offsets.get(partition, 0))
                    record_runs = []
                    continue
                if not batch.records:
                    offset = batch.header.end_offset
                    continue
                if offset != run_end_offset:
                    record_runs += [ExistingRecords(offset - message.offset, [], [])]
                base_offset = batch.header.base_offset
                records = batch.records[offset - base_offset : end_offset - base_offset]
                record_runs[-1].records.extend(records)
                record_runs[-1].timestamps_ms.extend(batch.timestamps_ms(records))
                offset = run_end_offset = offset + len(records)
            if record_runs and not message.run:  # A redriven message keeps its first timestamp.
                record_runs[0].timestamps_ms[0] = message.timestamp_ms
            records_per_range.append(record_runs)
        return records_per_range

    async def next_fenced_append(self, previous_append: Outbox, destination: PartitionId) -> Outbox:
        """Return a new producer id and epoch, by which a partition recognizes a retry of the next batch.

        Commit the result before calling `append`, and only after the previous batch is stored. Only
        the process that allocated a producer id increments its epoch, because a forced recovery can
        revert `previous_append` to an epoch that was already used.
        """
        producer_id = previous_append.producer_id
        epoch = previous_append.epoch + 1
        if (
            self._last_epoch_by_producer.pop(producer_id, None) != previous_append.epoch
            or epoch > SEQUENCE_MAX
        ):
            producer_id = await self._cluster.allocate_producer_id()
            epoch = 1
        if len(self._last_epoch_by_producer) >= FENCED_PRODUCERS_MAX:
            del self._last_epoch_by_producer[next(iter(self._last_epoch_by_producer))]
        self._last_epoch_by_producer[producer_id] = epoch
        return Outbox(
            topic_id=destination[0], partition=destination[1], producer_id=producer_id, epoch=epoch
        )

    async def append(self, fenced_append: Outbox, records: Sequence[Record]) -> int:
        """Append records under a producer epoch that deduplicates retries, and return the end offset.

        Each record's `timestamp_delta_ms` is its absolute time.
        """
        request = AppendRequest(
            producer_id=fenced_append.producer_id,
            epoch=fenced_append.epoch,
            records={"records": records},
        )
        return (
            await self.send_append((fenced_append.topic_id, fenced_append.partition), request)
        ).end

    async def send_append(self, destination: PartitionId, request: AppendRequest) -> AppendResponse:
        """Send an append request to a partition's leader, which stores a repeated batch only once.

        The call may modify the request's records.
        """
        return await self._calls.call(destination, "Append", request, AppendResponse)

    async def append_with_offset(
        self, destination: PartitionId, request: AppendRequest
    ) -> AppendResponse:
        """Append a batch like `send_append`, and make sure that the response has its offset and time.

        Raise a retriable error if the leader does not know them.
        """
        if not (response := await self.send_append(destination, request)).HasField("base_offset"):
            raise leader_unavailable_error("the partition's leader is changing")
        return response

    async def trim(self, partition: PartitionId, before: int) -> None:
        """Delete the partition's records below an offset, once no running backup needs them."""
        await self.trim_holds.wait()
        await self.trim_now(partition, before)

    async def trim_now(self, partition: PartitionId, before_offset: int) -> None:
        """Delete the partition's records below an offset, without waiting for backups."""
        await self._calls.call(partition, "Trim", TrimRequest(before=before_offset), ReadResponse)

    async def _read_from_leader(self, partition: PartitionId, request: ReadRequest) -> ReadResponse:
        request.recovery_epoch = len(self.recovery_cut_offsets.get(partition, ()))
        response = await self._calls.call(partition, "Read", request, ReadResponse)
        if (
            new_recovery_count := len(response.recoveries)
            - len(self.recovery_cut_offsets.get(partition, ()))
        ) < 0:
            raise leader_unavailable_error(
                "a forced recovery has left the partition's leader behind"
            )
        if new_recovery_count:
            self.recovery_cut_offsets[partition] = tuple(response.recoveries)
            self._recoveries_seen += 1
            self.evict(partition)
            for callback in self.recovery_callbacks:
                callback(partition)
        return response

    def _evict_replaced(self, partition: PartitionId, header: format_.BatchHeader) -> None:
        """Evict the cached batches that begin within the offsets of a newly read batch.

        A lookup by offset would otherwise find them instead of the new batch.
        """
        first_key = (*partition, header.base_offset)
        last_key = (*partition, header.end_offset - 1)
        for cache_key in list(self._cache_keys.irange(first_key, last_key)):
            if self._cache[cache_key].header != header:
                self._evict(cache_key)

    def _evict(self, cache_key: tuple[int, int, int]) -> None:
        self._cache_keys.remove(cache_key)
        self._cached_bytes -= self._cache.pop(cache_key).size_bytes

    def _decode_batch(self, header: format_.BatchHeader, payload: bytes) -> DecodedBatch:
        if header.control:
            return DecodedBatch(header, _NO_RECORDS)
        size_bytes = header.uncompressed_bytes
        records = decode_payload(payload, header.codec, size_bytes, self._decompressor).records
        return DecodedBatch(
            header, records, offset_deltas(header, records) if is_sparse(header) else ()
        )
