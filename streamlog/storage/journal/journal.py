"""Appends frames to the journal and makes them durable with one write per flush (group commit).

Frames that arrive during a flush go into the next one. The first frame that arrives while the
journal is idle wakes the flusher for the next iteration of the event loop, so all frames of one
iteration share a flush.

The flusher is a task on the event loop, and the thread that writes is inside the Disk port. Callers
never wait inside a flush. They enqueue frames and are notified through `on_durable`, so cancelling
a caller cannot affect a flush.

Invariants:
- At most one flush is in flight, and the next begins only when it is durable.
- LSNs are assigned in the order of the frames in the files, without gaps.
- A file is recycled only after `release_below` has released it.
- Nothing is written after a failed write.

`frame` defines the format, `file_supply` and `journal_file` manage the files, and `scan` reads
them.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from replication.background import start_background
from replication.errors import StorageFailed, invariant
from replication.ports import Disk
from replication.wakeup import Wakeup
from streamlog.storage.journal import journal_file
from streamlog.storage.journal.file_supply import JournalFileSupply
from streamlog.storage.journal.frame import (
    BLOCK_BYTES,
    FRAME_HEADER_BYTES,
    MARK_FRAME_BYTES,
    FlushMark,
    FrameKind,
    checksum_salt,
    encode_flush_mark,
    encode_frame,
    round_up_to_blocks,
)
from streamlog.storage.journal.journal_file import OpenJournalFile

FLUSH_BYTES_MAX: Final = 8 << 20
"""The size limit of a flush with several frames. The remaining frames go into the next flush."""


@dataclass(frozen=True, slots=True)
class JournalSettings:
    """The size and number of the journal's files, and the idle time before it confirms its last flush."""

    file_bytes: int = 64 << 20
    """The size of one file, a multiple of 4 KiB."""
    files_max: int = 8
    """The most journal files that are kept on the disk, unless a flush waits for a further one.

    It must be at least 3: the current file, the next file, and one for a checkpoint.
    """
    idle_mark_ms: float = 10.0
    """How long the journal may be idle before it writes a MARK frame, to confirm its last flush.

    That frame lets recovery tell damage to the last flush from an unfinished write.
    """

    def __post_init__(self) -> None:
        invariant(self.file_bytes % BLOCK_BYTES == 0, "whole blocks", size=self.file_bytes)
        invariant(self.files_max >= 3, "at least three files", files_max=self.files_max)

    @property
    def frame_bytes_max(self) -> int:
        """Largest frame, header included, that fits into a file."""
        return self.file_bytes - BLOCK_BYTES - MARK_FRAME_BYTES


@dataclass(slots=True, eq=False)
class PendingFrame:
    """A journal frame that is not durable yet. `lsn` is 0 until the frame's flush begins."""

    kind: FrameKind
    group_id: int
    content: Sequence[bytes]
    on_durable: Callable[[PendingFrame], None] | None = None
    lsn: int = 0
    total_bytes: int = field(init=False)
    """The size of the header plus the content."""

    def __post_init__(self) -> None:
        self.total_bytes = FRAME_HEADER_BYTES + sum(map(len, self.content))


@dataclass(slots=True)
class JournalCounters:
    """Counts the journal's activity since the process started."""

    flushes: int = 0
    frames: int = 0
    bytes_written: int = 0
    """The number of bytes written to the journal, including padding and each flush's MARK frame."""
    mark_only_flushes: int = 0
    file_switches: int = 0
    stalls: int = 0
    """The number of times that the journal had to wait for its next file to be ready."""


@dataclass(slots=True)
class _CurrentFile:
    """The journal file that is being written, with the byte position of the next flush."""

    open_file: OpenJournalFile
    salt: int
    write_position: int = field(default_factory=journal_file.first_frame_offset)


class Journal:
    """Appends frames to the node's journal files."""

    def __init__(
        self,
        disk: Disk,
        journal_id: int,
        settings: JournalSettings,
        *,
        on_flushed: Callable[[], None],
        on_failed: Callable[[StorageFailed], None],
        may_grow: Callable[[], bool] = lambda: True,
    ) -> None:
        """Create the journal. `may_grow` returns whether the disk has room for another journal file."""
        self._journal_id = journal_id
        self._settings = settings
        self._on_flushed = on_flushed
        self._on_failed = on_failed
        self.counters = JournalCounters()
        self._pending_frames: deque[PendingFrame] = deque()
        self._pending_bytes = 0
        self._last_lsn = 0
        self._durable_lsn = 0
        self._durable_lsn_in_last_mark = 0
        self._previous_crc = 0
        self._file_supply = JournalFileSupply(
            disk,
            journal_id,
            file_bytes=settings.file_bytes,
            files_max=settings.files_max,
            on_failed=self._fail,
            may_grow=may_grow,
            is_filling=lambda: (
                self._current_file is None
                or 4 * self._current_file.write_position > settings.file_bytes
            ),
        )
        self._current_file: _CurrentFile | None = None
        self._flusher_wakeup = Wakeup()
        self._is_mark_frame_due = False
        self._is_file_switch_due = False
        self._idle_timer: asyncio.TimerHandle | None = None
        self._flusher: asyncio.Task[None] | None = None
        self._stopping = False
        self._failure: StorageFailed | None = None

    # Lifecycle.

    async def open(
        self,
        *,
        next_lsn: int,
        previous_crc32c: int,
        old_sequences: Sequence[int],
        released_below: int = 0,
    ) -> int:
        """Durably create the journal file that follows `old_sequences`, and return its sequence number.

        The checksum chain continues from `previous_crc32c`, the checksum of the last frame that
        recovery read, so that an older checkpoint can still be replayed across this restart. An old
        file below `released_below` may be recycled as the new file. The other old files stay unchanged
        until `release_below` releases them. Nothing is flushed before `start`. Raises OSError.
        """
        self._last_lsn = self._durable_lsn = self._durable_lsn_in_last_mark = next_lsn - 1
        self._previous_crc = previous_crc32c
        first_file = await self._file_supply.open(old_sequences, released_below, next_lsn)
        self._set_current_file(first_file)
        return first_file.sequence

    def start(self) -> None:
        """Start the background tasks that flush queued frames and prepare the next journal file."""
        self._flusher = start_background(self._run_flusher(), "journal flusher")
        self._file_supply.start()

    async def stop(self) -> None:
        """Flush all queued frames and a final MARK frame, and close the files.

        If the journal has failed, nothing is flushed.
        """
        if self._flusher is not None:
            self._stopping = True
            self._flusher_wakeup.notify()
            await self._flusher
        await self._file_supply.close()
        if self._current_file is not None:
            await self._current_file.open_file.file.close()
            self._current_file = None

    # Interface for the store.

    @property
    def last_lsn(self) -> int:
        """The LSN of the newest frame that is flushed or is being flushed."""
        return self._last_lsn

    @property
    def durable_lsn(self) -> int:
        """The LSN up to which every frame is durable."""
        return self._durable_lsn

    @property
    def pending_bytes(self) -> int:
        """The total size of the frames that are queued for a flush."""
        return self._pending_bytes

    @property
    def free_bytes(self) -> int:
        """How many more bytes the journal can take before a checkpoint must release one of its files."""
        current_file = self._current_file
        remaining_bytes = (
            self._settings.file_bytes - current_file.write_position
            if current_file is not None
            else 0
        )
        return remaining_bytes + self._file_supply.available_file_count * (
            self._settings.file_bytes - BLOCK_BYTES
        )

    @property
    def live_bytes(self) -> int:
        """The total size of the journal files that no checkpoint has released yet."""
        current_file = self._current_file
        current_file_bytes = current_file.write_position if current_file is not None else 0
        return (
            max(0, self._file_supply.live_file_count - 1) * self._settings.file_bytes
            + current_file_bytes
        )

    def enqueue(self, frame: PendingFrame) -> None:
        """Queue a frame for the next flush. Raises StorageFailed after a failure."""
        if self._failure is not None:
            raise self._failure
        frame_bytes = frame.total_bytes
        invariant(
            frame_bytes <= self._settings.frame_bytes_max,
            "frame fits into a file",
            size=frame_bytes,
        )
        self._pending_frames.append(frame)
        self._pending_bytes += frame_bytes
        self._flusher_wakeup.notify()

    def file_holding(self, lsn: int) -> int:
        """Return the sequence number of the file that holds, or will hold, the frame with this LSN."""
        return self._file_supply.file_holding(lsn)

    def first_lsn_of(self, sequence: int) -> int:
        """Return the LSN with which the journal file of this sequence number begins, or will begin.

        The file must have been started by this process, and must not be released yet.
        """
        return self._file_supply.first_lsn_of(sequence)

    def release_below(self, sequence: int) -> None:
        """Release the files below `sequence` for recycling. A durable checkpoint must cover them."""
        self._file_supply.release_below(sequence)

    # Interface for `purge`.

    @property
    def files(self) -> JournalFileSupply:
        """The object that creates, recycles, zeroes and removes the journal's files."""
        return self._file_supply

    @property
    def last_pending_frame(self) -> PendingFrame | None:
        """The newest frame that is queued for a flush, or None."""
        return self._pending_frames[-1] if self._pending_frames else None

    def switch_file(self) -> None:
        """Make the next flush begin a new journal file, even if the current file has room.

        If no frames are queued, that flush holds only a MARK frame.
        """
        self._is_file_switch_due = self._is_mark_frame_due = True
        self._flusher_wakeup.notify()

    # Flushing.

    async def _run_flusher(self) -> None:
        try:
            while True:
                if not self._pending_frames and not self._is_mark_frame_due:
                    if self._stopping:
                        break
                    await self._flusher_wakeup.wait()
                    continue
                await self._flush()
            if self._durable_lsn_in_last_mark < self._durable_lsn:
                await self._flush()
        except Exception as error:  # After a bug, too, it is unknown what reached the disk.
            self._fail(error)

    async def _flush(self) -> None:
        """Write and fsync a MARK frame, followed by as many pending frames as fit."""
        self._is_mark_frame_due = False
        if self._idle_timer is not None:
            self._idle_timer.cancel()
            self._idle_timer = None
        current_file = await self._file_for_next_frame()
        frames, buffers, size_bytes = self._encode_flush(current_file)
        write_position = current_file.write_position
        current_file.write_position += size_bytes
        await current_file.open_file.file.write_durable(write_position, buffers)
        self._durable_lsn = self._last_lsn
        counters = self.counters
        counters.flushes += 1
        counters.frames += len(frames)
        counters.bytes_written += size_bytes
        for frame in frames:
            if frame.on_durable is not None:
                frame.on_durable(frame)
        self._on_flushed()
        if frames:
            self._schedule_idle_mark_frame()
        else:
            counters.mark_only_flushes += 1

    def _encode_flush(
        self, current_file: _CurrentFile
    ) -> tuple[list[PendingFrame], list[bytes], int]:
        """Dequeue and encode one flush. Return its frames, its buffers and its padded size."""
        remaining_bytes = self._settings.file_bytes - current_file.write_position
        size_bytes = MARK_FRAME_BYTES
        frames: list[PendingFrame] = []
        while self._pending_frames:
            frame_bytes = self._pending_frames[0].total_bytes
            if size_bytes + frame_bytes > (
                min(FLUSH_BYTES_MAX, remaining_bytes) if frames else remaining_bytes
            ):
                break
            frames.append(self._pending_frames.popleft())
            self._pending_bytes -= frame_bytes
            size_bytes += frame_bytes
        mark = encode_flush_mark(FlushMark(self._durable_lsn, size_bytes, len(frames)))
        buffers: list[bytes] = []
        self._encode_frame(current_file, FrameKind.MARK, 0, (mark,), buffers)
        self._durable_lsn_in_last_mark = self._durable_lsn
        for frame in frames:
            frame.lsn = self._encode_frame(
                current_file, frame.kind, frame.group_id, frame.content, buffers
            )
        if padding := round_up_to_blocks(size_bytes) - size_bytes:
            buffers.append(bytes(padding))
        return frames, buffers, size_bytes + padding

    def _encode_frame(
        self,
        current: _CurrentFile,
        kind: FrameKind,
        group_id: int,
        content: Sequence[bytes],
        buffers: list[bytes],
    ) -> int:
        self._last_lsn += 1
        header, self._previous_crc = encode_frame(
            current.salt,
            kind,
            content,
            previous_crc32c=self._previous_crc,
            lsn=self._last_lsn,
            group_id=group_id,
        )
        buffers.append(header)
        buffers.extend(content)
        return self._last_lsn

    def _schedule_idle_mark_frame(self) -> None:
        if not self._pending_frames:
            assert self._flusher is not None
            loop = self._flusher.get_loop()
            self._idle_timer = loop.call_later(
                self._settings.idle_mark_ms / 1000, self._on_idle_timer
            )

    def _on_idle_timer(self) -> None:
        self._idle_timer = None
        self._is_mark_frame_due = True
        self._flusher_wakeup.notify()

    def _fail(self, error: Exception) -> None:
        if self._failure is not None:
            return
        self._failure = StorageFailed.caused_by("journal write", error)
        self._on_failed(self._failure)

    # Files.

    async def _file_for_next_frame(self) -> _CurrentFile:
        """Return the current file, or switch to the next if the first pending frame does not fit."""
        current_file = self._current_file
        assert current_file is not None
        needed_bytes = MARK_FRAME_BYTES + (
            self._pending_frames[0].total_bytes if self._pending_frames else 0
        )
        if (
            current_file.write_position + needed_bytes <= self._settings.file_bytes
            and not self._is_file_switch_due
        ):
            return current_file
        next_file = await self._file_supply.next_file(self._last_lsn + 1)
        self._is_file_switch_due = False
        self.counters.stalls = self._file_supply.flush_stall_count
        self.counters.file_switches += 1
        await current_file.open_file.file.close()
        return self._set_current_file(next_file)

    def _set_current_file(self, open_file: OpenJournalFile) -> _CurrentFile:
        self._current_file = _CurrentFile(
            open_file, checksum_salt(self._journal_id, open_file.sequence)
        )
        return self._current_file
