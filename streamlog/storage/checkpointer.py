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
from replication.types import GroupId, NodeId, PeerJournalPosition, split_128_bits
from streamlog.storage import checkpoint
from streamlog.storage.damage import DamageReports
from streamlog.storage.group.group_capture import CapturedGroupState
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
        """Create the checkpointer. It keeps `logs` by reference, and so sees groups added later."""
        self._disk = disk
        self._directory_id = directory_id
        self._journal = journal
        self._settings = settings
        self._logs = logs
        self._damage = damage
        self._on_failed = on_failed
        self._generation = 0
        self._previous_first_journal_file = 0
        self.first_needed_journal_file = 0
        """The sequence number of the first journal file that a retained checkpoint needs."""
        self._serialized_groups: dict[GroupId, bytes] = {}
        self._changed_groups: dict[GroupId, None] = {}
        self.deleted_groups: dict[GroupId, None] = {}
        """The Raft groups whose deletion is in the journal, but whose directories may still exist."""
        self.peer_journals: dict[NodeId, PeerJournalPosition] = {}
        """How far each other node has reported its journal to be durable. Checkpoints store this."""
        self.outdated_lsn = 0
        """An LSN of this node's journal that other nodes have seen, but that this data directory lacks, or 0.

        A value other than 0 means that the directory is outdated, for example because it is an old copy.
        """
        self.lock = asyncio.Lock()
        """Held while a checkpoint is taken, so that no deletion runs at the same time."""
        self.checkpoint_count = 0
        self.bytes_written = 0
        self._bytes_since_checkpoint = 0
        self._checkpoint_requested = asyncio.Event()
        self._interval_timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[None] | None = None
        self._stopping = False

    def resume_from_checkpoint(self, generation: int, first_file_sequence: int) -> None:
        """Continue the generation numbers from the checkpoint that recovery started from."""
        self._generation = generation
        self._previous_first_journal_file = first_file_sequence

    def start(self) -> None:
        """Start the background task that takes checkpoints."""
        self._task = start_background(self._run(), "checkpoints")

    async def stop(self) -> None:
        """Stop taking checkpoints, and wait for the one in progress."""
        self._stopping = True
        self._checkpoint_requested.set()
        if self._interval_timer is not None:
            self._interval_timer.cancel()
            self._interval_timer = None
        if self._task is not None:
            await self._task

    def mark_changed(self, group_id: GroupId) -> None:
        """Note that the Raft group has changed, so that the next checkpoint stores its new state."""
        self._changed_groups[group_id] = None
        if self._interval_timer is None and self._task is not None and not self._stopping:
            self._interval_timer = asyncio.get_running_loop().call_later(
                self._settings.checkpoint_interval_ms / 1000, self._on_interval_elapsed
            )

    def count_written_bytes(self, size_bytes: int) -> None:
        """Count bytes written to the journal or directly to a segment.

        A checkpoint is requested when the count reaches `checkpoint_bytes`.
        """
        self._bytes_since_checkpoint += size_bytes
        if self._bytes_since_checkpoint >= self._settings.checkpoint_bytes:
            self.request_checkpoint()

    def request_checkpoint(self) -> None:
        """Take a checkpoint soon."""
        self._checkpoint_requested.set()

    def forget_group(self, group_id: GroupId) -> None:
        """Stop including a deleted Raft group in future checkpoints."""
        self._serialized_groups.pop(group_id, None)
        self._changed_groups.pop(group_id, None)

    async def take_checkpoint(self, *, clean_stop: bool = False) -> None:
        """Take a checkpoint, which is durable on return. Raises StorageFailed.

        Never cancel this call. The node would forget which Raft groups have changed, so the next
        checkpoint would lack their changes, and recovery would still skip their journal frames.
        """
        async with self.lock:
            try:
                await self._capture_and_write(clean_stop=clean_stop)
            except StorageFailed:
                raise
            except Exception as error:  # A bug would also corrupt the next checkpoint.
                failure = StorageFailed.caused_by("checkpoint", error)
                self._on_failed(failure)
                raise failure from error

    async def _capture_and_write(self, *, clean_stop: bool) -> None:
        """Fsync the changed Raft groups, write the checkpoint, and release unneeded journal files."""
        journal = self._journal
        self._bytes_since_checkpoint = 0
        if self._interval_timer is not None:
            self._interval_timer.cancel()
            self._interval_timer = None
        # Recovery treats missing frames up to this LSN as lost, so they must all be durable.
        begin_lsn = journal.durable_lsn
        first_needed_file_sequence = journal.file_holding(begin_lsn + 1)
        changed_groups = self._changed_groups
        self._changed_groups = {}
        states_by_group = await self._capture_groups(
            [group_id for group_id in sorted(changed_groups) if group_id in self._logs]
        )
        for group_id, group_state in states_by_group.items():
            self._serialized_groups[group_id] = group_state.message
        self._generation += 1
        first_kept_file_sequence = min(
            first_needed_file_sequence, self._previous_first_journal_file
        )
        directory_id_high, directory_id_low = split_128_bits(self._directory_id)
        message = storage_pb2.Checkpoint(
            generation=self._generation,
            begin_lsn=begin_lsn,
            first_file_sequence=first_needed_file_sequence,
            first_file_lsn=journal.first_lsn_of(first_needed_file_sequence),
            released_below_sequence=first_kept_file_sequence,
            clean_stop=clean_stop,
            deleted_groups=sorted(self.deleted_groups),
            directory_id_high=directory_id_high,
            directory_id_low=directory_id_low,
            heard=[
                storage_pb2.HeardJournal(
                    node_id=node_id, boot_id=peer_journal.boot_id, lsn=peer_journal.lsn
                )
                for node_id, peer_journal in sorted(self.peer_journals.items())
            ],
            outdated_lsn=self.outdated_lsn,
            journal_has_gaps=self._damage.journal_has_gaps,
        )
        self.bytes_written += await checkpoint.write(self._disk, message, self._serialized_groups)
        self.checkpoint_count += 1
        self._previous_first_journal_file = first_needed_file_sequence
        self.first_needed_journal_file = first_kept_file_sequence
        journal.release_below(first_kept_file_sequence)
        if journal.free_bytes < 2 * self._settings.journal.file_bytes:
            journal.release_below(first_needed_file_sequence)
        for group_id, group_state in states_by_group.items():
            log = self._logs.get(group_id)
            if log is not None:
                log.on_checkpointed(group_state)

    async def _capture_groups(self, group_ids: list[GroupId]) -> dict[GroupId, CapturedGroupState]:
        """Fsync the files of these Raft groups, a few groups at a time, and return each group's state."""
        states_by_group: dict[GroupId, CapturedGroupState] = {}
        remaining_group_ids = iter(group_ids)

        async def work() -> None:
            for group_id in remaining_group_ids:
                states_by_group[group_id] = await self._logs[group_id].capture()

        workers = (work() for _ in range(self._settings.checkpoint_parallel))
        outcomes = await asyncio.gather(*workers, return_exceptions=True)
        for outcome in outcomes:
            if outcome is not None:
                raise outcome
        return states_by_group

    async def _run(self) -> None:
        while True:
            await self._checkpoint_requested.wait()
            self._checkpoint_requested.clear()
            if self._stopping:
                return
            try:
                await self.take_checkpoint()
            except StorageFailed:
                return  # The failure was already reported.

    def _on_interval_elapsed(self) -> None:
        self._interval_timer = None
        self.request_checkpoint()
