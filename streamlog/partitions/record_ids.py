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
from replication.ports import ComputeWorker
from replication.tasks import TaskOwner
from replication.types import Offset, Term
from streamlog.cluster.view import ClusterView
from streamlog.model.batch import FORMAT_VERSION, ID_BYTES_MAX, IDS_PER_BATCH_MAX, iterate_frames
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import decode_payload, new_decompressor
from streamlog.model.shares import SharedLimit, limit_with_reserve
from streamlog.model.sparse import end_of_consecutive_run, offset_deltas
from streamlog.partitions.partition import LocalPartition
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1.record_pb2 import RecordSet

PARTITION_IDS_MAX: Final = 500_000
NODE_IDS_MAX: Final = 1_000_000
READ_BYTES: Final = 256 << 10
READS_AT_ONCE: Final = 2
EXPIRY_INTERVAL_MS: Final = 1_000
"""How often record ids that have left the deduplication window are removed from memory.

Ids are also kept this much longer than the window, in case a clock steps back.
"""


class StoredRecordIds(NamedTuple):
    """The ids of consecutive records of one stored batch."""

    ids: Sequence[bytes]
    base_offset: int
    append_time_ms: int
    holder: str
    """The user who is charged for the memory of these record ids.

    If the user is unknown, it is the topic's stand-in name from `quota_owner_for_topic`.
    """


@dataclass(slots=True)
class RecordIdIndex:
    """Maps the recent record ids of one partition to their offsets, so that its leader finds duplicates.

    An index is valid for one Raft term.
    """

    term: Term
    since_ms: int
    refusal: StreamlogError | None
    """The reason why the index cannot be used yet, or None if it is ready."""
    positions: dict[bytes, tuple[int, int]] = field(default_factory=dict)
    """The offset and append time of each record id."""
    batches: deque[StoredRecordIds] = field(default_factory=deque)
    shares: SharedLimit = field(default_factory=lambda: SharedLimit(PARTITION_IDS_MAX))
    """Counts the record ids in `batches` per user, against the partition's limit on record ids."""


def quota_owner_for_topic(topic_id: int) -> str:
    """Return a stand-in for a user name, for charging record ids to a topic's share of the memory.

    It is used if the user who wrote the records is unknown. It never equals a valid user name.
    """
    return f"the topic with the id {topic_id}"


class RecordIdIndexes:
    """Holds the in-memory indexes with which a node's leaders detect duplicate record ids.

    It loads them from the logs, limits their size, and expires old ids.
    """

    def __init__(
        self, view: ClusterView, clock: ClusterClock, worker: ComputeWorker, tasks: TaskOwner
    ) -> None:
        self._view = view
        self._clock = clock
        self._worker = worker
        self._tasks = tasks
        self._indexes: dict[LocalPartition, RecordIdIndex] = {}
        self._log_read_limit = asyncio.Semaphore(READS_AT_ONCE)
        self._memory_shares = SharedLimit(NODE_IDS_MAX)

    def index(self, partition: LocalPartition, since_ms: int) -> RecordIdIndex:
        """Return the record ids stored since `since_ms` in a partition that this node leads.

        Raises OVERLOADED while the index is being loaded from the log, or CORRUPT_LOG.
        """
        if not self._clock.was_confirmed:
            message = "record ids wait until most nodes agree on the time"
            raise StreamlogError(Reason.OVERLOADED, message, retry_after_ms=100)
        index = self._indexes.get(partition)
        term = partition.group.term
        if index is None or index.term != term or index.since_ms > since_ms:
            message = f"the leader of partition {partition.number} is reading its record ids"
            loading_error = StreamlogError(Reason.OVERLOADED, message, retry_after_ms=20)
            index = self._indexes[partition] = RecordIdIndex(
                term, since_ms - EXPIRY_INTERVAL_MS, loading_error
            )
            self._tasks.start(self._maintain_index(partition, index), "record ids")
        if index.refusal is not None:
            raise index.refusal.with_traceback(None)
        return index

    def capacity_error(
        self, index: RecordIdIndex, id_count: int, holder: str
    ) -> StreamlogError | None:
        """Return an OVERLOADED error if `id_count` more record ids do not fit in memory, or else None.

        `holder` is the user or topic whose share of the memory the ids would use.
        """
        for shared_limit in (index.shares, self._memory_shares):
            if not shared_limit.may_take(holder, id_count):
                return self._no_room_error(
                    index, id_count, shared_limit.describe_user_share(holder)
                )
        return None

    def _no_room_error(
        self, index: RecordIdIndex, id_count: int, user_share_note: str = ""
    ) -> StreamlogError:
        return StreamlogError(
            Reason.OVERLOADED,
            f"no room for {id_count} more record ids: the partition has {index.shares.used} of"
            f" {PARTITION_IDS_MAX}, its leader {self._memory_shares.used} of {NODE_IDS_MAX}{user_share_note};"
            " wait, or shorten deduplication.window.ms",
            retry_after_ms=EXPIRY_INTERVAL_MS,
        )

    def add(self, index: RecordIdIndex, batch: StoredRecordIds) -> None:
        """Add the ids of a batch. Batches must be added in log order."""
        for offset, record_id in enumerate(batch.ids, batch.base_offset):
            index.positions[record_id] = offset, batch.append_time_ms
        index.batches.append(batch)
        index.shares.take(batch.holder, len(batch.ids))
        self._memory_shares.take(batch.holder, len(batch.ids))

    async def _maintain_index(self, partition: LocalPartition, index: RecordIdIndex) -> None:
        try:
            await self._load_index(partition, index)
            while self._is_index_current(partition, index):
                await self._wait_and_expire_ids(partition, index)
        except (
            ReplicationError,
            StreamlogError,
            OSError,
        ) as error:  # The next id reloads the index.
            if isinstance(error, LogCorrupt | OSError):
                index.refusal = to_streamlog_error(error)
            await asyncio.sleep(EXPIRY_INTERVAL_MS / 1_000)
        finally:
            for holder, id_count in index.shares.holdings().items():
                self._memory_shares.release(holder, id_count)
            if self._indexes.get(partition) is index:
                del self._indexes[partition]

    def _is_index_current(self, partition: LocalPartition, index: RecordIdIndex) -> bool:
        is_leader_in_same_term = partition.is_leader and partition.group.term == index.term
        return is_leader_in_same_term and self._indexes.get(partition) is index

    async def _load_index(self, partition: LocalPartition, index: RecordIdIndex) -> None:
        end = partition.log.end.end
        holder = quota_owner_for_topic(partition.topic_id)
        records = partition.log.records
        end_offset = partition.creation.offset_at(end)
        records.check_history_reaches_log()
        async with self._log_read_limit:
            # Records stay out of the object store for as long as their ids count.
            start = max(partition.start, records.last_cleaning_order.tier_end)
            first_record = await records.find_first_record(start, end, index.since_ms)
        offset = first_record[0] if first_record else end_offset
        while offset < end_offset:
            async with self._log_read_limit:
                frames = await records.read_local(max(offset, partition.start), end, READ_BYTES)
                batches, offset = await self._worker.run(
                    partial(_read_stored_ids, frames, end_offset, holder)
                )
            batches = [
                stored_batch
                for stored_batch in batches
                if stored_batch.append_time_ms > index.since_ms
            ]
            id_count = sum(len(stored_batch.ids) for stored_batch in batches)
            while self._is_index_current(partition, index) and not self._has_room_to_load(
                index, id_count, holder
            ):
                index.refusal = self._no_room_error(index, id_count)
                await self._wait_and_expire_ids(partition, index)
            if not self._is_index_current(partition, index):
                return
            for batch in batches:
                self.add(index, batch)
        index.refusal = None

    def _has_room_to_load(self, index: RecordIdIndex, id_count: int, holder: str) -> bool:
        # The former leader may have given the partition's reserve to several users.
        is_within_partition_limit = index.shares.used + id_count <= limit_with_reserve(
            PARTITION_IDS_MAX
        )
        return is_within_partition_limit and self._memory_shares.may_take(holder, id_count)

    async def _wait_and_expire_ids(self, partition: LocalPartition, index: RecordIdIndex) -> None:
        await asyncio.sleep(EXPIRY_INTERVAL_MS / 1_000)
        topic = self._view.topic_by_id(partition.topic_id)
        window_ms = topic.config.deduplication_window_ms if topic else 0
        index.since_ms = max(index.since_ms, self._clock.wall_ms() - window_ms - EXPIRY_INTERVAL_MS)
        expired_since_yield_count = 0
        while index.batches and index.batches[0].append_time_ms <= index.since_ms:
            ids, base_offset, _, holder = index.batches.popleft()
            for offset, record_id in enumerate(ids, base_offset):
                if index.positions[record_id][0] == offset:  # Else it was stored again since.
                    del index.positions[record_id]
            index.shares.release(holder, len(ids))
            self._memory_shares.release(holder, len(ids))
            if (
                expired_since_yield_count := expired_since_yield_count + len(ids)
            ) >= IDS_PER_BATCH_MAX:
                expired_since_yield_count = 0
                await asyncio.sleep(0)
        if not index.batches:
            index.positions.clear()  # A dict does not shrink by itself.


def valid_record_ids(record_set: RecordSet) -> tuple[bytes, ...]:
    """Return the records' ids, or nothing if any is invalid or there are too many."""
    records = record_set.records
    ids = tuple(record.record_id for record in records) if len(records) <= IDS_PER_BATCH_MAX else ()
    return ids if all(1 <= len(record_id) <= ID_BYTES_MAX for record_id in ids) else ()


def _read_stored_ids(
    frames: bytes, end: Offset, holder: str
) -> tuple[list[StoredRecordIds], Offset]:
    """Return the record ids in stored frames, and the offset at which to continue reading.

    Reading stops early once there are as many ids as the event loop may index at once. If `frames` is
    empty, the returned offset is `end`.
    """
    batches = []
    id_count = 0
    decompressor = new_decompressor()
    for byte_position, header in iterate_frames(frames):
        end = Offset(header.end_offset)
        if header.has_append_time and header.version == FORMAT_VERSION:
            payload = header.payload(frames, byte_position)
            size_bytes = header.uncompressed_bytes
            record_set = decode_payload(payload, header.codec, size_bytes, decompressor)
            ids = valid_record_ids(record_set)
            record_offset_deltas = offset_deltas(header, record_set.records)
            run_start_index = 0
            while run_start_index < len(ids):
                run_end_index = end_of_consecutive_run(record_offset_deltas, run_start_index)
                run_base_offset = header.base_offset + record_offset_deltas[run_start_index]
                batches.append(
                    StoredRecordIds(
                        ids[run_start_index:run_end_index],
                        run_base_offset,
                        header.max_timestamp_ms,
                        holder,
                    )
                )
                run_start_index = run_end_index
            if (id_count := id_count + len(ids)) >= IDS_PER_BATCH_MAX:
                break
    return batches, end
