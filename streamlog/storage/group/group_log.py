"""One Raft group's log on this node, as the replication layer sees it.

`GroupLog` holds the hard state, the memberships and the start, and combines these parts:
- `segment_log` holds the bytes and the log state.
- `write_queue` orders the writes and tracks their durability.
- `group_files` runs the work on files.
- `log_start` moves the start of the log.
- `group_capture` captures the state for checkpoints.
- `group_snapshot` stores the state machine's snapshot.
- `records` reads a partition's records from its history and its segments, and `cleaning` moves them
  from one to the other.

Writes return immediately. The store's listener is notified when they are durable.

Invariants:
- `start <= end`. `memberships[0]` is the membership in force at `start`, and the offsets ascend.
- A log without segments refuses every append and read until a copy is installed.
- A lost log (see `recovery`) accepts no copy. It stays lost until an operator accepts the loss of
  whatever it may have forgotten.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile

from replication.errors import LogCorrupt, StorageFailed, invariant, raise_violation
from replication.log import HistoryCopy, LogInstaller
from replication.types import (
    EntryMeta,
    GroupCreation,
    HardState,
    LogPosition,
    Membership,
    Offset,
    Position,
    Term,
    WriteSequence,
)
from replication.v1.membership_mapping import group_creation_to_proto
from streamlog.storage import storage_codec
from streamlog.storage.damage import DamageReports
from streamlog.storage.group.cleaning import CleaningPacer, CleaningPass, CleaningSettings
from streamlog.storage.group.group_capture import CapturedGroupState, GroupStateCapturer
from streamlog.storage.group.group_files import LogHost, SegmentFileWorker
from streamlog.storage.group.group_snapshot import GroupSnapshot
from streamlog.storage.group.install import begin_install, remove_file
from streamlog.storage.group.log_start import LogStartMover
from streamlog.storage.group.records import StoredRecords
from streamlog.storage.group.write_queue import (
    DirectAppend,
    GroupWrite,
    RaftGroupState,
    WriteQueue,
    build_append_frames,
)
from streamlog.storage.history.history import ReplicaHistory
from streamlog.storage.history.history_copy import IncomingHistory
from streamlog.storage.journal.frame import FrameKind, encode_hard_state, encode_truncate
from streamlog.storage.journal.journal import PendingFrame
from streamlog.storage.segments.log_state import DuplicateBatch, FreshBatch
from streamlog.storage.segments.orders import CleaningOrder, split_at_segment_starts
from streamlog.storage.segments.segment import FetchCopy
from streamlog.storage.segments.segment_log import SegmentLog
from streamlog.storage.segments.segment_logs import history_directory, log_directory, snapshot_path
from streamlog.storage.storage_codec import (
    LogStartsAt,
    MembershipsAt,
    pending_log_starts,
    rebase_memberships,
)
from streamlog.storage.v1 import storage_pb2
from streamlog.storage.v1.storage_mapping import log_position_to_proto

EMPTY_LOG = LogPosition(Term(0), Position(0))


class GroupLog:
    """The stored log of one Raft group on this node.

    It implements `replication.log.ReplicaLog`, and adds lookups for partitions, such as sequence
    checks.
    """

    def __init__(
        self,
        creation: GroupCreation,
        state: RaftGroupState,
        segments: SegmentLog | None,
        host: LogHost,
        *,
        lsn: int,
    ) -> None:
        """Build the log from a state and segments that were just created, recovered or installed.

        `lsn` is the last journal LSN whose changes they include.
        """
        self._creation = creation
        self._host = host
        self._generation = state.generation
        self._hard_state = state.hard_state
        self._is_log_lost = state.lost
        self._memberships: MembershipsAt = state.memberships
        self._log_starts: LogStartsAt = state.log_starts
        self._segments = segments
        self._frame_bytes_max = host.settings.journal.frame_bytes_max
        self._direct_append_bytes_min = host.settings.direct_bytes_effective
        self._queue = WriteQueue(
            creation.group_id, host.journal, self._frame_bytes_max, host.on_write_durable
        )
        self._snapshot = GroupSnapshot(creation, host)
        self._file_worker = SegmentFileWorker(
            creation.group_id,
            self._queue,
            host,
            write_bytes=host.settings.segment_write_bytes,
        )
        self._file_worker.segments = segments
        self._start = LogStartMover(
            creation.group_id, state.start, self._file_worker, host, self._on_log_start_moved
        )
        self._state_capturer = GroupStateCapturer(
            creation,
            lsn,
            files=self._file_worker,
            queue=self._queue,
            start=self._start,
            state=self._current_state,
        )
        self._records: StoredRecords | None = None
        self._incoming_history: ReplicaHistory | None = None
        """The history that the latest snapshot install receives from the leader, if there was an install.

        It must not be written once the log is deleted.
        """
        self.orders: Sequence[CleaningOrder] = ()
        """The log's cleaning orders, committed or not. Most logs never have one."""
        if segments is not None:
            self._set_stored_records(segments, self._new_history(state.generation))

    # What replication reads.

    @property
    def creation(self) -> GroupCreation:
        return self._creation

    @property
    def hard_state(self) -> HardState:
        return self._hard_state

    @property
    def start(self) -> LogPosition:
        return self._segments.start if self._segments is not None else EMPTY_LOG

    @property
    def end(self) -> LogPosition:
        return self._segments.end if self._segments is not None else EMPTY_LOG

    @property
    def terms(self) -> Sequence[tuple[Term, Position]]:
        return self._segments.terms if self._segments is not None else ()

    @property
    def memberships(self) -> Sequence[tuple[Position, Membership]]:
        return self._memberships

    @property
    def log_starts(self) -> Sequence[tuple[Position, Position]]:
        return self._log_starts

    @property
    def needs_install(self) -> bool:
        return self._segments is None or self._is_log_lost

    @property
    def lost(self) -> bool:
        return self._is_log_lost

    def term_at(self, end: Position) -> Term | None:
        if self._segments is None:
            return Term(0) if end == 0 else None
        return self._segments.term_at(end)

    def read_nowait(self, start: Position, end: Position, max_bytes: int) -> bytes | None:
        return self.segment_log.read_nowait(start, end, max_bytes)

    async def read(self, start: Position, end: Position, max_bytes: int) -> bytes:
        return await self.segment_log.read(start, end, max_bytes)

    async def read_file(self, start: Position, end: Position, max_bytes: int) -> bytes:
        """Read frames like `read`, but always from the segment files, so that scrubbing checks the disk.

        The result stops before the first frame that is not yet written to a file.
        """
        return await self.segment_log.read_file(start, end, max_bytes)

    def log_state(self, end: Position) -> bytes:
        return self.segment_log.log_state(end)

    # What the broker reads.

    @property
    def segment_log(self) -> SegmentLog:
        """The `SegmentLog` that stores the entries.

        Raises LogCorrupt while the replica has no log and waits for a snapshot install.
        """
        if self._segments is None:
            raise self._missing_log_error()
        return self._segments

    @property
    def records(self) -> StoredRecords:
        """The partition's records, whether they are in the object store, the history or the Raft log.

        Raises LogCorrupt while the replica has no log and waits for a snapshot install.
        """
        if self._records is None:
            raise self._missing_log_error()
        return self._records

    def _missing_log_error(self) -> LogCorrupt:
        return LogCorrupt(
            self._creation.group_id, "the log", "damaged; waits for a copy from a peer"
        )

    @property
    def data_end(self) -> int:
        """The offset after the last data record. Control entries do not count."""
        return self.segment_log.state.data_end

    def data_end_before_nowait(self, offset: Position) -> int | None:
        """Return the same as `data_end_before`, or None if that would need a read from the disk."""
        log = self.segment_log
        if log.state.exact and log.state.data_end <= self._creation.offset_at(offset):
            return log.state.data_end
        return log.tail.data_end_before(offset)

    async def data_end_before(self, offset: Position) -> int:
        """Return the offset after the last data record below `offset`, which must be a batch boundary.

        This reads the segment files if necessary. Raises LogCorrupt, OffsetOutOfRange or OSError.
        """
        state, _ = await self.segment_log.state_at(offset)
        return state.data_end

    @property
    def size_bytes(self) -> int:
        """The total size of all segments, including those of the history."""
        records = self._records
        return records.segments.size_bytes + records.history.size_bytes if records else 0

    @property
    def remote_bytes(self) -> int:
        """The total size of the partition's objects in the object store."""
        tier = self.orders[-1].tier if self.orders else None
        return tier.size_bytes if tier else 0

    @property
    def segment_count(self) -> int:
        records = self._records
        return len(records.segments.segments) + len(records.history.files) if records else 0

    def check_sequence(
        self, producer_id: int, epoch: int, base_sequence: int, count: int
    ) -> FreshBatch | DuplicateBatch:
        """Check the sequence number of an idempotent producer's batch. Raises StreamlogError."""
        return self.segment_log.state.check_sequence(producer_id, epoch, base_sequence, count)

    # Writes.

    def check_room(self, size_bytes: int) -> None:
        """Raise DiskFull or Overloaded if `size_bytes` of data cannot be appended.

        Call this before the entry is given its position in the log.
        """
        # A log that snapshots keep short cannot fill the disk. It is also needed to free space,
        # because deleting a topic writes to the metadata log.
        self._host.check_capacity(size_bytes, essential=self._creation.freed_by_snapshots)

    def append(
        self, write: WriteSequence, frames: Sequence[bytes], entries: Sequence[EntryMeta]
    ) -> None:
        for entry in entries:
            if entry.control:
                *earlier_slices, last_slice = split_at_segment_starts(frames, entries)
                for segment_slice in earlier_slices:
                    self._append_to_one_segment(None, frames[segment_slice], entries[segment_slice])
                self._append_to_one_segment(write, frames[last_slice], entries[last_slice])
                self._notify_cleaner()
                return
        self._append_to_one_segment(write, frames, entries)

    def _append_to_one_segment(
        self,
        write_sequence: WriteSequence | None,
        frames: Sequence[bytes],
        entries: Sequence[EntryMeta],
    ) -> None:
        """Append entries that all go to one segment, and queue the write that makes them durable."""
        segments = self.segment_log
        previous_end = segments.end
        if not entries or entries[0].base != previous_end.end:
            raise_violation(
                "an append connects to the end", first=entries[:1], end=previous_end.end
            )
        location = segments.append(frames, entries)
        size_bytes = location.length
        self._host.count_appended_bytes(size_bytes)
        for entry in entries:
            if entry.membership is not None:
                self._memberships = (*self._memberships, (entry.base, entry.membership))
            if entry.log_start is not None:
                self._log_starts = (*self._log_starts, (entry.base, entry.log_start))
        group_id = self._creation.group_id
        request_purge = None
        if (
            self.orders
            and self.orders[-1].position >= previous_end.end
            and self._has_erasure_from(previous_end.end)
        ):
            # Once the order is durable, so are the journal frames of all records that it erases.
            request_purge = partial(self._host.request_journal_purge, self._creation.topic_id)
        if size_bytes >= self._direct_append_bytes_min:
            direct_append = DirectAppend(frames, entries, previous_end, location)
            self._submit_write(
                GroupWrite(write_sequence, (), direct=direct_append, on_durable=request_purge)
            )
            self._file_worker.start_work_if_needed()
        else:
            journal_frames = build_append_frames(
                group_id, frames, entries, previous_end, self._frame_bytes_max
            )
            self._submit_write(GroupWrite(write_sequence, journal_frames, on_durable=request_purge))
        self._file_worker.on_appended()

    def _has_erasure_from(self, position: Position) -> bool:
        """Return whether a cleaning order at or above the position erases keys."""
        newer_orders = takewhile(lambda order: order.position >= position, reversed(self.orders))
        return any(order.erasure for order in newer_orders)

    def truncate(self, write: WriteSequence, end: Position) -> None:
        invariant(
            self.start.end <= end <= self.end.end,
            "a truncation lies within the log",
            start=self.start.end,
            at=end,
            end=self.end.end,
        )
        self.segment_log.truncate(end)
        self._state_capturer.on_truncated()
        self._start.on_truncated(end)
        self._memberships = tuple(
            entry for index, entry in enumerate(self._memberships) if index == 0 or entry[0] < end
        )
        self._log_starts = tuple(entry for entry in self._log_starts if entry[0] < end)
        self._queue.truncate(end)
        self._write_journal_frame(
            FrameKind.TRUNCATE,
            encode_truncate(end),
            write,
            self._file_worker.pause_for_truncation(),
        )

    def save_hard_state(self, write: WriteSequence, state: HardState) -> None:
        invariant(
            state.term >= self._hard_state.term,
            "terms ascend",
            term=state.term,
            before=self._hard_state.term,
        )
        self._hard_state = state
        content = encode_hard_state(state.term, state.vote)
        self._write_journal_frame(FrameKind.HARD_STATE, content, write)

    def log_start_committed(self, start: Position) -> None:
        """Move the log's start to `start` once a checkpoint covers everything below it."""
        if self._segments is not None and start > self._start.requested_start.end:
            self._request_log_start(start)

    async def save_snapshot(self, snapshot_end: LogPosition, snapshot_bytes: bytes) -> None:
        segments = self.segment_log
        await self._snapshot.save(self._generation, snapshot_end, snapshot_bytes)
        if self._segments is not segments:
            return  # An install replaced the log meanwhile, with a newer snapshot.
        self._snapshot.on_replaced()
        segment_bases = [segment.base for segment in segments.segments]
        start = Position(
            max((base for base in segment_bases if base <= snapshot_end.end), default=0)
        )
        if start > self._start.requested_start.end:
            self._request_log_start(start)
            await self._host.checkpoint_now()
            await self._start.move_if_safe()

    async def load_snapshot(self) -> tuple[LogPosition, bytes] | None:
        """Load the state machine's snapshot, which replaces the entries below the log's start.

        See `snapshot_file.load_covering_log_start`.
        """
        while True:
            segments = self._segments
            start = self._start.requested_start.end
            try:
                snapshot = await self._snapshot.load(self._generation, start)
            except LogCorrupt as error:
                if self._segments is segments:
                    if segments is not None:
                        self._snapshot.report_damage(start, error)
                    raise
            else:
                if self._segments is segments:
                    return snapshot
            # An install replaced the log and its snapshot meanwhile. Read the new snapshot.

    async def begin_install(
        self,
        start: LogPosition,
        membership: Membership,
        log_state: bytes,
        snapshot: bytes | None,
        history: bytes = b"",
    ) -> LogInstaller:
        self._refuse_install_if_lost()
        empty_history = self._incoming_history = self._new_history(self._generation + 1)
        return await begin_install(
            self._host.segment_logs,
            self._creation,
            generation=self._generation + 1,
            start=start,
            membership=membership,
            log_state=log_state,
            snapshot=snapshot,
            incoming=IncomingHistory(empty_history, history),
            take_over=self._switch_to_installed_log,
        )

    async def copy_history(self) -> HistoryCopy | None:
        return await self.records.copy_history() if self.orders else None

    def _refuse_install_if_lost(self) -> None:
        if self._is_log_lost:
            raise LogCorrupt(
                self._creation.group_id,
                "the journal",
                f"replica {self._creation.local_replica_id} may have forgotten votes or entries:"
                " another one must take its place",
            )

    def accept_loss(self) -> asyncio.Future[None]:
        invariant(self._segments is not None, "a log goes on that is not there")
        self._is_log_lost = False
        self._host.mark_changed(self._creation.group_id)
        name = f"go on with group {self._creation.group_id}"
        return self._host.spawn(self._host.checkpoint_now(), name)

    async def repair(self, start: Position, fetch: FetchCopy) -> bool:
        """Replace the damaged segment that begins at `start` with a copy from another replica.

        Return False if the segment is no longer part of the log. Raises LogCorrupt if the copy does not
        match the segment's range, StorageFailed, or whatever `fetch` raises. The segment's file is
        unchanged in those cases.
        """
        segments = self.segment_log
        damage_reports = self._damage
        group_id = self._creation.group_id
        segment = await self._file_worker.run_exclusively(
            partial(segments.begin_repair, start), before_cut=True
        )
        if segment is None or self._segments is not segments:
            damage_reports.clear_damage(group_id, start, repaired=False)
            return False
        size_bytes = await segment.download_repair_copy(fetch)

        async def replace() -> bool:
            return self._segments is segments and await segments.finish_repair(segment, size_bytes)

        was_replaced = await self._file_worker.run_exclusively(replace, before_cut=True)
        damage_reports.clear_damage(group_id, start, repaired=was_replaced)
        self._start.move_in_background()  # Moving the start may have waited for this repair.
        return was_replaced

    # For the cleaner.

    async def begin_cleaning(
        self, order: CleaningOrder, settings: CleaningSettings, pacer: CleaningPacer
    ) -> CleaningPass:
        """Return a `CleaningPass`, the object that carries out a cleaning order on this replica.

        The order must be committed, and must not cover records of an open transaction. A checkpoint is
        taken first, unless one already covers the entries to clean. Otherwise, after a crash that damages
        the journal, the Raft log could end below its history. Raises StorageFailed.
        """
        records = self.records
        transactions = records.transactions
        if self._start.checkpointed_end < order.rewrite_below:
            await self._host.checkpoint_now()
        return CleaningPass(records, order, settings, self._host, pacer, transactions)

    def release_cleaned_segments(self) -> None:
        """Drop the Raft log's entries that the cleaner has already rewritten into the history."""
        self.log_start_committed(self.records.history.manifest.end)

    async def release_tiered_files(self, order: CleaningOrder, end: Offset) -> None:
        """Drop the local files below the offset `end`, whose records are now in the object store.

        `order` is the committed cleaning order that says so. Only whole files are dropped. A checkpoint
        must cover the order first. Otherwise a crash could leave a log that lacks the records and does not
        know where they are. Raises StorageFailed.
        """
        records = self.records
        offset_at = self._creation.offset_at
        if (
            end > records.local_files_dropped_below
            and self._start.checkpointed_end <= order.position
        ):
            await self._host.checkpoint_now()
        if records is self._records and self._start.checkpointed_end > order.position:
            records.local_files_dropped_below = max(records.local_files_dropped_below, end)
            bases = (Position(segment.base) for segment in records.segments.segments)
            eligible_bases = (
                base for base in bases if offset_at(base) <= end and base <= order.position
            )
            self.log_start_committed(max(eligible_bases, default=Position(0)))
            self._notify_cleaner()  # The cleaner removes the files of the history.

    # For the store.

    async def open_history(self) -> None:
        """Load the list of a recovered log's history files. Raises StorageFailed or OSError."""
        if self.orders:
            await self.records.history.open(self.end.end)

    @property
    def generation(self) -> int:
        """The number in the name of the log's segment directory. Each snapshot install raises it."""
        return self._generation

    async def resume_log_start_move(self) -> None:
        """Finish deleting the entries below the log's new start, if a restart interrupted that work.

        The caller must take a checkpoint first. Raft reads the log's start only once, and would otherwise
        serve deleted records again.
        """
        await self._start.move_if_safe()

    async def capture(self) -> CapturedGroupState:
        """Fsync the segment files, and return the Raft group's state for a checkpoint."""
        return await self._state_capturer.capture()

    def on_checkpointed(self, group_state: CapturedGroupState) -> None:
        """Note that the checkpoint which stores `group_state` is durable. The log's start may then move."""
        self._start.on_checkpointed(group_state.end)

    def write_creation_to_journal(self) -> None:
        """Write the Raft group's creation to the journal."""
        content = group_creation_to_proto(self._creation).SerializeToString(deterministic=True)
        self._write_journal_frame(FrameKind.CREATED, content)

    async def delete(self) -> None:
        """Write the Raft group's deletion to the journal, durably. Raises StorageFailed."""
        self._write_journal_frame(FrameKind.DELETED, b"")
        await self.wait_until_durable()

    def write_soon(self) -> None:
        """Start writing the pending frames to the segment files."""
        self._file_worker.write_soon()

    async def wait_until_durable(self) -> None:
        """Wait until every write so far is durable. Raises StorageFailed."""
        await self._queue.wait_until_durable(self._queue.last_write_index)

    async def close(self) -> None:
        """Close the log's segment files and history files."""
        if self._incoming_history is not None:
            await self._incoming_history.close()
        if self._records is not None:
            await self._records.history.close()
            await self._records.segments.close()

    async def close_when_idle(self) -> None:
        """Close the files of a group that is being deleted, once no work on them is in progress."""

        async def job() -> None:
            await self.close()
            self._file_worker.segments = None

        await self._file_worker.run_exclusively(job, before_cut=True)

    def fail(self, error: StorageFailed) -> None:
        """Make all later writes and file work raise `error`."""
        self._queue.fail(error)
        self._file_worker.fail(error)

    # Private helpers.

    def _write_journal_frame(
        self,
        kind: FrameKind,
        content: bytes,
        write_sequence: WriteSequence | None = None,
        on_durable: Callable[[], None] | None = None,
    ) -> None:
        frame = PendingFrame(kind, self._creation.group_id, (content,))
        self._submit_write(GroupWrite(write_sequence, (frame,), on_durable=on_durable))

    def _current_state(self) -> RaftGroupState:
        return RaftGroupState(
            self._generation,
            self._start.requested_start,
            self.end,
            self._hard_state,
            self._memberships,
            tuple(self.terms),
            self._log_starts,
            self._is_log_lost,
        )

    def _submit_write(self, write: GroupWrite) -> None:
        self._state_capturer.record_write(write)
        self._queue.submit(write)
        self._host.mark_changed(self._creation.group_id)

    def _request_log_start(self, start: Position) -> None:
        """Write a new start of the log to the journal. The older segments are removed later."""
        term = self.term_at(start)
        invariant(term is not None, "a start lies within the log", start=start, end=self.end.end)
        assert term is not None
        on_start_durable = self._start.request_start(LogPosition(term, start))
        self._log_starts = pending_log_starts(self._log_starts, start)
        message = storage_pb2.LogStartMoved(
            start=log_position_to_proto(self._start.requested_start)
        )
        self._write_journal_frame(
            FrameKind.LOG_START, message.SerializeToString(), on_durable=on_start_durable
        )

    @property
    def _damage(self) -> DamageReports:
        return self._host.segment_logs.resources.damage

    def _new_history(self, generation: int) -> ReplicaHistory:
        return ReplicaHistory(self._host.segment_logs, self._creation, generation, self._host.fail)

    def _set_stored_records(self, segments: SegmentLog, history: ReplicaHistory) -> None:
        self._records = StoredRecords(self._creation, segments, history, self._start)
        self.orders = self._records.orders
        self._notify_cleaner()

    def _notify_cleaner(self) -> None:
        """Notify the cleaner that this log may have work for it, if the log has cleaning orders."""
        if self.orders:
            resources = self._host.segment_logs.resources
            resources.logs_to_clean.add(self._creation.group_id, resources.clock.monotonic_ms())

    def _on_log_start_moved(self) -> None:
        self._memberships = rebase_memberships(self._memberships, self.start.end)

    async def _switch_to_installed_log(
        self, installed_log: storage_pb2.InstalledLog, segments: SegmentLog, history: ReplicaHistory
    ) -> None:
        """Replace the log with the installed copy, first in memory and then in the journal."""
        group_id = self._creation.group_id
        disk = self._host.segment_logs.disk
        old_generation = self._generation

        async def job() -> None:
            old_records = self._records
            self._segments = segments
            self._set_stored_records(segments, history)
            self._generation = installed_log.generation
            self._start.on_log_replaced(segments.start, segments.end.end)
            self._memberships = storage_codec.decode_memberships(installed_log.memberships)
            self._log_starts = storage_codec.decode_log_starts(installed_log.log_starts)
            self._file_worker.segments = segments
            self._snapshot.on_replaced()
            self._write_journal_frame(FrameKind.INSTALLED, installed_log.SerializeToString())
            if old_records is not None:
                await old_records.history.close()
                await old_records.segments.close()

        await self._file_worker.run_exclusively(job, before_cut=True)
        await self._queue.wait_until_durable(self._queue.last_write_index)
        # The journal may hold records that the copy no longer has.
        self._host.request_journal_purge(self._creation.topic_id)
        try:
            await disk.remove_tree(log_directory(group_id, old_generation))
            await disk.remove_tree(history_directory(group_id, old_generation))
            await remove_file(disk, snapshot_path(group_id, old_generation))
        except OSError as error:
            raise StorageFailed("removing a log that was replaced", str(error)) from error
