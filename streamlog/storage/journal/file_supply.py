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
from replication.ports import Disk, File
from streamlog.storage.disk_space import NO_SPACE, PAUSE_S
from streamlog.storage.journal import journal_file
from streamlog.storage.journal.journal_file import OpenJournalFile

PURGE_PAUSE_S: Final = 0.04
"""The pause after each mebibyte of zeros that a purge writes."""


@dataclass(slots=True)
class _LiveFile:
    sequence: int
    first_lsn: int
    """The LSN of the file's first frame, written or not. It is 0 for files of an earlier process.
    """


class FileSupply:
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
        """`on_failed` is called if creating a file fails for any reason but lack of space.
        `may_grow` returns whether a new file may be created before a flush waits for it.
        `is_filling` returns whether much of the current file is used.
        """
        self._disk = disk
        self._journal_id = journal_id
        self._file_bytes = file_bytes
        self._files_max = files_max
        self._on_failed = on_failed
        self._may_grow, self._is_filling = may_grow, is_filling
        self._live: list[_LiveFile] = []
        self._free: list[int] = []
        self._written: dict[int, None] = {}
        """The files that may hold frames, from their present use or an earlier one."""
        self._stale: dict[int, None] = {}
        self._zero_below = 0
        self._next_sequence = 1
        self._spare: OpenJournalFile | None = None
        self._preparing: asyncio.Task[None] | None = None
        self._changed = asyncio.Event()
        self._running = False
        self._awaited = False
        self._failure: Exception | None = None
        self.stalls = 0
        """How often a flush waited for a file."""

    async def open(
        self, old_sequences: Sequence[int], released_below: int, next_lsn: int
    ) -> OpenJournalFile:
        """Create this process's first file, by recycling a released one if possible.

        Raises OSError.
        """
        await self._disk.make_directory(journal_file.DIRECTORY)
        await self._disk.sync_directory("")
        # If the previous process was killed, its newest file name may exist only in the page
        # cache. That name must be durable before the next one is.
        await self._disk.sync_directory(journal_file.DIRECTORY)
        self._free = [sequence for sequence in old_sequences if sequence < released_below]
        self._live = [
            _LiveFile(sequence, 0) for sequence in old_sequences if sequence >= released_below
        ]
        self._written = dict.fromkeys(old_sequences)
        self._next_sequence = max(old_sequences, default=0) + 1
        while True:
            try:
                first = await self._make()
                break
            except OSError as error:
                if error.errno not in NO_SPACE:
                    raise
                await asyncio.sleep(PAUSE_S)  # The node cannot start without this file.
        self._make_live(first.sequence, next_lsn)
        return first

    def begin(self) -> None:
        """Start preparing spare files."""
        self._running = True
        self._prepare()

    async def next_file(self, next_lsn: int) -> OpenJournalFile:
        """Return the file for the frames from `next_lsn` on, once it is ready. Raises OSError."""
        if self._spare is None:
            self.stalls += 1
            self._awaited = True
        while self._spare is None:
            if self._failure is not None:
                raise self._failure
            self._changed.clear()
            self._prepare()
            await self._changed.wait()
        self._awaited = False
        following, self._spare = self._spare, None
        self._make_live(following.sequence, next_lsn)
        self._prepare()
        return following

    async def close(self) -> None:
        """Stop preparing files and close the spare. Raises OSError."""
        self._running = False
        if self._preparing is not None:
            await asyncio.wait([self._preparing])
        if self._spare is not None:
            await self._spare.file.close()
            self._spare = None

    @property
    def live_count(self) -> int:
        """The number of files that no checkpoint has released."""
        return len(self._live)

    @property
    def unused_count(self) -> int:
        """The number of files that can still become live before one must be released."""
        return max(0, self._files_max - len(self._live))

    def file_holding(self, lsn: int) -> int:
        """Return the sequence number of the file that holds, or will hold, the frame."""
        found = self._live[0].sequence
        for live in self._live:
            if live.first_lsn <= lsn:
                found = live.sequence
        return found

    def first_lsn_of(self, sequence: int) -> int:
        """Return the LSN of the first frame, written or not, of a live file of this process."""
        return next(live.first_lsn for live in self._live if live.sequence == sequence)

    def release_below(self, sequence: int) -> None:
        """Release the files below `sequence` for recycling, except the one being written."""
        while len(self._live) > 1 and self._live[0].sequence < sequence:
            self._free.append(self._live.pop(0).sequence)
        self._prepare()

    # Purging.

    @property
    def first_live_sequence(self) -> int:
        """The sequence number of the oldest file that no checkpoint has released."""
        return self._live[0].sequence

    @property
    def current_sequence(self) -> int:
        """The sequence number of the file that is being written."""
        return self._live[-1].sequence

    @property
    def newest_stale(self) -> int | None:
        """The highest sequence number of a stale file, or None if no file is stale."""
        return max(self._stale, default=None)

    @property
    def can_switch_early(self) -> bool:
        """Whether the spare is ready, and using it now would leave room for one more file."""
        return self._spare is not None and self.unused_count >= 2

    def mark_stale(self) -> None:
        """Mark every file that may hold frames as stale."""
        self._stale = dict(self._written)

    def zero_below(self, sequence: int) -> None:
        """Zero the stale files below `sequence` in the background. No checkpoint may need them."""
        self._zero_below = sequence
        self._prepare()

    # Private helpers.

    def _make_live(self, sequence: int, first_lsn: int) -> None:
        self._live.append(_LiveFile(sequence, first_lsn))
        self._written[sequence] = None

    def _emptied(self, sequence: int) -> None:
        self._written.pop(sequence, None)
        self._stale.pop(sequence, None)

    @property
    def _next_to_zero(self) -> int | None:
        return next((s for s in self._free if s < self._zero_below and s in self._stale), None)

    @property
    def _surplus(self) -> int:
        """The number of released files that must be removed instead of recycled."""
        others = len(self._live) + (self._spare is not None)
        return min(len(self._free), others + len(self._free) - self._files_max)

    @property
    def _lacks_spare(self) -> bool:
        if self._spare is not None:
            return False
        return bool(self._free) or self._awaited or (self.unused_count > 0 and self._may_grow())

    def _prepare(self) -> None:
        """Start removing surplus files, preparing the spare and zeroing, if any is needed."""
        if not self._running or self._failure is not None:
            return
        if self._preparing is not None and not self._preparing.done():
            return
        if self._surplus > 0 or self._lacks_spare or self._next_to_zero is not None:
            self._preparing = start_background(self._work(), "journal next file")

    async def _work(self) -> None:
        try:
            while await self._step() and self._running:
                pass
        except Exception as error:
            if isinstance(error, OSError) and error.errno in NO_SPACE:
                return  # A flush that needs the file waits until `release_below` frees one.
            self._failure = error
            self._on_failed(error)
            self._changed.set()

    async def _step(self) -> bool:
        """Do the most urgent piece of work. Return False if there was none."""
        if self._surplus > 0:
            await self._remove(self._free[0])
        elif self._lacks_spare and self._free and self._free[0] in self._stale:
            await self._zero(self._free[0])
        elif self._lacks_spare:
            self._spare = await self._make()
            self._changed.set()
        elif (sequence := self._next_to_zero) is not None:
            await self._zero(sequence)
        else:
            return False
        return True

    async def _pace(self, file: File) -> None:
        """Spread the writes of a purge over time, unless the journal may soon need a file.

        At full speed they keep the disk busy for seconds, and every flush waits behind them.
        """
        if self._stale and self._running and not self._awaited and not self._is_filling():
            await file.sync()
            await asyncio.sleep(PURGE_PAUSE_S)

    async def _remove(self, sequence: int) -> None:
        await self._disk.remove(journal_file.path_of(sequence))
        self._free.remove(sequence)
        self._emptied(sequence)

    async def _zero(self, sequence: int) -> None:
        try:
            await journal_file.zero(self._disk, sequence, self._pace)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            # On a copy-on-write file system, overwriting needs space. Removing needs none.
            await self._remove(sequence)
        self._emptied(sequence)

    async def _make(self) -> OpenJournalFile:
        disk, journal_id, sequence = self._disk, self._journal_id, self._next_sequence
        if self._free:
            old = self._free[0]
            made = await journal_file.recycle(disk, journal_id, old, sequence, self._file_bytes)
            self._free.remove(old)
            for marked in (self._written, self._stale):
                if old in marked:
                    marked[sequence] = marked.pop(old)
        else:
            made = await journal_file.create(
                disk, journal_id, sequence, self._file_bytes, self._pace
            )
        self._next_sequence = sequence + 1
        return made
