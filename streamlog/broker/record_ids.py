"""The ids that the partitions led by this node have stored within their windows (ADR 37).

Nothing is stored for them. When the first id of a term comes, a task reads the window from the log; then
it forgets what grows old, until the term ends.

Invariant: an index that is handed out has every id that the log got after `since_ms`, committed or not.
A leader's log only grows, so nothing is ever undone.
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
from replication.transport.tasks import TaskOwner
from replication.types import Offset, Term
from streamlog.broker.error_mapping import to_streamlog_error
from streamlog.broker.partition import Partition
from streamlog.cluster.view import ClusterView
from streamlog.model.batch import FORMAT_VERSION, ID_BYTES_MAX, IDS_PER_BATCH_MAX, iterate_frames
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import decode_payload, new_decompressor
from streamlog.v1.record_pb2 import RecordSet

PARTITION_IDS_MAX: Final = 500_000
NODE_IDS_MAX: Final = 1_000_000
READ_BYTES: Final = 256 << 10
READS_AT_ONCE: Final = 2
ROUND_MS: Final = 1_000
"""Between two looks for old ids. They stay as much longer, so a clock may step back by that."""


class StoredIds(NamedTuple):
    """Of one batch."""

    ids: Sequence[bytes]
    base_offset: int
    append_time_ms: int


@dataclass(slots=True)
class IdIndex:
    """Of one partition in one term."""

    term: Term
    since_ms: int
    refusal: StreamlogError | None
    """Why it can not be used yet."""
    places: dict[bytes, tuple[int, int]] = field(default_factory=dict)
    """Offset and append time."""
    batches: deque[StoredIds] = field(default_factory=deque)
    count: int = 0
    """Of ids in `batches`."""


class RecordIds:
    """The indexes of one node."""

    def __init__(
        self, view: ClusterView, clock: ClusterClock, worker: Worker, tasks: TaskOwner
    ) -> None:
        self._view, self._clock, self._worker, self._tasks = view, clock, worker, tasks
        self._indexes: dict[Partition, IdIndex] = {}
        self._reads = asyncio.Semaphore(READS_AT_ONCE)
        self._count = 0

    def index(self, partition: Partition, since_ms: int) -> IdIndex:
        """Of a partition that is led here. Raises OVERLOADED while it is read, CORRUPT_LOG."""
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

    def lack_of_room(self, index: IdIndex, count: int) -> StreamlogError | None:
        """Why so many more can not be added now."""
        if index.count + count <= PARTITION_IDS_MAX and self._count + count <= NODE_IDS_MAX:
            return None
        return StreamlogError(
            Reason.OVERLOADED,
            f"no room for {count} more record ids: the partition has {index.count} of"
            f" {PARTITION_IDS_MAX}, its leader {self._count} of {NODE_IDS_MAX}; wait, or shorten"
            " deduplication.window.ms",
            retry_after_ms=ROUND_MS,
        )

    def add(self, index: IdIndex, batch: StoredIds) -> None:
        """In the order of the log."""
        for offset, record_id in enumerate(batch.ids, batch.base_offset):
            index.places[record_id] = offset, batch.append_time_ms
        index.batches.append(batch)
        index.count += len(batch.ids)
        self._count += len(batch.ids)

    async def _keep(self, partition: Partition, index: IdIndex) -> None:
        try:
            await self._load(partition, index)
            while self._is_current(partition, index):
                await self._round(partition, index)
        except (ReplicationError, OSError) as error:  # The next id begins anew.
            if isinstance(error, LogCorrupt | OSError):
                index.refusal = to_streamlog_error(error)
            await asyncio.sleep(ROUND_MS / 1_000)
        finally:
            self._count -= index.count
            if self._indexes.get(partition) is index:
                del self._indexes[partition]

    def _is_current(self, partition: Partition, index: IdIndex) -> bool:
        leads = partition.leads and partition.group.term == index.term
        return leads and self._indexes.get(partition) is index

    async def _load(self, partition: Partition, index: IdIndex) -> None:
        end = partition.log.end.end
        async with self._reads:
            first = await partition.log.offset_for_timestamp(index.since_ms, partition.start)
        at = first[0] if first else end
        while at < end:
            async with self._reads:
                frames = await partition.log.read(max(at, partition.start), end, READ_BYTES)
                batches, at = await self._worker.run(partial(_stored_ids, frames, end))
            batches = [each for each in batches if each.append_time_ms > index.since_ms]
            count = sum(len(each.ids) for each in batches)
            while self._is_current(partition, index) and (full := self.lack_of_room(index, count)):
                index.refusal = full
                await self._round(partition, index)
            if not self._is_current(partition, index):
                return
            for batch in batches:
                self.add(index, batch)
        index.refusal = None

    async def _round(self, partition: Partition, index: IdIndex) -> None:
        await asyncio.sleep(ROUND_MS / 1_000)
        topic = self._view.topic_by_id(partition.topic_id)
        window_ms = topic.config.deduplication_window_ms if topic else 0
        index.since_ms = max(index.since_ms, self._clock.wall_ms() - window_ms - ROUND_MS)
        forgotten = 0
        while index.batches and index.batches[0].append_time_ms <= index.since_ms:
            ids, base_offset, _ = index.batches.popleft()
            for offset, record_id in enumerate(ids, base_offset):
                if index.places[record_id][0] == offset:  # Else it was stored again since.
                    del index.places[record_id]
            index.count -= len(ids)
            self._count -= len(ids)
            if (forgotten := forgotten + len(ids)) >= IDS_PER_BATCH_MAX:
                forgotten = 0
                await asyncio.sleep(0)
        if not index.batches:
            index.places.clear()  # A dict does not shrink by itself.


def ids_of(record_set: RecordSet) -> tuple[bytes, ...]:
    """Empty unless it is what a batch with ids must be."""
    records = record_set.records
    ids = tuple(each.record_id for each in records) if len(records) <= IDS_PER_BATCH_MAX else ()
    return ids if all(1 <= len(each) <= ID_BYTES_MAX for each in ids) else ()


def _stored_ids(frames: bytes, end: Offset) -> tuple[list[StoredIds], Offset]:
    """As many as the event loop may take at once, and where to read on: `end` without frames."""
    batches, count, decompressor = [], 0, new_decompressor()
    for position, header in iterate_frames(frames):
        end = Offset(header.end_offset)
        if header.append_time and header.version == FORMAT_VERSION:
            payload, size_bytes = header.payload(frames, position), header.uncompressed_bytes
            if ids := ids_of(decode_payload(payload, header.codec, size_bytes, decompressor)):
                batches.append(StoredIds(ids, header.base_offset, header.max_timestamp_ms))
                if (count := count + len(ids)) >= IDS_PER_BATCH_MAX:
                    break
    return batches, end
