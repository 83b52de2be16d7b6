"""Indexes the record ids within the deduplication window of each partition that this node leads.

The index is only in memory (ADR 37). When the first id of a term arrives, a task reads the window
from the log. That task then expires old ids until the term ends.

Invariant: an index that is handed out has every id that the log received after `since_ms`,
committed or not. A leader's log only grows, so nothing is ever undone.

Both limits are divided among the users who write the ids (`streamlog.model.shares`). The log does
not say who wrote a batch, and RecordService mixes the records of its callers, so those ids count
against a share of their topic instead.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from replication.cluster_clock import ClusterClock
from replication.errors import LogCorrupt, ReplicationError
from replication.ports import Worker
from replication.tasks import TaskOwner
from replication.types import Offset, Term
from streamlog.cluster.view import ClusterView
from streamlog.model.batch import FORMAT_VERSION, ID_BYTES_MAX, IDS_PER_BATCH_MAX, iterate_frames
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import decode_payload, new_decompressor
from streamlog.model.shares import Shares, ceiling
from streamlog.model.sparse import consecutive_end, offset_deltas
from streamlog.partitions.partition import Partition
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1.record_pb2 import RecordSet

PARTITION_IDS_MAX: Final = 500_000
NODE_IDS_MAX: Final = 1_000_000
READ_BYTES: Final = 256 << 10
READS_AT_ONCE: Final = 2
ROUND_MS: Final = 1_000
"""The interval between expiry rounds. Ids are kept this much longer, in case a clock steps back."""


class StoredIds(NamedTuple):
    """The ids of consecutive records of one stored batch."""

    ids: Sequence[bytes]
    base_offset: int
    append_time_ms: int
    holder: str
    """The user, or the `topic_holder`, whose share of the memory these ids count against."""


@dataclass(slots=True)
class IdIndex:
    """The record ids of one partition during one term."""

    term: Term
    since_ms: int
    refusal: StreamlogError | None
    """The reason why the index cannot be used yet, or None if it is ready."""
    positions: dict[bytes, tuple[int, int]] = field(default_factory=dict)
    """The offset and append time of each record id."""
    batches: deque[StoredIds] = field(default_factory=deque)
    shares: Shares = field(default_factory=lambda: Shares(PARTITION_IDS_MAX))
    """Counts the ids in `batches`."""


def topic_holder(topic_id: int) -> str:
    """Return the name under which a topic's ids are counted if their writer is not known.

    The name is not a valid user name.
    """
    return f"the topic with the id {topic_id}"


class RecordIds:
    """Loads, limits and expires the record id indexes of one node."""

    def __init__(
        self, view: ClusterView, clock: ClusterClock, worker: Worker, tasks: TaskOwner
    ) -> None:
        self._view, self._clock, self._worker, self._tasks = view, clock, worker, tasks
        self._indexes: dict[Partition, IdIndex] = {}
        self._reads = asyncio.Semaphore(READS_AT_ONCE)
        self._shares = Shares(NODE_IDS_MAX)

    def index(self, partition: Partition, since_ms: int) -> IdIndex:
        """Return the index of a partition that this node leads.

        Raises OVERLOADED while the index is loading, or CORRUPT_LOG.
        """
        if not self._clock.was_confirmed:
            message = "record ids wait until most nodes agree on the time"
            raise StreamlogError(Reason.OVERLOADED, message, retry_after_ms=100)
        index, term = self._indexes.get(partition), partition.group.term
        if index is None or index.term != term or index.since_ms > since_ms:
            message = f"the leader of partition {partition.number} is reading its record ids"
            reading = StreamlogError(Reason.OVERLOADED, message, retry_after_ms=20)
            index = self._indexes[partition] = IdIndex(term, since_ms - ROUND_MS, reading)
            self._tasks.start(self._keep(partition, index), "record ids")
        if index.refusal is not None:
            raise index.refusal.with_traceback(None)
        return index

    def capacity_error(self, index: IdIndex, count: int, holder: str) -> StreamlogError | None:
        """Return why the holder cannot add this many ids now, or None if it can."""
        for shares in (index.shares, self._shares):
            if not shares.fits(holder, count):
                return self._no_room(index, count, shares.explain(holder))
        return None

    def _no_room(self, index: IdIndex, count: int, share: str = "") -> StreamlogError:
        return StreamlogError(
            Reason.OVERLOADED,
            f"no room for {count} more record ids: the partition has {index.shares.used} of"
            f" {PARTITION_IDS_MAX}, its leader {self._shares.used} of {NODE_IDS_MAX}{share};"
            " wait, or shorten deduplication.window.ms",
            retry_after_ms=ROUND_MS,
        )

    def add(self, index: IdIndex, batch: StoredIds) -> None:
        """Add the ids of a batch. Batches must be added in log order."""
        for offset, record_id in enumerate(batch.ids, batch.base_offset):
            index.positions[record_id] = offset, batch.append_time_ms
        index.batches.append(batch)
        index.shares.take(batch.holder, len(batch.ids))
        self._shares.take(batch.holder, len(batch.ids))

    async def _keep(self, partition: Partition, index: IdIndex) -> None:
        try:
            await self._load(partition, index)
            while self._is_current(partition, index):
                await self._round(partition, index)
        except (
            ReplicationError,
            StreamlogError,
            OSError,
        ) as error:  # The next id reloads the index.
            if isinstance(error, LogCorrupt | OSError):
                index.refusal = to_streamlog_error(error)
            await asyncio.sleep(ROUND_MS / 1_000)
        finally:
            for holder, count in index.shares.holdings().items():
                self._shares.give(holder, count)
            if self._indexes.get(partition) is index:
                del self._indexes[partition]

    def _is_current(self, partition: Partition, index: IdIndex) -> bool:
        leads = partition.leads and partition.group.term == index.term
        return leads and self._indexes.get(partition) is index

    async def _load(self, partition: Partition, index: IdIndex) -> None:
        end, holder = partition.log.end.end, topic_holder(partition.topic_id)
        records, end_offset = partition.log.records, partition.creation.offset_at(end)
        records.check_whole()
        async with self._reads:
            # Records stay out of the object store for as long as their ids count.
            start = max(partition.start, records.last_order.tier_end)
            first = await records.find(start, end, index.since_ms)
        at = first[0] if first else end_offset
        while at < end_offset:
            async with self._reads:
                frames = await records.read_local(max(at, partition.start), end, READ_BYTES)
                batches, at = await self._worker.run(
                    partial(_stored_ids, frames, end_offset, holder)
                )
            batches = [each for each in batches if each.append_time_ms > index.since_ms]
            count = sum(len(each.ids) for each in batches)
            while self._is_current(partition, index) and not self._can_load(index, count, holder):
                index.refusal = self._no_room(index, count)
                await self._round(partition, index)
            if not self._is_current(partition, index):
                return
            for batch in batches:
                self.add(index, batch)
        index.refusal = None

    def _can_load(self, index: IdIndex, count: int, holder: str) -> bool:
        # The former leader may have given the partition's reserve to several users.
        within_partition = index.shares.used + count <= ceiling(PARTITION_IDS_MAX)
        return within_partition and self._shares.fits(holder, count)

    async def _round(self, partition: Partition, index: IdIndex) -> None:
        await asyncio.sleep(ROUND_MS / 1_000)
        topic = self._view.topic_by_id(partition.topic_id)
        window_ms = topic.config.deduplication_window_ms if topic else 0
        index.since_ms = max(index.since_ms, self._clock.wall_ms() - window_ms - ROUND_MS)
        forgotten = 0
        while index.batches and index.batches[0].append_time_ms <= index.since_ms:
            ids, base_offset, _, holder = index.batches.popleft()
            for offset, record_id in enumerate(ids, base_offset):
                if index.positions[record_id][0] == offset:  # Else it was stored again since.
                    del index.positions[record_id]
            index.shares.give(holder, len(ids))
            self._shares.give(holder, len(ids))
            if (forgotten := forgotten + len(ids)) >= IDS_PER_BATCH_MAX:
                forgotten = 0
                await asyncio.sleep(0)
        if not index.batches:
            index.positions.clear()  # A dict does not shrink by itself.


def ids_of(record_set: RecordSet) -> tuple[bytes, ...]:
    """Return the records' ids, or nothing if any is invalid or there are too many."""
    records = record_set.records
    ids = tuple(each.record_id for each in records) if len(records) <= IDS_PER_BATCH_MAX else ()
    return ids if all(1 <= len(each) <= ID_BYTES_MAX for each in ids) else ()


def _stored_ids(frames: bytes, end: Offset, holder: str) -> tuple[list[StoredIds], Offset]:
    """Read the record ids from frames. Return them, and the next offset to read.

    The result has no more ids than the event loop may index at once. The offset is `end` if there are
    no frames.
    """
    batches, count, decompressor = [], 0, new_decompressor()
    for position, header in iterate_frames(frames):
        end = Offset(header.end_offset)
        if header.append_time and header.version == FORMAT_VERSION:
            payload, size_bytes = header.payload(frames, position), header.uncompressed_bytes
            record_set = decode_payload(payload, header.codec, size_bytes, decompressor)
            ids, deltas, start = ids_of(record_set), offset_deltas(header, record_set.records), 0
            while start < len(ids):
                stop, base = consecutive_end(deltas, start), header.base_offset + deltas[start]
                batches.append(StoredIds(ids[start:stop], base, header.max_timestamp_ms, holder))
                start = stop
            if (count := count + len(ids)) >= IDS_PER_BATCH_MAX:
                break
    return batches, end
