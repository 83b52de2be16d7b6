"""Removes old frames from the journal's files, so that deleted records do not linger there.

A checkpoint only makes old frames unnecessary. Their bytes stay until the file happens to be
overwritten, which on a quiet node may be never. A purge takes these steps:

1. Mark every file that may hold frames as stale. That includes a recycled spare.
2. Switch files until neither the current file nor the spare is stale.
3. Take checkpoints until neither retained checkpoint needs a stale file.
4. Zero the stale files.

Files are zeroed in place and not removed. That needs no space on a full disk, and on most file
systems it also overwrites the disk blocks.

A request is not stored anywhere. Instead, the store requests a purge whenever it starts with an
existing journal. That also covers what was deleted under a release that did not purge.

Invariants:
- At most one purge runs. It serves all requests that were made before it began.
- A purge switches only to a file that is ready, so it never makes a flush wait.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from replication.background import start_background
from replication.errors import StorageFailed
from replication.ports import Disk
from streamlog.storage.journal import journal_file
from streamlog.storage.journal.journal import Journal

SLOW_PURGE_S: Final = 120.0
"""How long the erasure of old journal frames may take before a warning logs what it waits for."""
_PAUSE_MIN_S: Final = 0.002
_PAUSE_MAX_S: Final = 0.25
_LOG = logging.getLogger(__name__)


class JournalPurger:
    """Runs the background task that overwrites old journal frames, which may hold deleted records."""

    def __init__(
        self,
        disk: Disk,
        journal: Journal,
        interval_ms: float,
        *,
        checkpoint: Callable[[], Awaitable[None]],
        first_needed_file: Callable[[], int],
        disk_is_full: Callable[[], bool],
        on_failed: Callable[[StorageFailed], None],
    ) -> None:
        """Create the purger. `checkpoint` takes a checkpoint, and must tolerate cancellation.

        `first_needed_file` returns the sequence number of the oldest journal file that recovery from
        one of the kept checkpoints would read.
        """
        self._disk = disk
        self._journal = journal
        self._interval_s = interval_ms / 1000
        self._take_checkpoint = checkpoint
        self._first_needed_file = first_needed_file
        self._disk_is_full = disk_is_full
        self._on_failed = on_failed
        self._purge_requested = asyncio.Event()
        self._immediate_purge_requested = asyncio.Event()
        self._next_purge_done = asyncio.Event()
        """Signals that the next purge (erasure of old journal frames) to start has finished or failed."""
        self._running_purge_done = asyncio.Event()
        self._topics_of_next_purge: dict[int | None, None] = {}
        self._topics_of_running_purge: dict[int | None, None] = {}
        self._step: str | None = None
        self._task: asyncio.Task[None] | None = None
        self._failure: StorageFailed | None = None
        self.purge_count = 0
        """The number of times that this process has finished erasing the journal's old frames."""

    def start(self) -> None:
        """Start the background task that erases old journal frames on request.

        The first requested purge begins no sooner than `interval_ms` from now.
        """
        if self._failure is None:
            self._task = start_background(self._run(), "journal purges")

    async def stop(self) -> None:
        """Stop the background task, and abandon a running purge, which a restart repeats."""
        self.fail(StorageFailed("purging the journal", "the store has stopped"))
        if self._task is not None:
            await asyncio.wait([self._task])

    def fail(self, error: StorageFailed) -> None:
        """Stop purging, and make every present and future call of `purge` raise `error`."""
        if self._failure is None:
            self._failure = error
            self._next_purge_done.set()
            self._running_purge_done.set()
            if self._task is not None:
                self._task.cancel()

    def request_purge(self, topic_id: int | None) -> None:
        """Request a purge, which overwrites the journal's old frames so that deleted records are gone.

        The purge begins once `interval_ms` has passed since the last one. `topic_id` names the topic whose
        records must be removed, for `is_purge_pending`. None means any topic.
        """
        self._topics_of_next_purge[topic_id] = None
        self._purge_requested.set()

    def is_purge_pending(self, topic_id: int) -> bool:
        """Return whether a requested erasure of this topic's old journal frames has not finished yet."""
        topics_per_purge = (self._topics_of_next_purge, self._topics_of_running_purge)
        return any(topic_id in topics or None in topics for topics in topics_per_purge)

    async def purge(self) -> None:
        """Erase the journal's old frames now, ignoring the interval between purges, and return when done.

        Raises StorageFailed.
        """
        self._purge_requested.set()
        self._immediate_purge_requested.set()
        await self._next_purge_done.wait()
        if self._failure is not None:
            raise self._failure

    @property
    def waiting_for(self) -> str | None:
        """The step that the running erasure of old journal frames is waiting for, or None if none is running."""
        if self._step is not None and self._disk_is_full():
            return f"{self._step}, and the disk is full"
        return self._step

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            due_s = loop.time() + self._interval_s
            await self._purge_requested.wait()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(due_s):
                    await self._immediate_purge_requested.wait()
            self._purge_requested.clear()
            self._immediate_purge_requested.clear()
            self._running_purge_done = self._next_purge_done
            self._next_purge_done = asyncio.Event()
            self._topics_of_running_purge = self._topics_of_next_purge
            self._topics_of_next_purge = {}
            began_s = loop.time()
            slow_purge_timer = loop.call_later(SLOW_PURGE_S, self._warn_of_slow_purge)
            try:
                await self._purge_stale_files()
            except StorageFailed:
                return  # The checkpoint has already reported it.
            except OSError as error:
                self._on_failed(StorageFailed("purging the journal", str(error)))
                return
            finally:
                slow_purge_timer.cancel()
                self._step = None
            self.purge_count += 1
            self._topics_of_running_purge = {}
            self._running_purge_done.set()
            _LOG.info("journal_purged", extra={"ms": round((loop.time() - began_s) * 1000)})

    async def _purge_stale_files(self) -> None:
        journal = self._journal
        files = self._journal.files
        last_frame = journal.last_pending_frame
        await self._wait_until(
            "a flush of the journal", lambda: last_frame is None or last_frame.lsn != 0
        )
        files.mark_files_for_zeroing()
        while (newest_stale_sequence := files.newest_file_to_zero) is not None:
            await self._do_next_step(newest_stale_sequence)
        # The removal of a surplus file is not fsynced, so a power cut could bring it back.
        await self._disk.sync_directory(journal_file.DIRECTORY)

    async def _do_next_step(self, newest_stale_sequence: int) -> None:
        """Take one step towards zeroing the journal files up to the sequence number `newest_stale_sequence`.

        The step switches to a new file, takes a checkpoint, or waits for the background work on the
        files.
        """
        files = self._journal.files
        current_sequence = files.current_sequence
        first_needed_file = self._first_needed_file()
        # A short journal releases files that the older checkpoint needs. A switch would recycle one.
        was_released_early = first_needed_file < files.first_live_sequence
        if (
            newest_stale_sequence >= current_sequence
            and files.can_switch_file_early
            and not was_released_early
        ):
            self._journal.switch_file()
            await self._wait_until(
                "a flush of the journal", lambda: files.current_sequence > current_sequence
            )
        elif first_needed_file < current_sequence and first_needed_file <= newest_stale_sequence:
            self._step = "a checkpoint"
            await self._take_checkpoint()
        elif newest_stale_sequence >= current_sequence:
            await self._wait_until(
                "a new journal file",
                lambda: files.can_switch_file_early or files.current_sequence > current_sequence,
            )
        else:
            await self._wait_until(
                "old files to be zeroed", lambda: files.newest_file_to_zero is None
            )

    async def _wait_until(self, wait_description: str, condition: Callable[[], bool]) -> None:
        """Poll `condition` until it is true. `wait_description` tells operators what the purge is waiting for.

        Purges are rare, and polling spares the journal's flush code from having to notify them.
        """
        self._step = wait_description
        pause_s = _PAUSE_MIN_S
        while not condition():
            # This also retries work on the files that found the disk full.
            self._journal.files.zero_files_below(self._first_needed_file())
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_MAX_S)

    def _warn_of_slow_purge(self) -> None:
        _LOG.warning("journal_purge_slow", extra={"waiting_for": self.waiting_for})
