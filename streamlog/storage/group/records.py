"""Presents a partition's tier, history and Raft log as one sequence of records, by offset.

An offset below the history's end is read from the history, and any other from the Raft log. The Raft
log may still hold the same range for followers that lag, but no reader gets it from there.

Without a history, the partition begins where its Raft log does, or where an order has put the start
inside the first batch. With one, each replica moves the start of its Raft log by itself, so only the
orders say where the partition begins.

The same holds with a tier in the object store. An offset is read from there only once this replica
has dropped its own copy.

Invariant: a replica whose history does not reach its Raft log serves nothing, and sends no copy.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property

from replication.errors import LogCorrupt, OffsetOutOfRange
from replication.types import GroupCreation, Offset, Position
from streamlog.model.batch import drop_frames_without_offsets
from streamlog.storage.damage import DamagedLogRange
from streamlog.storage.group.log_start import LogStartMover
from streamlog.storage.history.history import ReplicaHistory
from streamlog.storage.history.history_copy import OutgoingHistory
from streamlog.storage.segments.orders import NO_ORDER, CleaningOrder, newest_committed_order
from streamlog.storage.segments.retention import RetentionPolicy, SegmentExtent
from streamlog.storage.segments.segment_log import SegmentLog
from streamlog.storage.segments.time_lookup import find_record, find_timestamp
from streamlog.storage.segments.transactions import LogTransactions
from streamlog.storage.tier.reader import TierReader


class StoredRecords:
    """Reads a replica's records by offset, whether they are in the object store, history or Raft log.

    A snapshot install replaces this object.
    """

    def __init__(
        self,
        creation: GroupCreation,
        segments: SegmentLog,
        history: ReplicaHistory,
        start: LogStartMover,
    ) -> None:
        self.creation = creation
        self.segments = segments
        self.history = history
        self.orders: Sequence[CleaningOrder] = segments.state.orders
        """The log's cleaning orders, committed or not. The list changes with appends and truncations."""
        self._start = start
        self.local_files_dropped_below = Offset(0)
        """The offset below which this replica drops its local records, because the tier has them."""

    @cached_property
    def tier_reader(self) -> TierReader:
        """The reader for the records in the object store, which are those below `remote_end`."""
        cache = self.segments.directory.resources.remote_cache
        return TierReader(cache, self.creation, self.segments, lambda: self.cleaned_end)

    # Bounds.

    @property
    def last_cleaning_order(self) -> CleaningOrder:
        """The newest cleaning order, committed or not."""
        return self.orders[-1] if self.orders else NO_ORDER

    def start(self, raft_start: Position, commit_end: Position) -> tuple[Offset, Offset | None]:
        """Return the partition's first retained offset, and the offset after the last deleted record.

        The second value is None unless a cleaning order has set the partition's start.
        """
        order = newest_committed_order(self.orders, commit_end)
        if not self.last_cleaning_order.defines_partition_start:
            start = self.creation.offset_at(raft_start)
            return (order.start, order.data_start) if order.start > start else (start, None)
        if (
            not order.defines_partition_start
        ):  # After a restart, a replica has yet to learn the commit.
            order = next(
                later_order for later_order in self.orders if later_order.defines_partition_start
            )
        start = self.history.manifest.start
        return (order.start, order.data_start) if order.start >= start else (start, start)

    @property
    def cleaned_end(self) -> Position:
        """The position below which the Raft log's entries are already cleaned or deleted."""
        return max(self.history.manifest.end, self._start.requested_start.end)

    @property
    def local_start(self) -> Offset:
        """The lowest offset from which this replica has all records on its own disk."""
        history = self.history
        end = self.cleaned_end
        files = history.files
        offset = self.creation.offset_at(end)
        is_history_adjacent_to_log = (
            files and history.manifest.end == end and files[-1].info.end == offset
        )
        return files[0].info.base if is_history_adjacent_to_log else offset

    @property
    def remote_end(self) -> Offset:
        """The offset below which this replica reads from the object store."""
        tier = self.last_cleaning_order.tier
        return min(tier.end, self.local_start) if tier else Offset(0)

    @property
    def has_required_compaction(self) -> bool:
        """Whether this replica has compacted as far as the newest cleaning order requires."""
        order = self.last_cleaning_order
        return max(self.history.manifest.compacted_below, order.start) >= order.required_below

    def may_serve(self, offset: Offset, commit_end: Position) -> bool:
        """Return whether this replica is compacted far enough to serve a consumer at this offset.

        Other replicas may already have removed a tombstone whose key still has older records here. A
        consumer that read such a record and then moved to another replica would miss the deletion.
        Raises LogCorrupt.
        """
        self.check_history_reaches_log()
        if offset < self.history.end_offset and commit_end < self.history.manifest.end:
            return False  # After a restart, a replica has yet to learn the commit.
        return offset >= self.last_cleaning_order.required_below or self.has_required_compaction

    def check_history_reaches_log(self) -> None:
        """Report damage and raise LogCorrupt if records are missing between history and Raft log."""
        order = self.last_cleaning_order
        history = self.history
        raft_start = self.creation.offset_at(self._start.requested_start.end)
        if order.missing_offsets(history.end_offset, raft_start):
            group_id = self.creation.group_id
            directory = self.segments.directory
            detail = f"has no records from offset {history.end_offset} to {raft_start}"
            if not directory.closed:
                end = self._start.requested_start.end
                directory.resources.damage.report(
                    DamagedLogRange(
                        group_id,
                        Position(0),
                        end,
                        history.path,
                        detail,
                        of_snapshot=True,
                        slot_bits=self.creation.slot_bits,
                    )
                )
            raise LogCorrupt(group_id, history.path, detail)

    def has_erased(self, position: Position) -> bool:
        """Return whether the keys that the cleaning order at `position` erases are gone from this disk."""
        history = self.history
        is_rewritten = history.manifest.end >= position or not history.files
        has_files_left_to_remove = (
            history.has_unlisted_files or self.segments.segments[0].base < position
        )
        return is_rewritten and not has_files_left_to_remove and not self._start.is_moving

    async def extents_for_retention(
        self, policy: RetentionPolicy, now_ms: int
    ) -> list[SegmentExtent]:
        """Return the end, size and age of each local file, so that retention can choose what to delete.

        Files whose records are in the object store are left out. The ends are log positions. See
        `SegmentLog.extents_for_retention`.
        """
        if not (segment_extents := await self.segments.extents_for_retention(policy, now_ms)):
            return []
        manifest = self.history.manifest
        first_position_of = self.creation.first_position
        history_extents = [
            SegmentExtent(
                first_position_of(file.end),
                file.size_bytes,
                file.max_timestamp_ms,
                file.created_at_ms,
            )
            for file in manifest.files
        ]
        closed_extents = [
            *history_extents,
            *(extent for extent in segment_extents[:-1] if extent.end > manifest.end),
        ]
        if not (tier_end := self.last_cleaning_order.tier_end):
            return [*closed_extents, segment_extents[-1]]
        end_offsets = [self.creation.offset_at(Position(extent.end)) for extent in closed_extents]
        first_extent, *later_extents = (
            *closed_extents[bisect_right(end_offsets, tier_end) :],
            segment_extents[-1],
        )
        if self.local_start < tier_end and tier_end not in end_offsets:
            first_extent = replace(
                first_extent, size_bytes=0
            )  # The tier has a part of it, which counts there.
        return [first_extent, *later_extents]

    # Reading. Control entries that take no offset are left out.

    @property
    def transactions(self) -> LogTransactions | None:
        """The log's open and aborted transactions, or None if the log has never had a transaction.

        The value is reliable only for the positions below `stable_end`.
        """
        return self.segments.state.transactions

    def oldest_open_transaction_id(self, end: Position) -> str:
        """Return the transactional id of the oldest open transaction below `end`, or ""."""
        transactions = self.transactions
        oldest_transaction = transactions.oldest if transactions is not None else None
        return (
            oldest_transaction.transactional_id
            if oldest_transaction is not None and oldest_transaction.position < end
            else ""
        )

    def stable_end(self, end: Position) -> Position:
        """Return `end`, or the position of the first open transaction if that is lower."""
        state = self.segments.state
        if state.transactions is None:
            return end
        if not state.exact:
            return Position(0)
        return (
            end
            if (oldest_transaction := state.transactions.oldest) is None
            else min(end, oldest_transaction.position)
        )

    def read_nowait(
        self,
        offset: Offset,
        end: Position,
        max_bytes: int,
        transactions: LogTransactions | None = None,
    ) -> bytes | None:
        """Return about `max_bytes` of frames from `offset` on, or None if the read would have to wait.

        This is the non-blocking form of `read`.
        """
        if self.orders and offset < self.remote_end:
            return self.tier_reader.read_nowait(offset, max_bytes)
        if offset < self.history.end_offset:
            self._check_offset_retained(offset)
            file = self.history.file_of(offset)
            return file.log.read_nowait(Position(offset), Position(file.info.end), max_bytes)
        frames = self.segments.read_nowait(self._position_of(offset, end), end, max_bytes)
        return frames and self._visible_frames(frames, transactions)

    async def read(
        self,
        offset: Offset,
        end: Position,
        max_bytes: int,
        transactions: LogTransactions | None = None,
    ) -> bytes:
        """Return about `max_bytes` of frames, beginning with the frame that holds the offset.

        A read from the Raft log stops at `end`, and returns the batches that `transactions` lists as
        aborted without their records. The history and the object store hold only committed records.
        Raises LogCorrupt, OffsetOutOfRange, OSError, or the errors of `TierReader`.
        """
        if not self.orders or offset >= self.remote_end:
            try:
                return await self.read_local(offset, end, max_bytes, transactions)
            except OffsetOutOfRange:
                if offset >= self.remote_end:  # Otherwise it has just moved to the tier.
                    raise
        return await self.tier_reader.read(offset, max_bytes)

    async def read_local(
        self,
        offset: Offset,
        end: Position,
        max_bytes: int,
        transactions: LogTransactions | None = None,
    ) -> bytes:
        """Return about `max_bytes` of frames from `offset` on, from the history or the Raft log.

        Unlike `read`, this never uses the object store.
        """
        history = self.history
        if offset >= history.end_offset:
            try:
                frames = await self.segments.read(self._position_of(offset, end), end, max_bytes)
                return self._visible_frames(frames, transactions)
            except OffsetOutOfRange:
                if offset >= history.end_offset:  # Otherwise it has just moved to the history.
                    raise
        self._check_offset_retained(offset)
        with history.pin_files(file := history.file_of(offset)):
            return await file.read(offset, max_bytes)

    def _visible_frames(self, frames: bytes, transactions: LogTransactions | None) -> bytes:
        """Return the frames as readers should see them.

        Control entries that take no offset are dropped, and aborted batches lose their records.
        """
        frames = drop_frames_without_offsets(frames, self.creation.slot_bits)
        return frames if transactions is None else transactions.hide_aborted_records(frames)

    async def find_first_record(
        self, offset: Offset, end: Position, timestamp_ms: int | None = None
    ) -> tuple[Offset, int] | None:
        """Return the offset and timestamp of the first record from `offset` on, or None.

        With `timestamp_ms`, only records at or after that time count, and the result may lie above
        `end`. Raises LogCorrupt, or what `TierReader` raises.
        """
        while True:
            if offset < (remote_end := self.remote_end):
                if offset_and_timestamp := await self.tier_reader.find_first_record(
                    offset, remote_end, timestamp_ms
                ):
                    return offset_and_timestamp
                offset = remote_end
                continue
            try:
                offset_and_timestamp = await self._find_first_local_record(
                    offset, end, timestamp_ms
                )
            except OffsetOutOfRange:
                if offset >= self.remote_end:
                    raise
            else:
                if offset >= self.remote_end:  # Otherwise the search may have missed what moved.
                    return offset_and_timestamp

    async def _find_first_local_record(
        self, offset: Offset, end: Position, timestamp_ms: int | None
    ) -> tuple[Offset, int] | None:
        history = self.history
        while True:
            cleaned_end = history.end_offset
            with history.pin_files(*(files := history.files)):
                for file in files:
                    start = Position(offset)
                    file_end = Position(file.info.end)
                    if offset_and_timestamp := await _find_first_record_in_log(
                        file.log, start, file_end, timestamp_ms
                    ):
                        return offset_and_timestamp
            start = self._position_of(max(offset, cleaned_end), end)
            offset_and_timestamp = await _find_first_record_in_log(
                self.segments, start, end, timestamp_ms
            )
            if history.end_offset == cleaned_end:
                return offset_and_timestamp

    def _position_of(self, offset: Offset, end: Position) -> Position:
        """Convert an offset to a log position within the entry that holds the offset.

        If `offset` is the offset of the position `end`, return `end` itself.
        """
        creation = self.creation
        return end if offset == creation.offset_at(end) else creation.last_position(offset)

    def _check_offset_retained(self, offset: Offset) -> None:
        history = self.history
        first_offset = history.files[0].info.base if history.files else history.end_offset
        if offset < first_offset:
            raise OffsetOutOfRange(offset, first_offset, history.end_offset)

    # Copying.

    async def copy_history(self) -> OutgoingHistory | None:
        """Return the history for sending in a snapshot install, or None if the log has no history.

        See `replication.log.ReplicaLog.copy_history`.
        """
        if not self.last_cleaning_order.defines_partition_start:
            return None
        self.check_history_reaches_log()
        # Without the order that led to the history, the receiver would not know that it has one.
        start = self.segments.position_at(self.cleaned_end)
        history_end = self.history.manifest.end
        order_position = next(
            order.position for order in self.orders if order.rewrite_below >= history_end
        )
        end_min = max(start.end, Position(order_position + 1)) if history_end else start.end
        local_start = Offset(0)
        if (tiering_order := self._order_that_tiered_old_files()) is not None:
            local_start = self.local_start
            end_min = max(end_min, Position(tiering_order.position + 1))
        outgoing_history = OutgoingHistory(self.history, start, end_min, local_start)
        try:
            state, end = await self.segments.state_at(outgoing_history.start.end)
        except BaseException:
            outgoing_history.close()
            raise
        state.forget_below(end)
        frozen_state = state.freeze(end)
        assert frozen_state is not None
        outgoing_history.log_state = frozen_state.serialize()
        return outgoing_history

    def _order_that_tiered_old_files(self) -> CleaningOrder | None:
        """Return the cleaning order that moved this replica's oldest records to the object store, if any.

        Those are the records below `local_start`, the first offset that is still on the local disk.
        """
        tiering_orders = [order for order in self.orders if order.tier]
        start = self.local_start
        if not tiering_orders or tiering_orders[0].start >= start:
            return None
        return next((order for order in tiering_orders if order.needed_on_disk_from >= start), None)


async def _find_first_record_in_log(
    log: SegmentLog, start: Position, end: Position, timestamp_ms: int | None
) -> tuple[Offset, int] | None:
    if timestamp_ms is None:
        return await find_record(log, start, end)
    return await find_timestamp(log, timestamp_ms, start)
