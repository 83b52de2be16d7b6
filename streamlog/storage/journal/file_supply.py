"""Tracks the journal's files, and prepares the next one before it is needed.

A file is in one of four states:
- live: it may hold frames that no checkpoint covers. The last live file is being written.
- free: it was released and can be recycled.
- being prepared as the spare.
- spare: it is ready for use.

Recycling leaves a file's old frames in place. A purge (see `purge`) therefore marks every file that
may hold frames as *stale*. A stale file is zeroed after its release, and before it is recycled.

Invariants:
- Live files ascend by sequence number and by first LSN. No sequence number is skipped, so one that
  is missing at startup was lost.
- A file becomes free only through `release_below`.
- Beyond `files_max`, a file is created only when a flush waits for it. Data is refused long before
  that (`Journal.free_bytes`), so only votes and similar frames wait. A full disk fails none of
  them.
- Released files beyond `files_max` are removed.
- Only free files are zeroed, and preparing the spare comes first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from replication.background import start_background
from replication.ports import Disk, DiskFile
from streamlog.storage.disk_space import NO_SPACE_ERRNOS, SPACE_RETRY_PAUSE_S
from streamlog.storage.journal import journal_file
from streamlog.storage.journal.journal_file import OpenJournalFile

PURGE_PAUSE_S: Final = 0.04
"""The pause after each mebibyte of zeros that is written to erase an old journal file."""


@dataclass(slots=True)
class _LiveFile:
    """A journal file that is still needed, because no checkpoint covers all of its frames."""

    sequence: int
    first_lsn: int
    """The LSN of the file's first frame, even if that frame is not written yet.

    It is 0 for a file that was started before the last restart.
    """


class JournalFileSupply:
    """Creates, recycles, zeroes and removes a journal's files, and keeps a spare one ready."""

    def __init__(
        self,
        disk: Disk,
        journal_id: int,
        *,
        file_bytes: int,
        files_max: int,
        on_failed: Callable[[Exception], None],
        may_grow: Callable[[], bool],
        is_filling: Callable[[], bool],
    ) -> None:
        """Create the manager of the journal's files.

        `on_failed` is called if creating a file fails, except for lack of space. `may_grow` returns whether
        an additional file may be created in advance, before a flush needs it. `is_filling` returns whether
        the journal will soon need its next file.
        """
        self._disk = disk
        self._journal_id = journal_id
        self._file_bytes = file_bytes
        self._files_max = files_max
        self._on_failed = on_failed
        self._may_add_file = may_grow
        self._needs_next_file_soon = is_filling
        self._live_files: list[_LiveFile] = []
        self._free_files: list[int] = []
        self._written_files: dict[int, None] = {}
        """The sequence numbers of the journal files that may hold frames, even from before a recycling."""
        self._files_to_zero: dict[int, None] = {}
        self._zero_below_sequence = 0
        self._next_sequence = 1
        self._spare_file: OpenJournalFile | None = None
        self._prepare_task: asyncio.Task[None] | None = None
        self._spare_ready_or_failed = asyncio.Event()
        self._running = False
        self._is_flush_waiting = False
        self._failure: Exception | None = None
        self.flush_stall_count = 0
        """The number of times that a journal flush had to wait for the next journal file to be ready."""

    async def open(
        self, old_sequences: Sequence[int], released_below: int, next_lsn: int
    ) -> OpenJournalFile:
        """Return the first journal file to write after a start, by recycling an old file if possible.

        Raises OSError.
        """
        await self._disk.make_directory(journal_file.DIRECTORY)
        await self._disk.sync_directory("")
        # If the previous process was killed, its newest file name may exist only in the page
        # cache. That name must be durable before the next one is.
        await self._disk.sync_directory(journal_file.DIRECTORY)
        self._free_files = [sequence for sequence in old_sequences if sequence < released_below]
        self._live_files = [
            _LiveFile(sequence, 0) for sequence in old_sequences if sequence >= released_below
        ]
        self._written_files = dict.fromkeys(old_sequences)
        self._next_sequence = max(old_sequences, default=0) + 1
        while True:
            try:
                first_file = await self._create_or_recycle_file()
                break
            except OSError as error:
                if error.errno not in NO_SPACE_ERRNOS:
                    raise
                await asyncio.sleep(SPACE_RETRY_PAUSE_S)  # The node cannot start without this file.
        self._add_live_file(first_file.sequence, next_lsn)
        return first_file

    def start(self) -> None:
        """Start the background work that keeps the next journal file ready."""
        self._running = True
        self._start_work_if_needed()

    async def next_file(self, next_lsn: int) -> OpenJournalFile:
        """Return the file for the frames from `next_lsn` on, once it is ready. Raises OSError."""
        if self._spare_file is None:
            self.flush_stall_count += 1
            self._is_flush_waiting = True
        while self._spare_file is None:
            if self._failure is not None:
                raise self._failure
            self._spare_ready_or_failed.clear()
            self._start_work_if_needed()
            await self._spare_ready_or_failed.wait()
        self._is_flush_waiting = False
        next_file = self._spare_file
        self._spare_file = None
        self._add_live_file(next_file.sequence, next_lsn)
        self._start_work_if_needed()
        return next_file

    async def close(self) -> None:
        """Stop the background work, and close the file that was to be used next. Raises OSError."""
        self._running = False
        if self._prepare_task is not None:
            await asyncio.wait([self._prepare_task])
        if self._spare_file is not None:
            await self._spare_file.file.close()
            self._spare_file = None

    @property
    def live_file_count(self) -> int:
        """The number of journal files that are in use, because no checkpoint has released them yet."""
        return len(self._live_files)

    @property
    def available_file_count(self) -> int:
        """How many more files the journal can fill before a checkpoint must release one."""
        return max(0, self._files_max - len(self._live_files))

    def file_holding(self, lsn: int) -> int:
        """Return the sequence number of the file that holds, or will hold, the frame with this LSN."""
        sequence = self._live_files[0].sequence
        for live_file in self._live_files:
            if live_file.first_lsn <= lsn:
                sequence = live_file.sequence
        return sequence

    def first_lsn_of(self, sequence: int) -> int:
        """Return the LSN with which the journal file of this sequence number begins, or will begin.

        The file must have been started by this process, and must not be released yet.
        """
        return next(
            live_file.first_lsn for live_file in self._live_files if live_file.sequence == sequence
        )

    def release_below(self, sequence: int) -> None:
        """Release the files below `sequence` for recycling, except the one being written."""
        while len(self._live_files) > 1 and self._live_files[0].sequence < sequence:
            self._free_files.append(self._live_files.pop(0).sequence)
        self._start_work_if_needed()

    # Purging.

    @property
    def first_live_sequence(self) -> int:
        """The sequence number of the oldest file that no checkpoint has released."""
        return self._live_files[0].sequence

    @property
    def current_sequence(self) -> int:
        """The sequence number of the file that is being written."""
        return self._live_files[-1].sequence

    @property
    def newest_file_to_zero(self) -> int | None:
        """The highest sequence number of a journal file that must still be erased with zeros, or None."""
        return max(self._files_to_zero, default=None)

    @property
    def can_switch_file_early(self) -> bool:
        """Whether the journal can move on to its next file now, and still have room for one more file."""
        return self._spare_file is not None and self.available_file_count >= 2

    def mark_files_for_zeroing(self) -> None:
        """Mark every journal file that may hold frames as stale, which means that it must be zeroed."""
        self._files_to_zero = dict(self._written_files)

    def zero_files_below(self, sequence: int) -> None:
        """Start erasing the journal files below `sequence` that `mark_files_for_zeroing` has marked.

        They are overwritten with zeros in the background. No checkpoint may need these files any more.
        """
        self._zero_below_sequence = sequence
        self._start_work_if_needed()

    # Private helpers.

    def _add_live_file(self, sequence: int, first_lsn: int) -> None:
        self._live_files.append(_LiveFile(sequence, first_lsn))
        self._written_files[sequence] = None

    def _mark_empty(self, sequence: int) -> None:
        self._written_files.pop(sequence, None)
        self._files_to_zero.pop(sequence, None)

    @property
    def _next_file_to_zero(self) -> int | None:
        return next(
            (
                sequence
                for sequence in self._free_files
                if sequence < self._zero_below_sequence and sequence in self._files_to_zero
            ),
            None,
        )

    @property
    def _surplus_file_count(self) -> int:
        """The number of released files that exceed `files_max`, and are removed, not recycled."""
        in_use_count = len(self._live_files) + (self._spare_file is not None)
        return min(len(self._free_files), in_use_count + len(self._free_files) - self._files_max)

    @property
    def _needs_spare(self) -> bool:
        if self._spare_file is not None:
            return False
        return (
            bool(self._free_files)
            or self._is_flush_waiting
            or (self.available_file_count > 0 and self._may_add_file())
        )

    def _start_work_if_needed(self) -> None:
        """Start the background task if a journal file must be removed, prepared or zeroed."""
        if not self._running or self._failure is not None:
            return
        if self._prepare_task is not None and not self._prepare_task.done():
            return
        if self._surplus_file_count > 0 or self._needs_spare or self._next_file_to_zero is not None:
            self._prepare_task = start_background(self._work_until_idle(), "journal next file")

    async def _work_until_idle(self) -> None:
        try:
            while await self._do_next_step() and self._running:
                pass
        except Exception as error:
            if isinstance(error, OSError) and error.errno in NO_SPACE_ERRNOS:
                return  # A flush that needs the file waits until `release_below` frees one.
            self._failure = error
            self._on_failed(error)
            self._spare_ready_or_failed.set()

    async def _do_next_step(self) -> bool:
        """Remove, prepare or zero one journal file, whichever is most urgent. Return False if idle."""
        if self._surplus_file_count > 0:
            await self._remove_file(self._free_files[0])
        elif self._needs_spare and self._free_files and self._free_files[0] in self._files_to_zero:
            await self._zero_file(self._free_files[0])
        elif self._needs_spare:
            self._spare_file = await self._create_or_recycle_file()
            self._spare_ready_or_failed.set()
        elif (sequence := self._next_file_to_zero) is not None:
            await self._zero_file(sequence)
        else:
            return False
        return True

    async def _throttle_purge(self, file: DiskFile) -> None:
        """Pause between the writes that fill a file with zeros, unless the journal may soon need a file.

        This applies only during a purge, which erases old journal files. At full speed those writes keep
        the disk busy for seconds, and every journal flush waits behind them.
        """
        if (
            self._files_to_zero
            and self._running
            and not self._is_flush_waiting
            and not self._needs_next_file_soon()
        ):
            await file.sync()
            await asyncio.sleep(PURGE_PAUSE_S)

    async def _remove_file(self, sequence: int) -> None:
        await self._disk.remove(journal_file.journal_file_path(sequence))
        self._free_files.remove(sequence)
        self._mark_empty(sequence)

    async def _zero_file(self, sequence: int) -> None:
        try:
            await journal_file.fill_with_zeros(self._disk, sequence, self._throttle_purge)
        except OSError as error:
            if error.errno not in NO_SPACE_ERRNOS:
                raise
            # On a copy-on-write file system, overwriting needs space. Removing needs none.
            await self._remove_file(sequence)
        self._mark_empty(sequence)

    async def _create_or_recycle_file(self) -> OpenJournalFile:
        disk = self._disk
        journal_id = self._journal_id
        sequence = self._next_sequence
        if self._free_files:
            old_sequence = self._free_files[0]
            new_file = await journal_file.recycle(
                disk, journal_id, old_sequence, sequence, self._file_bytes
            )
            self._free_files.remove(old_sequence)
            for marked_files in (self._written_files, self._files_to_zero):
                if old_sequence in marked_files:
                    marked_files[sequence] = marked_files.pop(old_sequence)
        else:
            new_file = await journal_file.create(
                disk, journal_id, sequence, self._file_bytes, self._throttle_purge
            )
        self._next_sequence = sequence + 1
        return new_file
