"""A partition's replica on this node, which is the only way into its log for every protocol.

| purpose | methods |
|---|---|
| append | `append` checks a batch and has it proposed. Its result is due after the commit. |
| read | `read_nowait` and `read` return stored batches up to `readable_end`, and for committed readers up to `open_transaction_offset`. |
| wait for more | `watch`, `must_wait_for_tier` |
| look up | `first_offset`, `last_offset`, `offset_for_timestamp`, `newest_record`, `record_at` |
| bounds without control entries | `data_start`, `data_end` |
| remove records | `trim`, `orders` |
| begin and end transactions | `transactions` |

An append checks leadership, duplicates, its condition and the producer's window, and passes the
batch to the `Proposer` without waiting in between. The checks see the whole log, including
uncommitted entries. Their outcome may reach the client only when everything it depends on is
committed in the leader's term. So every result, even a refusal, comes with a future to wait for.

This is where the positions of the Raft log become offsets. Batches are returned as they are stored,
in the log, in its history of cleaned records, or in the object store.
A control batch is included only if it takes an offset, and readers skip it. Counts of records include
only users' records (`StoredBatchRun.records`).

Invariants:
- Before a check reads the log, the waiting batches that could change its outcome are proposed.
- The duplicate check comes before the condition. So the retry of a conditional append that was
  stored succeeds, instead of failing its condition.
- An idempotent producer has at most `UNCOMMITTED_BATCHES_PER_PRODUCER` uncommitted batches. The
  window that detects retries holds that many, so no batch leaves it before it is answered.
- Producer state is a function of the log's prefix, and is kept with the log
  (`storage/segments/log_state.py`). None of it is kept here, so a truncation needs no undo in the
  data plane.
"""

from __future__ import annotations

import asyncio
import heapq
from asyncio import Future
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, cast

from replication.errors import LeadershipLost, LogCorrupt, NotLeader, OffsetOutOfRange
from replication.group import ReplicatedGroup
from replication.raft.effects import Role
from replication.types import Membership, NodeId, Offset, Position, Term
from streamlog.model.batch import (
    FORMAT_VERSION,
    TRANSACTIONAL,
    VERSION_POSITION,
    BatchDraft,
    count_user_records,
    read_size_and_offsets,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.orders import CleaningOrderIssuer, start_offset
from streamlog.partitions.proposer import PartitionAppendResult, Proposer
from streamlog.partitions.timestamps import AppendClock
from streamlog.partitions.transactions import OPEN_TRANSACTIONS_MAX, PartitionTransactions
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.group.records import StoredRecords
from streamlog.storage.segments.log_state import PRODUCERS_MAX, DuplicateBatch
from streamlog.storage.segments.transactions import LogTransactions
from streamlog.storage.validation import TIMESTAMP_MS_MAX

UNCOMMITTED_BATCHES_PER_PRODUCER = 5
BARRIER_TIMEOUT_S = 5.0
"""The longest wait for a majority to confirm the leader."""
LAG_LOOKUP_TIMEOUT_S = 1.0
"""The longest time for which `record_at`, which measures consumer lag, waits for the object store."""


class StoredBatchRun(NamedTuple):
    """Consecutive stored batches of a log, with their end offset and their number of records."""

    frames: bytes
    """The batches as they are stored."""
    next_offset: Offset
    """The exclusive end of the last batch."""
    records: int
    """The number of records, without control entries."""
    is_native: bool
    """Whether all the batches are in the native format, and none in Kafka's."""

    @classmethod
    def from_frames(cls, frames: bytes) -> StoredBatchRun:
        """Wrap one or more whole stored batches, and compute their end offset and record count."""
        byte_position = end_offset = record_count = 0
        is_native = True
        while byte_position < len(frames):
            frame_size_bytes, _, end_offset = read_size_and_offsets(frames, byte_position)
            record_count += count_user_records(frames, byte_position)
            is_native &= frames[byte_position + VERSION_POSITION] == FORMAT_VERSION
            byte_position += frame_size_bytes
        return cls(frames, Offset(end_offset), record_count, is_native)


Watcher = Callable[["LocalPartition"], None]
"""A synchronous callback that tells a reader to check a partition again.

It is called when the commit advances, or when this replica may no longer be able to serve readers.
"""


class LocalPartition:
    """A partition's replica on this node, through which all protocols append and read records.

    It observes its Raft group to learn of commits and of changes of leadership.
    """

    def __init__(self, group: ReplicatedGroup) -> None:
        self.group = group
        self.log = cast("GroupLog", group.log)
        self.creation = group.creation
        self.topic_id = group.creation.topic_id
        self.number = group.creation.partition
        self.removed = False
        self.proposer = Proposer(group)
        self.append_clock = AppendClock()
        self.orders = CleaningOrderIssuer(group)
        self.transactions = PartitionTransactions(self)
        self._watchers: dict[Watcher, None] = {}
        self._commit_waiters: list[tuple[int, int, Future[None]]] = []
        self._last_waiter_sequence = 0
        self._cached_data_start = (Position(0), Offset(0))
        """The log's start position when `data_start` was last computed, and the offset that resulted."""
        group.add_observer(self)

    # Appending.

    def append(
        self,
        draft: BatchDraft,
        *,
        expected_end_offset: int | None,
        append_time_ms: int | None,
        may_wait: bool = True,
    ) -> PartitionAppendResult:
        """Check a batch's sequence number and conditions, and propose it to Raft unless it is a retry.

        This never blocks. With `may_wait`, the batch may be held back briefly to share a proposal, and
        otherwise the result has its offset on return. Raises what `Proposer.add` raises, in which case
        nothing was appended.
        """
        group = self.group
        proposer = self.proposer
        has_producer = draft.has_producer
        if group.role is not Role.LEADER:
            raise NotLeader(group.creation.group_id, group.term, group.leader)
        if expected_end_offset is not None:
            proposer.flush()
        try:
            if has_producer:
                proposer.flush_producer(draft.producer_id)
                if draft.format_and_flags & TRANSACTIONAL or self.log.records.transactions:
                    self.transactions.check_batch(draft)
                sequence_check = self.log.check_sequence(
                    draft.producer_id, draft.producer_epoch, draft.base_sequence, draft.span
                )
                if isinstance(sequence_check, DuplicateBatch):
                    return PartitionAppendResult(
                        self.when_committed(sequence_check.last_offset + 1),
                        base_offset=sequence_check.base_offset,
                        duplicate=True,
                    )
            if expected_end_offset is not None and expected_end_offset != self.log.data_end:
                raise StreamlogError(
                    Reason.CONDITION_FAILED,
                    f"expected end offset {expected_end_offset}, but partition {self.number} "
                    f"ends at {self.log.data_end}",
                    {"end_offset": str(self.log.data_end)},
                )
        except StreamlogError as refusal:
            return PartitionAppendResult(self._when_error_may_be_sent(refusal), error=refusal)
        if has_producer:
            self._check_inflight_limit(draft.producer_id)
        if append_time_ms is None:
            return proposer.add(draft, may_wait=may_wait)
        append_result = proposer.add(draft.with_append_time(append_time_ms), may_wait=may_wait)
        append_result.append_time_ms = append_time_ms
        return append_result

    def _when_error_may_be_sent(self, refusal: StreamlogError) -> Future[Any] | None:
        """Return a future that is done once an append's error may be sent to the producer, or None.

        The error may depend on uncommitted entries, or on this node still being the leader. None means
        that the error may be sent now.
        """
        commit_future = self.when_position_committed(self.log.end.end)
        if refusal.reason not in (Reason.CONDITION_FAILED, Reason.OUT_OF_ORDER_SEQUENCE):
            return commit_future
        # A newer leader may have stored the records that this one misses.
        barrier_and_commit = asyncio.gather(
            self.group.begin_read_barrier(), *([commit_future] if commit_future else [])
        )
        barrier_and_commit.add_done_callback(
            lambda future: future.cancelled() or future.exception()
        )
        return barrier_and_commit

    def is_retry_of_stored_batch(self, draft: BatchDraft) -> bool:
        """Return whether `append` would treat the batch as a retry of one that is already in the log."""
        if not draft.has_producer:
            return False
        self.proposer.flush_producer(draft.producer_id)
        try:
            sequence_check = self.log.check_sequence(
                draft.producer_id, draft.producer_epoch, draft.base_sequence, draft.span
            )
        except StreamlogError as refusal:
            return refusal.reason is Reason.DUPLICATE_SEQUENCE
        return isinstance(sequence_check, DuplicateBatch)

    def check_producers_remembered_since(self, offset: int) -> None:
        """Raise CONDITION_FAILED if the log may have forgotten a producer that wrote since `offset`.

        The log keeps the sequence numbers of a limited number of idempotent producers, and cannot detect
        the retries of one that it has forgotten.
        """
        end_offset = self.log.data_end
        # The log forgets its oldest producer first, but spares those with an open transaction.
        producers_max = PRODUCERS_MAX - OPEN_TRANSACTIONS_MAX
        if end_offset - offset < producers_max:
            return
        producer_count = sum(
            producer.batches[-1].last_offset >= offset
            for producer in self.log.segment_log.state.producers().values()
        )
        if producer_count >= producers_max:
            raise StreamlogError(
                Reason.CONDITION_FAILED,
                f"{producer_count} producers have written to partition {self.number} since offset"
                f" {offset}, so it may have forgotten an earlier attempt of this batch",
                {"end_offset": str(end_offset)},
            )

    def _check_inflight_limit(self, producer_id: int) -> None:
        uncommitted_count = self.proposer.uncommitted_batches(producer_id)
        if uncommitted_count >= UNCOMMITTED_BATCHES_PER_PRODUCER:
            raise StreamlogError(
                Reason.TOO_MANY_INFLIGHT,
                f"producer {producer_id} has {uncommitted_count} uncommitted batches on partition "
                f"{self.number}, at most {UNCOMMITTED_BATCHES_PER_PRODUCER} are allowed",
                retry_after_ms=10,
            )

    def when_committed(self, end: int) -> Future[None] | None:
        """Return a future that is done once the offsets below `end` are committed, or None if they are.

        See `when_position_committed`.
        """
        return self.when_position_committed(self.creation.first_position(Offset(end)))

    def when_position_committed(self, end: Position) -> Future[None] | None:
        """Return a future that is done once the log is committed up to `end`, or None if it already is.

        A new leader must also have committed an entry of its own term.
        """
        if self.group.is_established_leader and end <= self.group.commit_end:
            return None
        waiter: Future[None] = asyncio.get_running_loop().create_future()
        self._last_waiter_sequence += 1
        heapq.heappush(self._commit_waiters, (end, self._last_waiter_sequence, waiter))
        return waiter

    def _release_commit_waiters(self) -> None:
        while self._commit_waiters and self.group.is_established_leader:
            end, _, waiter = self._commit_waiters[0]
            if end > self.group.commit_end:
                return
            heapq.heappop(self._commit_waiters)
            if not waiter.done():
                waiter.set_result(None)

    def _fail_commit_waiters(self, term: Term) -> None:
        for _, _, waiter in self._commit_waiters:
            if not waiter.done():
                waiter.set_exception(LeadershipLost(self.group.creation.group_id, term))
        self._commit_waiters.clear()

    # Reading.

    @property
    def is_leader(self) -> bool:
        """Whether this replica leads, and therefore serves readers and writers."""
        return not self.removed and self.group.role is Role.LEADER

    @property
    def start(self) -> Offset:
        """The first offset that is retained."""
        return start_offset(self.group)

    @property
    def readable_end(self) -> Offset:
        """The exclusive end of what readers may receive, which is the high watermark."""
        return self.creation.offset_at(self.group.commit_end)

    @property
    def open_transaction_offset(self) -> Offset | None:
        """The offset of the first open transaction, where read-committed readers stop, or None."""
        if (
            stable_end := self.log.records.stable_end(commit_end := self.group.commit_end)
        ) == commit_end:
            return None
        return max(self.start, self.creation.offset_at(stable_end))

    def has_data_at(self, offset: Offset, *, uncommitted: bool = False) -> bool:
        """Return whether there is something to read at the offset. Raises OffsetOutOfRange.

        An offset beyond the high watermark is not always an error, because a new leader may not know
        yet how far the log is committed.
        """
        readable_end = self.readable_end
        is_beyond_log_end = self.group.is_established_leader and offset > self.creation.offset_at(
            self.log.end.end
        )
        if offset < self.start or is_beyond_log_end:
            raise OffsetOutOfRange(offset, self.start, readable_end)
        if offset >= readable_end or (
            not self.group.is_established_leader and self._has_uncommitted_removals()
        ):
            return False
        if (
            uncommitted
            or (transaction_offset := self.open_transaction_offset) is None
            or offset < transaction_offset
        ):
            return True
        # Nothing wakes a reader when the log's state is rebuilt, so its read must tell it to retry.
        return not self.log.segment_log.state.exact

    def _has_uncommitted_removals(self) -> bool:
        """Return whether this leader's log has a trim or cleaning order that may not be committed yet.

        A new leader must not serve records that such an entry may already have removed.
        """
        log = self.log
        group = self.group
        return group.role is Role.LEADER and (
            any(start > group.start for _, start in log.log_starts)
            or (bool(log.orders) and log.orders[-1].position >= group.commit_end)
        )

    def must_wait_for_tier(self, offset: Offset) -> bool:
        """Return whether a read at this offset must wait for a download from the object store.

        If so, the download is started, and the partition's watchers are called when they should ask
        again. A reader calls this before it reserves anything that other readers need. Raises what
        `TierReader` raises.
        """
        if not self.log.orders:
            return False
        records = self.log.records
        return offset < records.remote_end and not records.tier_reader.is_loaded(
            offset, self.notify_watchers
        )

    def read_nowait(
        self, offset: Offset, max_bytes: int, *, uncommitted: bool = False
    ) -> bytes | None:
        """Return readable batches from memory, beginning with the one that contains the offset.

        Returns at least one whole batch, or None if the caller must use `read`. Unless `uncommitted`
        is set, the batches end at `open_transaction_offset`, and aborted ones have no records.
        """
        try:
            records, end, transactions = self._prepare_read_at(offset, uncommitted)
            return records.read_nowait(offset, end, max_bytes, transactions)
        except OffsetOutOfRange:
            raise OffsetOutOfRange(offset, self.start, self.readable_end) from None

    async def read(self, offset: Offset, max_bytes: int, *, uncommitted: bool = False) -> bytes:
        """Read like `read_nowait`, from disk if necessary. Raises LogCorrupt, OffsetOutOfRange."""
        try:
            records, end, transactions = self._prepare_read_at(offset, uncommitted)
            return await records.read(offset, end, max_bytes, transactions)
        except OffsetOutOfRange:
            raise OffsetOutOfRange(offset, self.start, self.readable_end) from None

    def _prepare_read_at(
        self, offset: Offset, is_read_uncommitted: bool
    ) -> tuple[StoredRecords, Position, LogTransactions | None]:
        """Return the replica's stored records, the position where a read must stop, and the transactions.

        The transactions serve to hide aborted batches, and are None if nothing must be hidden. Raises
        OFFSET_NOT_AVAILABLE or LogCorrupt.
        """
        stored_records = self.log.records
        commit_end = self.group.commit_end
        if stored_records.orders and not stored_records.may_serve(offset, self.group.commit_end):
            raise StreamlogError(
                Reason.OFFSET_NOT_AVAILABLE,
                f"this replica of partition {self.number} must catch up with its compaction first",
                retry_after_ms=200,
            )
        if is_read_uncommitted or (transactions := stored_records.transactions) is None:
            return stored_records, commit_end, None
        stable_end = stored_records.stable_end(commit_end)
        if stable_end < commit_end and offset >= self.creation.offset_at(stable_end):
            raise StreamlogError(  # A truncation has removed a marker since `has_data_at`.
                Reason.OFFSET_NOT_AVAILABLE,
                f"a transaction is open in partition {self.number}",
                retry_after_ms=50,
            )
        return stored_records, stable_end, transactions

    @property
    def data_end(self) -> Offset:
        """The offset after the last committed record, which ignores any control entries that follow it.

        If finding that offset would need the disk, the value is the high watermark instead.
        """
        end = self.log.data_end_before_nowait(self.group.commit_end)
        return self.readable_end if end is None else Offset(end)

    @property
    def compaction_required_below(self) -> Offset:
        """The offset up to which a replica must be compacted before it may serve readers there.

        The value comes from the newest cleaning order in this replica's log.
        """
        return self.log.orders[-1].required_below if self.log.orders else Offset(0)

    async def data_start(self) -> Offset:
        """Return the offset after the last deleted record. Raises OFFSET_NOT_AVAILABLE.

        That offset may be below the log's start. A consumer there has missed only control entries, and
        no records.
        """
        while True:
            if self.is_leader:
                self._check_established_leader()
            if self.log.orders:
                _, start_from_order = self.log.records.start(
                    self.group.start, self.group.commit_end
                )
                if start_from_order is not None:
                    return start_from_order
            if (start := self.group.start) == self._cached_data_start[0]:
                return self._cached_data_start[1]
            try:
                self._cached_data_start = start, Offset(await self.log.data_end_before(start))
            except (LogCorrupt, OffsetOutOfRange, OSError):
                # Damaged deleted data must not stop readers.
                self._cached_data_start = start, self.creation.offset_at(start)

    # Looking up. Unless stated otherwise, a result was true at some moment during the call.

    def first_offset(self) -> Offset:
        """Return the log's start offset. Raises OFFSET_NOT_AVAILABLE."""
        self._check_established_leader()  # A new leader may not have applied the last trim yet.
        return self.start

    async def last_offset(self) -> Offset:
        """Return the high watermark, after a majority has confirmed that this replica still leads.

        Raises OFFSET_NOT_AVAILABLE or TimeoutError.
        """
        self._check_established_leader()
        async with asyncio.timeout(BARRIER_TIMEOUT_S):
            return self.creation.offset_at(await self.group.read_barrier())

    async def offset_for_timestamp(self, timestamp_ms: int) -> tuple[Offset, int | None]:
        """Return the offset and timestamp of the first record at or after `timestamp_ms`.

        If all records are older, return the high watermark and None. Raises the same errors as
        `last_offset`.
        """
        high_watermark = await self.last_offset()
        offset_and_timestamp = await self._find_first_record(self.start, timestamp_ms)
        return (
            (high_watermark, None)
            if offset_and_timestamp is None or offset_and_timestamp[0] >= high_watermark
            else offset_and_timestamp
        )

    async def newest_record(self) -> tuple[Offset, int] | None:
        """Return the offset and timestamp of the first record with the largest timestamp.

        Negative timestamps are ignored. The search bisects, because the indexes may include deleted
        or uncommitted records. Raises as `last_offset` does.
        """
        high_watermark = await self.last_offset()
        newest_match = None
        low_ms = 0
        high_ms = TIMESTAMP_MS_MAX
        while low_ms <= high_ms:
            middle_ms = (low_ms + high_ms) // 2
            offset_and_timestamp = await self._find_first_record(self.start, middle_ms)
            if offset_and_timestamp is None or offset_and_timestamp[0] >= high_watermark:
                high_ms = middle_ms - 1
            else:
                newest_match = offset_and_timestamp
                low_ms = offset_and_timestamp[1] + 1
            await asyncio.sleep(0)
        return newest_match

    async def record_at(self, offset: Offset) -> tuple[Offset, int] | None:
        """Return the offset and timestamp of the first record from `offset` on, or None.

        This serves to measure consumer lag, which is looked up often and may be slightly stale, so
        leadership is not confirmed first. If the object store is slow or fails, the result is `offset`
        itself with the latest timestamp in the object store, so that the lag stays visible. Raises
        OFFSET_NOT_AVAILABLE.
        """
        self._check_established_leader()
        search_offset = max(offset, self.start)
        end = self.readable_end
        tier = self.log.orders[-1].tier if self.log.orders else None
        if tier is not None and search_offset < self.log.records.remote_end:
            with suppress(TimeoutError, StreamlogError):
                async with asyncio.timeout(LAG_LOOKUP_TIMEOUT_S):
                    return await self._find_first_record(search_offset)
            return search_offset, max(tier.max_timestamp_ms, 0)
        return await self._find_first_record(search_offset) if search_offset < end else None

    async def _find_first_record(
        self, offset: Offset, timestamp_ms: int | None = None
    ) -> tuple[Offset, int] | None:
        if (records := self.log.records).orders:
            records.check_history_reaches_log()
        return await records.find_first_record(offset, self.group.commit_end, timestamp_ms)

    def _check_established_leader(self) -> None:
        if not self.group.is_established_leader:
            raise StreamlogError(
                Reason.OFFSET_NOT_AVAILABLE,
                "a new leader does not know yet how far the log is committed",
                retry_after_ms=20,
            )

    # Deleting.

    async def trim(self, before: Offset, *, is_exact: bool) -> Offset:
        """Delete the records below an offset on all replicas, and return the new start offset.

        Unless `is_exact` is set, a batch that spans the offset may be kept whole (see
        `CleaningOrderIssuer.move_start`). Raises OffsetOutOfRange if the offset is above the readable end.
        """
        await self.last_offset()  # Bring the upper bound for `before` up to date.
        if before > self.readable_end:
            raise OffsetOutOfRange(before, self.start, self.readable_end)
        if before > self.start:
            position = min(self.creation.last_position(before), self.group.commit_end)
            await self.orders.move_start(position, is_exact=is_exact)
        return self.start

    # Watching.

    def watch(self, watcher: Watcher) -> None:
        """Call `watcher` whenever the partition may have new records, or its leadership changes."""
        self._watchers[watcher] = None

    def unwatch(self, watcher: Watcher) -> None:
        """Stop calling `watcher`."""
        self._watchers.pop(watcher, None)

    def close(self) -> None:
        """Mark the replica as removed from this node, and wake everything that waits for it."""
        self.removed = True
        self._fail_commit_waiters(self.group.term)
        self.notify_watchers()

    @property
    def is_watched(self) -> bool:
        """Whether any reader is watching the partition."""
        return bool(self._watchers)

    def notify_watchers(self) -> None:
        """Call the callbacks that were registered with `watch`, so that readers check the partition."""
        for watcher in tuple(self._watchers):
            watcher(self)

    # GroupObserver.

    def on_role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        """Notify the watchers, and fail the waiting appends if this node no longer leads."""
        del leader
        if role is not Role.LEADER:
            self._fail_commit_waiters(term)
        self.notify_watchers()

    def on_leadership_established(self, term: Term) -> None:
        """Complete the appends and other requests that waited for a new leader's first commit."""
        del term
        self._release_commit_waiters()
        self.notify_watchers()

    def on_commit_advanced(self, end: Position) -> None:
        """Complete the requests that waited for this commit, and wake the partition's readers."""
        del end
        if self._commit_waiters:
            self._release_commit_waiters()
        if self._watchers:
            self.notify_watchers()

    def on_log_replaced(self) -> None:
        """Clear the cached `data_start`, because a snapshot install has replaced the log.

        A forced recovery can change that offset even if the log's start stays the same.
        """
        self._cached_data_start = (Position(0), Offset(0))

    def on_membership_changed(self, membership: Membership, committed: bool) -> None:
        """Do nothing, because membership does not concern readers and writers."""
