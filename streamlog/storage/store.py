"""The node's store, which holds the logs of all Raft groups, one journal, and the checkpoints.

`NodeStore` implements replication.log.ReplicaLogStore. It owns what the groups share: the journal, the
checkpoints, the tasks that work on files, and the limits. It also handles disk failure. After the
first failure everything stops, and no write is ever reported complete again.

Related modules are `group_log` (one group's log), `write_queue` (the order of its writes),
`group_files` (its files), `journal/` (group commit), `checkpointer` and `recovery`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from replication.errors import Overloaded, StorageFailed, invariant
from replication.log import LogListener, ReplicaLog
from replication.ports import Clock, Disk
from replication.types import (
    GroupCreation,
    GroupId,
    HardState,
    NodeId,
    PeerJournalPosition,
    Term,
    WriteSequence,
)
from streamlog.storage.checkpointer import Checkpointer
from streamlog.storage.damage import DamageReports
from streamlog.storage.disk_space import DiskSpace
from streamlog.storage.entry_codec import BatchEntryCodec
from streamlog.storage.group.group_log import EMPTY_LOG, GroupLog
from streamlog.storage.group.install import remove_file
from streamlog.storage.group.write_queue import RaftGroupState
from streamlog.storage.identity import DataDirectoryIdentity, mark_running, mark_stopped
from streamlog.storage.journal.journal import Journal
from streamlog.storage.journal.purge import JournalPurger
from streamlog.storage.recovery.recovery import RecoveryResult, StoreRecovery
from streamlog.storage.segments.segment_logs import (
    SegmentLogFactory,
    group_directory,
    log_directory,
    names_of_other_generations,
    parse_group_directory,
)
from streamlog.storage.segments.segment_resources import SegmentResources, SegmentSettings
from streamlog.storage.store_settings import StoreSettings

UNWRITTEN_BYTES_OVERLOAD_FACTOR: Final = 4
"""Data is refused when the unwritten bytes would exceed this multiple of `unwritten_bytes_max`."""


@dataclass(frozen=True, slots=True)
class StoreCounters:
    """Counts what the store has written since the process started."""

    appended_bytes: int
    """Bytes accepted from callers, which are eventually acknowledged."""
    journal_bytes: int
    """The bytes written to the journal, including padding and the MARK frame that begins each flush."""
    segment_bytes: int
    direct_bytes: int
    """The bytes of large appends that bypassed the journal and went straight to segment files.

    They are a part of `segment_bytes`, and the journal holds only references to them.
    """
    checkpoint_bytes: int
    flushes: int
    frames: int
    checkpoints: int
    journal_stalls: int


def default_segment_settings(_: GroupCreation) -> SegmentSettings:
    """Return the default settings for every log."""
    return SegmentSettings()


class NodeStore:
    """Creates, recovers and deletes the logs of a node, and owns the resources that they share."""

    def __init__(
        self,
        disk: Disk,
        clock: Clock,
        identity: DataDirectoryIdentity,
        *,
        codec: BatchEntryCodec,
        settings: StoreSettings | None = None,
        resources: SegmentResources | None = None,
        segment_settings_of: Callable[[GroupCreation], SegmentSettings] = default_segment_settings,
        space: DiskSpace | None = None,
    ) -> None:
        """Create the store, without reading anything yet.

        The caller must have locked and formatted the data directory. `space` must track the same disk.
        """
        self._disk = disk
        self.settings = settings if settings is not None else StoreSettings()
        self.segment_logs = SegmentLogFactory(
            resources if resources is not None else SegmentResources.create(disk, clock),
            identity.cluster_id,
            codec,
            segment_settings_of,
        )
        self.space = space or DiskSpace(disk, self.settings.disk_reserve_bytes)
        self._journal_id = identity.directory_id
        self.journal = Journal(
            disk,
            self._journal_id,
            self.settings.journal,
            on_flushed=self._on_journal_flushed,
            on_failed=self.fail,
            may_grow=lambda: not self.space.is_full,
        )
        self._all_logs: dict[GroupId, GroupLog] = {}
        """All logs, including those whose creation is not durable yet."""
        self._logs: dict[GroupId, ReplicaLog] = {}
        self._deletions: dict[GroupId, asyncio.Future[None]] = {}
        """Futures that resolve when a group's directory is durably removed. Until then, no log with
        the same id is created.
        """
        self._checkpointer = Checkpointer(
            disk,
            self._journal_id,
            self.journal,
            self.settings,
            self._all_logs,
            self.damage,
            on_failed=self.fail,
        )
        self.purger = JournalPurger(
            disk,
            self.journal,
            self.settings.journal_purge_interval_ms,
            checkpoint=self.checkpoint_now,
            first_needed_file=lambda: self._checkpointer.first_needed_journal_file,
            disk_is_full=lambda: self.space.is_full,
            on_failed=self.fail,
        )
        self._listener: LogListener | None = None
        self._completed_writes: dict[GroupId, WriteSequence] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._unwritten_bytes_by_group: dict[GroupId, int] = {}
        self._unwritten_bytes = 0
        self._next_write_out_at_bytes = 0
        """The value that `appended_bytes` must reach before the store next forces logs to write their frames.

        This limits how often the store searches for the oldest logs that have unwritten bytes.
        """
        self.appended_bytes = 0
        self._direct_append_bytes = 0
        self._counted_journal_bytes = 0
        self._failure: StorageFailed | None = None
        self._stopped = False
        self.lsn_known_to_peers = 0
        """The highest LSN that other nodes have heard to be durable in this node's journal.

        Set it before `start`, so that recovery can detect an old copy of the data directory.
        """
        self.recovery_result: RecoveryResult | None = None
        """The findings of recovery. `start` sets them."""
        self.had_unclean_shutdown = False
        """Whether the previous shutdown was not clean. `start` sets it."""

    # replication.log.ReplicaLogStore.

    async def start(self, listener: LogListener) -> None:
        """Recover the logs and start the store. Raises StorageFailed if the node must not start."""
        self._listener = listener
        try:
            await self._start()
        except OSError as error:
            raise StorageFailed("starting the store", str(error)) from error
        if self._failure is not None:
            raise self._failure

    @property
    def logs(self) -> dict[GroupId, ReplicaLog]:
        return self._logs

    @property
    def durable_lsn(self) -> int:
        return self.journal.durable_lsn

    @property
    def peer_journals(self) -> dict[NodeId, PeerJournalPosition]:
        return self._checkpointer.peer_journals

    def mark_directory_outdated(self, lsn_known_to_peers: int) -> None:
        self._checkpointer.outdated_lsn = lsn_known_to_peers
        self._checkpointer.request_checkpoint()

    async def create(self, creation: GroupCreation) -> ReplicaLog:
        if self._failure is not None:
            raise self._failure
        group_id = creation.group_id
        # A new replica can be created here while an older one of its group is being deleted.
        while (deletion := self._deletions.get(group_id)) is not None:
            await asyncio.shield(deletion)
        log = self._all_logs.get(group_id)
        if log is None:
            log = await self._new_log(creation)
        invariant(
            log.creation == creation, "a group is created once", before=log.creation, now=creation
        )
        await log.wait_until_durable()
        self._logs[group_id] = log
        return log

    async def delete(self, group_id: GroupId) -> None:
        if self._failure is not None:
            raise self._failure
        await self._run_shielded(self._delete(group_id), f"deletion of group {group_id}")

    async def _delete(self, group_id: GroupId) -> None:
        deletion_future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        async with self._checkpointer.lock:
            log = self._all_logs.get(group_id)
            if log is None:
                return
            await log.delete()
            self._logs.pop(group_id, None)
            del self._all_logs[group_id]
            self._deletions[group_id] = deletion_future
            self._checkpointer.forget_group(group_id)
            self._checkpointer.deleted_groups[group_id] = None
        try:
            self.request_journal_purge(log.creation.topic_id)
            await log.close_when_idle()
            self.set_unwritten_bytes(group_id, 0)
            self._completed_writes.pop(group_id, None)
            log.fail(StorageFailed("writing", f"group {group_id} was deleted"))
            await self._remove_group(group_id)
        finally:
            self._on_deletion_ended(group_id, deletion_future)

    async def stop(self) -> None:
        if self._stopped:
            return
        self._stopped = True
        await self.purger.stop()
        await self._checkpointer.stop()
        if self._failure is None:
            with contextlib.suppress(StorageFailed):  # It was already reported. Close anyway.
                await self._checkpointer.take_checkpoint(clean_stop=True)
        while self._tasks:
            await asyncio.wait(list(self._tasks))
        try:
            await self.journal.stop()
            for log in self._all_logs.values():
                await log.close()
            await self.space.stop()
            if self._failure is None:
                await mark_stopped(self._disk)
        except OSError as error:
            self.fail(StorageFailed("stopping the store", str(error)))

    # Further interface for the node.

    @property
    def counters(self) -> StoreCounters:
        """The counts of all writes so far."""
        journal_counters = self.journal.counters
        return StoreCounters(
            appended_bytes=self.appended_bytes,
            journal_bytes=journal_counters.bytes_written,
            segment_bytes=self.appended_bytes - self._unwritten_bytes,
            direct_bytes=self._direct_append_bytes,
            checkpoint_bytes=self._checkpointer.bytes_written,
            flushes=journal_counters.flushes,
            frames=journal_counters.frames,
            checkpoints=self._checkpointer.checkpoint_count,
            journal_stalls=journal_counters.stalls,
        )

    @property
    def unwritten_bytes(self) -> int:
        """The number of appended bytes, over all logs, that are not yet written to segment files."""
        return self._unwritten_bytes

    @property
    def damage(self) -> DamageReports:
        """The segments and snapshots that could not be read and are not repaired yet."""
        return self.segment_logs.resources.damage

    @property
    def unknown_directories(self) -> Sequence[str]:
        """Directories that belong to no known group. They are left for an operator to inspect."""
        return self.recovery_result.unknown_directories if self.recovery_result is not None else ()

    async def checkpoint_now(self) -> None:
        """Take a checkpoint, which is durable on return. Raises StorageFailed."""
        await self._run_shielded(self._checkpointer.take_checkpoint(), "checkpoint")

    def request_checkpoint(self) -> None:
        """Take a checkpoint soon."""
        self._checkpointer.request_checkpoint()

    async def purge_journal(self) -> None:
        """Durably erase every frame that was journalled before this call from the journal's files.

        The logs lose nothing, because their entries are in the segment files by then. Concurrent
        callers share a purge. Raises StorageFailed, also if the store stops first.
        """
        await self.purger.purge()

    def request_journal_purge(self, topic_id: int | None = None) -> None:
        """Request that the journal's old frames, which may hold deleted records, be erased in the background.

        Such a purge runs at most once per `journal_purge_interval_ms`.
        """
        self.purger.request_purge(topic_id)

    def logs_of(self, topic_id: int) -> list[GroupLog]:
        """Return a topic's logs on this node, even those still being created or no longer running."""
        return [log for log in self._all_logs.values() if log.creation.topic_id == topic_id]

    @property
    def has_pending_deletions(self) -> bool:
        """Whether the files of some deleted log may still exist."""
        return bool(self._deletions)

    async def has_other_generations(self, log: GroupLog) -> bool:
        """Return whether a second copy of the log is on the disk because of a snapshot install.

        That is either the copy that is being received, or the replaced log that is not removed yet.
        """
        generation = log.generation
        names = await self._disk.list_directory(group_directory(log.creation.group_id))
        return bool(names_of_other_generations(names, generation))

    async def unknown_log_directories(self) -> list[str]:
        """Return the non-empty directories that look like a Raft group's, but match no known group."""
        log_directories = []
        for path in self.unknown_directories:
            with contextlib.suppress(NotADirectoryError):
                has_group_directory_name = (
                    parse_group_directory(path.rpartition("/")[2]) is not None
                )
                if has_group_directory_name and await self._disk.list_directory(path):
                    log_directories.append(path)
        return log_directories

    # For the parts of the store (LogHost).

    def check_capacity(self, size_bytes: int, *, essential: bool) -> None:
        """Raise DiskFull, Overloaded or StorageFailed if `size_bytes` of data cannot be accepted.

        Call this before an entry gets its position in a log, because the entry cannot be refused
        afterwards. Votes, truncations, control entries and deletions bypass this check, and use the
        space that is reserved on the disk and in the journal.
        """
        if self._failure is not None:
            raise self._failure
        journal = self.journal
        settings = self.settings
        # Check this first. A full disk causes the other conditions, and needs an operator.
        self.space.check_room(size_bytes, essential=essential)
        pending_bytes = journal.pending_bytes + size_bytes
        if pending_bytes > settings.pending_bytes_max:
            raise Overloaded(
                "queue of the journal (bytes)", pending_bytes, settings.pending_bytes_max
            )
        unwritten_limit_bytes = settings.unwritten_bytes_max * UNWRITTEN_BYTES_OVERLOAD_FACTOR
        if self._unwritten_bytes + size_bytes > unwritten_limit_bytes:
            raise Overloaded(
                "queue of segment writes (bytes)", self._unwritten_bytes, unwritten_limit_bytes
            )
        reserve_bytes = min(settings.journal_reserve_bytes, settings.journal.file_bytes)
        available_bytes = journal.free_bytes - pending_bytes - reserve_bytes
        if available_bytes < reserve_bytes:
            self.request_checkpoint()
        if available_bytes < 0:
            journal_bytes_max = settings.journal.file_bytes * settings.journal.files_max
            raise Overloaded("journal (bytes)", journal.live_bytes, journal_bytes_max)

    def count_appended_bytes(self, size_bytes: int) -> None:
        """Add newly appended bytes to the store's total and to its estimate of disk usage."""
        self.appended_bytes += size_bytes
        self.space.count_appended_bytes(size_bytes)

    def mark_changed(self, group_id: GroupId) -> None:
        """Note that the Raft group has changed, so that the next checkpoint stores its new state."""
        self._checkpointer.mark_changed(group_id)

    def on_write_durable(self, group_id: GroupId, sequence: WriteSequence) -> None:
        """Note that a write is durable. The `LogListener` is notified when the journal flush ends."""
        self._completed_writes[group_id] = sequence

    def set_unwritten_bytes(self, group_id: GroupId, pending_bytes: int) -> None:
        """Record how many of the group's appended bytes are not in its files yet.

        If the total of all groups exceeds `unwritten_bytes_max`, start writing the oldest unwritten
        logs.
        """
        self._unwritten_bytes += pending_bytes - self._unwritten_bytes_by_group.pop(group_id, 0)
        if pending_bytes:
            self._unwritten_bytes_by_group[group_id] = pending_bytes
        limit_bytes = self.settings.unwritten_bytes_max
        if (
            self._unwritten_bytes > limit_bytes
            and self.appended_bytes >= self._next_write_out_at_bytes
        ):
            self._next_write_out_at_bytes = self.appended_bytes + limit_bytes // 8
            excess_bytes = self._unwritten_bytes - limit_bytes // 2
            for oldest_group_id, size_bytes in list(self._unwritten_bytes_by_group.items()):
                if excess_bytes <= 0:
                    break
                if oldest_group_id in self._all_logs:
                    self._all_logs[oldest_group_id].write_soon()
                excess_bytes -= size_bytes

    def count_direct_append(self, size_bytes: int) -> None:
        """Count the bytes of a large append that bypassed the journal for its segment file."""
        self._direct_append_bytes += size_bytes
        self._checkpointer.count_written_bytes(size_bytes)

    def spawn(self, work: Coroutine[None, None, None], name: str) -> asyncio.Task[None]:
        """Run `work` as a task that the store owns and awaits."""
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks[task] = None
        task.add_done_callback(self._on_task_done)
        return task

    def fail(self, error: StorageFailed) -> None:
        """Stop the whole store after a disk failure. Only the first call has an effect."""
        if self._failure is not None:
            return
        self._failure = error
        self._completed_writes.clear()
        self.purger.fail(error)
        self._checkpointer.request_checkpoint()  # Its task sees the failure and exits.
        for log in self._all_logs.values():
            log.fail(error)
        if self._listener is not None:
            self._listener.storage_failed(error)

    # Private helpers.

    async def _start(self) -> None:
        self.had_unclean_shutdown = await mark_running(self._disk)
        recovery_result = await StoreRecovery(
            self._disk, self._journal_id, self.segment_logs, heard_lsn=self.lsn_known_to_peers
        ).run()
        self.recovery_result = recovery_result
        recovery_result.log_findings(unclean=self.had_unclean_shutdown)
        self.damage.journal_has_gaps = recovery_result.journal_has_gaps
        await self.journal.open(
            next_lsn=recovery_result.next_lsn,
            previous_crc32c=recovery_result.last_crc32c,
            old_sequences=recovery_result.journal_sequences,
            released_below=recovery_result.released_below_sequence,
        )
        self._checkpointer.resume_from_checkpoint(
            recovery_result.checkpoint_generation, recovery_result.first_file_sequence
        )
        self._checkpointer.deleted_groups.update(dict.fromkeys(recovery_result.deleted_groups))
        self._checkpointer.peer_journals.update(recovery_result.peer_journals)
        loop = asyncio.get_running_loop()
        self._deletions.update(
            (group_id, loop.create_future()) for group_id in recovery_result.deleted_groups
        )
        for group in recovery_result.groups:
            creation = group.replay.creation
            log = GroupLog(
                creation, group.state, group.segments, self, lsn=recovery_result.next_lsn - 1
            )
            await log.open_history()
            self._all_logs[creation.group_id] = log
            self._logs[creation.group_id] = log
            self.mark_changed(creation.group_id)
        await self.space.start(self._on_space_poll_failed)
        await self._checkpointer.take_checkpoint()
        for log in self._all_logs.values():
            await log.resume_log_start_move()
        if self.had_unclean_shutdown:
            for log in self._all_logs.values():
                await self._remove_install_leftovers(log)
        self.journal.start()
        self._checkpointer.start()
        self.purger.start()
        if recovery_result.journal_sequences:
            self.request_journal_purge()  # The previous process may have left one undone.
        if recovery_result.deleted_groups:
            self.spawn(self._remove_deleted_groups(dict(self._deletions)), "remove deleted groups")

    async def _new_log(self, creation: GroupCreation) -> GroupLog:
        group_id = creation.group_id
        self.space.check_room(0, essential=True)
        try:
            segments = await self.segment_logs.create(creation, log_directory(group_id, 1))
            await self._disk.sync_directory(group_directory(group_id))
            await self._disk.sync_directory("groups")
            await self._disk.sync_directory("")
        except OSError as error:
            failure = StorageFailed(f"creating the log of group {group_id}", str(error))
            self.fail(failure)
            raise failure from error
        existing_log = self._all_logs.get(group_id)
        if existing_log is not None:
            return existing_log  # A call that began at the same time was faster.
        state = RaftGroupState(
            1,
            EMPTY_LOG,
            EMPTY_LOG,
            HardState(Term(0), None),
            ((EMPTY_LOG.end, creation.membership),),
        )
        log = GroupLog(creation, state, segments, self, lsn=0)
        self._all_logs[group_id] = log
        log.write_creation_to_journal()
        return log

    async def _remove_group(self, group_id: GroupId) -> None:
        """Remove the directory of a group whose deletion is durable."""
        try:
            await self._disk.remove_tree(group_directory(group_id))
            await self._disk.sync_directory("groups")
            # A reader may have opened a file after the log was closed. Close it, because a later
            # replica of the group may create files with the same names.
            file_cache = self.segment_logs.resources.files
            await file_cache.evict_directory(group_directory(group_id))
        except OSError as error:
            self.fail(StorageFailed(f"removing group {group_id}", str(error)))
            return
        self._checkpointer.deleted_groups.pop(group_id, None)

    def _on_deletion_ended(self, group_id: GroupId, deletion_future: asyncio.Future[None]) -> None:
        del self._deletions[group_id]
        deletion_future.set_result(None)

    async def _remove_deleted_groups(
        self, deletions_by_group: Mapping[GroupId, asyncio.Future[None]]
    ) -> None:
        """Finish the deletions that a crash interrupted."""
        for group_id, deletion_future in deletions_by_group.items():
            try:
                await self._remove_group(group_id)
            finally:
                self._on_deletion_ended(group_id, deletion_future)

    async def _remove_install_leftovers(self, log: GroupLog) -> None:
        """Remove the copies of a log that an interrupted snapshot install left, and keep the valid one.

        The journal says which copy is valid.
        """
        directory = group_directory(log.creation.group_id)
        names = await self._disk.list_directory(directory)
        for name in names_of_other_generations(names, log.generation):
            if name.endswith(".snapshot"):
                await remove_file(self._disk, f"{directory}/{name}")
            else:
                await self._disk.remove_tree(f"{directory}/{name}")

    def _on_space_poll_failed(self, error: OSError) -> None:
        self.fail(StorageFailed("asking for free space", str(error)))

    def _on_journal_flushed(self) -> None:
        """Notify the listener, in one call, of all writes that a journal flush has made durable."""
        written_bytes = self.journal.counters.bytes_written
        self._checkpointer.count_written_bytes(written_bytes - self._counted_journal_bytes)
        self._counted_journal_bytes = written_bytes
        completed_writes = self._completed_writes
        self._completed_writes = {}
        if completed_writes and self._listener is not None and self._failure is None:
            self._listener.writes_completed(list(completed_writes.items()))

    async def _run_shielded(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run `work` to completion, even if the caller is cancelled."""
        await asyncio.shield(self.spawn(work, name))

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.pop(task, None)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            # This is a bug. The task's unfinished work is as dangerous as a disk failure.
            self.fail(StorageFailed.caused_by(task.get_name(), error))
