"""The crash test convicts stores with one rule broken each."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from test_store_crashes import live
from test_store_recovery import cut_power_during_recovery_after_a_kill

from replication.errors import LogCorrupt, OffsetOutOfRange, StorageFailed
from replication.ports import Disk
from replication.types import Position
from streamlog.storage import checkpoint, sealed_file
from streamlog.storage.checkpoint import LoadedCheckpoint
from streamlog.storage.checkpointer import Checkpointer
from streamlog.storage.group.group_files import SegmentFileWorker
from streamlog.storage.group.write_queue import WriteQueue
from streamlog.storage.journal.journal import Journal
from streamlog.storage.journal.scan import JournalScan
from streamlog.storage.recovery.recovery import StoreRecovery
from streamlog.storage.recovery.replay import GroupReplay
from streamlog.storage.segments.segment_directory import SegmentDirectory
from streamlog.storage.segments.segment_log import SegmentLog

pytestmark = pytest.mark.exhaustive

SEEDS_MAX = 150
CONVICTIONS = (AssertionError, LogCorrupt, OffsetOutOfRange, StorageFailed)


def complete_before_fsync(patch: pytest.MonkeyPatch) -> None:
    original = Journal._encode_flush

    def encode(self: Journal, current: object) -> object:
        found = original(self, current)  # type: ignore[arg-type]
        for frame in found[0]:
            if frame.on_durable is not None:
                frame.on_durable(frame)
                frame.on_durable = None
        self._on_flushed()
        return found

    patch.setattr(Journal, "_encode_flush", encode)


def recycle_before_the_checkpoint_is_durable(patch: pytest.MonkeyPatch) -> None:
    original = Checkpointer._capture_and_write

    async def take(self: Checkpointer, *, clean_stop: bool) -> None:
        self._journal.release_below(self._journal.file_holding(self._journal.last_lsn + 1))
        await original(self, clean_stop=clean_stop)

    patch.setattr(Checkpointer, "_capture_and_write", take)


def cut_before_the_truncation_is_durable(patch: pytest.MonkeyPatch) -> None:
    def truncated(self: SegmentFileWorker) -> Callable[[], None]:
        self.start_work_if_needed()
        return lambda: None

    patch.setattr(SegmentFileWorker, "pause_for_truncation", truncated)


def checkpoint_without_fsync(patch: pytest.MonkeyPatch) -> None:
    async def sync(self: SegmentDirectory) -> None:
        self.unsynced_files.clear()

    patch.setattr(SegmentDirectory, "sync", sync)


def checkpoint_ahead_of_the_journal(patch: pytest.MonkeyPatch) -> None:
    original = WriteQueue.wait_until_durable

    async def settled(self: WriteQueue, index: int) -> None:
        if index != self.last_write_index or not self.last_write_index:
            await original(self, index)

    patch.setattr(WriteQueue, "wait_until_durable", settled)


def believe_the_page_cache(patch: pytest.MonkeyPatch) -> None:
    async def prove(_self: StoreRecovery, loaded: LoadedCheckpoint, _scan: JournalScan) -> int:
        return loaded.newest_generation

    patch.setattr(StoreRecovery, "_rewrite_unproven", prove)


def forget_truncations_in_the_replay(patch: pytest.MonkeyPatch) -> None:
    def truncate(self: GroupReplay, end: int) -> None:
        while self.pieces and self.pieces[-1].begin.end >= end:
            self.pieces.pop()
        if not self.pieces:
            self.valid_file_end = min(self.valid_file_end, Position(end))

    patch.setattr(GroupReplay, "_replay_truncation", truncate)


def write_the_reference_before_the_bytes(patch: pytest.MonkeyPatch) -> None:
    async def write_through(self: SegmentLog) -> None:
        await self.write_pending_frames()

    patch.setattr(SegmentLog, "write_and_sync", write_through)


def checkpoint_without_fsync_of_its_file(patch: pytest.MonkeyPatch) -> None:
    original = sealed_file.write_sealed

    async def write_sealed(
        disk: Disk, path: str, magic: bytes, version: int, content: bytes
    ) -> None:
        temporary = path + ".early"
        await original(disk, temporary, magic, version, content)
        await disk.rename(temporary, path)

    patch.setattr(checkpoint, "write_sealed", write_sealed)


@pytest.mark.parametrize(
    "plant",
    [
        complete_before_fsync,
        recycle_before_the_checkpoint_is_durable,
        cut_before_the_truncation_is_durable,
        checkpoint_without_fsync,
        checkpoint_ahead_of_the_journal,
        forget_truncations_in_the_replay,
        write_the_reference_before_the_bytes,
        checkpoint_without_fsync_of_its_file,
    ],
)
def test_planted_bug_is_caught(
    plant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A store that breaks the rule fails the crash test within a bounded number of seeds."""
    plant(monkeypatch)
    for seed in range(SEEDS_MAX):
        try:
            live(seed)
        except CONVICTIONS:
            return
    pytest.fail(f"{plant.__name__} was not caught in {SEEDS_MAX} seeds")


def test_belief_in_the_page_cache_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """A recovery that acts on what it read without writing it again is convicted by the
    enumeration of power cuts during recovery."""
    believe_the_page_cache(monkeypatch)
    caught = 0
    for seed in range(4):
        try:
            cut_power_during_recovery_after_a_kill(seed)
        except AssertionError:
            caught += 1
    assert caught
