"""Tracks the free space of the data directory's disk, and reserves some of it for the node.

Other programs can fill the disk too. The reserve is therefore a real file, `reserve`, whose blocks
nobody else can take. When an operation fails for lack of space, part of the reserve is released and
the operation is retried. The reserve is refilled when space is available again.

| write | behaviour on a full disk |
|---|---|
| records | refused before they get a position in a log (`check_room`) |
| logs that snapshots keep short (metadata, committed offsets) | accepted while a quarter of the reserve is left, so that topics can be deleted |
| work that was already accepted (segments, checkpoints, votes) | uses the reserve, and waits when that is exhausted too |
| the next journal file | uses the reserve, but does not wait, because an old file may be released meanwhile |

Invariant: fsyncs and durable writes are never retried. They must therefore not fail for lack of
space, so files are written or allocated first.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from replication.background import start_background
from replication.errors import DiskFull
from replication.ports import Disk, DiskFile

NO_SPACE_ERRNOS: Final = (errno.ENOSPC, errno.EDQUOT)
"""The errors for a full disk and for an exhausted disk quota."""
RESERVE_PATH: Final = "reserve"
RELEASE_BYTES_MIN: Final = 1 << 20
"""The minimum number of bytes that are released from the reserve at a time.

Other programs may take the released space.
"""
HEADROOM_DIVISOR: Final = 8
"""Sets how much disk space stays free when the reserve file, the node's emergency space, is refilled.

The reserve's target size is divided by this number.
"""
ESSENTIAL_DIVISOR: Final = 4
"""Sets the share of the node's reserved disk space that even essential appends may not use.

The reserve's size divided by this number is kept for work that was already accepted, and for
restarts. Each restart may need a journal file.
"""
POLL_INTERVAL_S: Final = 1.0
POLL_AFTER_BYTES: Final = 8 << 20
"""After this many appended bytes, the free space is polled ahead of schedule."""
SPACE_RETRY_PAUSE_S: Final = 0.5
"""The delay between retries of an operation that waits for space."""

ResultT = TypeVar("ResultT")


class DiskSpace:
    """Estimates the disk's free space, and keeps a reserve file that is shrunk when the disk is full.

    Other programs write to the disk too, so the free space is polled every second. Between two polls,
    the bytes that this node appends are subtracted from the last measurement.
    """

    def __init__(
        self,
        disk: Disk,
        reserve_bytes: int,
        *,
        on_full: Callable[[str], None] = lambda _: None,
        on_room: Callable[[], None] = lambda: None,
    ) -> None:
        """Create the tracker. One of its two callbacks runs at every poll of the free space.

        `on_full` gets a message for operators while the disk is too full for records. `on_room` is
        called while the disk has room.
        """
        self._disk = disk
        self._reserve_target_bytes = reserve_bytes
        self._on_full = on_full
        self._on_space_available = on_room
        self._file: DiskFile | None = None
        self._reserve_file_bytes = 0
        self._reserve_lock = asyncio.Lock()
        self._free_bytes = 0
        self._appended_bytes_since_poll = 0
        self._early_poll_due = asyncio.Event()
        self._poll_task: asyncio.Task[None] | None = None
        self._is_full = False

    async def start(self, on_failed: Callable[[OSError], None]) -> None:
        """Allocate the file that reserves disk space for emergencies, and start polling the free space.

        `on_failed` is called if a later poll fails. Raises OSError.
        """
        await self._poll_free_space()
        self._poll_task = start_background(self._poll_loop(on_failed), "free space of the disk")

    async def stop(self) -> None:
        """Stop polling. The reserve file stays on the disk."""
        if self._poll_task is not None:
            self._poll_task.cancel()
            await asyncio.wait([self._poll_task])
        async with self._reserve_lock:
            if self._file is not None:
                await self._file.close()
                self._file = None

    def set_reserve_bytes(self, reserve_bytes: int) -> None:
        """Set how much disk space the reserve file should hold back for emergencies."""
        self._reserve_target_bytes = reserve_bytes

    @property
    def free_bytes(self) -> int:
        """The estimated free disk space, including what the node's reserve file holds back."""
        return max(0, self._free_bytes - self._appended_bytes_since_poll)

    @property
    def is_full(self) -> bool:
        """Whether the disk was too full to accept records when it was last checked."""
        return self._is_full

    @property
    def reserve_file_bytes(self) -> int:
        """The current size of the file that holds back disk space for emergencies."""
        return self._reserve_file_bytes

    def check_room(self, size_bytes: int, *, essential: bool = False) -> None:
        """Raise DiskFull if there is no room to append `size_bytes`.

        An `essential` append goes to a log that must keep working, and may use most of the reserve.
        """
        reserved_bytes = (
            self._reserve_target_bytes // ESSENTIAL_DIVISOR
            if essential
            else self._reserve_target_bytes
        )
        free_bytes = self.free_bytes
        if free_bytes - size_bytes < reserved_bytes:
            raise DiskFull(size_bytes, max(0, free_bytes - reserved_bytes))

    def count_appended_bytes(self, size_bytes: int) -> None:
        """Subtract bytes that will be written to segment files from the estimate of the free space."""
        self._appended_bytes_since_poll += size_bytes
        if self._appended_bytes_since_poll >= POLL_AFTER_BYTES:
            self._early_poll_due.set()

    async def release_reserve(self, size_bytes: int) -> bool:
        """Shrink the reserve file, to free disk space for an operation that found the disk full.

        Return False if the reserve is exhausted.
        """
        async with self._reserve_lock:
            file = await self._open_reserve()
            if file is None or not self._reserve_file_bytes:
                self._report_full()
                return False
            remaining_bytes = max(0, self._reserve_file_bytes - max(size_bytes, RELEASE_BYTES_MIN))
            await file.truncate(remaining_bytes)
            self._reserve_file_bytes = remaining_bytes
            self._free_bytes = remaining_bytes  # Only the reserve is left.
        self._report_full()
        return True

    async def _poll_loop(self, on_failed: Callable[[OSError], None]) -> None:
        try:
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_INTERVAL_S):
                        await self._early_poll_due.wait()
                self._early_poll_due.clear()
                await self._poll_free_space()
        except OSError as error:
            on_failed(error)

    async def _poll_free_space(self) -> None:
        """Measure the free space, refill the reserve, and report whether the disk is full."""
        appended_bytes_before_poll = self._appended_bytes_since_poll
        async with self._reserve_lock:
            free_bytes = await self._disk.free_bytes()
            if self._reserve_file_bytes != self._reserve_target_bytes:
                free_bytes -= await self._resize_reserve(free_bytes)
            self._free_bytes = free_bytes + self._reserve_file_bytes
        # Bytes appended before the poll may not be written yet, so half of them stay counted.
        self._appended_bytes_since_poll = (
            self._appended_bytes_since_poll
            - appended_bytes_before_poll
            + appended_bytes_before_poll // 2
        )
        # Leaving the full state takes extra space (hysteresis), so that the state does not flap.
        required_free_bytes = self._reserve_target_bytes + (
            self._reserve_target_bytes // HEADROOM_DIVISOR if self._is_full else 0
        )
        if self._free_bytes < required_free_bytes:
            self._report_full()
        else:
            self._is_full = False
            self._on_space_available()

    async def _resize_reserve(self, free_bytes: int) -> int:
        """Resize the reserve file towards its target size, as space allows. Return the bytes added."""
        file = await self._open_reserve(create=self._reserve_target_bytes > 0)
        if file is None:
            return 0
        old_size_bytes = self._reserve_file_bytes
        available_bytes = free_bytes - self._reserve_target_bytes // HEADROOM_DIVISOR
        new_size_bytes = min(self._reserve_target_bytes, old_size_bytes + max(0, available_bytes))
        if new_size_bytes != old_size_bytes:
            try:
                await file.truncate(new_size_bytes)
            except OSError as error:  # Another writer took the space first.
                if error.errno not in NO_SPACE_ERRNOS:
                    raise
                await file.truncate(old_size_bytes)
                return 0
            self._reserve_file_bytes = new_size_bytes
        return new_size_bytes - old_size_bytes

    async def _open_reserve(self, *, create: bool = False) -> DiskFile | None:
        """Return the open reserve file, or None if it does not exist and was not created."""
        if self._file is not None:
            return self._file
        try:
            self._file = await self._disk.open(RESERVE_PATH)
        except FileNotFoundError:
            if not create:
                return None
            try:
                self._file = await self._disk.open(RESERVE_PATH, create=True)
            except OSError as error:
                if error.errno not in NO_SPACE_ERRNOS:
                    raise
                return None
        self._reserve_file_bytes = await self._file.size()
        with suppress(OSError):  # In a copied directory the file may be sparse.
            await self._file.truncate(self._reserve_file_bytes)
        return self._file

    def _report_full(self) -> None:
        self._is_full = True
        self._on_full(
            f"the disk is full: {self.free_bytes >> 20} MiB are left, and disk.reserve.bytes"
            f" ({self._reserve_target_bytes >> 20} MiB) is reserved for the node. Records are refused, and reads"
            " continue. To free space: remove other programs' files, delete topics, or lower retention.ms"
        )


class SpaceRetryingDisk:
    """A `replication.ports.Disk` wrapper that retries operations which fail for lack of space.

    Before each retry it shrinks the node's reserve file or, if that file is empty, waits for free
    space.
    """

    def __init__(self, disk: Disk, space: DiskSpace) -> None:
        self._disk = disk
        self._space = space
        self._may_wait = True
        # These calls need no space, or must not be retried.
        self.list_directory = disk.list_directory
        self.sync_directory = disk.sync_directory
        self.lock = disk.lock

    def stop_waiting(self) -> None:
        """Make disk operations fail instead of waiting for free space, so that the node can shut down.

        The node repeats the failed work after its next start.
        """
        self._may_wait = False

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> DiskFile:
        open_file = partial(
            self._disk.open, path, create=create, writable=writable, journal=journal
        )
        file = await self.retry_while_full(open_file, waits=not journal)
        return _SpaceRetryingFile(file, self, waits=not journal) if writable else file

    async def make_directory(self, path: str) -> None:
        await self.retry_while_full(partial(self._disk.make_directory, path))

    async def rename(self, source: str, target: str) -> None:
        await self.retry_while_full(partial(self._disk.rename, source, target))

    async def remove(self, path: str) -> None:
        await self.retry_while_full(partial(self._disk.remove, path))

    async def remove_tree(self, path: str) -> None:
        await self.retry_while_full(partial(self._disk.remove_tree, path))

    async def free_bytes(self) -> int:
        return await self._disk.free_bytes() + self._space.reserve_file_bytes

    async def retry_while_full(
        self,
        operation: Callable[[], Awaitable[ResultT]],
        size_bytes: int = 0,
        *,
        waits: bool = True,
    ) -> ResultT:
        """Run a disk operation, and retry it for as long as it fails because the disk is full.

        Raises OSError for any other error. If waiting for space is disabled, a full disk raises OSError
        too once the reserve file is empty.
        """
        while True:
            try:
                return await operation()
            except OSError as error:
                if error.errno not in NO_SPACE_ERRNOS:
                    raise
                if await self._space.release_reserve(size_bytes):
                    continue
                if not (waits and self._may_wait):
                    raise
                await asyncio.sleep(SPACE_RETRY_PAUSE_S)


class _SpaceRetryingFile:
    """A `replication.ports.DiskFile` wrapper that retries the calls which allocate space.

    Retries cannot reorder writes, because no caller writes to a file before its previous write has
    finished.
    """

    def __init__(self, file: DiskFile, disk: SpaceRetryingDisk, *, waits: bool) -> None:
        self._file = file
        self._disk = disk
        self._may_wait = waits
        self.path = file.path
        self.read_nowait: Callable[[int, int], bytes | None] = file.read_nowait
        self.read = file.read
        self.write_durable = file.write_durable
        self.sync = file.sync
        self.size = file.size
        self.close = file.close

    async def write(self, offset: int, buffers: Sequence[bytes]) -> None:
        try:
            await self._file.write(offset, buffers)
        except OSError as error:
            if error.errno not in NO_SPACE_ERRNOS:
                raise
            retry_write = partial(self._file.write, offset, buffers)
            await self._disk.retry_while_full(
                retry_write, sum(map(len, buffers)), waits=self._may_wait
            )

    async def truncate(self, size: int) -> None:
        await self._disk.retry_while_full(partial(self._file.truncate, size), waits=self._may_wait)
