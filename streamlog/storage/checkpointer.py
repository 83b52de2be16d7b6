"""Takes the checkpoints of a node, one at a time, in the background.

A checkpoint begins when enough bytes were written since the last one, when a change is old enough,
when the journal is nearly full, and at a clean shutdown. Only the Raft groups that changed are
captured, a few at a time, which spreads out the fsyncs of thousands of segment files. The journal
writes on its own thread and does not wait for them.

Invariants:
- `begin_lsn` is read before the first group is captured, so every change of a group that is not
  captured lies at or below `begin_lsn`.
- A journal file is released only when no retained checkpoint needs it. When the journal is nearly
  full, only the newest checkpoint counts. If that one is then damaged, the node cannot restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from replication.background import start_background
from replication.errors import StorageFailed
from replication.ports import Disk
from replication.types import GroupId, HeardJournal, NodeId, halves
from streamlog.storage import checkpoint
from streamlog.storage.damage import DamageReports
from streamlog.storage.group.group_capture import CapturedGroup
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.journal.journal import Journal
from streamlog.storage.store_settings import StoreSettings
from streamlog.storage.v1 import storage_pb2


class Checkpointer:
    """Owns the checkpoint files, and the task that writes them."""

    def __init__(
        self,
        disk: Disk,
        directory_id: int,
        journal: Journal,
        settings: StoreSettings,
        logs: Mapping[GroupId, GroupLog],
        damage: DamageReports,
        *,
        on_failed: Callable[[StorageFailed], None],
    ) -> None:
        """`logs` is the store's live mapping, to which the store adds and removes groups."""
        self._disk = disk
        self._directory_id = directory_id
        self._journal = journal
        self._settings = settings
        self._logs = logs
        self._damage = damage
        self._on_failed = on_failed
        self._generation = 0
        self._first_file_before = 0
        self.needed_from = 0
        """The sequence number of the first journal file that a retained checkpoint needs."""
        self._records: dict[GroupId, bytes] = {}
        self._changed: dict[GroupId, None] = {}
        self.deleted: dict[GroupId, None] = {}
        """Groups whose deletion is journalled but whose directories may still exist."""
        self.heard: dict[NodeId, HeardJournal] = {}
        """How far each other node has reported its journal to be durable. Checkpoints store this."""
        self.outdated_lsn = 0
        """An LSN of this node's journal that other nodes have seen but that this directory lacks,
        or 0.
        """
        self.taking = asyncio.Lock()
        """Held while a checkpoint is taken, so that no deletion runs at the same time."""
        self.count = 0
        self.bytes_written = 0
        self._bytes_since = 0
        self._wanted = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[None] | None = None
        self._stopping = False

    def recovered(self, generation: int, first_file_sequence: int) -> None:
        """Continue the generation numbers from the checkpoint that recovery started from."""
        self._generation = generation
        self._first_file_before = first_file_sequence

    def begin(self) -> None:
        """Start the background task that takes checkpoints."""
        self._task = start_background(self._run(), "checkpoints")

    async def stop(self) -> None:
        """Stop taking checkpoints, and wait for the one in progress."""
        self._stopping = True
        self._wanted.set()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._task is not None:
            await self._task

    def changed(self, group_id: GroupId) -> None:
        """Mark the group to be captured by the next checkpoint."""
        self._changed[group_id] = None
        if self._timer is None and self._task is not None and not self._stopping:
            self._timer = asyncio.get_running_loop().call_later(
                self._settings.checkpoint_interval_ms / 1000, self._interval_over
            )

    def wrote(self, size_bytes: int) -> None:
        """Count bytes written to the journal or directly to a segment.

        A checkpoint is requested when the count reaches `checkpoint_bytes`.
        """
        self._bytes_since += size_bytes
        if self._bytes_since >= self._settings.checkpoint_bytes:
            self.request()

    def request(self) -> None:
        """Take a checkpoint soon."""
        self._wanted.set()

    def forget(self, group_id: GroupId) -> None:
        """Leave a deleted group out of checkpoints."""
        self._records.pop(group_id, None)
        self._changed.pop(group_id, None)

    async def take(self, *, clean_stop: bool = False) -> None:
        """Take a checkpoint, which is durable on return. Raises StorageFailed.

        This call must not be cancelled. The groups that it was to capture would be missing from the
        next checkpoint, and that checkpoint would make recovery skip their journal frames.
        """
        async with self.taking:
            try:
                await self._take(clean_stop=clean_stop)
            except StorageFailed:
                raise
            except Exception as error:  # A bug would also corrupt the next checkpoint.
                failure = StorageFailed.caused_by("checkpoint", error)
                self._on_failed(failure)
                raise failure from error

    async def _take(self, *, clean_stop: bool) -> None:
        """Capture the changed groups, write the checkpoint, and release unneeded journal files."""
        journal = self._journal
        self._bytes_since = 0
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        # Recovery treats missing frames up to this LSN as lost, so they must all be durable.
        begin_lsn = journal.durable_lsn
        first_file = journal.file_holding(begin_lsn + 1)
        changed, self._changed = self._changed, {}
        captured = await self._capture([g for g in sorted(changed) if g in self._logs])
        for group_id, group in captured.items():
            self._records[group_id] = group.message
        self._generation += 1
        kept_from = min(first_file, self._first_file_before)
        high, low = halves(self._directory_id)
        message = storage_pb2.Checkpoint(
            generation=self._generation,
            begin_lsn=begin_lsn,
            first_file_sequence=first_file,
            first_file_lsn=journal.first_lsn_of(first_file),
            released_below_sequence=kept_from,
            clean_stop=clean_stop,
            deleted_groups=sorted(self.deleted),
            directory_id_high=high,
            directory_id_low=low,
            heard=[
                storage_pb2.HeardJournal(node_id=node_id, boot_id=heard.boot_id, lsn=heard.lsn)
                for node_id, heard in sorted(self.heard.items())
            ],
            outdated_lsn=self.outdated_lsn,
            journal_has_gaps=self._damage.journal_has_gaps,
        )
        self.bytes_written += await checkpoint.write(self._disk, message, self._records)
        self.count += 1
        self._first_file_before, self.needed_from = first_file, kept_from
        journal.release_below(kept_from)
        if journal.free_bytes < 2 * self._settings.journal.file_bytes:
            journal.release_below(first_file)
        for group_id, group in captured.items():
            log = self._logs.get(group_id)
            if log is not None:
                log.checkpointed(group)

    async def _capture(self, group_ids: list[GroupId]) -> dict[GroupId, CapturedGroup]:
        """Capture the groups, a few at a time."""
        captured: dict[GroupId, CapturedGroup] = {}
        waiting = iter(group_ids)

        async def work() -> None:
            for group_id in waiting:
                captured[group_id] = await self._logs[group_id].capture()

        workers = (work() for _ in range(self._settings.checkpoint_parallel))
        outcomes = await asyncio.gather(*workers, return_exceptions=True)
        for outcome in outcomes:
            if outcome is not None:
                raise outcome
        return captured

    async def _run(self) -> None:
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            if self._stopping:
                return
            try:
                await self.take()
            except StorageFailed:
                return  # The failure was already reported.

    def _interval_over(self) -> None:
        self._timer = None
        self.request()
